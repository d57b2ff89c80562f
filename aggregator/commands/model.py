"""The interface of commands, which are the statements other than SELECT."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import ClassVar, Final, Protocol
from weakref import WeakValueDictionary

import pyarrow as pa

from aggregator.acceleration import Accelerator
from aggregator.alerts.destinations import Destinations
from aggregator.alerts.webhooks import Webhooks
from aggregator.execution.model import Answered, Run
from aggregator.execution.queries import Queries
from aggregator.protection.running import Running
from aggregator.subscriptions.service import Subscriptions
from aggregator.transactions.sessions import Sessions
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.sql.tokens import Token
from alder.v1 import query_pb2
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.cluster import ClusterClient
from alder_common.interfaces.tiers import CatalogClient, LogClient, NodeDirectory

Columns = Sequence[tuple[str, str]]
"""The name and SQL type of each result column."""
_ARROW_TYPES: Final = {
    "VARCHAR": pa.string(),
    "VARCHAR[]": pa.list_(pa.string()),
    "JSON": pa.string(),
    "BOOLEAN": pa.bool_(),
    "INTEGER": pa.int32(),
    "BIGINT": pa.int64(),
    "TIMESTAMP": pa.timestamp("us"),
}


@dataclass(frozen=True, slots=True)
class Server:
    """The parts of the aggregator that commands use."""

    queries: Queries
    follower: CatalogFollower
    log: LogClient
    running: Running
    catalog: CatalogClient
    accelerator: Accelerator
    cluster: ClusterClient | None
    guarded_log: LogClient
    export_to: str | None
    directory: NodeDirectory
    subscriptions: Subscriptions
    webhooks: Webhooks
    sessions: Sessions
    destinations: Destinations
    write_turns: WeakValueDictionary[str, asyncio.Lock] = field(default_factory=WeakValueDictionary)
    """By name, the lock of the statements that read and write the collection."""


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of a command. The fields after ``rows`` describe the query that it ran, if any."""

    rows: pa.Table
    plan_class: str = ""
    reads: Sequence[query_pb2.CollectionRead] = ()
    references: Sequence[query_pb2.ReferenceRead] = ()
    warnings: Sequence[str] = ()
    parts: query_pb2.PlannedParts | None = None

    @classmethod
    def of_rows(cls, columns: Columns, rows: Iterable[Sequence[object]]) -> Answer:
        """Builds a result from Python rows and the names and SQL types of its columns."""
        fields = [
            pa.field(name, _ARROW_TYPES[sql_type], metadata={SQL_TYPE_KEY: sql_type.encode()})
            for name, sql_type in columns
        ]
        records = list(rows)
        arrays = [
            pa.array([record[place] for record in records], entry.type)
            for place, entry in enumerate(fields)
        ]
        return cls(pa.Table.from_arrays(arrays, schema=pa.schema(fields)))

    @classmethod
    def of_query(cls, answered: Answered) -> Answer:
        """Wraps the result and scan statistics of a query."""
        plan = answered.prepared.outline
        return cls(
            answered.result,
            plan.plan_class,
            answered.reads(),
            answered.references(),
            answered.prepared.at.all_warnings,
        )


class Command(Protocol):
    """A statement other than SELECT.

    ``always_runs``: true for a command that runs no query. Such a command bypasses admission
    control, so it works even on a busy server.
    """

    always_runs: ClassVar[bool]

    @property
    def result(self) -> Columns:
        """The result columns that the command adds.

        If the command runs a query, the query's columns come first.
        """
        ...

    async def run(self, run: Run, server: Server) -> Answer:
        """Executes the command, and adds the times of its queries to ``run``. Raises AlderError."""
        ...


Parse = Callable[[str, Sequence[Token]], Command | None]
"""Parses a command from its SQL text and first tokens; returns None for other statements.

Raises AlderError(SYNTAX) if the statement is this command but is malformed.
"""
