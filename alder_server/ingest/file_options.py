"""Command-line flags that say how to read a file, such as its format, encoding or delimiter.

They are needed only if these properties can't be detected from the file.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import wraps
from typing import Any, Final

import click

from alder.catalog.read_options import FORMATS, KINDS, ReadOptions

_FLAGS: Final = {
    "encoding": ("NAME", "Encoding of the text, such as utf-8, utf-16 or windows-1252."),
    "delimiter": ("SIGN", "Column separator: one character, or tab."),
    "skip": ("LINES", "Number of lines above the header."),
    "decimal": ("SIGN", "Decimal separator: comma or point."),
    "thousands": ("SIGN", "Thousands separator: comma, point, space or none."),
    "dates": (
        "FORM",
        "How to read dates like 01/02/2024: day-first, month-first, or a format such as %d.%m.%Y.",
    ),
    "totals": ("yes|no", "Whether the last row has totals, and so is left out."),
    "sheet": ("SHEET", "Name or number of the spreadsheet sheet to read."),
    "pattern": ("REGEX", "Regular expression for the lines of a log; named groups become fields."),
    "records": ("PATH", "JSON list whose elements are the events, such as Records."),
    "origin": ("yes|no", "Whether rows name their file and host in _origin. Default: only logs."),
}


def file_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Decorates a click command with the flags that say how to read a file.

    The command receives all of their values in one argument, ``options``.
    """

    @wraps(function)
    def run(*args: Any, types: tuple[str, ...], header: bool | None, **given: Any) -> Any:
        texts = {name: given.pop(name) for name in ("format", *_FLAGS)}
        if header is not None:
            texts["header"] = "yes" if header else "no"
        options = ReadOptions.parse({name: text for name, text in texts.items() if text})
        return function(*args, options=replace(options, types=_types(types)), **given)

    command: Callable[..., Any] = run
    command = click.option(
        "--type",
        "types",
        metavar="COLUMN=TYPE",
        multiple=True,
        help=f"Type of a column: {', '.join(KINDS)}. Repeatable.",
    )(command)
    for name, (metavar, text) in reversed(_FLAGS.items()):
        command = click.option(f"--{name}", metavar=metavar, help=text)(command)
    command = click.option(
        "--header/--no-header", default=None, help="Whether the first row has the column names."
    )(command)
    return click.option(
        "--format",
        type=click.Choice(FORMATS),
        help="Format of the FILEs, if it can't be detected from name or content.",
    )(command)


def _types(given: tuple[str, ...]) -> dict[str, str]:
    types = {}
    for text in given:
        column, equals, kind = text.rpartition("=")
        if not equals or kind not in KINDS:
            raise click.BadParameter(
                f"{text!r} must be COLUMN=TYPE, where TYPE is one of {', '.join(KINDS)}",
                param_hint="--type",
            )
        types[column] = kind
    return types
