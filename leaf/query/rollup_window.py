"""Reads the best rollup for a fragment.

For a moving window, the rollup serves a range that stays for a while, the *core*. Its result is
cached like that of fixed bounds, and each query adds the rows of the window's edge.
"""

import copy
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Final

import pyarrow as pa

from leaf.query.engine_scan import run_over_rows
from leaf.query.model import FragmentTools
from leaf.query.prepared import PreparedFragment
from leaf.query.rollup_choice import rollup_choices
from leaf.query.rollup_read import RollupRead
from leaf.query.scan import ScanPart
from leaf.query.shard_read import ShardAtCut
from leaf.rollups.matching import noting_refusal
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.windows.ranges import ENDLESS, Span
from leaf.windows.window import Window

_EPOCH: Final = datetime(1970, 1, 1)


def from_rollup(
    shards: Sequence[ShardAtCut],
    prepared: PreparedFragment,
    reader: ValueReader,
    tools: FragmentTools,
    window: Window,
) -> tuple[pa.Table, bool]:
    """The result of the best rollup, and whether it was cached. Raises Unsupported."""
    reasons: list[str] = []
    core, cells = _core(prepared, tools, window) or (prepared, [])
    shard_of = {one.view.replica: one for one in shards}
    for choice in rollup_choices(shards, core, reader, tools, reasons):
        with noting_refusal(reasons):
            edges = window.in_cells([one.task for one in choice.segments], cells) if cells else []
            parts = [ScanPart(shard_of[one.shard_part.replica], one.selected) for one in edges]
            edge = run_over_rows(prepared.fragment, parts, reader, tools) if parts else None
            read = RollupRead(choice, shards, core, reader, tools)
            table = read.result(window.owner_of)
            tables = [table] if edge is None else [edge, table.cast(edge.schema)]
            return pa.concat_tables(tables), read.was_cached
    raise Unsupported("; ".join(dict.fromkeys(reasons)))


def _core(
    prepared: PreparedFragment, tools: FragmentTools, window: Window
) -> tuple[PreparedFragment, list[Span]] | None:
    """The fragment for the core, and the cells beside it; None unless a stored time moves."""
    moving = window.moving_range
    if not (moving and prepared.fragment.partial_aggregate) or moving.value.sql:
        return None
    if moving.value.bindings[0].sql_type != "TIMESTAMP" or not (found := window.core()):
        return None
    (core, cells), column = found, moving.value.expression
    try:
        tests = [
            f"({column} {operator} TIMESTAMP '{_EPOCH + timedelta(microseconds=end)}')"
            for operator, end in zip((">=", "<"), core, strict=True)
            if abs(end) != ENDLESS
        ]
    except OverflowError:
        return None
    made = copy.deepcopy(prepared.fragment)
    for name in ("terms", "aggregation", "conditions"):
        made.ClearField(name)  # A rollup reads only the SQL.
    for text in moving.texts:
        made.sql = made.sql.replace(text, f"({' AND '.join(tests)})")
    return PreparedFragment(made, prepared.columns, tools.input_bytes_max), cells
