"""The `alder` subcommands that are available only when the server is installed."""

from collections.abc import Mapping
from typing import Final

from alder.cli.commands import LazyCommand


def _private(module: str, summary: str) -> LazyCommand:
    return LazyCommand(f"{__name__}.{module}", summary, is_private=True)


COMMANDS: Final[Mapping[str, LazyCommand]] = {
    "serve": _private("serve", "Run a complete server on this machine."),
    "dev": _private("dev", "Explore files with a temporary server."),
    "ingest": _private("ingest", "Append files or stdin to a collection."),
    "verify": _private("verify", "Check that a collection matches its log."),
    "log": _private("log", "Show the log, or recover after it lost records."),
    "backup": _private("backup", "Create, list and restore backups."),
    "storage": _private("storage", "Show and manage what object storage keeps."),
    "shard": _private("shard", "Inspect the files of a shard."),
    "certs": LazyCommand(f"{__name__}.certs", "Create certificates for trying out TLS."),
    "leaf": _private("node", "Run a leaf of a cluster."),
    "tailer": _private("node", "Run a tailer of a cluster."),
    "aggregator": _private("node", "Run an aggregator of a cluster."),
    "controller": _private("node", "Run a controller of a cluster."),
}
