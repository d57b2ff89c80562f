"""Shared command-line options, such as --server, and helpers that print tables and JSON.

Slow imports are inside the functions, so that the prompt opens quickly.
"""

import dataclasses
import enum
import re
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click
import orjson

from alder.defaults import DEFAULT_ADDRESS, SERVER_VARIABLE

if TYPE_CHECKING:
    from alder.catalog.index_settings import IndexSetting

Function = TypeVar("Function", bound=Callable[..., Any])


def server_option(function: Function) -> Function:
    """Adds the option ``--server``, which the command receives as ``server`` (default: None)."""
    return click.option(
        "--server",
        metavar="HOST:PORT",
        envvar=SERVER_VARIABLE,
        help="Server address, or several aggregators separated by commas "
        f"[env: {SERVER_VARIABLE}; default: {DEFAULT_ADDRESS}].",
    )(function)


def format_option(function: Function) -> Function:
    """Adds the option ``--format table|json``, which the command receives as ``form``."""
    return click.option(
        "--format",
        "form",
        type=click.Choice(["table", "json"]),
        default="table",
        show_default=True,
        help="Output format.",
    )(function)


def metrics_port_option(function: Function) -> Function:
    """Adds the option ``--metrics-port``, which is None if not given."""
    return click.option(
        "--metrics-port",
        type=click.IntRange(1, 65535),
        help="Port that serves this process's Prometheus metrics (default: none).",
    )(function)


def memory_option(function: Function) -> Function:
    """Adds ``--memory``, which the command receives as ``memory_bytes`` (default: None)."""
    return click.option(
        "--memory",
        "memory_bytes",
        metavar="SIZE",
        callback=lambda _context, _option, text: None if text is None else parse_size(text),
        help="Memory budget, from which the sizes of caches and the limits of queries follow, "
        "such as 4GiB (default: 80 % of the machine's or container's memory).",
    )(function)


def parse_size(text: str) -> int:
    """Converts a size such as 4GiB to bytes."""
    found = re.fullmatch(r"(\d+(?:\.\d+)?) ?(?:([kmgt])(i?)b)?", text.lower())
    if found is None:
        raise click.BadParameter(f"{text!r} is not a size; write 4GiB, 1500MB or a number of bytes")
    number, prefix, binary = found.groups()
    return int(float(number) * (1024 if binary else 1000) ** " kmgt".index(prefix or " "))


def gateway_options(function: Function) -> Function:
    """Adds ``--pg-port`` and ``--http-port``, whose values are strings (default: empty)."""
    postgres = click.option(
        "--pg-port",
        metavar="PORT|off",
        default="",
        help="Port for PostgreSQL clients, on the host of --listen; 0 picks a free port "
        "[env: ALDER_PG_PORT; default: 5433 on 127.0.0.1, if it is free].",
    )
    http = click.option(
        "--http-port",
        metavar="PORT|off",
        default="",
        help="Port for the HTTP API and the web console, on the host of --listen; 0 picks a free "
        "port [default: off].",
    )
    return postgres(http(function))


def security_options(function: Function) -> Function:
    """Adds the server options that correspond to the settings in ``[auth]`` and ``[tls]``."""
    file = partial(click.option, metavar="FILE")
    options = [
        click.option(
            "--auth",
            "auth_mode",
            type=click.Choice(["off", "required"]),
            help="Whether callers need a token or a client certificate [default: off on loopback; "
            "any other address needs this option].",
        ),
        file("--secret-file", "auth_secret_file", help="File with the nodes' shared secret."),
        file(
            "--metrics-token-file",
            "auth_metrics_token_file",
            help="File with the token that Prometheus must send.",
        ),
        click.option(
            "--allowed-hosts",
            "auth_allowed_hosts",
            metavar="NAMES",
            help="More host names, separated by commas, that HTTP clients may use without --auth.",
        ),
        click.option(
            "--allowed-sources",
            "auth_allowed_sources",
            metavar="LOCATIONS",
            help="Folders and URL prefixes, separated by commas, that any caller may add as "
            "sources without --auth. The server's own user may add all.",
        ),
        file("--tls-cert", help="The server's certificate; turns TLS on."),
        file("--tls-key", help="The private key of the server's certificate."),
        file("--tls-ca", help="The CA certificates that the server trusts."),
        click.option(
            "--tls-mutual",
            is_flag=True,
            default=None,
            help="Require a client certificate signed by a CA in --tls-ca.",
        ),
    ]
    for option in reversed(options):
        function = option(function)
    return function


