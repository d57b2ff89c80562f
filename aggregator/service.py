"""The aggregator's service: runs SQL statements over the data on the leaves."""

import asyncio
import itertools
import re
import time
import uuid
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, cast

import pyarrow as pa

from aggregator import status
from aggregator.acceleration import Accelerator
from aggregator.alerts.destinations import Destinations
from aggregator.alerts.runner import AlertRunner
from aggregator.alerts.webhooks import Webhooks
from aggregator.alerts.worker import NodeAccess, Services
from aggregator.commands.failing_views import FailingViews
from aggregator.commands.in_session import stage_records
from aggregator.commands.late_binding import LateBinder
from aggregator.commands.model import Answer, Server
from aggregator.commands.slow_log import SlowLog
from aggregator.commands.writes.quick_insert import QuickInserts
from aggregator.execution.model import AggregatorSettings, Run
from aggregator.execution.outcome import log_missing_shards, observed
from aggregator.execution.queries import Queries
from aggregator.execution.session_catalog import SessionFollower
from aggregator.execution.stalls import HIDDEN_WARNING, Stalls
from aggregator.execution.unread_results import UnreadResults
from aggregator.folding import Folder
from aggregator.gather.shared_served import ServedJournal, SharedServed
from aggregator.gone_files.settler import Settler
from aggregator.parts.opaque_cuts import encrypt_cut
from aggregator.protection.admission import Gate
from aggregator.protection.query_quotas import QueryQuotas, time_limit_s
from aggregator.protection.running import Progress, Running, Stage
from aggregator.proving import VerifyRouter
from aggregator.quarantine import Quarantine
from aggregator.sinks.sender import Sender
from aggregator.statement import privileges
from aggregator.statement.table_name import TableName
from aggregator.statement_runner import StatementRunner
from aggregator.subscriptions.service import Resources, Subscriptions
from aggregator.transactions.catalog_client import TransactionalCatalog
from aggregator.transactions.sessions import Sessions
from aggregator.transactions.transaction import Services as TransactionServices
from alder.auth.model import Right
from alder.common_errors import invalid
from alder.conversion.arrow_ipc import SMALL_BYTES, exceeds
from alder.conversion.plain_rows import whole_response
from alder.v1 import common_pb2, quarantine_pb2, query_pb2
from alder_common.cluster.membership import CatalogFollower
from alder_common.engine.spill_files import size_bytes_of
from alder_common.interfaces.cluster import ClusterClient
from alder_common.interfaces.tiers import CatalogClient, LogClient, NodeDirectory, QueryService
from alder_common.rpc.caller import CALLER, IDENTITY
from alder_common.syntax.parsing import check_size
from alder_common.tasks.supervisor import Supervisor

__all__ = ["Aggregator", "AggregatorSettings", "NodeAccess"]
LEAVES_SHARE: Final = 0.95
"""The fraction of a query's timeout that it may spend waiting for leaves.

gRPC rounds a client's timeout up by a few percent in transit. Without this margin, the client would
give up before it receives the error that names the slow leaf.
"""
_QUERY_ID: Final = re.compile(r"[A-Za-z0-9_-]{0,64}")


