"""Takes one statement through privileges, quotas, admission and its time limit."""

import asyncio
import time
from collections.abc import Awaitable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import partial

from aggregator.commands.dry_run import describe_statement
from aggregator.commands.failing_views import FailingViews
from aggregator.commands.in_session import run_in_session
from aggregator.commands.late_binding import LateBinder
from aggregator.commands.model import Answer, Command, Server
from aggregator.commands.parts import Parts
from aggregator.commands.registry import command_of
from aggregator.commands.rules import check_privileges
from aggregator.commands.saved_queries import Execute, execute_request
from aggregator.commands.slow_log import SlowLog
from aggregator.commands.writes.quick_insert import PlainInsert, QuickInserts
from aggregator.execution.model import Run
from aggregator.parts.opaque_cuts import resolve_tokens
from aggregator.protection.admission import Gate, Place
from aggregator.protection.query_quotas import QueryQuotas
from aggregator.protection.running import RunningQuery
from aggregator.transactions.session import Session
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2
from alder_common.rpc.caller import CALLER, IDENTITY
from alder_common.syntax.parsing import check_size
from alder_common.tasks.watchdog import WATCHDOG, Owner
from alder_common.telemetry.latency import LATENCIES, Timed


@dataclass(eq=False, repr=False)
class StatementRunner:
    """Use it on one event loop only. Methods raise AlderError."""

    server: Server
    gate: Gate
    quotas: QueryQuotas
    quick_inserts: QuickInserts
    late_binder: LateBinder
    failing_views: FailingViews
    slow_log: SlowLog

    def run_at_once(self, run: Run, limit_s: float) -> Answer | None:
        """The result of a prepared query that has nothing to wait for; None for other statements.

        Its work is small and bounded, and holds no thread, so it needs no execution slot.
        """
        request, queries = run.request, self.server.queries
        is_command = request.HasField("parts") or request.HasField("saved_query")
        if is_command or request.session or request.as_of or request.now_us or limit_s <= 0:
            return None
        if (parsed := queries.brief_statement(run.sql)) is None:
            return None
        self._resolve_tokens(run)
        with self.quotas.enforced(limit_s), _owned(run, exempt=not parsed.tables):
            answered = queries.answer_at_once(run)
        if answered is None:
            run.reset_for_retry()
            return None
        _observe(run, run.begun_s, run.begun_s)
        self.slow_log.ended(run)
        return Answer.of_query(answered)

    async def run(
        self, run: Run, query: RunningQuery, limit_s: float, session: Session | None
    ) -> Answer:
        """Computes the whole result of a statement, within its quotas and its time limit."""
        request = run.request
        check_size(run.sql)
        run.now_us = _fixed_now_us(request)
        self._resolve_tokens(run)
        plain = self.quick_inserts.recognize(request)
        command = self._checked(plain.command) if plain else self._command(request)
        free = self._bypasses_admission(request.sql, command)

        def work() -> Awaitable[Answer]:
            if plain:
                return self._run_plain(plain, run, limit_s)
            place = None if free else self.gate.place(CALLER.get(), limit_s)
            return self._run_admitted(place, run, command)

        with (
            self.quotas.enforced(limit_s, exempt=free and command is not None),
            _owned(run, exempt=free),
        ):
            try:
                async with asyncio.timeout(limit_s) as deadline:
                    query.runs_until(deadline)
                    if session is None:
                        answer = await work()
                    else:
                        answer = await run_in_session(
                            session, run, self.server, command, plain is not None, work
                        )
                    await self.late_binder.after_query(run)
                query.runs_until(None)
                if run.saved_query:
                    self.failing_views.note_run(run, None)
            except AlderError as error:
                self.failing_views.note_run(run, error)
                raise
            except TimeoutError as error:
                query.check()
                raise _deadline_error() from error
            finally:
                self.slow_log.ended(run)
        return answer

    async def describe(self, run: Run, limit_s: float) -> query_pb2.DescribeStatementResponse:
        """Finds a statement's result columns and parameter types."""
        command = self._command(run.request)
        exempt = command is not None and command.always_runs
        with self.quotas.enforced(limit_s, exempt), _owned(run, exempt):
            try:
                async with asyncio.timeout(limit_s):
                    with self.gate.place(CALLER.get(), limit_s) as place:
                        describe = partial(describe_statement, run, command, self.server)
                        return await place.run(describe)
            except TimeoutError as error:
                raise _deadline_error() from error

    def _resolve_tokens(self, run: Run) -> None:
        if run.request.as_of or run.request.min_positions:
            snapshot, now_us = self.server.follower.snapshot, self.server.queries.wall_clock_us()
            if cut := resolve_tokens(run.request, snapshot, IDENTITY.get().user, now_us):
                run.now_us, run.as_of_definitions = cut.now_us, cut.definitions

    def _command(self, request: query_pb2.ExecuteRequest) -> Command | None:
        """The request's command; None for a SELECT. Raises AlderError: SYNTAX, FORBIDDEN."""
        if request.HasField("parts"):
            return self._checked(Parts())
        if request.HasField("saved_query"):
            return execute_request(request)
        command = None if self.server.queries.knows(request.sql) else command_of(request.sql)
        return None if command is None else self._checked(command)

    def _checked(self, command: Command) -> Command:
        check_privileges(command, IDENTITY.get(), self.server.follower.snapshot)
        return command

    def _bypasses_admission(self, sql: str, command: Command | None) -> bool:
        """True for a command that runs no query, and for a health check such as `SELECT 1`."""
        if command is not None:
            return command.always_runs
        parsed = self.server.queries.brief_statement(sql)
        return parsed is not None and not (parsed.tables or parsed.parameters)

    async def _run_plain(self, insert: PlainInsert, run: Run, limit_s: float) -> Answer:
        """A plain INSERT needs an execution slot only on the general path."""
        begun_s = time.monotonic()
        if answer := await self.quick_inserts.run(run, insert):
            LATENCIES.observe(Timed.QUERY_TOTAL, time.monotonic() - begun_s)
            return answer
        command = self._command(run.request)
        place = self.gate.place(CALLER.get(), limit_s - (time.monotonic() - begun_s))
        return await self._run_admitted(place, run, command)

    async def _run_admitted(self, place: Place | None, run: Run, command: Command | None) -> Answer:
        """Waits for an execution slot, then runs the statement.

        The slot is freed before the result is sent to the client.
        """
        if place is None:
            return await self._answer(run, command)
        asked_s = time.monotonic()

        async def attempt() -> Answer:
            begun_s = time.monotonic()
            try:
                answer = await self._answer(run, command)
            except asyncio.CancelledError:
                run.reset_for_retry()
                raise
            _observe(run, asked_s, begun_s)
            return answer

        with place:
            # Other commands may have side effects, so they must not be started on trial and then
            # run again.
            if not isinstance(command, Execute | None):
                await place.turn()
            return await place.run(attempt)

    async def _answer(self, run: Run, command: Command | None) -> Answer:
        if command is not None:
            return await command.run(run, self.server)
        return Answer.of_query(await self.server.queries.answer(run))


