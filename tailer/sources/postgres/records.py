"""Turns rows in PostgreSQL's text format into change events for the log. Does no I/O.

Snapshots and changes both come here as columns of strings, followed by one with the oid of each
row's part. So a row gives the same document either way. The events are Debezium envelopes. A
record's key lists the key columns, as in ``(7,"a")``. It is not JSON, which the tailer would have
to normalize row by row.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import orjson
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv as arrow_csv
import xxhash

from alder.catalog import paths
from alder.conversion import log_records
from alder.conversion.sent_types import BASE64
from alder_common.records.change_events import COPY, NO_KEY, PLACEHOLDER_JSON, TYPES
from tailer.sources.model import ReadLimits
from tailer.sources.postgres import decimals
from tailer.sources.postgres.cursor import Row
from tailer.sources.postgres.decimals import UNSENT_TEXT
from tailer.sources.postgres.state import State
from tailer.sources.postgres.tables import Table
from tailer.sources.postgres.values import (
    INTEGERS,
    has_shifted_arrays,
    has_times_near_infinity,
    joined,
    quoted,
    tag_of,
    to_json,
    unknown_labels,
)


class Batch(NamedTuple):
    """Records, and the state after them. It is not current if the table needs other scales."""

    records: pa.Table | None
    state: State


def columns_of_rows(rows: Sequence[Row]) -> list[pa.Array]:
    """Transposes at least one row."""
    return [pa.array(values, pa.string()) for values in zip(*rows, strict=True)]


def columns_of_csv(data: bytes, width: int) -> list[pa.Array]:
    """Parses whole lines of COPY's CSV, in which every value but NULL is quoted."""
    names = list(map(str, range(width)))
    table = arrow_csv.read_csv(
        pa.BufferReader(data),
        arrow_csv.ReadOptions(use_threads=False, block_size=len(data) + 1, column_names=names),
        arrow_csv.ParseOptions(newlines_in_values=True, ignore_empty_lines=False),
        arrow_csv.ConvertOptions(
            column_types=dict.fromkeys(names, pa.string()),
            null_values=[""],
            strings_can_be_null=True,
            quoted_strings_can_be_null=False,
        ),
    )
    return [one.combine_chunks() for one in table.columns]


def batch_of(
    state: State, texts: Sequence[pa.Array], operations: Sequence[str], limits: ReadLimits
) -> Batch:
    """Builds the log records that follow a state."""
    table = state.table
    assert table is not None
    masks = decimals.misfit_masks(table, texts)
    if masks and state.is_current and (other := decimals.rescaled(table, texts, masks)) != table:
        return Batch(None, replace(state, table=other, is_current=False))
    rows, letters = documents(table, texts, masks), pa.array(operations)
    types = _types(table, masks)
    head = f"{COPY}{state.begin}," if table.is_typed else "{"
    after = pc.if_else(pc.is_in(letters, pa.array(["d", "t"])), "null", rows)
    if (is_partial := pc.match_substring(after, PLACEHOLDER_JSON)).true_count and table.is_typed:
        head = pc.if_else(is_partial, joined(head, '"before":', TYPES, types, "},"), head)
    events = joined(head, '"op":"', letters, '","after":', after, "}").cast(pa.binary())
    keys = _keys(table, texts, rows, state.records)
    found = {log_records.VALUE: events, log_records.KEY: keys.cast(pa.binary())}
    sizes = pc.add(pc.binary_length(events), pc.binary_length(keys).fill_null(0)).cast(pa.int64())
    if (is_large := pc.greater(sizes, limits.record_size_bytes_max)).true_count:
        prefixes = pc.binary_slice(events, 0, limits.prefix_bytes_max)
        found[log_records.VALUE] = pc.if_else(is_large, prefixes, events)
        found[log_records.ORIGINAL_SIZE_BYTES] = pc.if_else(is_large, sizes, None)
    if not isinstance(types, str):
        found[log_records.TYPES.name] = types
    elif types != "{}":
        found[log_records.TYPES.name] = pa.repeat(types, len(events))
    labels, near_infinity = dict(state.new_labels), state.near_infinity
    shifted_arrays = state.shifted_arrays
    for column, values in zip(table.columns, texts, strict=False):
        if column.labels and (new := unknown_labels(column, values)):
            labels[column.name] = sorted({*new, *labels.get(column.name, ())})
        if column.name not in near_infinity and has_times_near_infinity(column, values):
            near_infinity += (column.name,)
        if column.name not in shifted_arrays and has_shifted_arrays(column, values):
            shifted_arrays += (column.name,)
    state = replace(
        state, new_labels=labels, near_infinity=near_infinity, shifted_arrays=shifted_arrays
    )
    return Batch(pa.table(found), replace(state, records=state.records + len(events)))


