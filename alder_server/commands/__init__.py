"""The `alder` subcommands that are available only when the server is installed."""

from collections.abc import Mapping
from typing import Final

from alder.cli.commands import LazyCommand

COMMANDS: Final[Mapping[str, LazyCommand]] = {
    "serve": LazyCommand(f"{__name__}.serve", "Run a complete server on this machine."),
    "dev": LazyCommand(f"{__name__}.dev", "Explore files with a temporary server."),
    "ingest": LazyCommand(f"{__name__}.ingest", "Append files or stdin to a collection."),
    "verify": LazyCommand(f"{__name__}.verify", "Check that a collection matches its log."),
    "log": LazyCommand(f"{__name__}.log", "Show the log, or recover after it lost records."),
    "backup": LazyCommand(f"{__name__}.backup", "Create, list and restore backups."),
    "storage": LazyCommand(f"{__name__}.storage", "Show and manage what object storage keeps."),
    "shard": LazyCommand(f"{__name__}.shard", "Inspect the files of a shard."),
    "certs": LazyCommand(f"{__name__}.certs", "Create certificates for trying out TLS."),
    "leaf": LazyCommand(f"{__name__}.node", "Run a leaf of a cluster."),
    "tailer": LazyCommand(f"{__name__}.node", "Run a tailer of a cluster."),
    "aggregator": LazyCommand(f"{__name__}.node", "Run an aggregator of a cluster."),
    "controller": LazyCommand(f"{__name__}.node", "Run a controller of a cluster."),
}
