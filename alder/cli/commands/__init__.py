"""The commands that need only the client. Each module is imported when its command is run."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class LazyCommand:
    """The module name and the one-line help of a command that is imported only when it runs.

    If ``is_private``, only the user has access to the files that it creates.
    """

    module: str
    help: str
    is_private: bool = False


_CLUSTER: Final = f"{__name__}.cluster"
CLIENT_COMMANDS: Final[Mapping[str, LazyCommand]] = {
    "sql": LazyCommand(f"{__name__}.sql", "Run statements, or open the prompt."),
    "tail": LazyCommand(f"{__name__}.tail", "Print new documents as they arrive."),
    "collection": LazyCommand(f"{__name__}.collection", "Create, list, show and drop collections."),
    "status": LazyCommand(f"{__name__}.status", "Show problems, collections and lag."),
    "doctor": LazyCommand(f"{__name__}.doctor", "Check disks, clocks, ports and more."),
    "source": LazyCommand(f"{__name__}.source", "Add, pause, resume or seek sources."),
    "mirror": LazyCommand(f"{__name__}.mirror", "Follow the tables of a PostgreSQL database."),
    "quarantine": LazyCommand(f"{__name__}.quarantine", "Show, redrive or drop rejected records."),
    "rebuild": LazyCommand(f"{__name__}.rebuild", "Rebuild a collection from its log."),
    "shards": LazyCommand(f"{_CLUSTER}.placement", "Show where the replicas of shards are."),
    "nodes": LazyCommand(f"{_CLUSTER}.placement", "Show, undrain or remove nodes."),
    "move": LazyCommand(f"{_CLUSTER}.planning", "Move a replica to another leaf."),
    "split": LazyCommand(f"{_CLUSTER}.planning", "Split a shard in two."),
    "merge": LazyCommand(f"{_CLUSTER}.planning", "Merge two shards into one."),
    "rebalance": LazyCommand(f"{_CLUSTER}.planning", "Spread replicas evenly over the leaves."),
    "drain": LazyCommand(f"{_CLUSTER}.planning", "Move all replicas off some leaves."),
    "jobs": LazyCommand(f"{_CLUSTER}.jobs", "List, pause, resume, cancel and wait for jobs."),
    "token": LazyCommand(f"{__name__}.access", "Create, list and revoke access tokens."),
    "role": LazyCommand(f"{__name__}.access", "Grant privileges to roles, and revoke them."),
    "user": LazyCommand(f"{__name__}.access", "Grant roles to users, and revoke them."),
    "whoami": LazyCommand(f"{__name__}.access", "Show your user, roles, privileges and quotas."),
}
