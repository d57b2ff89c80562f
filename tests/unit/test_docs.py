"""The manual matches the code: its settings, commands and links exist, and its examples run."""

import dataclasses
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import click
import pyarrow as pa
import pytest
from click.testing import CliRunner
from jvm import free_port

from aggregator.service import AggregatorSettings
from alder.cli.main import COMMANDS, cli
from alder.client import Connection, connect
from alder.defaults import SERVER_VARIABLE
from alder.sql.tokens import statements
from alder_common.sql.transformation import Transformation
from alder_common.sql.transformation_engine import COLUMNS
from alder_log import LogSettings
from alder_server.nodes.budget import MemoryBudget, aggregator_defaults, leaf_defaults
from alder_server.serve.standalone import StandaloneSettings
from controller.settings import ControllerSettings
from leaf.settings import LeafSettings
from tailer.settings import TailerSettings

ROOT: Final = Path(__file__).resolve().parents[2]
PAGES: Final = [
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    *(str(path.relative_to(ROOT)) for path in sorted(ROOT.glob("docs/**/*.md"))),
]
SETTINGS: Final[dict[str, type]] = {
    "controller": ControllerSettings,
    "log": LogSettings,
    "tailer": TailerSettings,
    "leaf": LeafSettings,
    "aggregator": AggregatorSettings,
}
SIZES: Final = {"KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30}
BLOCK_S_MAX: Final = 240.0
"""Timeout for the README's first example, generous enough for a busy machine."""
DERIVED: Final = {"leaf": leaf_defaults, "aggregator": aggregator_defaults}
_SETTING: Final = re.compile(
    r"^\| `([\w.]+)` \| (\S+(?: [KMG]iB| budget)?) \| .+ \|$", re.MULTILINE
)
_NAMED_FILE: Final = re.compile(
    r"`((?:alder|alder_\w+|tailer|leaf|aggregator|controller|tests|bench)/[\w/.*]+)`"
)
_FENCE: Final = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_INLINE_CODE: Final = re.compile(r"`([^`\n]+)`")
_LINK: Final = re.compile(r"\]\(([^)\s]+)\)")
_EXAMPLE: Final = re.compile(r"^\| `(SELECT .+?)` \| ([\d., ]+) \|", re.MULTILINE)
"""A table row with a query and the numbers that it returns."""
_HEADING: Final = re.compile(r"^#+ (.+)$", re.MULTILINE)


def text_of(page: str) -> str:
    return (ROOT / page).read_text()


def blocks(page: str, *languages: str) -> list[str]:
    """The page's code blocks in the given languages."""
    return [code for language, code in _FENCE.findall(text_of(page)) if language in languages]


def prose(page: str) -> str:
    return _FENCE.sub("", text_of(page))


# Settings


def defaults(kind: type, prefix: str = "") -> dict[str, str]:
    found: dict[str, str] = {}
    instance = kind()
    for entry in dataclasses.fields(kind):
        value = getattr(instance, entry.name)
        if dataclasses.is_dataclass(value):
            found |= defaults(type(value), f"{prefix}{entry.name}.")
        else:
            found[prefix + entry.name] = str(value)
    return found


def plain(default: str) -> str:
    """Converts a documented default to the form used in the code, where sizes are in bytes."""
    number, _, unit = default.partition(" ")
    return str(int(number) * SIZES[unit]) if unit in SIZES else default


@pytest.mark.parametrize("tier", SETTINGS)
def test_every_setting_is_documented_with_its_default(tier: str) -> None:
    section = text_of("docs/reference/settings.md").split(f"\n### {tier}\n")[1].split("\n### ")[0]
    documented = {name: plain(default) for name, default in _SETTING.findall(section)}
    derived = DERIVED[tier](MemoryBudget(4 << 30, 0, 100, 2), {}) if tier in DERIVED else {}
    derived |= {f"engine.{name}": size for name, size in derived.pop("engine", {}).items()}
    assert documented == defaults(SETTINGS[tier]) | dict.fromkeys(derived, "from budget")


def test_the_settings_that_are_shown_first_exist() -> None:
    section = text_of("docs/reference/settings.md").split("\n## ")[1]
    rows = re.findall(r"^\| (`.+?`) \|", section, re.MULTILINE)
    assert len(rows) == 12
    assert set(_INLINE_CODE.findall(" ".join(rows))) <= set(defaults(StandaloneSettings))


# Names and links


def test_every_command_is_in_a_document() -> None:
    text = "".join(map(text_of, PAGES))
    assert [name for name in COMMANDS if f"alder {name}" not in text] == []


@pytest.mark.parametrize("page", PAGES)
def test_files_that_are_named_exist(page: str) -> None:
    named = _NAMED_FILE.findall(text_of(page))
    assert [path for path in named if not list(ROOT.glob(path.rstrip("/")))] == []


def anchors(path: Path) -> set[str]:
    """The anchors that GitHub generates for the headings of a page."""
    headings = _HEADING.findall(_FENCE.sub("", path.read_text()))
    return {re.sub(r"[^\w\- ]", "", one.lower()).replace(" ", "-") for one in headings}


@pytest.mark.parametrize("page", PAGES)
def test_link_targets_exist(page: str) -> None:
    broken = []
    for link in _LINK.findall(prose(page)):
        if "://" in link:
            continue
        name, _, anchor = link.partition("#")
        target = (ROOT / page).parent / name if name else ROOT / page
        if not target.exists() or (anchor and anchor not in anchors(target)):
            broken.append(link)
    assert broken == []


def test_every_page_is_listed() -> None:
    listed = {
        ((ROOT / index).parent / link.partition("#")[0]).resolve()
        for index in ("README.md", "docs/internals/README.md")
        for link in _LINK.findall(prose(index))
    }
    assert [one for one in PAGES if one.startswith("docs/") and ROOT / one not in listed] == []


def test_the_guides_stay_short() -> None:
    others = ("docs/internals/", "docs/reference/", "CHANGELOG.md", "CONTRIBUTING.md")
    guides = [one for one in PAGES if not one.startswith(others)]
    assert sum(len(text_of(one).split()) for one in guides) <= 50_000


def test_the_whole_manual_stays_short() -> None:
    assert sum(len(text_of(one).split()) for one in PAGES if one.startswith("docs/")) <= 90_000


@pytest.mark.parametrize("folder", ["start", "load", "query", "connect", "operate"])
def test_no_guide_refers_to_the_internals(folder: str) -> None:
    guides = [one for one in PAGES if one.startswith(f"docs/{folder}/")]
    assert guides
    assert [one for one in guides if "internals/" in text_of(one)] == []


# Command lines


def command_lines(page: str) -> Iterator[list[str]]:
    """The words after each `alder` of a page, in shell blocks and in the text."""
    code = "\n".join([*blocks(page, "", "bash", "sh"), *_INLINE_CODE.findall(prose(page))])
    for line in code.replace("\\\n", " ").splitlines():
        if not re.search(r"(?:^|[\s/])alder [a-z-]", line):
            continue
        lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        words = list(lexer)
        for at, word in enumerate(words):
            if word == "alder" or word.endswith("/alder"):
                rest = words[at + 1 :]
                ends = (i for i, one in enumerate(rest) if set(one) <= set(";|&<>()"))
                yield rest[: next(ends, len(rest))]


def unknown_word(words: list[str]) -> str | None:
    """The first unknown command or option, or None. Words in capitals are placeholders."""
    command: click.Command = cli
    arguments = 0
    rest = iter(word.strip("[].") for word in words)
    for word in rest:
        if word.startswith("--"):
            options = {name: one for one in command.params for name in one.opts}
            option = options.get(word)
            if option is None and word not in {"--help", "--version"}:
                return word
            if isinstance(option, click.Option) and not option.is_flag:
                next(rest, None)
        elif isinstance(command, click.Group) and not arguments:
            if word.isupper():
                return None
            found = command.get_command(click.Context(command), word)
            if found is None:
                return word
            command = found
            arguments = sum(isinstance(one, click.Argument) for one in command.params)
        else:
            arguments -= 1
    return None


# The page for developers also names commands that are still to be written.
@pytest.mark.parametrize("page", sorted({*PAGES} - {"docs/internals/developing.md"}))
def test_command_lines_have_commands_and_options_that_exist(page: str) -> None:
    wrong = [(word, line) for line in command_lines(page) if (word := unknown_word(line))]
    assert wrong == []


# Examples that run


@pytest.fixture(scope="module")
def first_query(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, str]]:
    """Runs the README's first shell block unchanged; yields the server address and the output.

    `pip` is a stub. `alder` is a wrapper that gives the server free ports and lets the
    other commands wait longer for it, because the machine may be busy with other tests.
    """
    folder = tmp_path_factory.mktemp("readme")
    server = f"127.0.0.1:{free_port()}"
    ports = f"--listen {server} --http-port 0"
    script = folder / "bin" / "alder"
    script.parent.mkdir(parents=True)
    script.write_text(
        "#!/bin/sh\n"
        'if [ "$1" = serve ]; then\n'
        f'  echo $$ > server; exec {sys.executable} -m alder.cli.main "$@" {ports}\n'
        "fi\n"
        f"exec {sys.executable} -c 'from alder.cli import connecting, main; "
        f'connecting.WAIT_S_MAX = {BLOCK_S_MAX}; main.main()\' "$@"\n'
    )
    script.chmod(0o755)
    pip = script.with_name("pip")
    pip.write_text("#!/bin/sh\n")
    pip.chmod(0o755)
    block = blocks("README.md", "bash")[0]
    with (folder / "printed").open("w") as printed:
        shell = subprocess.Popen(
            ["bash", "-c", f"{block}\ntouch ended\nwait"],
            cwd=folder,
            env={
                **os.environ,
                SERVER_VARIABLE: server,
                "PATH": f"{script.parent}:{os.environ['PATH']}",
            },
            stdout=printed,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    try:
        deadline = time.monotonic() + BLOCK_S_MAX
        while not (folder / "ended").exists():
            said = (folder / "printed").read_text()
            assert time.monotonic() < deadline, f"the first query takes too long: {said}"
            assert server_lives(folder / "server"), f"the server ended: {said}"
            time.sleep(0.1)
        yield server, (folder / "printed").read_text()
    finally:
        os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()


def server_lives(pid_file: Path) -> bool:
    """False once the server whose process id is in the file has exited."""
    number = pid_file.read_text() if pid_file.exists() else ""
    try:
        return not number or os.kill(int(number), 0) is None
    except ProcessLookupError:
        return False


@pytest.fixture(scope="module")
def connection(first_query: tuple[str, str]) -> Iterator[Connection]:
    """A connection to a server with the collections that the examples query."""
    event = {
        **{"type": "PushEvent", "kind": "view", "url": "/", "day": "2026-01-31", "size": 3},
        **{"actor": {"login": "ann"}, "repo": {"name": "alder"}},
    }
    with connect(first_query[0]) as opened:
        opened.create_collection("orders", key_path="id")
        opened.create_collection("posts")
        opened.create_collection("shops")
        orders = [{"id": number, "state": "open", "total": 10} for number in (1, 2, 3)]
        tokens = [
            opened.append("events", [event, event], partition=0),
            opened.append("events", [event], partition=1),
            opened.append(
                "orders", [*orders, {"id": 2, "state": "sent", "total": 10, "tenant": "a"}]
            ),
            opened.append("posts", [{"text": "Heavy snow", "lang": "en"}]),
            opened.append("shops", [{"name": "bakery", "place": [8.54, 47.371]}]),
        ]
        for token in tokens:
            (name,) = token.positions
            opened.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
        yield opened


def test_the_first_query_works_when_it_is_pasted(first_query: tuple[str, str]) -> None:
    assert first_query[1].endswith("ann,2,21.5\nbob,1,8.0\n")
    query = shlex.split(blocks("README.md", "bash")[0].splitlines()[-1])[1:]
    table = CliRunner().invoke(cli, [*query, "--format", "table", "--server", first_query[0]])
    assert table.stdout == blocks("README.md", "text")[0]


# The guide has data of its own: see test_guide.py. Exports need a setting: see test_sql_writes.py.
@pytest.mark.parametrize(
    "page", [one for one in PAGES if not one.startswith(("docs/start/", "docs/query/writes"))]
)
def test_sql_examples_run(page: str, connection: Connection) -> None:
    for statement in statements("\n;\n".join(blocks(page, "sql"))):
        if "_input" in statement:
            record = ['{"id": "7", "items": [{"sku": "a"}]}'], ["log"], [0], [0], [0]
            columns = [pa.array(one, kind.type) for one, kind in zip(record, COLUMNS, strict=True)]
            (made,) = Transformation(statement).apply(pa.table(columns, schema=COLUMNS))
            assert made.failed == {}, statement
        else:
            cursor = connection.execute(statement)
            if cursor.description is not None:
                cursor.fetchall()
    connection.execute("RESET ALL")


def test_the_results_shown_for_type_coercion_are_correct(connection: Connection) -> None:
    connection.create_collection("requests")
    token = connection.append("requests", blocks("docs/query/values.md", "json")[0].splitlines())
    examples = _EXAMPLE.findall(text_of("docs/query/values.md"))
    assert len(examples) == 14
    for sql, shown in examples:
        rows = connection.execute(sql, min_positions=token).fetchall()
        answer = [f"{row[0]:g}" for row in rows]
        assert (answer if "ORDER" in sql else sorted(answer)) == shown.split(", "), sql
    described = connection.execute("DESCRIBE requests").fetchall()
    table = [f"| {name} | {kind} | {', '.join(types)} |" for name, kind, types in described]
    shown_types = text_of("docs/query/values.md").split("| physical_types |\n|---|---|---|\n")[1]
    assert set(shown_types.split("\n\n")[0].splitlines()) <= set(table)


def test_the_result_shown_for_diff_is_correct(connection: Connection) -> None:
    block = next(one for one in blocks("docs/query/sql.md", "sql") if one.startswith("DIFF"))
    table = text_of("docs/query/sql.md").split(block)[1].split("\n\n")[1].splitlines()
    answer = connection.execute(block).fetchall()
    shown = [f"| {state} | {n} | {change} | [{', '.join(at)}] |" for state, n, change, at in answer]
    assert table[2:] == shown


@pytest.mark.parametrize("page", ["README.md", "docs/connect/clients.md", "docs/query/sql.md"])
def test_python_examples_run(
    page: str, connection: Connection, first_query: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(SERVER_VARIABLE, first_query[0])
    for code in blocks(page, "python"):
        exec(code, {"connection": connection})
