"""The ``alder`` command, which imports a subcommand's module only when that subcommand runs.

This lets ``alder sql`` start quickly, without loading the code of the server.
"""

import gc
import io
import os
import sys
from collections.abc import Mapping
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from typing import Final

import click

from alder import __version__
from alder.cli.commands import CLIENT_COMMANDS, LazyCommand
from alder.cli.errors import EXIT_INTERRUPTED, one_sentence_errors
from alder.system.import_blocker import leave_out_pandas
from alder.system.quick_import import quick_import

SERVER_PACKAGE: Final = "alder_server"
"""The package with the server's commands, which are offered only if the package is installed.

The client-only distribution, alder-client, does not include this package.
"""


def _server_commands() -> Mapping[str, LazyCommand]:
    if find_spec(SERVER_PACKAGE) is None:
        return {}
    commands: Mapping[str, LazyCommand] = import_module(f"{SERVER_PACKAGE}.commands").COMMANDS
    return commands


COMMANDS: Final[Mapping[str, LazyCommand]] = {**_server_commands(), **CLIENT_COMMANDS}


class LazyGroup(click.Group):
    """A click group that imports each command in :data:`COMMANDS` only when the command is used."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Returns the names of all commands, in the order in which the help lists them."""
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Imports the command."""
        if cmd_name not in COMMANDS:
            if find_spec(SERVER_PACKAGE) is None and not ctx.resilient_parsing:
                ctx.fail(
                    f"No such command {cmd_name!r} in alder-client. Commands that run a server or "
                    "read files, such as serve, dev and ingest, need the full distribution."
                )
            return None
        command = getattr(quick_import(COMMANDS[cmd_name].module), cmd_name)
        if not isinstance(command, click.Command):
            raise TypeError(f"{cmd_name} is not a command")
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Writes the help without importing any command."""
        with formatter.section("Commands"):
            formatter.write_dl([(name, command.help) for name, command in COMMANDS.items()])

    def invoke(self, ctx: click.Context) -> object:
        """Runs the command, and turns any failure into a one-line error message."""
        with one_sentence_errors():
            result: object = super().invoke(ctx)
            return result


@click.group(cls=LazyGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, prog_name="alder")
@click.pass_context
def cli(context: click.Context) -> None:
    """Alder: live analytics on event streams.

    Commands connect to the server given by --server or ALDER_SERVER (host:port, default
    127.0.0.1:7700). If the server requires authentication, set ALDER_TOKEN to an access token. If
    the server uses TLS, set ALDER_TLS_CA to the file of its CA certificate.
    """
    if COMMANDS[context.invoked_subcommand or ""].is_private:
        # The umask also covers RocksDB, SQLite, DuckDB and child processes.
        context.call_on_close(partial(os.umask, os.umask(0o077)))


def main() -> None:
    """Runs the command line; the entry point of the script ``alder``."""
    if os.name == "nt" and isinstance(sys.stdout, io.TextIOWrapper):
        # On Windows a pipe uses the ANSI code page, which can't encode most of Unicode.
        sys.stdout.reconfigure(encoding="utf-8")
    leave_out_pandas()
    # Otherwise gRPC logs a failed TLS handshake before our own, clearer error message.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    try:
        cli.main(prog_name="alder")
    except KeyboardInterrupt:
        os._exit(EXIT_INTERRUPTED)
    except BrokenPipeError:
        sys.exit(1)
    finally:
        gc.freeze()  # Otherwise Python visits every object of every module before it exits.


if __name__ == "__main__":
    main()
