"""The flags that say how a file is to be read, where it does not say so itself."""

from collections.abc import Callable
from dataclasses import replace
from functools import wraps
from typing import Any, Final

import click

from alder.catalog.read_options import FORMATS, KINDS, ReadOptions

_FLAGS: Final = {
    "encoding": ("NAME", "Encoding of the text, such as utf-8, utf-16 or windows-1252."),
    "delimiter": ("SIGN", "What stands between two columns: a sign, or tab."),
    "skip": ("LINES", "Number of lines above the header."),
    "decimal": ("SIGN", "What stands before the decimals of a number: comma or point."),
    "thousands": ("SIGN", "What groups the digits of a number: comma, point, space, none."),
    "dates": ("FORM", "What 01/02/2024 is: day-first, month-first, or a form like %d.%m.%Y."),
    "sheet": ("SHEET", "Name or number of the sheet of a spreadsheet."),
}


def file_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Adds the flags; the command gets them as ``options``."""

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
        help=f"What a column holds: {', '.join(KINDS)}. May be given several times.",
    )(command)
    for name, (metavar, text) in reversed(_FLAGS.items()):
        command = click.option(f"--{name}", metavar=metavar, help=text)(command)
    command = click.option(
        "--header/--no-header", default=None, help="Whether a table begins with names of columns."
    )(command)
    return click.option(
        "--format",
        type=click.Choice(FORMATS),
        help="Format of the FILEs, where neither name nor content tells it.",
    )(command)


def _types(given: tuple[str, ...]) -> dict[str, str]:
    types = {}
    for text in given:
        column, equals, kind = text.rpartition("=")
        if not equals or kind not in KINDS:
            raise click.BadParameter(
                f"{text!r} is not COLUMN=TYPE with one of {', '.join(KINDS)}", param_hint="--type"
            )
        types[column] = kind
    return types