def log_options(function: Function) -> Function:
    """Adds ``--log-format`` and ``--log-level``."""
    form = click.option(
        "--log-format",
        type=click.Choice(["text", "json"]),
        default="text",
        show_default=True,
        help="Format of the log on stderr; json is one object per line.",
    )
    level = click.option(
        "--log-level",
        type=click.Choice(["debug", "info", "warning", "error"], case_sensitive=False),
        default="info",
        show_default=True,
        help="The lowest level that is logged; debug includes every query and all repeated lines.",
    )
    return form(level(function))


def text_or_file(value: str) -> str:
    """Returns an option's value, or the content of FILE if the value is ``@FILE``.

    Raises OSError if the file can't be read.
    """
    return Path(value[1:]).read_text(encoding="utf-8") if value.startswith("@") else value


def print_table(
    columns: Sequence[str], rows: Iterable[Sequence[object]], right: Iterable[str] = ()
) -> None:
    """Prints a table to stdout; the columns named in ``right`` are right-aligned."""
    from alder.cli.results.layout import Rows, print_whole

    values = [[*map(str, row), *[""] * (len(columns) - len(row))] for row in rows]
    print_whole(Rows(columns, list(map(set(right).__contains__, columns)), values, len(values)))


def print_json(value: object) -> None:
    """Prints a value to stdout as indented JSON; dataclasses become objects."""
    click.echo(orjson.dumps(value, option=orjson.OPT_INDENT_2).decode())


def period_value(context: click.Context, parameter: click.Parameter, value: str | None) -> int:
    """Converts an option such as '30 days' to microseconds; 0 if the option is not given."""
    from alder.catalog.periods import parse_period

    try:
        return parse_period(value) if value is not None else 0
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


def index_settings_value(
    context: click.Context, parameter: click.Parameter, values: tuple[str, ...]
) -> tuple["IndexSetting", ...]:
    """Parses the values of a repeatable option such as 'tags=none'."""
    from alder.catalog.index_settings import IndexSetting
    from alder.errors import AlderError

    try:
        return tuple(IndexSetting.parse(value) for value in values)
    except AlderError as error:
        raise click.BadParameter(error.message) from error


def plain(value: object) -> object:
    """Converts a value to types that can be serialized as JSON.

    A dataclass becomes a dict, and an integer enum becomes its name in lower case. Positions become
    ``{"source/partition": offset}``.
    """
    from alder.catalog.positions import PositionVector

    if isinstance(value, enum.IntEnum):
        return value.name.lower()
    if isinstance(value, PositionVector):
        return {f"{source}/{number}": at for (source, number), at in value.offsets.items()}
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {
            field.name: plain(getattr(value, field.name)) for field in dataclasses.fields(value)
        }
    return list(map(plain, value)) if isinstance(value, tuple | list) else value


def time_options(default: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Adds ``--time`` and ``--time-zone`` to a command. ``default`` describes the time without."""
    path = click.option(
        "--time",
        "time_path",
        metavar="PATH",
        help="Field with the event time; 'auto' finds it in each document, and '_log_time' is the "
        f"time of the append (default: {default}).",
    )
    zone = click.option(
        "--time-zone",
        metavar="ZONE",
        help="Zone of event times that have none, such as Europe/Berlin. A new collection has UTC.",
    )
    return lambda command: path(zone(command))
