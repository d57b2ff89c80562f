"""Reads documents, and values that have no column such as objects, for a few rows.

Most rows of a segment have a template. The part of it at a path is filled in from the columns below
that path, so no other column is read and nothing is parsed. For the other rows, the value is cut
out of the document; by DuckDB if there are many, or if its spelling is in doubt.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.paths import CAUSES, SYSTEM_FIELDS, split
from alder.common_errors import invalid
from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import numbers_of, single_array, validity
from alder_common.fragments.derived_columns import derived_column
from alder_common.sql import long_fractions
from leaf.compiled.page_source import ROW_BITS
from leaf.engine.duckdb_pool import Cancellation, Engine
from leaf.engine.projection import TABLE, is_stored, pointer_literal
from leaf.format.document_templates import Template
from leaf.format.json_objects import NO_VALUE, UnsureError, is_final, object_template, object_text
from leaf.format.mixed_templates import mixed_templates
from leaf.format.segment_meta import TEMPLATES
from leaf.format.value_texts import slot_texts
from leaf.scan.row_fetch import BRIEF_VALUES, Values, fetch_values
from leaf.scan.row_values import ValueReader
from leaf.segment.documents import DOCUMENTS, FEW_ROWS_MAX
from leaf.segment.segment_rows import SegmentRows
from leaf.snapshot.selection import SelectedRows

_JSON_NULL: Final = pa.scalar("null")
_NULL: Final = pa.scalar(None, pa.string())
_PARSED_BYTES_MAX: Final = 1 << 15
"""Python parses this much JSON, for one path, before DuckDB has planned a statement."""
_SPARE_COLUMNS: Final = 32
"""Columns are read for all rows at once, unless this many are used by only some templates."""


def is_document_part(binding: leaf_pb2.ColumnBinding) -> bool:
    """True for the document, and for JSON that is read from it."""
    path = binding.path
    is_other = path in SYSTEM_FIELDS or path == CAUSES or derived_column(path)
    return path == DOCUMENTS or (
        binding.sql_type == "JSON" and not (is_other or is_stored(binding))
    )


class DocumentParts:
    """Reads the JSON at some paths. The path DOCUMENTS stands for the whole document."""

    def __init__(self, paths: Sequence[str]) -> None:
        """Raises AlderError(INVALID_ARGUMENT) for a malformed path."""
        try:
            self._keys = {path: () if path == DOCUMENTS else (*split(path),) for path in paths}
        except ValueError as error:
            raise invalid(str(error)) from error

    def read(self, rows: SegmentRows | SelectedRows, reader: ValueReader) -> dict[str, Values]:
        """The values of at least one row, by path. Raises AlderError: CORRUPT, DEADLINE."""
        if isinstance(rows, SegmentRows) and len(rows) <= FEW_ROWS_MAX:
            # The reader of single segments reports the damage behind such an error.
            with suppress(pa.ArrowException, ValueError):
                if found := self._from_templates(rows, reader):
                    return found
        return self._from_documents(fetch_values(rows, [DOCUMENTS], reader)[DOCUMENTS], reader)

    def _from_documents(self, documents: Values, reader: ValueReader) -> dict[str, Values]:
        paths = [path for path in self._keys if path != DOCUMENTS]
        keys = [*map(self._keys.__getitem__, paths)]
        objects = _parse(documents, keys) or objects_at(
            documents, paths, reader.engine, reader.cancellation
        )
        return dict(zip(paths, objects, strict=True)) | {DOCUMENTS: documents}

    def _from_templates(self, rows: SegmentRows, reader: ValueReader) -> dict[str, Values] | None:
        if (codes := rows.values([TEMPLATES]).get(TEMPLATES)) is None:
            return None
        # A position's row is replaced by the row's code plus 1, or by 0 if it has no template.
        kinds = (rows.positions >> ROW_BITS << ROW_BITS) + numbers_of(codes)
        kinds += validity(codes) if codes.null_count else 1
        numbers: dict[int, int] = {}
        choices = np.array([numbers.setdefault(one, len(numbers)) for one in kinds.tolist()])
        by_kind = [self._templates(rows, kind) for kind in numbers]
        is_odd = [not all(own) for own in by_kind]
        if all(is_odd):
            return None
        parts = {
            path: [one or NO_VALUE for one in own]
            for path, own in zip(self._keys, zip(*by_kind, strict=True), strict=True)
        }
        fillers = {path: mixed_templates(frozenset(own)) for path, own in parts.items()}
        if any(one.spare_columns > _SPARE_COLUMNS for one in fillers.values()):
            return None
        names = [*dict.fromkeys([name for one in fillers.values() for name in one.columns])]
        if len(rows) * len(names) > BRIEF_VALUES:
            reader.cancellation.may_take_long()
        stored = fetch_values(rows, names, reader)
        slots = dict.fromkeys([slot for one in fillers.values() for slot in one.slots])
        written = {slot: slot_texts(slot, single_array(stored[slot.column])) for slot in slots}
        found: dict[str, Values] = {}
        for path, filler in fillers.items():
            texts = filler.fill(parts[path], choices, written)
            if path != DOCUMENTS and not all(is_final(one, written[one]) for one in filler.slots):
                (parsed,) = _parse(texts, [()]) or objects_at(
                    texts, [DOCUMENTS], reader.engine, reader.cancellation
                )
                texts = single_array(parsed)
            found[path] = texts
        if any(is_odd):
            odd = np.array(is_odd)[choices]
            documents = fetch_values(rows.taken(odd), [DOCUMENTS], reader)[DOCUMENTS]
            others, mask = self._from_documents(documents, reader), pa.array(odd)
            for path, texts in found.items():
                found[path] = pc.replace_with_mask(texts, mask, single_array(others[path]))
        return found

    def _templates(self, rows: SegmentRows, kind: int) -> list[Template | None]:
        """The template of each path, for the rows of one segment that have the same code."""
        place, code = divmod(kind, 1 << ROW_BITS)
        whole = rows.segments[place].template(code - 1) if code else None
        return [
            object_template(whole, keys) if whole and keys else whole
            for keys in self._keys.values()
        ]


def _parse(documents: Values, paths: Sequence[Sequence[str]]) -> list[Values] | None:
    """For each list of keys, its JSON in each document; None if DuckDB must do that."""
    if not paths or documents.nbytes * len(paths) > _PARSED_BYTES_MAX:
        return None
    texts = documents.cast(pa.binary()).to_pylist()
    try:
        found = [[one and object_text(one, keys) for one in texts] for keys in paths]
    except UnsureError:
        return None
    return [pa.array(one, pa.string()) for one in found]


def objects_at(
    documents: Values, paths: Sequence[str], engine: Engine, cancellation: Cancellation
) -> list[pa.ChunkedArray]:
    """For each path its JSON in each document, by DuckDB. Raises what :meth:`Engine.run` raises."""
    if not paths:
        return []
    pointers = ", ".join("'$'" if one == DOCUMENTS else pointer_literal(one) for one in paths)
    found_sql = long_fractions.extract("document", f"[{pointers}]", is_list=True)
    extracting = f"SELECT {found_sql} AS found FROM {TABLE}"
    table = pa.table({"document": documents})
    lists = engine.map_rows(table, extracting, "found", cancellation).column(0)
    found = [pc.list_element(lists, pa.scalar(place, pa.int32())) for place in range(len(paths))]
    return [pc.if_else(pc.equal(one, _JSON_NULL), _NULL, one) for one in found]
