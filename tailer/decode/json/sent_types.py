"""Applies the types that a client declared for its JSON documents to the decoded columns.

A value gets its declared type if the conversion is lossless; otherwise it keeps its JSON type. The
result depends only on the value and its record, so it is deterministic (invariant I1).
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import EMPTY_LIST, arrow_type, column_name, split_column_name
from alder.catalog.paths import json_pointer, split
from alder.conversion.sent_types import BASE64, KeyPattern, declared_types, key_patterns
from alder_common.records.sparse_columns import (
    entries_of,
    join_entries,
    packed_column,
    packed_name,
    packed_names,
    packed_tag,
    unpack,
)
from alder_common.sql import long_fractions
from tailer.decode.engine import Engine, one_array, sql_text
from tailer.decode.json.sent_decimals import decimals
from tailer.decode.model import Decoded, Mask, make_table

_INTERVAL: Final = (
    r"(-?\d+ years? ?)?(-?\d+ months? ?)?(-?\d+ days? ?)?(-?\d+:\d\d:\d\d(\.\d{{1,6}})?)?"
)
"""The form in which DuckDB writes an interval. It also reads others, but may round them."""
_READ: Final = {
    "date": "IF(contains({0}, ':'), NULL, try_cast({0} AS DATE))",
    # Arrow has no time 24:00, and a leaf would refuse the whole batch.
    "time": "IF(length({0}) > 15, NULL, nullif(try_cast({0} AS TIME), TIME '24:00'))",
    "timestamp": r"IF(length({0}) > 26 AND regexp_matches({0}, '\.\d{{7}}'), NULL,"
    " try_cast({0} AS TIMESTAMPTZ)::TIMESTAMP)",
    "timestamp_ns": "try_cast({0} AS TIMESTAMPTZ_NS)::TIMESTAMP_NS",
    # Arrow stores the time of an interval as 64-bit nanoseconds, and DuckDB lets them overflow.
    "interval": f"IF(regexp_full_match({{0}}, '{_INTERVAL}') AND "
    r"try_cast('0' || regexp_extract({0}, '\d+:.*') AS INTERVAL) <= "
    "INTERVAL '2562047:47:16.854775', try_cast({0} AS INTERVAL), NULL)",
    "binary": "try_cast({0} AS BLOB)",
    BASE64: "TRY(from_base64({0}))",
    "float": "IF({0} IN ('NaN', 'Infinity', '-Infinity'), {0}::DOUBLE, NULL)",
}
"""For each declared type, the SQL that parses a string as that type.

