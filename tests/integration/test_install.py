"""Both distributions work outside the checkout, installed from a wheel and from a git URL.

Each environment sees only the packages that its distribution requires. They are linked from the
environment of the tests; with ``--long``, pip downloads them.
"""

import os
import shutil
import subprocess
import sys
import sysconfig
import tomllib
import venv
from importlib.metadata import distribution

import pytest
from conda_forge import installed
from fork_server import FRESH_VARIABLE
from manual import ROOT, commands, terminal
from packaging.requirements import Requirement

import alder

SERVER_ONLY = ("rocksdict", "confluent_kafka", "obstore", "botocore", "fastavro", "pyorc", "uvloop")
APPLICATION = f"""
import importlib.util, sys
import alder, controller, leaf.own

with alder.connect(sys.argv[1]) as connection:
    token = connection.append("events", [{{"kind": "click"}}])
    rows = connection.execute("SELECT count(*) FROM events", min_positions=token).fetchall()
others = "alder_server", "alder_common", "alder_log", "aggregator", "tailer", "upgrade"
others += (*{SERVER_ONLY},)
print(rows, controller.OWNER, leaf.own.OWNER, [*filter(importlib.util.find_spec, others)])
"""
EVERY_MODULE = """
import alder, importlib, pkgutil
for module in pkgutil.walk_packages(alder.__path__, "alder."):
    if "spark" not in module.name and not module.name.endswith("__main__"):
        importlib.import_module(module.name)
"""


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def project(folder):
    return tomllib.loads((ROOT / folder / "pyproject.toml").read_text())


def oldest_python(folder):
    return project(folder)["project"]["requires-python"].removeprefix(">=")


