"""Runs the last step of a query: over few rows on the event loop, else in DuckDB on a thread."""

import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

import pyarrow as pa

from aggregator.engine.engine import Engine, Input, Session, build_small_statement, run
from aggregator.gather.answers import Gathered
from aggregator.protection.query_quotas import memory_quota_bytes
from aggregator.reads.direct_finish import DirectFinish, finish_result
from aggregator.reads.plan import Plan, Read
from aggregator.reads.pushdown import ROWS
from alder.rpc.plan_classes import PlanClass
from alder.v1 import leaf_pb2
from alder_common.engine.prepared_connection import PreparedSql
from alder_common.engine.spill_files import is_in_file
from alder_common.tasks.lanes import Workers, watched

_GROUPS_FINISHED: Final = frozenset(
    {leaf_pb2.FRAGMENT_ENGINE_KERNELS, leaf_pb2.FRAGMENT_ENGINE_DIRECT}
)
"""The leaf engines that return exactly one row per group."""


class _Interruptible:
    """Interrupts a statement that runs on another thread, without ever touching a closed cursor."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._session: Session | None = None

    @contextmanager
    def on(self, session: Session) -> Iterator[None]:
        """Marks the session as interruptible while its statement runs."""
        with self._lock:
            self._session = session
        try:
            yield
        finally:
            with self._lock:
                self._session = None

    def interrupt(self) -> None:
        """Interrupts the statement, if one runs."""
        with self._lock:
            if self._session is not None:
                self._session.interrupt()


async def finish(
    engine: Engine,
    workers: Workers,
    plan: Plan,
    answers: Sequence[Gathered],
    zone: str,
    tables: Sequence[Input] = (),
) -> pa.Table:
    """Runs the last step of a plan over the tables gathered for it; see :func:`combine`."""
    sql, inputs = _build_last_step(plan, answers, tables)
    return await combine(engine, workers, sql, inputs, plan.user_names, zone, False, plan.prepared)


async def evaluate(
    engine: Engine, plan: Plan, answers: Sequence[Gathered], tables: Sequence[Input]
) -> pa.Table | None:
    """Like :func:`finish`, without DuckDB. Returns None unless the step is simple and small."""
    small = build_small_statement(*_build_last_step(plan, answers, tables), plan.prepared)
    return small and await engine.evaluator.run(small)


def _build_last_step(
    plan: Plan, answers: Sequence[Gathered], tables: Sequence[Input]
) -> tuple[str, list[Input]]:
    sql, inputs = plan.sql, list(tables)
    in_one_step = _aggregates_in_one_step(plan, answers)
    for read, answer in zip(plan.reads, answers, strict=True):
        if in_one_step and read.read_class is PlanClass.PARTIALS:
            rows = replace(answer.pending[0], sql=f"SELECT * FROM {ROWS}")
            name = ROWS if plan.plan_class is PlanClass.PARTIALS else read.table
            sql = plan.whole_sql
            inputs.append(Input(name, (), None, (rows,)))
        else:
            inputs.append(Input(read.table, read.columns, answer.finished, answer.pending))
    return sql, inputs


def _aggregates_in_one_step(plan: Plan, answers: Sequence[Gathered]) -> bool:
    """True if one leaf has handed over the rows of each aggregate, so no partials need merging."""
    return bool(plan.whole_sql) and all(
        answer.finished is None and len(answer.pending) == 1
        for read, answer in zip(plan.reads, answers, strict=True)
        if read.read_class is PlanClass.PARTIALS
    )


async def combine(
    engine: Engine,
    workers: Workers,
    sql: str,
    inputs: Sequence[Input],
    user_names: Mapping[str, str],
    zone: str,
    only_columns: bool = False,
    prepared: PreparedSql | None = None,
) -> pa.Table:
    """Runs a statement over input tables; see :func:`aggregator.engine.engine.run`.

    If the call is cancelled, the statement is removed from the queue or interrupted, and the call
    ends once its thread is free.
    """
    small = build_small_statement(sql, inputs, prepared)
    engine = engine.limited_to(memory_quota_bytes())
    runs = _Interruptible()

    def finished_rows() -> pa.Table:
        with engine.session(zone) as session, runs.on(session):
            return run(engine, session, sql, inputs, user_names, only_columns, small)

    return await workers.run(lambda: watched(workers.threads, finished_rows, runs.interrupt))


def finished_directly(
    plan: Plan, answers: Sequence[Gathered], shares_memory: bool
) -> pa.Table | None:
    """Builds the result without DuckDB if rows need only sorting and a limit; else returns None."""
    if plan.direct is None or len(answers) != 1 or answers[0].pending:
        return None
    if plan.plan_class is PlanClass.PARTIALS:
        if not all(scan.engine in _GROUPS_FINISHED for scan in answers[0].scans):
            return None
        if not _has_finished_groups(plan.reads[0], answers[0]):
            return None
    is_sorted = shares_memory and is_sorted_by_leaf(plan.direct[0], plan.reads[0], answers[0])
    if is_in_file(answers[0].rows) and plan.direct[0].orders:
        return None  # Arrow would compute whole columns in memory.
    return finish_result(*plan.direct, answers[0].rows, is_sorted)


def is_sorted_by_leaf(end: DirectFinish, read: Read, answer: Gathered) -> bool:
    """True if one leaf's direct lookup has sorted all rows in the order of the result."""
    if not end.orders or end.nulls_first or len(answer.leaves) > 1:
        return False
    orders = [(one.column, one.descending) for one in read.fragment.selection.orders]
    return answer.scans[0].engine == leaf_pb2.FRAGMENT_ENGINE_DIRECT and orders == [*end.orders]


def _has_finished_groups(read: Read, answer: Gathered) -> bool:
    """True if the leaves returned exactly one row per group, so that no groups need to be combined.

    That requires that only one leaf responded, or that no group has rows on two leaves.
    """
    if len(answer.leaves) == 1:
        return True
    return bool(read.whole_key) and answer.rows.column(read.whole_key).null_count <= 1