class Aggregator:
    """Implements :class:`alder_common.interfaces.tiers.QueryService`."""

    def __init__(
        self,
        follower: CatalogFollower,
        directory: NodeDirectory,
        log: LogClient,
        settings: AggregatorSettings | None = None,
        *,
        catalog: CatalogClient,
        cluster: ClusterClient | None = None,
        guarded_log: LogClient | None = None,
        node: NodeAccess | None = None,
        spill: Path | None = None,
        siblings: Sequence[QueryService] = (),
        served: ServedJournal | None = None,
        wall_clock_us: Callable[[], int] = lambda: time.time_ns() // 1000,
        new_query_id: Callable[[], str] | None = None,
    ) -> None:
        """``spill``: a directory for data that does not fit into memory; emptied at startup.

        ``siblings``: the aggregators in the other query processes of the same server. ``cluster``:
        the service that places replicas; without it, SET REPLICAS is refused. ``guarded_log``:
        the log behind the checks of the caller's privileges and quota, for statements that write.
        Without ``node``, this aggregator runs no alerts, settles no files and folds no rows.
        ``served`` keeps reads monotonic across siblings that read remote leaves.
        """
        committed, follower = follower, cast(CatalogFollower, SessionFollower(follower))
        self._follower = follower
        self._directory = directory
        self._log = log
        self._cluster = cluster
        self._settings = settings or AggregatorSettings()
        self._wall_clock_us = wall_clock_us
        self._new_query_id = new_query_id or _query_ids()
        self._queries = Queries(follower, directory, self._settings, wall_clock_us, log, spill)
        self.commit_marks = self._queries.commit_marks
        if served is not None:
            self._queries.scatter.served = SharedServed(served)
        self._running = Running(wall_clock_us, siblings)
        self._unread = UnreadResults(self._settings.engine, spill)
        self._slow_log = SlowLog(self._queries, self._settings.slow_query_s)
        self._stalls = Stalls(log, directory, wall_clock_us)
        gate = Gate(self._settings.admission, time.monotonic)
        self._quotas = QueryQuotas()
        self._accelerator = Accelerator(self._queries, directory, follower)
        self.subscriptions = Subscriptions(
            Resources(self._queries, follower, directory, gate, self._settings, wall_clock_us)
        )
        webhooks = Webhooks(self._settings.webhook_hosts)
        destinations = Destinations(self._settings.sink_topics, self._settings.export_to)
        # A node's own work has no user's credentials for the guarded catalog.
        own_catalog = node.catalog if node else catalog
        services = TransactionServices(
            self._queries, committed, guarded_log or log, catalog, self._settings
        )
        self._sessions = Sessions(services, own_catalog, spill)
        server = Server(
            self._queries,
            follower,
            log,
            self._running,
            cast(CatalogClient, TransactionalCatalog(catalog)),
            self._accelerator,
            cluster,
            guarded_log or log,
            self._settings.export_to,
            directory,
            self.subscriptions,
            webhooks,
            self._sessions,
            destinations,
        )
        self._alerts = None
        if node:
            own = Services(
                node, follower, self._queries, self.subscriptions, self.execute, webhooks
            )
            new_sink = partial(Sender, own, server, self._settings.kafka_config_file)
            self._alerts = AlertRunner(own, new_sink)
        self.prover = VerifyRouter(self._queries, directory)
        self._late_binder = LateBinder(replace(server, catalog=own_catalog))
        self._settler = node and Settler(replace(server, catalog=own_catalog))
        self._folder = node and Folder(replace(server, catalog=own_catalog))
        self._failing_views = FailingViews(server, siblings)
        self._statements = StatementRunner(
            server,
            gate,
            self._quotas,
            QuickInserts(server, wall_clock_us),
            self._late_binder,
            self._failing_views,
            self._slow_log,
        )
        self._loops = Supervisor()

    async def start(self) -> None:
        """Warms up the engines so that the first query is not slow, and starts background tasks."""
        await self._queries.start()
        await self._queries.inserts.recover(self._log)
        self._loops.supervise("view acceleration", self._accelerator.run_forever)
        self._loops.supervise("view binding", self._late_binder.run_forever)
        self._loops.supervise("sessions", self._sessions.run_forever)
        if self._settler:
            self._loops.supervise("gone files", self._settler.run_forever)
        if self._folder:
            self._loops.supervise("folds of totals", self._folder.run_forever)
        if self._alerts:
            self._loops.supervise("alert assignment", self._alerts.run_forever)
        await self._late_binder.wait_for_first_pass()

    async def close(self) -> None:
        """Waits for running work and releases the engines."""
        await self._loops.close()
        await self._sessions.close()
        await self._failing_views.close()
        await self.subscriptions.close()
        await self._slow_log.close()
        await self._stalls.close()
        await self._queries.close()

    def revision_in_use(self) -> int:
        """The oldest catalog revision that a running query may still use to call leaves."""
        asking = (one for one in self._running.all() if one.progress.stage is not Stage.SENDING)
        revisions = [one.progress.revision for one in asking]
        revisions += self.subscriptions.resources.revisions
        return min(revisions, default=self._follower.snapshot.revision)

    async def execute(
        self, request: query_pb2.ExecuteRequest, timeout_s: float | None = None
    ) -> AsyncGenerator[query_pb2.ExecuteResponse]:
        """Runs a SELECT, command or saved query. Yields pieces of an Arrow stream, then a trailer.

        Each Arrow field has its SQL type under the metadata key ``alder.type``. JSON and VARIANT
        are sent as JSON text, HUGEINT as decimal128(38, 0).
        """
        limit_s = time_limit_s(self._limit(timeout_s))
        leaves_until_s = time.monotonic() + limit_s * LEAVES_SHARE
        run = Run(
            self._query_id(request), request, request.parts.sql or request.sql, leaves_until_s
        )
        run.progress.revision = self._follower.snapshot.revision
        with observed(run):
            if answer := self._statements.run_at_once(run, limit_s):
                yield _whole(request, answer.rows, await self._trailer(run, answer))
                return
            with self._running.listed(run.query_id, run.sql, CALLER.get(), run.progress) as query:
                if request.session:
                    async with self._sessions.using(request.session) as session:
                        with session.running(), session.in_view():
                            answer = await self._statements.run(run, query, limit_s, session)
                else:
                    answer = await self._statements.run(run, query, limit_s, None)
                run.progress.stage = Stage.SENDING
                trailer, rows = await self._trailer(run, answer), answer.rows
                del answer
                if run.inserted is not None and request.inserted_replaces_result:
                    yield query_pb2.ExecuteResponse(trailer=trailer)
                elif not exceeds(rows, SMALL_BYTES) or size_bytes_of(rows) <= SMALL_BYTES:
                    whole = _whole(request, rows, trailer)
                    del rows  # They may be a slice of a large table.
                    yield whole
                else:
                    async with aclosing(self._unread.pieces(rows, query.user)) as pieces:
                        del rows  # Frees them if they move to a file.
                        async for piece in pieces:
                            query.check()
                            yield query_pb2.ExecuteResponse(arrow=piece)
                    query.check()
                    yield query_pb2.ExecuteResponse(trailer=trailer)

    async def _trailer(self, run: Run, answer: Answer) -> query_pb2.ExecuteTrailer:
        trailer = _trailer(run, answer)
        if run.lent_by and answer.reads:
            trailer.opaque_cut = self._opaque_cut(run, answer)
        if answer.reads:
            log_missing_shards(trailer)
            reads = () if run.request.as_of else answer.reads
            if stale := await self._stalls.warnings(self._follower.snapshot, reads):
                trailer.warnings.extend([HIDDEN_WARNING] if run.lent_by else stale)
        return trailer

    def _opaque_cut(self, run: Run, answer: Answer) -> str:
        read_us = run.prepared.bound.now_us if run.prepared else None
        now_us = run.now_us or read_us or self._wall_clock_us()
        snapshot, user = self._follower.snapshot, IDENTITY.get().user
        return encrypt_cut(answer.reads, run.definitions, now_us, snapshot, user)

    async def subscribe(
        self, request: query_pb2.SubscribeRequest, timeout_s: float | None = None
    ) -> AsyncGenerator[query_pb2.SubscribeResponse]:
        """Yields a query's result and then its changes, until the caller stops or cancels it."""
        request.query_id, progress = self._query_id(request), Progress(Stage.SENDING)
        with (
            self._running.listed(request.query_id, request.sql, CALLER.get(), progress) as query,
            self._quotas.enforced(time_limit_s(self._limit(None))),
        ):
            async with aclosing(self.subscriptions.batches(request)) as batches:
                while True:
                    batch = await query.unless_cancelled(anext(batches))
                    if batch.message is not None:
                        yield batch.message
                        continue
                    last = query_pb2.SubscribeResponse(
                        position=batch.position, snapshot=batch.snapshot
                    )
                    # Small pieces, because hundreds of subscribers may each stall on one.
                    pieces = self._unread.pieces(batch.rows, query.user, SMALL_BYTES)
                    async with aclosing(pieces):
                        del batch  # Frees the rows if they move to a file.
                        async for piece in pieces:
                            query.check()
                            yield query_pb2.SubscribeResponse(arrow=piece)
                    yield last

    async def describe_statement(
        self, request: query_pb2.DescribeStatementRequest, timeout_s: float | None = None
    ) -> query_pb2.DescribeStatementResponse:
        """Returns a statement's result columns and parameter types, without running it."""
        check_size(request.sql)
        limit_s = time_limit_s(self._limit(timeout_s))
        asked = query_pb2.ExecuteRequest(
            sql=request.sql, parameters=request.parameters, time_zone=request.time_zone
        )
        run = Run(self._new_query_id(), asked, asked.sql, time.monotonic() + limit_s * LEAVES_SHARE)
        async with self._sessions.describing(request.session):
            return await self._statements.describe(run, limit_s)

    async def describe_collection(
        self, request: query_pb2.DescribeCollectionRequest, timeout_s: float | None = None
    ) -> query_pb2.DescribeCollectionResponse:
        """Returns a collection's settings, plus its columns if the caller may query it."""
        caller, name = IDENTITY.get(), TableName.decode(request.name).name
        async with self._sessions.describing(request.session):
            privileges.require_any(caller, name, self._follower.snapshot)
            found = await status.described(self._queries, request.name, self._limit(timeout_s))
        if not caller.may(Right.QUERY, found.collection.name):
            found.ClearField("columns")
        return found

    async def list_quarantine(
        self, request: quarantine_pb2.QuarantineRequest, timeout_s: float | None = None
    ) -> AsyncIterator[common_pb2.QuarantinedRecord]:
        """Yields one page of the records that could not be decoded, sorted by position."""
        quarantine = await self._quarantine(request, timeout_s)
        for record in await quarantine.page(request):
            yield record

    async def redrive_quarantine(
        self, request: quarantine_pb2.QuarantineRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.RedriveResponse:
        """Decodes one page of quarantined records again, and applies the valid records."""
        return await (await self._quarantine(request, timeout_s)).redrive(request)

    async def drop_quarantined(
        self, request: quarantine_pb2.QuarantineRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.DropQuarantinedResponse:
        """Drops one page of quarantined records."""
        return await (await self._quarantine(request, timeout_s)).drop(request)

    async def status(
        self, request: query_pb2.StatusRequest, timeout_s: float | None = None
    ) -> query_pb2.StatusResponse:
        """Returns the catalog and the reports of all nodes that respond."""
        limit_s = min(self._limit(timeout_s), 5.0)
        snapshot, now_us = self._follower.snapshot, self._wall_clock_us()
        response, (problems, warnings) = await asyncio.gather(
            status.status(snapshot, self._directory, self._log, self._cluster, now_us, limit_s),
            self._failing_views.report(),
        )
        response.problems.extend(problems)
        response.problems.extend(self._folder.problems(IDENTITY.get()) if self._folder else ())
        response.warnings.extend(warnings)
        return response

    async def list_queries(
        self, request: query_pb2.ListQueriesRequest, timeout_s: float | None = None
    ) -> query_pb2.ListQueriesResponse:
        """Lists the queries that are running on this server, or only in this process."""
        listed = self._running.of_process if request.this_process else self._running.of_server
        response = query_pb2.ListQueriesResponse(queries=await listed(request.query_id))
        if request.this_process and IDENTITY.get().node:
            response.last_runs.extend(self._failing_views.last_runs())
        return response

    async def cancel_query(
        self, request: query_pb2.CancelQueryRequest, timeout_s: float | None = None
    ) -> query_pb2.CancelQueryResponse:
        """Cancels a query. Raises AlderError(INVALID_ARGUMENT) if it is not running here."""
        if request.this_process:
            self._running.cancel(request.query_id)
        else:
            await self._running.cancel_on_server(request.query_id)
        return query_pb2.CancelQueryResponse()

    async def open_session(
        self, request: query_pb2.OpenSessionRequest, timeout_s: float | None = None
    ) -> AsyncGenerator[query_pb2.OpenSessionResponse]:
        """Yields the id of a new session, which lasts until the caller ends the call."""
        with self._sessions.opened() as session:
            yield query_pb2.OpenSessionResponse(session=session)
            await asyncio.Event().wait()

    async def control_transaction(
        self, request: query_pb2.TransactionRequest, timeout_s: float | None = None
    ) -> query_pb2.TransactionResponse:
        """Begins or ends the transaction of a session, or works with its savepoints."""
        async with self._sessions.using(request.session) as session:
            return await session.control(request, timeout_s)

    async def stage_records(
        self, request: query_pb2.StageRequest, timeout_s: float | None = None
    ) -> query_pb2.StageResponse:
        """Adds documents to the transaction of a session."""
        async with self._sessions.using(request.session) as session:
            with session.running(), session.in_view(reads_rows=False):
                await stage_records(session, self._statements.server, request.records)
        return query_pb2.StageResponse()

    async def _quarantine(
        self, request: quarantine_pb2.QuarantineRequest, timeout_s: float | None
    ) -> Quarantine:
        return Quarantine(
            self._queries,
            self._follower.snapshot,
            await self._queries.collection(request.collection),
            self._directory,
            self._limit(timeout_s),
        )

    def _query_id(self, request: query_pb2.ExecuteRequest | query_pb2.SubscribeRequest) -> str:
        given = request.query_id
        if not _QUERY_ID.fullmatch(given):
            raise invalid("invalid query_id; use at most 64 letters, digits, '-' and '_'")
        return given if given and given not in self._running else self._new_query_id()

    def _limit(self, timeout_s: float | None) -> float:
        return self._settings.timeout_s_default if timeout_s is None else timeout_s


def _query_ids() -> Callable[[], str]:
    """Returns a generator of globally unique query ids: 64 random bits, then a counter."""
    begin, numbers = uuid.uuid4().hex[:16], itertools.count()
    return lambda: f"{begin}{next(numbers):016x}"


def _whole(
    request: query_pb2.ExecuteRequest, rows: pa.Table, trailer: query_pb2.ExecuteTrailer
) -> query_pb2.ExecuteResponse:
    whole = whole_response(rows, request.plain_rows)
    whole.trailer.CopyFrom(trailer)
    return whole


def _trailer(run: Run, answer: Answer) -> query_pb2.ExecuteTrailer:
    """Builds the trailer of a result.

    If the query read a view or saved query with its publisher's privileges, the scan statistics and
    warnings are left out, because they count rows and name fields that are hidden from the caller.
    """
    trailer = query_pb2.ExecuteTrailer(
        query_id=run.query_id,
        collections=() if run.lent_by else answer.reads,
        plan_class=answer.plan_class,
        rows=answer.rows.num_rows,
        plan_us=run.plan_us,
        scatter_us=run.scatter_us,
        finish_us=run.finish_us,
        references=() if run.lent_by else answer.references,
        warnings=() if run.lent_by else answer.warnings,
        now_us=run.prepared.bound.now_us if run.prepared and not run.lent_by else None,
        inserted=run.inserted,
        parts=answer.parts,
    )
    for name, count in run.quarantined.items():
        if count and IDENTITY.get().may(Right.QUERY, name):
            trailer.quarantined[name] = count
    return trailer
