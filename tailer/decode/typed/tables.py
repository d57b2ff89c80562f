"""Decodes typed tables into physical columns and JSON documents."""

from dataclasses import replace
from typing import Final

import numpy as np
import pyarrow as pa

from alder.catalog.arrow_types import has_maps
from alder.conversion.sent_types import types_of
from tailer.decode.engine import Engine, one_array
from tailer.decode.json.decoder import JsonDecoder
from tailer.decode.json.sent_types import with_sent_types
from tailer.decode.model import Decoded, NewPath, make_table, rejected_rows
from tailer.decode.typed.columns import decode_table, leaf_paths
from tailer.decode.typed.documents import documents
from tailer.decode.typed.json_columns import has_json_columns, json_documents, split_json

_PATHS_PER_COLUMN: Final = 4_096
"""Columns are numbered this far apart, so that the paths inside a JSON column sort between them."""


class TableDecoder:
    """Decodes tables one at a time, and remembers the paths it has seen. Not thread-safe.

    ``json_decoder`` decodes the values of JSON columns, and applies its limits to them.
    """

    def __init__(self, json_decoder: JsonDecoder | None = None) -> None:
        self._engine = Engine()
        self._json_decoder = json_decoder or JsonDecoder()
        self._seen: set[str] = set()

    def decode(self, table: pa.Table) -> Decoded:
        """The rows of a table as one column per path and type. Raises AlderError."""
        has_json = has_json_columns(table)
        decoded = self._with_json(table) if has_json else decode_table(table, self._engine)
        new = tuple(one for one in decoded.first_seen if one.path not in self._seen)
        self._seen.update(one.path for one in new)
        return replace(decoded, first_seen=new)

    def documents(self, table: pa.Table) -> pa.ChunkedArray:
        """Each row as the JSON text of a document."""
        if has_json_columns(table):
            return pa.chunked_array([json_documents(table, self._engine)])
        return documents(table, self._engine)

    def typed_documents(self, table: pa.Table) -> tuple[pa.Array, str | None]:
        """Each row as a JSON document, and the declaration of the types that JSON lacks."""
        if any(map(has_maps, table.schema.types)):
            texts = json_documents(table, self._engine, writes_maps=True)
        else:
            texts = one_array(self.documents(table))
        return texts, types_of(table.column_names, list(map(one_array, table.columns)), "binary")

    def _with_json(self, table: pa.Table) -> Decoded:
        """Parses only the JSON columns, whose paths and types differ from row to row."""
        typed_columns, json_columns = split_json(table)
        typed = decode_table(typed_columns, self._engine)
        if not len(typed.kept):
            return typed
        if len(typed.kept) < len(table):
            json_columns = json_columns.take(typed.kept)
        parsed = self._parsed(json_columns)
        kept = typed.kept[parsed.kept]
        rest = typed.batch if len(kept) == len(typed.kept) else typed.batch.take(parsed.kept)
        columns = {name: one[name] for one in (rest, parsed.batch) for name in one.column_names}
        names = sorted(name for name in columns if columns[name].null_count < len(kept))
        rows = np.concatenate([typed.rejected.rows, typed.kept[parsed.rejected.rows]]).tolist()
        reasons = typed.rejected.reasons + parsed.rejected.reasons
        return Decoded(
            make_table(names, [columns[name] for name in names], len(kept)),
            kept,
            rejected_rows(dict(zip(rows, reasons, strict=True))),
            parsed.overflow,
            _first_seen(typed, parsed, set(leaf_paths(json_columns))),
        )

    def _parsed(self, table: pa.Table) -> Decoded:
        texts = json_documents(table, self._engine)
        decoded = self._json_decoder.decode(texts)
        # Lists of structs that contain JSON are stored like those that don't.
        types = types_of(table.column_names, list(map(one_array, table.columns)), "binary")
        if types is None:
            return decoded
        kept = texts.take(decoded.kept)
        return with_sent_types(decoded, kept, pa.repeat(types, len(texts)), self._engine)


def _first_seen(typed: Decoded, parsed: Decoded, json_paths: set[str]) -> tuple[NewPath, ...]:
    """Combines the new paths of the typed columns and of the JSON columns, in column order."""
    found = []
    for path, _, index in typed.first_seen:
        if path in json_paths:
            inside = [one for one in parsed.first_seen if f"{one.path}.".startswith(f"{path}.")]
        else:
            inside = [NewPath(path, row, 0) for row in parsed.kept[:1].tolist()]
        found += [
            NewPath(one.path, int(typed.kept[one.row]), index * _PATHS_PER_COLUMN + one.place)
            for one in inside
        ]
    return tuple(found)
