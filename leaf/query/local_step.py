"""Runs a fragment's local step: work on the shard key, over the result of the fragment.

The step is optional, because the aggregator runs it over all rows that the leaf returns as they
are. So a step that fails here, for example for lack of memory, fails no query.
"""

from dataclasses import replace

import pyarrow as pa

from alder.catalog.field_types import quote
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from alder_common.engine.spill_files import TableStream, batches_of, size_bytes_of
from leaf.engine.duckdb_pool import Cancellation
from leaf.engine.input_tables import typed_columns
from leaf.engine.projection import TABLE, engine_names
from leaf.query.model import FragmentResult, FragmentTools


def run_local_step(
    result: FragmentResult,
    step: leaf_pb2.LocalStep,
    tools: FragmentTools,
    cancellation: Cancellation,
) -> FragmentResult:
    """Returns the result with the step's rows, or unchanged. Raises AlderError(DEADLINE)."""
    if size_bytes_of(result.table) < step.bytes_min:
        return _noted(result, "local step skipped: the rows are few")
    cancellation.may_take_long()
    try:
        stepped = _run(result.table, step, tools, cancellation)
        rest = _rows_without_key(result.table, step.key, tools)
    except (AlderError, pa.ArrowNotImplementedError) as error:
        if isinstance(error, AlderError) and error.reason is Reason.DEADLINE:
            raise
        # The error's message may quote a value that a view hides.
        reason = error.reason.name if isinstance(error, AlderError) else "an unsupported type"
        return _noted(result, f"local step skipped: it failed here ({reason})")
    rows = len(result.table) - len(rest)
    note = f"local step: {rows} rows became {len(stepped)}; {len(rest)} rows have no shard key"
    return _noted(replace(result, table=rest, stepped=stepped), note)


def _run(
    table: pa.Table, step: leaf_pb2.LocalStep, tools: FragmentTools, cancellation: Cancellation
) -> pa.Table:
    names = [one.name for one in step.columns]
    rows = table.select(names).rename_columns(engine_names(len(names)))
    projection = f"SELECT {typed_columns(step.columns)} FROM {quote(TABLE)}"
    if step.key:
        projection = f"SELECT * FROM ({projection}) WHERE {quote(step.key)} IS NOT NULL"
    return tools.engine.run(
        TableStream(rows), projection, step.sql, cancellation, (), tools.collect, step.time_zone
    )


def _rows_without_key(table: pa.Table, key: str, tools: FragmentTools) -> pa.Table:
    batches = batches_of(table) if key and table[key].null_count else ()
    found = (one.filter(one[key].is_null()) for one in batches if one[key].null_count)
    return tools.collect(table.schema, found)


def _noted(result: FragmentResult, note: str) -> FragmentResult:
    for scan in result.scans:
        scan.operators.append(note)
    return result
