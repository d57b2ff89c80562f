"""A session's calls to the server: running queries, describing them, and appending documents."""

import itertools
import json
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import suppress

import pyarrow as pa

from alder.auth.model import UNRESTRICTED, Right
from alder.catalog import paths
from alder.catalog.model import Collection
from alder.client.results import describe_quarantined
from alder.common_errors import incomplete_result
from alder.conversion import documents
from alder.conversion.arrow_ipc import from_bytes, join_chunks
from alder.conversion.parameters import Parameters, Value, to_proto
from alder.conversion.plain_rows import PlainRows
from alder.rpc.subscriptions import subscription_of
from alder.v1 import log_pb2, query_pb2
from alder_common.rpc.caller import RECHECKS, Recheck
from alder_common.rpc.uploads import as_stream
from alder_common.sql.postgres_dialect import PREFIX
from alder_server.gateways.backend import Backend
from alder_server.gateways.pieces import Pieces
from alder_server.gateways.postgres.catalog.model import SETTINGS_KEY, pid_of
from alder_server.gateways.postgres.catalog.service import SessionInfo, SystemCatalog
from alder_server.gateways.postgres.copying.subscription import send_changes
from alder_server.gateways.postgres.dialects import postgres_plain_schema, postgres_schema
from alder_server.gateways.postgres.errors import PgError
from alder_server.gateways.postgres.session.results import Result
from alder_server.gateways.postgres.session.settings import Settings
from alder_server.gateways.postgres.session.statements import CopyOut, Query
from alder_server.gateways.postgres.session.transaction import Transactions
from alder_server.gateways.postgres.types import oid_of_sql_type
from alder_server.gateways.postgres.wire import Wire