@pytest.fixture(scope="module")
def repository(tmp_path_factory):
    """A git repository with the files that the distributions are built from."""
    root = tmp_path_factory.mktemp("repository")
    for name in ("client", *project(".")["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]):
        shutil.copytree(ROOT / name, root / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md"):
        shutil.copy(ROOT / name, root)
    run("git", "init", cwd=root)
    run("git", "add", ".", cwd=root)
    run("git", "-c", "user.name=test", "-c", "user.email=test", "commit", "-m", "all", cwd=root)
    return root


def required(requirements, extras=()):
    """The installed distributions that these requirements need, directly or not."""
    for requirement in map(Requirement, requirements or ()):
        marker = requirement.marker
        if marker is None or any(marker.evaluate({"extra": one}) for one in ("", *extras)):
            found = distribution(requirement.name)
            assert requirement.specifier.contains(found.version), requirement
            yield found
            yield from required(found.requires, requirement.extras)


def install(target, repository, folder, source, download):
    """Installs the distribution of a folder into a new environment; returns its programs."""
    venv.create(target, symlinks=True)
    # Only this pip sees the environment of the tests, which has pip itself and the build backend.
    pip = target / "bin/python", "-m", "pip"
    tools = os.environ | {"PYTHONPATH": sysconfig.get_path("purelib")}
    tools.pop("PIP_BUILD_CONSTRAINT", None)  # pip refuses it together with --no-build-isolation.
    location = f"git+file://{repository}" + (f"#subdirectory={folder}" if folder != "." else "")
    if source == "wheel":
        build = "wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", target
        run(*pip, *build, repository / folder, env=tools)
        [location] = target.glob("*.whl")
    if download:
        run(sys.executable, "-m", "pip", "--python", target, "install", location)
        return target / "bin"
    options = "--no-deps", "--no-index", "--no-build-isolation", "--ignore-installed"
    run(*pip, "install", *options, location, env=tools)
    [packages] = target.glob("lib/*/site-packages")
    for found in {
        one.name: one for one in required(project(folder)["project"]["dependencies"])
    }.values():
        for name in {file.parts[0] for file in found.files} - {"..", "__pycache__"}:
            if not (packages / name).exists():
                (packages / name).symlink_to(found.locate_file(name))
    return target / "bin"


def run_the_start_of_the_readme(shell):
    pip, *example = commands("README.md", "Start")
    assert pip == "pip install ."
    ran = [shell.run(one.replace("--http-port 8080", "--http-port 0")) for one in example]
    assert ran[-1].stdout == "name,n,ms\nann,2,21.5\nbob,1,8.0\n"


@pytest.mark.parametrize("source", [pytest.param("wheel", marks=pytest.mark.smoke), "git"])
def test_the_client_queries_the_full_distribution(source, repository, tmp_path, pytestconfig):
    download = pytestconfig.getoption("--long")
    full = install(tmp_path / "full", repository, ".", source, download)
    client = install(tmp_path / "client", repository, "client", source, download)
    application = tmp_path / "application"
    (application / "controller").mkdir(parents=True)
    (application / "controller/__init__.py").write_text("OWNER = 'application'")
    # A folder without __init__.py would be hidden by any installed package of the same name.
    (application / "leaf").mkdir()
    (application / "leaf/own.py").write_text("OWNER = 'application'")
    (application / "main.py").write_text(APPLICATION)
    with terminal(tmp_path, alder=[str(full / "alder")]) as shell:
        run_the_start_of_the_readme(shell)
        printed = run(client / "python", "main.py", shell.target, cwd=application)
        assert printed == "[(4,)] application application []\n"
        server = "--server", shell.target
        count = run(client / "alder", "sql", "SELECT count(*) n FROM events", *server, cwd=tmp_path)
        assert count == "n\n4\n"
        assert "events" in run(client / "alder", "shards", *server, cwd=tmp_path)
    assert run(client / "alder", "--version", cwd=tmp_path).split()[-1] == alder.__version__
    refused = subprocess.run([client / "alder", "serve"], capture_output=True, text=True)
    assert refused.returncode == 2
    assert "need the full distribution" in refused.stderr


@pytest.mark.long
def test_the_wheel_works_on_the_python_of_conda_forge(repository, tmp_path):
    """Its builds lack calls that others have, because they are made for an old C library."""
    version = oldest_python(".")
    run(installed("python", version) / "python", "-m", "venv", tmp_path / "env")
    programs, constraints = tmp_path / "env/bin", str(ROOT / "deploy/constraints.txt")
    pip = programs / "python", "-m", "pip"
    pinned = os.environ | {"PIP_CONSTRAINT": constraints, "PIP_BUILD_CONSTRAINT": constraints}
    run(*pip, "wheel", "--no-deps", "--wheel-dir", tmp_path, repository, env=pinned)
    [wheel] = tmp_path.glob("*.whl")
    extras = "[dev,demo,dataframes,sqlalchemy,traces]"
    run(*pip, "install", f"{wheel}{extras}", env=pinned)
    with terminal(tmp_path, alder=[str(programs / "alder")]) as shell:
        run_the_start_of_the_readme(shell)
    # Tests import the benchmarks' generators, which are not in the wheel.
    [packages] = tmp_path.glob(f"env/lib/python{version}/site-packages")
    (packages / "bench").symlink_to(ROOT / "bench")
    tests = "--tier", "quick", "-n", "4", "--dist", "loadscope"
    as_in_make_test = {name: one for name, one in os.environ.items() if name != FRESH_VARIABLE}
    run(programs / "pytest", *tests, cwd=ROOT, env=as_in_make_test)


@pytest.mark.long
def test_the_client_works_on_its_oldest_python(repository, tmp_path):
    run(installed("python", oldest_python("client")) / "python", "-m", "venv", tmp_path / "env")
    programs = tmp_path / "env/bin"
    unpinned = {name: one for name, one in os.environ.items() if "CONSTRAINT" not in name}
    client = f"{repository / 'client'}[dataframes,sqlalchemy,traces]"
    run(programs / "python", "-m", "pip", "install", client, env=unpinned)
    with terminal(tmp_path) as shell:
        run_the_start_of_the_readme(shell)
        run(programs / "python", "-c", EVERY_MODULE, cwd=tmp_path)
        query = "sql", "SELECT count(*) n FROM events", "--server", shell.target
        assert run(programs / "alder", *query, cwd=tmp_path) == "n\n3\n"


def test_the_distributions_agree_and_never_depend_on_our_names():
    full, client = project(".")["project"], project("client")["project"]
    assert [full["scripts"], full["entry-points"]] == [client["scripts"], client["entry-points"]]
    for one in (full, client):
        extras = [text for texts in one["optional-dependencies"].values() for text in texts]
        names = {Requirement(text).name for text in one["dependencies"] + extras}
        assert not names & {"alder", "alder-client"}