The ``IF`` conditions return NULL where DuckDB would silently drop precision.
"""
_IN_LIST: Final = _READ | {
    "float": "try_cast({0} AS DOUBLE)",
    "int": "try_cast({0} AS BIGINT)",
    "bool": "try_cast({0} AS BOOLEAN)",
    "string": "{0}",
}
_LONG_DIGITS: Final = r"[0-9.]{17}"
_FROM_JSON: Final = "from_json(IF(json_type(v) = 'ARRAY', v, NULL), '[\"VARCHAR\"]')"
_TEXTS: Final = {EMPTY_LIST: _FROM_JSON, "json": _FROM_JSON, "list<string>": "v"}
"""For each column type of a decoded JSON list, the SQL that returns it as a list of strings."""


def with_sent_types(
    decoded: Decoded, documents: pa.Array, types: pa.Array, engine: Engine
) -> Decoded:
    """Converts decoded columns to the types that were declared for each document.

    ``types`` has one entry per record: null, or a declaration in the format of
    :mod:`alder.conversion.sent_types`. ``documents`` has the texts of the records that were
    decoded.
    """
    columns, declared = decoded.batch, []
    for path, keys, tag, rows in _declared(types.take(pa.array(decoded.kept))):
        if None not in keys:
            declared.append((path, tag, rows))
        else:
            columns = _with_packed_members(columns, keys, tag, rows, documents, engine)
            names = set(columns.column_names).difference(packed_names(columns))
            members = _matching(keys, {split_column_name(name)[1] for name in names})
            declared += [(member, tag, rows) for member in members]
    columns = _typed_columns(columns, documents, declared, engine)
    for column in columns.columns:
        if pa.types.is_temporal(column.type) or pa.types.is_decimal(column.type):
            column.validate(full=True)  # A leaf would refuse the whole batch for one invalid value.
    return replace(decoded, batch=columns)


def _matching(pattern: KeyPattern, paths: Iterable[str]) -> list[str]:
    return sorted(
        path
        for path in paths
        if len(keys := split(path)) == len(pattern)
        and all(wanted in (None, key) for wanted, key in zip(pattern, keys, strict=True))
    )


def _with_packed_members(
    columns: pa.Table,
    pattern: KeyPattern,
    tag: str,
    rows: Mask,
    documents: pa.Array,
    engine: Engine,
) -> pa.Table:
    """Converts the rare members of maps. As ordinary columns, they would take too much memory."""
    stored, names = tag.replace(BASE64, "binary"), packed_names(columns)
    packed = {str(packed_tag(name)): [entries_of(columns[name])] for name in names}
    for kind in sorted(packed.keys() - {stored}):
        (entries,) = packed[kind]
        members = pa.array(_matching(pattern, pc.unique(entries.paths).to_pylist()), pa.string())
        codes = pc.index_in(entries.paths, members).fill_null(-1).to_numpy()
        chosen = np.flatnonzero((codes >= 0) & rows[entries.rows])
        if not len(chosen):
            continue
        groups = [chosen]
        if "decimal" in tag:  # Long decimals are parsed again, which works for one path at a time.
            chosen = chosen[np.argsort(codes[chosen], kind="stable")]
            groups = np.split(chosen, np.flatnonzero(np.diff(codes[chosen])) + 1)
        is_left = np.ones(len(codes), np.bool_)
        for places in groups:
            own = entries.at(places)
            texts = documents.take(own.rows) if "decimal" in tag else documents
            made = _typed(tag, stored, own.paths[0].as_py(), {kind: own.values}, texts, engine)
            if made is not None and len(fitting := np.flatnonzero(np.asarray(made.is_valid()))):
                made.validate(full=True)
                packed.setdefault(stored, []).append(own._replace(values=made).at(fitting))
                is_left[places[fitting]] = False
        packed[kind] = [entries.at(np.flatnonzero(is_left))]
    held = {name: columns[name] for name in columns.column_names if name not in names}
    for kind, parts in packed.items():
        held[packed_name(kind)] = packed_column(kind, join_entries(parts), columns.num_rows)
    return make_table(list(held), list(held.values()), columns.num_rows)


def _typed_columns(
    columns: pa.Table,
    documents: pa.Array,
    declared: Sequence[tuple[str, str, Mask]],
    engine: Engine,
) -> pa.Table:
    wanted = {path for path, _, _ in declared}
    columns = unpack(columns, lambda name: split_column_name(name)[1] in wanted)
    held = {name: one_array(columns.column(name)) for name in columns.column_names}
    by_path: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for name in columns.column_names:
        tag, path = split_column_name(name)
        if path:
            by_path[path][tag] = name
    for path, tag, rows in declared:
        if path not in by_path:
            continue
        stored = tag.replace(BASE64, "binary")
        if tag == "json" and (name := by_path[path].get(tag)):
            held[name] = _with_all_digits(held[name], rows, documents, path, engine)
        found = {
            kind: _only(held[name], rows) for kind, name in by_path[path].items() if kind != stored
        }
        made = _typed(tag, stored, path, found, documents, engine)
        if made is None or made.null_count == len(made):
            continue
        is_made = made.is_valid()
        for kind, name in by_path[path].items():
            if kind != stored:
                held[name] = pc.if_else(is_made, pa.scalar(None, held[name].type), held[name])
        name = by_path[path].setdefault(stored, column_name(stored, path))
        held[name] = pc.coalesce(made, held[name]) if name in held else made
    names = sorted(name for name, column in held.items() if column.null_count < len(column))
    return make_table(names, [held[name] for name in names], columns.num_rows)


def _with_all_digits(
    texts: pa.Array, rows: Mask, documents: pa.Array, path: str, engine: Engine
) -> pa.Array:
    """Restores the long fractions in a JSON column, which the decoder has rounded to floats."""
    rows = rows & np.asarray(texts.is_valid())
    rows[rows] = np.asarray(pc.match_substring_regex(documents.filter(rows), _LONG_DIGITS))
    if not rows.any():
        return texts
    sql = long_fractions.extract("v", sql_text(json_pointer(split(path))))
    exact = engine.map(sql, documents.filter(rows).cast(pa.string())).cast(texts.type)
    return pc.replace_with_mask(texts, rows, pc.coalesce(exact, texts.filter(rows)))


def _declared(types: pa.Array) -> Iterator[tuple[str, KeyPattern, str, Mask]]:
    """Yields each declared path with its keys and type, and a mask of the rows that have it."""
    encoded = types.dictionary_encode()
    codes = pc.fill_null(encoded.indices, -1).to_numpy(zero_copy_only=False)
    told: defaultdict[tuple[str, KeyPattern, str], list[int]] = defaultdict(list)
    for code, text in enumerate(encoded.dictionary.to_pylist()):
        for path, tag in declared_types(text).items():
            told[path, key_patterns(text).get(path, ()), tag].append(code)
    for entry, mine in told.items():
        yield *entry, np.isin(codes, mine)


def _only(column: pa.Array, rows: Mask) -> pa.Array:
    return (
        column if rows.all() else pc.if_else(pa.array(rows), column, pa.scalar(None, column.type))
    )


def _typed(
    tag: str,
    stored: str,
    path: str,
    found: Mapping[str, pa.Array],
    documents: pa.Array,
    engine: Engine,
) -> pa.Array | None:
    """Converts the values at a path to the declared type.

    ``found`` maps each type name to the column of values that were decoded as that type.
    """
    if "decimal" in tag:
        return decimals(found, documents, path, arrow_type(stored))
    if tag == "json":
        return found.get(EMPTY_LIST)
    if not tag.startswith("list<"):
        if "string" not in found:
            return None
        return engine.map(_READ[tag].format("v"), found["string"]).cast(arrow_type(stored))
    inside = _IN_LIST[tag.removeprefix("list<").removesuffix(">")].format("x")
    lists = []
    for kind in sorted(found.keys() & _TEXTS.keys()):
        texts = _TEXTS[kind]
        read = f"list_transform({texts}, lambda x: {inside})"
        # A list gets the type only if every element converts.
        whole = f"IF(list_count({read}) = list_count({texts}), {read}, NULL)"
        lists.append(engine.map(whole, found[kind]).cast(arrow_type(stored)))
    return pc.coalesce(*lists) if lists else None
