"""Reports the stored views and saved queries that fail, as problems in the status.

A definition fails if it can't be planned any more, or on a value in a row. Planning hundreds of
them takes seconds, so a status request starts a *pass* in the background, waits briefly for it, and
reports what is known. Rows are read only after a query has failed on a value. That may be the fault
of the query and not of a view that it reads, so the view is then run alone.
"""

import asyncio
import math
import time
import zlib
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, replace
from typing import Final

from aggregator.commands.ambiguous_names import advice_for
from aggregator.commands.model import Server
from aggregator.commands.saved_queries import example_request
from aggregator.execution.model import Run
from aggregator.execution.queries import VALUE_ERRORS
from aggregator.statement import privileges
from alder.auth.model import Grant, Identity, Right
from alder.catalog.definitions import Definition, Version, unpinned
from alder.catalog.field_types import quote
from alder.errors import AlderError, Reason
from alder.states.health import State
from alder.v1 import common_pb2, query_pb2
from alder_common.cluster.work_states import WorkState
from alder_common.interfaces.tiers import QueryService
from alder_common.rpc.caller import IDENTITY
from alder_common.tasks.supervisor import report_failure

FIRST_WAIT_S: Final = 1.0
"""How long a status request waits for definitions that were never checked, or have just failed."""
WAIT_S: Final = 0.1
"""How long it waits for a pass that only repeats earlier checks."""
CHECK_S_MAX: Final = 10.0
PAUSE_FACTOR: Final = 20
"""The pause after a pass is so many times as long as the pass, if that took more than WAIT_S."""
_PERMANENT: Final = VALUE_ERRORS | {Reason.UNKNOWN_COLLECTION}
"""The reasons that are the definition's own, unlike a leaf that is down."""


@dataclass(frozen=True, slots=True)
class _Verdict:
    """The outcome of checking one version. At most one of the last three fields is set."""

    version: Version
    failure_us: int = 0
    """The time of the last failed query that the check has taken into account."""
    ambiguity: str = ""
    plan_error: str = ""
    fails_on_rows: bool = False


