"""Options and output that several commands use: --server, tables for people, JSON for programs.

Slow imports are inside the functions, so that the prompt opens quickly.
"""

import dataclasses
import enum
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import click
import orjson

from alder.defaults import DEFAULT_ADDRESS, SERVER_VARIABLE

Function = TypeVar("Function", bound=Callable[..., Any])


def server_option(function: Function) -> Function:
    """Adds ``--server``; the command gets it as ``server`` (None: the client's default)."""
    return click.option(
        "--server",
        metavar="HOST:PORT",
        envvar=SERVER_VARIABLE,
        help="Server to talk to, or several aggregators with commas between them "
        f"[env: {SERVER_VARIABLE}; default: {DEFAULT_ADDRESS}].",
    )(function)


def format_option(function: Function) -> Function:
    """Adds ``--format table|json`` as the parameter ``form``."""
    return click.option(
        "--format",
        "form",
        type=click.Choice(["table", "json"]),
        default="table",
        show_default=True,
        help="How to print.",
    )(function)


def metrics_port_option(function: Function) -> Function:
    """Adds ``--metrics-port``; the command gets it as ``metrics_port`` (None: not given)."""
    return click.option(
        "--metrics-port",
        type=click.IntRange(1, 65535),
        help="Port on which Prometheus may ask how this process is (default: none).",
    )(function)


def gateway_options(function: Function) -> Function:
    """Adds ``--pg-port`` and ``--http-port``, as texts that are empty if they are not given."""
    postgres = click.option(
        "--pg-port",
        metavar="PORT|off",
        default="",
        help="Port for PostgreSQL's clients, on the host of --listen; 0 for any free one "
        "[env: ALDER_PG_PORT; default: 5433 on 127.0.0.1, if it is free].",
    )
    http = click.option(
        "--http-port",
        metavar="PORT|off",
        default="",
        help="Port for HTTP and the web page, likewise [default: off].",
    )
    return postgres(http(function))


def security_options(function: Function) -> Function:
    """Adds the options of a server that stand for settings in ``[auth]`` and ``[tls]``."""
    file = partial(click.option, metavar="FILE")
    options = [
        click.option(
            "--auth",
            "auth_mode",
            type=click.Choice(["off", "required"]),
            help="Whether callers need a token or a client certificate [default: off].",
        ),
        file("--secret-file", "auth_secret_file", help="The secret that nodes share."),
        file("--metrics-token-file", "auth_metrics_token_file", help="Prometheus' token."),
        file("--tls-cert", help="Its certificate; turns TLS on."),
        file("--tls-key", help="The key of its certificate."),
        file("--tls-ca", help="The authorities that it trusts."),
        click.option(
            "--tls-mutual",
            is_flag=True,
            default=None,
            help="Whoever connects needs a certificate of --tls-ca.",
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
        help="How lines on stderr are written; json is one object per line.",
    )
    level = click.option(
        "--log-level",
        type=click.Choice(["debug", "info", "warning", "error"], case_sensitive=False),
        default="info",
        show_default=True,
        help="The least that is written; debug has every query and every repeated line.",
    )
    return form(level(function))


def text_or_file(value: str) -> str:
    """The value itself, or the content of a file for ``@FILE``. Raises OSError."""
    return Path(value[1:]).read_text(encoding="utf-8") if value.startswith("@") else value


def print_table(
    columns: Sequence[str], rows: Iterable[Sequence[object]], right: Iterable[str] = ()
) -> None:
    """A table on stdout; the columns in ``right`` are aligned to the right."""
    from alder.cli.results.layout import Rows, print_whole

    values = [[*map(str, row), *[""] * (len(columns) - len(row))] for row in rows]
    print_whole(Rows(columns, list(map(set(right).__contains__, columns)), values, len(values)))


def print_json(value: object) -> None:
    """One JSON document on stdout, indented; dataclasses as objects."""
    click.echo(orjson.dumps(value, option=orjson.OPT_INDENT_2).decode())


def plain(value: object) -> object:
    """Converts a value to types that JSON has.

    Dataclasses become dicts, numbered states words, and positions ``{"source/partition": offset}``.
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
