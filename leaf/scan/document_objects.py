"""Cuts values that have no column, such as objects, out of documents.

Python does that for a few small documents. DuckDB does it for more, or if a spelling is in doubt.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.paths import CAUSES, SYSTEM_FIELDS, split
from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import single_array
from alder_common.fragments.derived_columns import derived_column
from alder_common.sql import long_fractions
from leaf.engine.duckdb_pool import Cancellation, Engine
from leaf.engine.projection import TABLE, is_stored, pointer_literal
from leaf.format.json_objects import UnsureError, object_text
from leaf.scan.row_values import ValueReader
from leaf.segment.descriptions import DOCUMENTS

_JSON_NULL: Final = pa.scalar("null")
_NULL: Final = pa.scalar(None, pa.string())
_PARSED_BYTES_MAX: Final = 1 << 15
"""Python parses this much JSON, for one path, before DuckDB has planned a statement."""


def is_document_part(binding: leaf_pb2.ColumnBinding) -> bool:
    """True for the document, and for JSON that is read from it."""
    path = binding.path
    is_other = path in SYSTEM_FIELDS or path == CAUSES or derived_column(path)
    return path == DOCUMENTS or (
        binding.sql_type == "JSON" and not (is_other or is_stored(binding))
    )


def objects_in(documents: pa.Array, paths: Sequence[str], reader: ValueReader) -> list[pa.Array]:
    """For each path its JSON in each document; DOCUMENTS stands for all of it.

    Raises what :meth:`Engine.run` raises.
    """
    if documents.nbytes * len(paths) <= _PARSED_BYTES_MAX:
        texts = documents.cast(pa.binary()).to_pylist()
        every = [() if path == DOCUMENTS else split(path) for path in paths]
        with suppress(UnsureError):
            found = [[one and object_text(one, keys) for one in texts] for keys in every]
            return [pa.array(one, pa.string()) for one in found]
    return [*map(single_array, objects_at(documents, paths, reader.engine, reader.cancellation))]


def objects_at(
    documents: pa.Array, paths: Sequence[str], engine: Engine, cancellation: Cancellation
) -> list[pa.ChunkedArray]:
    """For each path its JSON in each document, by DuckDB. Raises what :meth:`Engine.run` raises."""
    pointers = ", ".join("'$'" if one == DOCUMENTS else pointer_literal(one) for one in paths)
    found_sql = long_fractions.extract("document", f"[{pointers}]", is_list=True)
    extracting = f"SELECT {found_sql} AS found FROM {TABLE}"
    table = pa.table({"document": documents})
    lists = engine.map_rows(table, extracting, "found", cancellation).column(0)
    found = [pc.list_element(lists, pa.scalar(place, pa.int32())) for place in range(len(paths))]
    return [pc.if_else(pc.equal(one, _JSON_NULL), _NULL, one) for one in found]
