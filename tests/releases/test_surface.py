"""Programs written against a release keep working: its names exist and accept the same input."""

import importlib
import inspect
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
from packaging.version import Version
from surface import SNAPSHOTS, surface

import alder

Surface = Mapping[str, str]


@pytest.fixture(scope="module")
def today() -> Surface:
    return surface()


@pytest.mark.parametrize("path", sorted(SNAPSHOTS.glob("*.txt")), ids=lambda path: path.stem)
@pytest.mark.quick
def test_the_public_names_of_each_release_still_exist(path: Path, today: Surface) -> None:
    lines = path.read_text().splitlines()
    released = {name: what for name, _, what in (line.partition(": ") for line in lines)}
    assert "\n".join(broken(released, today)) == ""


@pytest.mark.quick
def test_the_version_is_greater_than_that_of_every_earlier_release(today: Surface) -> None:
    """A release may keep its own recorded version until the changelog or the interface grows."""
    recorded = {Version(path.stem): path for path in SNAPSHOTS.glob("*.txt")}
    current = Version(alder.__version__)
    changelog = (Path(__file__).parents[2] / "CHANGELOG.md").read_text()
    if current in recorded and changelog.split("\n## ")[1].startswith(alder.__version__):
        names = {line.partition(": ")[0] for line in recorded.pop(current).read_text().splitlines()}
        assert names == set(today), "the interface has changed; raise the version"
    assert current > max(recorded), "raise the version in alder/__init__.py and the Helm chart"


@pytest.mark.quick
def test_every_released_module_can_be_imported_and_is_loaded_only_once() -> None:
    for name in (SNAPSHOTS.parent / "modules-0.2.0.txt").read_text().split():
        importlib.import_module(name)
    modules = {
        one for name, one in sys.modules.items() if name.partition(".")[0].startswith("alder")
    }
    files = [one.__file__ for one in modules if getattr(one, "__file__", None)]
    assert len(files) == len(set(files))

    from alder.cluster.jobs import Job
    from alder.runtime.store import rocksdb

    assert Job is importlib.import_module("alder.client").Job
    assert rocksdb is importlib.import_module("alder_common.store.rocksdb")
    for unknown in ("alder.runtime.nothing", "alder.nothing", "alder.sql.store"):
        with pytest.raises(ModuleNotFoundError):
            importlib.import_module(unknown)


REACH_ATTRIBUTES = """
import operator, sys
import alder

for line in sys.stdin:
    module, *names = line.split()
    for name in names:
        operator.attrgetter(f"{module}.{name}".removeprefix("alder."))(alder)
    # Importing one module must not be what makes another one reachable.
    if "__path__" in vars(eval(module)):
        assert "__getattr__" in vars(eval(module)), module
    assert not hasattr(eval(module), "misspelled")
"""


@pytest.mark.quick
def test_a_plain_import_offers_every_name_that_it_did_in_a_release() -> None:
    with (SNAPSHOTS.parent / "attributes.txt").open() as released:
        subprocess.run([sys.executable, "-c", REACH_ATTRIBUTES], stdin=released, check=True)


@pytest.mark.quick
def test_modules_of_the_first_release_still_build_an_append() -> None:
    [request] = alder.client.documents.messages("events", [{"n": 1}], None)
    assert (request.topic, request.partition) == ("events", -1)
    assert alder.records.decode(request.records)[alder.records.VALUE].to_pylist() == [b'{"n":1}']


def broken(released: Surface, today: Surface) -> Iterator[str]:
    """The promises of a release that the current program does not keep."""
    for name, was in released.items():
        now = today.get(name)
        if now is None:
            yield f"{name} is gone"
        elif now != was and not _takes_as_much(name, was, now):
            yield f"{name} was {was!r}, is {now!r}"
    for name, now in today.items():
        command = name.partition(" -")[0].partition(" argument ")[0]
        if name not in released and command in released and now.startswith("required "):
            yield f"{name} is new and required, so earlier calls of {command!r} fail"


def _takes_as_much(name: str, was: str, now: str) -> bool:
    if was.startswith("(") and now.startswith("("):
        return _accepts_calls(_signature(now), _signature(was))
    if not name.startswith("alder "):
        return False
    before, after = set(was.split()), set(now.split())
    lost = before - after - {"required"}
    if "any" in after:
        lost &= {"several", "flag"}
    return not lost and "required" not in after - before


def _signature(text: str) -> inspect.Signature:
    return inspect.signature(eval(f"lambda {text[1:-1]}: None"))


def _accepts_calls(new: inspect.Signature, old: inspect.Signature) -> bool:
    """Whether calls of ``old`` bind to the same parameters of ``new``, by position and by name."""
    named = [one for one in old.parameters.values() if one.kind not in _VARIABLE]
    for given in (named, [one for one in named if one.default is one.empty]):
        for by_place in (_BY_PLACE, _BY_PLACE[:1]):
            places = [one.name for one in given if one.kind in by_place]
            names = {one.name: one.name for one in given if one.kind not in by_place}
            try:
                if new.bind(*places, **names).arguments != old.bind(*places, **names).arguments:
                    return False
            except TypeError:
                return False
    return True


_BY_PLACE = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
_VARIABLE = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)


@pytest.mark.parametrize(
    ("name", "was", "now"),
    [
        ("alder.f", "(a, b=...)", "(a, b=..., c=..., *, d=...)"),
        ("alder.f", "(a, *, b)", "(a, b=...)"),
        ("alder x --y", "csv json", "arrow csv json"),
        ("alder x --y", "csv json", "any"),
        ("alder x --y", "required any", "several any"),
    ],
)
@pytest.mark.quick
def test_a_release_may_accept_more(name: str, was: str, now: str) -> None:
    assert not list(broken({name: was}, {name: now, "alder.new": "(a)"}))


@pytest.mark.parametrize(
    ("name", "was", "now"),
    [
        ("alder.f", "(a, b=...)", "(a)"),
        ("alder.f", "(a, b=...)", "(b=..., a=...)"),
        ("alder.f", "(a, b=...)", "(a, *, b=...)"),
        ("alder.f", "(a, b=...)", "(a, c=...)"),
        ("alder.f", "(a, b=...)", "(a, b)"),
        ("alder.f", "(a)", "(a, b)"),
        ("alder.f", "(a)", "value"),
        ("alder x --y", "csv json", "csv"),
        ("alder x --y", "any", "csv json"),
        ("alder x --y", "several any", "any"),
        ("alder x --y", "flag", "any"),
        ("alder x --y", "any", "required any"),
        ("alder.v1.M.f", "1 string", "2 string"),
        ("alder.v1.M.f", "1 string", "1 bytes"),
        ("alder.v1.M.f", "1 string", "1 repeated string"),
    ],
)
@pytest.mark.quick
def test_accepting_less_is_reported(name: str, was: str, now: str) -> None:
    (found,) = broken({name: was}, {name: now})
    assert found == f"{name} was {was!r}, is {now!r}"


@pytest.mark.quick
def test_removed_names_and_new_required_arguments_are_reported() -> None:
    released = {"alder x": "command", "alder x --y": "any"}
    today = {"alder x": "command", "alder x --z": "required any"}
    assert list(broken(released, today)) == [
        "alder x --y is gone",
        "alder x --z is new and required, so earlier calls of 'alder x' fail",
    ]