class FailingViews:
    """Checks the newest version of each view and saved query. Use it from one event loop only."""

    def __init__(self, server: Server, siblings: Sequence[QueryService]) -> None:
        """``siblings``: the other query processes of the server, which see other queries."""
        self._server = server
        self._siblings = siblings
        self._verdicts: dict[str, _Verdict] = {}
        self._last_runs: dict[str, query_pb2.LastRun] = {}
        self._pass: asyncio.Task[None] | None = None
        self._next_pass_s = -math.inf
        self._checked_definitions: Mapping[str, Definition] = {}

    async def close(self) -> None:
        """Cancels the running pass."""
        if self._pass is not None:
            self._pass.cancel()
            await asyncio.wait([self._pass])

    def note_run(self, run: Run, error: AlderError | None) -> None:
        """Notes how a statement has ended, if that says something about a definition."""
        failed = error is not None
        if run.prepared is None or (error is not None and error.reason not in VALUE_ERRORS):
            return
        definitions = self._server.follower.snapshot.definitions
        # A query that succeeds may have read only some rows of a view.
        for name, version in [*run.saved_query, *(run.views if failed else ())]:
            if name in definitions and definitions[name].newest.number == version.number:
                self._last_runs[name] = query_pb2.LastRun(
                    name=name,
                    version=version.number,
                    sql_hash=_sql_hash(version),
                    time_us=self._server.queries.wall_clock_us(),
                    failed=failed,
                )

    def last_runs(self) -> list[query_pb2.LastRun]:
        """What this process knows about the last runs of the current definitions."""
        definitions = self._server.follower.snapshot.definitions
        self._last_runs = {
            name: run
            for name, run in self._last_runs.items()
            if name in definitions and _is_run_of(run, definitions[name].newest)
        }
        return list(self._last_runs.values())

    async def report(self) -> tuple[list[common_pb2.Problem], list[str]]:
        """The problems of the definitions that the caller may see, and warnings for the status."""
        if not self._server.follower.snapshot.definitions:
            return [], []
        for last_runs in await asyncio.gather(*map(_last_runs_of, self._siblings)):
            self._merge(last_runs)
        self.last_runs()
        is_urgent = bool(self._unchecked())
        if self._pass is None and (is_urgent or time.monotonic() >= self._next_pass_s):
            # A new context, because this is the node's own work and not the caller's.
            self._pass = asyncio.create_task(self._check_all(), context=Context())
        if self._pass is not None:
            await asyncio.wait([self._pass], timeout=FIRST_WAIT_S if is_urgent else WAIT_S)
        caller = IDENTITY.get()
        definitions = self._server.follower.snapshot.definitions.values()
        problems = [self._problem(one, caller) for one in definitions if caller.sees(one.name)]
        waiting = sum(caller.sees(one.name) for one in self._unchecked()) if self._pass else 0
        warning = f"{waiting:,} of the views and saved queries are not checked yet; ask again soon"
        return list(filter(None, problems)), [warning] if waiting else []

    def _merge(self, last_runs: Iterable[query_pb2.LastRun]) -> None:
        for run in last_runs:
            if run.name not in self._last_runs or run.time_us > self._last_runs[run.name].time_us:
                self._last_runs[run.name] = run

    def _verdict(self, definition: Definition) -> _Verdict | None:
        verdict = self._verdicts.get(definition.name)
        return verdict if verdict and verdict.version == definition.newest else None

    def _failure_us(self, definition: Definition) -> int:
        """When the last run of a definition failed on a value; 0 if it did not."""
        run = self._last_runs.get(definition.name)
        return run.time_us if run and run.failed and _is_run_of(run, definition.newest) else 0

    def _unchecked(self) -> list[Definition]:
        """The new versions, and the seemingly healthy views in a query that has failed since.

        Also the failing ones after any change of the definitions, which may have repaired them.
        """
        definitions, unchecked = self._server.follower.snapshot.definitions, []
        has_changed = definitions != self._checked_definitions
        for definition in definitions.values():
            verdict = self._verdict(definition)
            if (
                verdict is None
                or (has_changed and verdict.plan_error)
                or (
                    definition.is_view
                    and not verdict.fails_on_rows
                    and verdict.failure_us < self._failure_us(definition)
                )
            ):
                unchecked.append(definition)
        return unchecked

    def _problem(self, definition: Definition, caller: Identity) -> common_pb2.Problem | None:
        version = definition.newest
        verdict = self._verdict(definition) or _Verdict(version)
        sees_text = privileges.may_see_text(caller, definition.name, version)
        state: str = WorkState.FAILED
        if verdict.ambiguity and sees_text:
            state = State.AMBIGUOUS
            message = f"{verdict.ambiguity}, and publish it again with CREATE OR REPLACE"
        elif not (sees_text or caller.may(Right.OPERATE, definition.name)):
            return None
        elif verdict.ambiguity or verdict.plan_error:
            # An error can quote the names of fields, and values.
            may_read = all(caller.may(Right.QUERY, unpinned(one)[0]) for one in version.reads)
            why = verdict.plan_error if may_read and sees_text else "run it to see the error"
            message = f"it can't be run any more: {why}"
        elif verdict.fails_on_rows:
            message = "it fails on a value in a row; select all its rows to see the error"
        elif not definition.is_view and self._failure_us(definition):
            message = "its last run failed on a value; run it to see the error"
        else:
            return None
        part = "view" if definition.is_view else "saved query"
        return common_pb2.Problem(
            collection=definition.name, part=part, state=state, message=message
        )

    async def _check_all(self) -> None:
        begun_s = time.monotonic()
        definitions = self._server.follower.snapshot.definitions
        self._verdicts = {n: one for n, one in self._verdicts.items() if n in definitions}
        waiting = {one.name: one for one in self._unchecked()}
        is_due = begun_s >= self._next_pass_s
        try:
            for definition in (waiting | dict(definitions) if is_due else waiting).values():
                self._verdicts[definition.name] = await self._check(definition)
            self._checked_definitions = definitions
        finally:
            self._pass = None
        if is_due and (took_s := time.monotonic() - begun_s) > WAIT_S:
            self._next_pass_s = time.monotonic() + PAUSE_FACTOR * took_s

    async def _check(self, definition: Definition) -> _Verdict:
        """The new verdict; the earlier one if the check can't be completed."""
        version, failure_us = definition.newest, self._failure_us(definition)
        before = self._verdict(definition) or _Verdict(version)
        passed = _Verdict(version, failure_us)
        is_planned = False
        try:
            async with asyncio.timeout(CHECK_S_MAX):
                run = await self._run_of(version)
                ambiguity, _ = await advice_for(run, self._server, version, definition.is_view)
                if ambiguity:
                    return replace(passed, ambiguity=ambiguity)
                await self._server.queries.columns(replace(run, version=version))
                is_planned = True
                if definition.is_view and (before.fails_on_rows or before.failure_us < failure_us):
                    await self._read_rows(definition.name, run)
            return passed
        except AlderError as error:
            if error.reason in _PERMANENT and is_planned:
                return replace(passed, fails_on_rows=True)
            if error.reason in _PERMANENT:
                return replace(passed, plan_error=error.message)
        except TimeoutError:
            pass
        except Exception as error:  # noqa: BLE001 - it must not hide the other definitions
            report_failure("view checks", error, of=definition.name)
        return replace(before, failure_us=failure_us)

    async def _run_of(self, version: Version) -> Run:
        server = self._server
        request = await server.queries.with_evaluator(
            lambda evaluator: example_request(evaluator, version)
        )
        run = Run("status", request, version.sql, time.monotonic() + CHECK_S_MAX)
        if version.publisher is not None:
            # Otherwise a user could store any SQL, and learn from the status whether it fails.
            run.rights = server.follower.snapshot.access.privileges_of(version.publisher)
        return run

    async def _read_rows(self, view: str, run: Run) -> None:
        """Computes every value of a view, without keeping its rows. Raises AlderError."""
        rights = replace(run.rights, grants=run.rights.grants | {Grant(Right.QUERY, view)})
        sql = f"SELECT max(hash(COLUMNS(*)::VARCHAR)) FROM {quote(view)}"
        request = query_pb2.ExecuteRequest()
        await self._server.queries.answer(replace(run, sql=sql, request=request, rights=rights))


def _sql_hash(version: Version) -> int:
    return zlib.crc32(version.sql.encode())


def _is_run_of(run: query_pb2.LastRun, version: Version) -> bool:
    """The number alone would also match a definition that was dropped and created again."""
    return run.version == version.number and run.sql_hash == _sql_hash(version)


async def _last_runs_of(sibling: QueryService) -> Sequence[query_pb2.LastRun]:
    with suppress(AlderError):
        request = query_pb2.ListQueriesRequest(this_process=True)
        return (await sibling.list_queries(request, FIRST_WAIT_S)).last_runs
    return ()
