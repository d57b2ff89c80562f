"""Runs queries of PostgreSQL's system catalog, showing only what the caller may see."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

import pyarrow as pa

from alder.auth.model import UNRESTRICTED, Identity, Right
from alder.catalog.field_types import quote
from alder.catalog.paths import system_column
from alder.common_errors import over_limit
from alder.conversion.arrow_ipc import from_bytes, join_chunks
from alder.errors import AlderError, Reason
from alder.v1.query_pb2 import (
    CancelQueryRequest,
    DescribeStatementRequest,
    ExecuteRequest,
    ListQueriesRequest,
    RunningQuery,
)
from alder_common.sql.postgres_dialect import DATABASE, PREFIX
from alder_server.gateways.backend import Backend
from alder_server.gateways.postgres.catalog.model import (
    CANCELLED_KEY,
    Column,
    Relation,
    SessionInfo,
    oids_of,
    pid_of,
)
from alder_server.gateways.postgres.catalog.process import EngineProcess
from alder_server.gateways.postgres.dialects import postgres_schema
from alder_server.gateways.postgres.types import modifier_of, oid_of_field

__all__ = ["SessionInfo", "SystemCatalog"]

SQL_CHARACTERS_MAX: Final = 1 << 18
_UNREADABLE: Final = frozenset(
    {Reason.FORBIDDEN, Reason.UNKNOWN_COLLECTION, Reason.UNKNOWN_COLUMN, Reason.WRONG_TYPE}
)
"""Errors for which a relation is listed without columns, instead of failing the query.

They occur if the relation was just dropped, or if it is a view that has lost its privileges or no
longer matches the data that it reads.
"""
_NOT_OF_A_RELATION: Final = frozenset({Reason.UNAUTHENTICATED, Reason.OVERLOADED, Reason.CANCELLED})


class SystemCatalog:
    """The system catalog, shared by all connections of a process. Methods raise AlderError."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._engine = EngineProcess()

    async def describe(self, sql: str) -> tuple[list[int], pa.Schema]:
        """Returns the parameter OIDs (0 if unknown) and the result schema of a catalog query."""
        await self._admit(sql)
        oids, schema = await self._engine.call("describe", sql)
        return oids, schema

    async def run(
        self,
        sql: str,
        parameters: Sequence[object],
        session: SessionInfo,
        warn: Callable[[str], None],
    ) -> pa.Table:
        """Runs a system catalog query and returns its result.

        Sometimes the columns of a collection or view can't be read. If the result would include
        those columns, the query fails. Otherwise a client tool would conclude that the missing
        columns were dropped. If the result is not affected, the query succeeds and ``warn`` is
        called with a warning.
        """
        caller = await self._admit(sql)
        inputs = await self._engine.call("inputs", sql)
        relations = []
        if inputs & {"relations", "columns"}:
            relations = await self._relations(caller, session)
        failures: dict[str, AlderError] = {}
        if "columns" in inputs:
            relations, failures = await self._described(relations, session)
        running = await self._running() if "activity" in inputs else {}
        activity = [
            (pid, one.user or session.user, one.started_us, one.sql.removeprefix(PREFIX))
            for pid, one in running.items()
        ]
        session = replace(session, settings=dict(session.settings), activity=activity)
        arguments = sql, parameters, session, relations
        if failures:
            if needed := await self._engine.call("first_shown", *arguments, list(failures)):
                raise failures[needed]
            (name, error), *others = failures.items()
            more = f" and of {len(others):,} more" if others else ""
            warn(f"the columns of {name}{more} are left out: {error.message}")
        result = await self._engine.call("run", *arguments)
        for pid in map(int, result.schema.metadata[CANCELLED_KEY].split()):
            await self._cancel(running[pid].query_id)
        return result

    async def _running(self) -> dict[int, RunningQuery]:
        """The newest query of each session. The aggregator lists those that the caller may see."""
        listed = await self._backend.query.list_queries(ListQueriesRequest())
        return {pid: one for one in listed.queries if (pid := pid_of(one.query_id)) is not None}

    async def _cancel(self, query_id: str) -> None:
        try:
            await self._backend.query.cancel_query(CancelQueryRequest(query_id=query_id))
        except AlderError as error:
            if error.reason is not Reason.INVALID_ARGUMENT:  # It has ended by itself.
                raise

    def close(self) -> None:
        """Stops the worker process."""
        self._engine.close()

    async def _admit(self, sql: str) -> Identity:
        if len(sql) > SQL_CHARACTERS_MAX:
            raise over_limit(
                f"a system catalog query may have at most {SQL_CHARACTERS_MAX} characters; pass "
                "long lists as parameters"
            )
        login = self._backend.login
        return UNRESTRICTED if login is None else await login.authenticate("postgres.catalog")

    async def _relations(self, caller: Identity, session: SessionInfo) -> list[Relation]:
        tables = await self._ask("SHOW TABLES", session)
        views = await self._ask("SHOW VIEWS", session)
        definitions = {one["name"]: one["sql"] or "" for one in views.to_pylist()}
        oids = oids_of([*tables["name"].to_pylist(), *definitions])
        return [
            Relation(oid, name, definitions.get(name), readable=caller.may(Right.QUERY, name))
            for name, oid in oids.items()
        ]

    async def _described(
        self, relations: Sequence[Relation], session: SessionInfo
    ) -> tuple[list[Relation], dict[str, AlderError]]:
        """Looks up the columns of each relation.

        Returns the relations with their columns, and a dict that maps a relation's name to the
        error if its lookup failed.
        """
        described, failures = [], {}
        for one in relations:
            try:
                described.append(replace(one, columns=await self._columns(one, session)))
            except AlderError as error:
                if error.reason in _NOT_OF_A_RELATION:
                    raise
                described.append(one)
                failures[one.name] = error
        return described, failures

    async def _columns(self, relation: Relation, session: SessionInfo) -> list[Column]:
        if not relation.readable:
            return []  # Looking up the columns would add a refusal to the audit log.
        # Tools for PostgreSQL rely on `*` having exactly the columns that the catalog lists.
        items, is_postgres = "*", session.database == DATABASE
        if relation.definition is None and not is_postgres:
            items += f", {system_column('_id')}, {system_column('_time')}"
        sql = f"{PREFIX * is_postgres}SELECT {items} FROM {quote(relation.name)}"
        try:
            request = DescribeStatementRequest(sql=sql, session=session.session)
            answer = await self._backend.query.describe_statement(request)
        except AlderError as error:
            if error.reason in _UNREADABLE:
                return []
            raise
        schema = from_bytes(answer.arrow).schema
        schema = postgres_schema(schema) if is_postgres else schema
        return [Column(one.name, oid_of_field(one), modifier_of(one.type)) for one in schema]

    async def _ask(self, sql: str, session: SessionInfo) -> pa.Table:
        request = ExecuteRequest(sql=sql, session=session.session)
        return join_chunks([one.arrow async for one in self._backend.query.execute(request)])
