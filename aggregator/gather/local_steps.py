"""Offers local steps (:mod:`aggregator.planning.local_plans`) to leaves, and finishes them here."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from aggregator.engine.engine import Pending, select_list, selected
from aggregator.gather.answers import Gathered
from aggregator.reads.plan import LocalStep, Plan, Read
from alder.v1 import leaf_pb2

STEP_BYTES_MIN: Final = 64 << 10
"""A leaf sends a smaller result in less time than DuckDB takes to start the step."""


def with_step(plan: Plan, read: Read, forced: str) -> Read:
    """The read with its step in the fragment; the same read if it has none."""
    step = _find_step(plan, read)
    if step is None:
        return read
    fragment = leaf_pb2.Fragment()
    fragment.CopyFrom(read.fragment)
    fragment.local_step.CopyFrom(step.message)
    fragment.local_step.bytes_min = 0 if forced == "colocated" else STEP_BYTES_MIN
    return replace(read, fragment=fragment)


def after_steps(plan: Plan, answers: Sequence[Gathered]) -> tuple[Plan, tuple[Gathered, ...]]:
    """The plan and its tables once the steps have run; both unchanged if no leaf has run one.

    The rows that leaves have returned as they were become input for the step in the last stage.
    """
    if plan.local is None or all(one.stepped is None for one in answers):
        return plan, tuple(answers)
    reads, tables = [], []
    for read, answer in zip(plan.reads, answers, strict=True):
        step = _find_step(plan, read)
        reads.append(replace(read, columns=step.columns) if step else read)
        tables.append(_with_pending_step(read, step, answer) if step else answer)
    finishing = replace(
        plan,
        reads=tuple(reads),
        sql=plan.local.sql,
        user_names=plan.local.user_names,
        shown_sql=plan.local.shown_sql,
        direct=None,
        whole_sql="",
        prepared=None,
    )
    return finishing, tuple(tables)


def _with_pending_step(read: Read, step: LocalStep, answer: Gathered) -> Gathered:
    sql = selected(step.columns, f"({step.message.sql})")
    pending = Pending(answer.rows, select_list(read.columns), sql)
    is_done = answer.stepped is not None and not answer.rows.num_rows
    return replace(answer, finished=answer.stepped, pending=() if is_done else (pending,))


def _find_step(plan: Plan, read: Read) -> LocalStep | None:
    steps = plan.local.steps if plan.local else ()
    return next((one for one in steps if one.table == read.table), None)