def _owned(run: Run, exempt: bool) -> AbstractContextManager[None]:
    """Names the query to the watchdog. Raises AlderError(QUARANTINED) if its user is held back."""
    if exempt:
        return nullcontext()
    sql = run.sql or f"EXECUTE {run.request.saved_query.name}"
    return WATCHDOG.owned_by(Owner(IDENTITY.get().user, sql, run.query_id))


def _deadline_error() -> AlderError:
    return AlderError(
        Reason.DEADLINE,
        "the deadline passed before the result was complete; try again with a longer timeout",
    )


def _observe(run: Run, asked_s: float, begun_s: float) -> None:
    LATENCIES.observe(Timed.QUERY_TOTAL, time.monotonic() - asked_s)
    LATENCIES.observe(Timed.QUERY_WAIT, begun_s - asked_s)
    LATENCIES.observe(Timed.QUERY_PLAN, run.plan_us / 1e6)
    LATENCIES.observe(Timed.QUERY_LEAVES, run.scatter_us / 1e6)
    LATENCIES.observe(Timed.QUERY_FINISH, run.finish_us / 1e6)


def _fixed_now_us(request: query_pb2.ExecuteRequest) -> int | None:
    # A view may hide rows by now(). Its readers have only opaque cuts, which fix the clock.
    if request.now_us and not request.as_of:
        raise invalid("now_us needs as_of; pass both as an earlier result has reported them")
    return request.now_us or None
