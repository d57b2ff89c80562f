"""Values that have no column, such as the objects of `SELECT *`, for the rows of a point lookup.

The engine cuts them out of the documents, so that they are spelt as in every other answer. One call
for all paths parses each document once, and takes a fraction of the time that a fragment takes to
plan.
"""

from collections.abc import Sequence
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.paths import CAUSES, SYSTEM_FIELDS
from alder.v1 import leaf_pb2
from leaf.engine.duckdb_pool import Cancellation, Engine
from leaf.engine.projection import TABLE, is_stored, pointer_literal

_JSON_NULL: Final = pa.scalar("null")
_NULL: Final = pa.scalar(None, pa.string())


def is_object(binding: leaf_pb2.ColumnBinding) -> bool:
    """True for JSON that is read from the document."""
    system = binding.path in SYSTEM_FIELDS or binding.path == CAUSES
    return binding.sql_type == "JSON" and not system and not is_stored(binding)


def objects_at(
    documents: pa.ChunkedArray, paths: Sequence[str], engine: Engine, cancellation: Cancellation
) -> list[pa.ChunkedArray]:
    """For each path its JSON in each document. Raises what :meth:`Engine.run` raises."""
    pointers = ", ".join(map(pointer_literal, paths))
    extracting = f"SELECT json_extract(document, [{pointers}]) AS found FROM {TABLE}"
    table = pa.table({"document": documents})
    lists = engine.map_rows(table, extracting, "found", cancellation).column(0)
    found = [pc.list_element(lists, pa.scalar(place, pa.int32())) for place in range(len(paths))]
    return [pc.if_else(pc.equal(one, _JSON_NULL), _NULL, one) for one in found]
