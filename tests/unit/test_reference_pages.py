"""The pages on commands and errors agree with the code. `--rewrite` writes that on commands."""

import inspect
import re
from collections.abc import Iterator
from pathlib import Path

import click

from alder.cli.main import cli
from alder.client.errors import as_client_error
from alder.errors import AlderError, Reason
from alder_server.gateways.http.errors import OUTCOMES
from alder_server.gateways.postgres.errors import STATES

DOCS = Path(__file__).parents[2] / "docs"
HEAD = """# Commands

<!-- Written by: pytest tests/unit/test_reference_pages.py --rewrite -->

Every command with its options; `alder COMMAND --help` says more. Those that ask a server also take
`--server`, and find their [token](security.md) and [certificates](tls.md) in the environment.
"""


def sections(context: click.Context) -> Iterator[str]:
    command = context.command
    is_group = isinstance(command, click.Group)
    if not is_group or command.invoke_without_command:
        usage = " ".join([context.command_path, *command.collect_usage_pieces(context)])
        summary = inspect.cleandoc(command.help).split("\n\n")[0]
        yield f"## `{usage.replace(' [OPTIONS]', '')}`\n\n{summary}\n"
        options = (one.get_help_record(context) for one in command.params if one.name != "server")
        rows = [
            (f"`{name}`", " ".join(text.split()))
            for name, text in filter(None, options)
            if name.startswith("-")
        ]
        if rows:
            lines = (" | ".join(cell.replace("|", r"\|") for cell in row) for row in rows)
            yield "| Option | Meaning |\n|---|---|\n" + "".join(f"| {line} |\n" for line in lines)
    for name in command.list_commands(context) if is_group else ():
        yield from sections(click.Context(command.get_command(context, name), context, name))


def test_the_page_on_commands_is_their_help(request):
    text = "\n".join([HEAD, *sections(click.Context(cli, info_name="alder"))])
    if request.config.getoption("--rewrite"):
        (DOCS / "commands.md").write_text(text)
    assert (DOCS / "commands.md").read_text() == text, "run this test with --rewrite"


def test_every_reason_has_its_codes_and_a_cure():
    rows = re.findall(
        r"^\| `([A-Z_]+)` \| (.+) \|$", (DOCS / "errors.md").read_text(), re.MULTILINE
    )
    cures, codes = rows[: len(Reason)], rows[len(Reason) :]
    assert [name for name, _ in cures] == [name for name, _ in codes] == list(Reason)
    for reason, (_, shown) in zip(Reason, codes, strict=True):
        error = as_client_error(AlderError(reason, ""))
        expected = [type(error).__name__, error.code.name, OUTCOMES[reason][0], STATES[reason]]
        assert shown.split(" | ") == list(map(str, expected))