def documents(table: Table, texts: Sequence[pa.Array], misfits: Mapping[str, pa.Array]) -> pa.Array:
    """The JSON of each row. ``misfits`` is the result of :func:`decimals.misfit_masks`."""
    members: list[str | pa.Array] = []
    for column, values in zip(table.columns, texts[:-1], strict=True):
        if column.name in misfits and not column.is_array:
            values = decimals.as_floats(values, misfits[column.name])
        if (is_unsent := pc.equal(values, UNSENT_TEXT)).true_count:
            sent = to_json(column, pc.if_else(is_unsent, None, values))
            values = pc.if_else(is_unsent, PLACEHOLDER_JSON, sent)
        else:
            values = to_json(column, values)
        name = orjson.dumps(column.name).decode()
        members += [f"{',' if members else '{'}{name}:", values.fill_null("null")]
    return joined(*members, "}")


def added_bytes(table: Table) -> int:
    """About how much larger a record is than the values of its row."""
    names = sum(len(one.name.encode()) + 8 for one in table.columns)
    return 96 + len(_types(table, {})) + names


def _keys(table: Table, texts: Sequence[pa.Array], rows: pa.Array, first_number: int) -> pa.Array:
    """Only within a part is a key unique, so that of a partition or child begins with its oid."""
    if table.only_inserts:
        return joined("(", pa.arange(first_number, first_number + len(rows)).cast(pa.string()), ")")
    by_key: dict[tuple[str, ...], list[str]] = {}
    for part in table.parts:
        by_key.setdefault(part.key, []).append(str(part.oid))
    oids, found = texts[-1], pa.nulls(len(rows), pa.string())
    for key, owners in by_key.items():
        if key:
            values = (
                texts[at] if one.value_type in INTEGERS and not one.is_array else quoted(texts[at])
                for at in table.places(key)
                for one in [table.columns[at]]
            )
            start = pc.if_else(pc.equal(oids, str(table.oid)), "(", joined("(", oids, ":"))
            keys = joined(start, pc.binary_join_element_wise(*values, ","), ")")
        else:
            hashes = map(xxhash.xxh3_128_hexdigest, rows.cast(pa.binary()).to_pylist())
            keys = joined(NO_KEY, pa.array(hashes, pa.string()), ")")
        found = (
            keys if len(by_key) == 1 else pc.if_else(pc.is_in(oids, pa.array(owners)), keys, found)
        )
    return found


def _types(table: Table, misfits: Mapping[str, pa.Array]) -> str | pa.Array:
    """The declaration of the types that JSON lacks. It differs by row if there are misfits."""
    members: list[str | pa.Array] = []
    for column in table.columns:
        tag = tag_of(column)
        if tag not in {"", "int", "bool", "string"} and (table.is_typed or not column.is_array):
            name = orjson.dumps(paths.join([column.name])).decode()
            is_misfit = None if column.is_array else misfits.get(column.name)
            tag = tag.replace("binary", BASE64)
            own = tag if is_misfit is None else pc.if_else(is_misfit, "float", tag)
            members += [f'{"," * bool(members)}{name}:"', own, '"']
    if all(isinstance(one, str) for one in members):
        return f"{{{''.join(members)}}}"
    return joined("{", *members, "}")