class Queries:
    """Runs queries and appends documents on behalf of one PostgreSQL session.

    ``warnings`` and ``notices`` collect those that have not been sent to the client yet.
    """

    def __init__(
        self,
        backend: Backend,
        catalog: SystemCatalog,
        parameters: Mapping[str, str],
        session_id: str,
    ) -> None:
        """``parameters`` are the parameters of the client's startup message."""
        self.settings = Settings(parameters)
        self.identity = UNRESTRICTED
        self.warnings: list[str] = []
        self.notices: list[str] = []
        self._backend = backend
        self._catalog = catalog
        self._who = (
            parameters["user"],
            parameters.get("database") or "alder",
            pid_of(session_id) or 0,
        )
        self._query_ids = (f"{session_id}-{number}" for number in itertools.count(1))
        self.transactions = Transactions(backend.query, self.settings, self.warnings)

    async def run(self, query: Query, values: Sequence[Value], may_be_plain: bool = True) -> Result:
        """Starts a query, and returns its result once the first rows have arrived."""
        if query.of_catalog:
            table = await self._catalog.run(query.sql, values, self._info(), self.warnings.append)
            for name, value, is_local in json.loads(table.schema.metadata[SETTINGS_KEY]):
                self.settings.change(name, value, is_local)
            await self.transactions.set_modes({})
            return Result(table)
        request = self._request(query, values)
        request.plain_rows = may_be_plain
        tables = self._tables(request, self.settings.timeout_s)
        rechecks: list[Recheck] = []
        outer = RECHECKS.set(rechecks)
        try:
            return Result(await anext(tables), tables, rechecks)
        finally:
            RECHECKS.reset(outer)

    async def subscribe(self, wire: Wire, statement: CopyOut, values: Sequence[Value]) -> None:
        """Sends the changes of a query to the client, until it is cancelled or fails."""
        query = query_pb2.ExecuteRequest(
            sql=self._sql(Query(statement.subscription, False)),
            parameters=to_proto(values),
            query_id=next(self._query_ids),
        )
        query.MergeFrom(self.settings.request)
        request, is_postgres = subscription_of(query), self.settings.is_postgres
        await send_changes(wire, self._backend, request, statement.options, is_postgres)

    async def write(
        self,
        query: Query,
        values: Sequence[Value],
        more: query_pb2.ParameterSets | None = None,
    ) -> list[int]:
        """Runs a statement that changes something, and perhaps again for the first of ``more``.

        Returns the number of rows that each run wrote.
        """
        if query.change == "CREATE TABLE":  # It may be temporary.
            await self.transactions.open_session()
        request = self._request(query, values)
        request.inserted_replaces_result = True
        if more and more.count:
            request.more_parameters.CopyFrom(more)
        responses = [
            one async for one in self._backend.query.execute(request, self.settings.timeout_s)
        ]
        if not (responses and responses[-1].HasField("trailer")):
            raise incomplete_result()
        trailer = responses[-1].trailer
        self._note(trailer)
        if trailer.HasField("inserted"):
            self._report(trailer.inserted.position)
            return [trailer.inserted.rows] * trailer.inserted.sets
        runs = trailer.rows if request.more_parameters.count else 1
        rows = join_chunks([one.arrow for one in responses]).slice(0, runs).to_pylist()
        self._report(rows[0].get("position") if rows else None)
        return [int(row.get("rows", 0)) for row in rows] or [0]

    def _report(self, position: str | None) -> None:
        if position:
            # The statement has succeeded, so nothing here may make the client repeat it.
            with suppress(PgError):
                self.settings.report_position(position)

    def _request(self, query: Query, values: Sequence[Value]) -> query_pb2.ExecuteRequest:
        if query.change:
            self.transactions.check_writable()
        request = query_pb2.ExecuteRequest(
            sql=self._sql(query), query_id=next(self._query_ids), session=self.transactions.session
        )
        request.MergeFrom(self.settings.request)
        if values:
            request.parameters.extend(to_proto(values))
        return request

    async def describe(self, query: Query, values: Parameters) -> tuple[dict[str, int], pa.Schema]:
        """Returns a query's parameter types and result schema, without running the query.

        The parameter types are a dict that maps each parameter's number to its type OID.
        """
        if query.of_catalog:
            oids, schema = await self._catalog.describe(query.sql)
            return {str(number): oid for number, oid in enumerate(oids, 1)}, schema
        request = query_pb2.DescribeStatementRequest(
            sql=self._sql(query), parameters=to_proto(values), session=self.transactions.session
        )
        request.time_zone = self.settings.request.time_zone
        answer = await self._backend.query.describe_statement(request, self.settings.timeout_s)
        types = {one.name: oid_of_sql_type(one.sql_type) for one in answer.parameters}
        return types, self._labelled(from_bytes(answer.arrow)).schema

    def _sql(self, query: Query) -> str:
        return PREFIX + query.sql if self.settings.is_postgres else query.sql

    def _labelled(self, table: pa.Table | PlainRows) -> pa.Table | PlainRows:
        if not self.settings.is_postgres:
            return table
        if isinstance(table, PlainRows):
            return PlainRows(postgres_plain_schema(table.schema), table.columns)
        return pa.Table.from_arrays(table.columns, schema=postgres_schema(table.schema))

    async def columns_to_append(self, collection: str) -> tuple[list[query_pb2.Column], Collection]:
        """For COPY FROM STDIN: the columns of a collection, and its definition.

        Raises AlderError if the user may not append to the collection.
        """
        if not self.identity.may(Right.APPEND, collection):
            # Let the log refuse an empty append, so that the refusal is in the audit log.
            await self._backend.log.append(as_stream(log_pb2.AppendRequest(topic=collection)))
        session = self.transactions.session
        request = query_pb2.DescribeCollectionRequest(name=collection, session=session)
        described = await self._backend.query.describe_collection(request)
        declared = {
            paths.escape(one.name): one.sql_type for one in described.collection.settings.columns
        }
        return [
            *(
                query_pb2.Column(path=path, sql_type=sql_type)
                for path, sql_type in declared.items()
            ),
            *(one for one in described.columns if one.path not in declared),
        ], Collection.from_proto(described.collection)

    async def stage(self, collection: str, batch: documents.Batch) -> None:
        """Adds the documents of a COPY to the transaction."""
        records = documents.message(documents.Target(collection, None), batch)
        request = query_pb2.StageRequest(session=self.transactions.session, records=records)
        await self._backend.query.stage_records(request)

    async def _tables(
        self, request: query_pb2.ExecuteRequest, timeout_s: float | None
    ) -> AsyncGenerator[pa.Table | PlainRows]:
        pieces, last = Pieces(), False
        table: pa.Table | PlainRows | None
        responses = self._backend.query.execute(request, timeout_s)
        try:
            async for response in responses:
                last = response.HasField("trailer")
                if response.plain_columns:
                    table = PlainRows.from_response(response)
                else:
                    table = pieces.add(response.arrow, last)
                if last:
                    self._note(response.trailer)
                elif table is not None:
                    yield self._labelled(table)
        finally:
            if isinstance(responses, AsyncGenerator):
                await responses.aclose()
        if not last:
            raise incomplete_result()
        # Yield the last rows only now, so the query ends even if the client fetches no more.
        yield self._labelled(table)

    def _note(self, trailer: query_pb2.ExecuteTrailer) -> None:
        self.warnings += trailer.warnings
        if trailer.quarantined:
            self.notices += describe_quarantined(trailer.quarantined)
        if trailer.stale_us:
            self.warnings.append(f"rows of the last {trailer.stale_us / 1e6:.1f} s may be missing")
        for read in trailer.collections:
            if read.shards_missing:
                shards = ", ".join(str(one.shard) for one in read.shards_missing)
                self.warnings.append(
                    f"the result covers {read.coverage:.0%} of {read.collection}; missing shards: "
                    f"{shards}"
                )

    def _info(self) -> SessionInfo:
        return SessionInfo(
            *self._who, self.settings.values, self.settings.zone, self.transactions.session
        )
