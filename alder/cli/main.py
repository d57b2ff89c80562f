"""The command ``alder``: a group that imports a command's module only when it is called.

So ``alder sql`` starts quickly, without loading the code of the server.
"""

import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Final

import click

from alder.cli.errors import EXIT_INTERRUPTED, one_sentence_errors
from alder.runtime.import_blocker import leave_out_pandas
from alder.runtime.quick_import import quick_import


@dataclass(frozen=True, slots=True)
class LazyCommand:
    """The module of a command, and its line in the help."""

    module: str
    help: str


_ACCESS: Final = "alder.cli.commands.access"
_CLUSTER: Final = "alder.cli.commands.cluster"
COMMANDS: Final[Mapping[str, LazyCommand]] = {
    "serve": LazyCommand("alder_server.commands.serve", "Run everything on this machine."),
    "dev": LazyCommand("alder_server.commands.dev", "Explore files, with a temporary server."),
    "collection": LazyCommand(
        "alder.cli.commands.collection", "Create, list, show and drop collections."
    ),
    "ingest": LazyCommand("alder_server.commands.ingest", "Append files or stdin to a collection."),
    "sql": LazyCommand("alder.cli.commands.sql", "Run statements, or open the prompt."),
    "status": LazyCommand("alder.cli.commands.status", "Show problems, collections and lag."),
    "doctor": LazyCommand("alder.cli.commands.doctor", "Check disks, clocks, ports and more."),
    "source": LazyCommand(
        "alder.cli.commands.source", "Pause, resume or seek what a collection reads."
    ),
    "quarantine": LazyCommand(
        "alder.cli.commands.quarantine", "Show, redrive or drop records that can't be decoded."
    ),
    "rebuild": LazyCommand("alder.cli.commands.rebuild", "Build a collection anew from its log."),
    "verify": LazyCommand(
        "alder_server.commands.verify", "Prove that a collection is what its log makes."
    ),
    "log": LazyCommand(
        "alder_server.commands.log", "Show the log, or go on after it lost records."
    ),
    "backup": LazyCommand("alder_server.commands.backup", "Create, list and restore backups."),
    "shard": LazyCommand("alder_server.commands.shard", "Look into the files of a shard."),
    "shards": LazyCommand(f"{_CLUSTER}.placement", "Show where the replicas of shards are."),
    "nodes": LazyCommand(f"{_CLUSTER}.placement", "Show, undrain or remove nodes."),
    "move": LazyCommand(f"{_CLUSTER}.planning", "Move a replica to another leaf."),
    "split": LazyCommand(f"{_CLUSTER}.planning", "Make two shards of one."),
    "merge": LazyCommand(f"{_CLUSTER}.planning", "Make one shard of two."),
    "rebalance": LazyCommand(f"{_CLUSTER}.planning", "Move replicas until the leaves are even."),
    "drain": LazyCommand(f"{_CLUSTER}.planning", "Move all replicas off some leaves."),
    "jobs": LazyCommand(f"{_CLUSTER}.jobs", "List, pause, resume, cancel and wait for jobs."),
    "token": LazyCommand(_ACCESS, "Create, list and revoke tokens."),
    "role": LazyCommand(_ACCESS, "Grant rights to roles, and revoke them."),
    "user": LazyCommand(_ACCESS, "Give roles to users, and take them away."),
    "whoami": LazyCommand(_ACCESS, "Show your user, roles and rights."),
    "certs": LazyCommand("alder_server.commands.certs", "Make certificates for trying TLS out."),
    "leaf": LazyCommand("alder_server.commands.node", "Run a leaf of a cluster."),
    "tailer": LazyCommand("alder_server.commands.node", "Run a tailer of a cluster."),
    "aggregator": LazyCommand("alder_server.commands.node", "Run an aggregator of a cluster."),
    "controller": LazyCommand("alder_server.commands.node", "Run a controller of a cluster."),
}


class LazyGroup(click.Group):
    """A group over :data:`COMMANDS`; a command has the name of its attribute in the module."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """All names, in the order of the help."""
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Imports the command."""
        if cmd_name not in COMMANDS:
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
        """Runs the command; every failure becomes one sentence."""
        with one_sentence_errors():
            result: object = super().invoke(ctx)
            return result


@click.group(cls=LazyGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(package_name="alder", prog_name="alder")
def cli() -> None:
    """Alder: live analytics on event streams.

    The commands talk to the server that --server or ALDER_SERVER names (host:port, default
    127.0.0.1:7700). Where it asks for them, give a token in ALDER_TOKEN, and the file of its
    authority for TLS in ALDER_TLS_CA.
    """


def _prefer_own_tiers() -> None:
    """Puts Alder's folder first on the path if a module of the user has the name of a tier.

    Worker processes inherit the path. Without such a module the user's order stays as it is.
    """
    root = Path(__file__).parents[2]
    for tier in ("aggregator", "controller", "leaf", "tailer"):
        found = find_spec(tier)
        if found is None or found.origin != str(root / tier / "__init__.py"):
            sys.path.insert(0, str(root))
            return


def main() -> None:
    """Runs the command line; the entry point of the script ``alder``."""
    _prefer_own_tiers()
    leave_out_pandas()
    # gRPC's core would report a failed handshake by itself, before the sentence that explains it.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    try:
        cli.main(prog_name="alder")
    except KeyboardInterrupt:
        os._exit(EXIT_INTERRUPTED)
    except BrokenPipeError:
        sys.exit(1)


if __name__ == "__main__":
    main()
