"""Hashes the erased documents of files, so that a rewritten file can't bring them back.

Without a key, only its document identifies a row that has moved to other offsets. Tailers leave out
the rows with these hashes (:mod:`tailer.rows.erased_file_documents`).
"""

from typing import Final

import numpy as np
import pyarrow as pa

from aggregator.commands.model import Server
from aggregator.statement.names import SYSTEM
from alder.catalog.field_types import quote
from alder.catalog.model import Collection
from alder_common.sql.document_hash import stable_document_hash_sql
from alder_common.syntax.nodes import Select

_COLUMN: Final = "document hash"
_SYSTEM: Final = quote(SYSTEM)
_HASH: Final = stable_document_hash_sql(f"{_SYSTEM}._doc")


async def add_hash_column(server: Server, collection: Collection, query: Select) -> Select:
    """Makes the query of an ERASE return the hash of each row that needs one."""
    files = [f"'{source.name}'" for source in collection.sources if source.kind.is_in_place]
    if collection.keyed or not files:
        return query
    is_of_file = f"{_SYSTEM}._source IN ({', '.join(files)})"
    sql = f"SELECT CASE WHEN {is_of_file} THEN {_HASH} END AS {quote(_COLUMN)}"
    hashing = (await server.queries.statement(sql)).statement.node
    assert isinstance(hashing, Select)
    return query.replace(items=[*query.items, *hashing.items])


def encode_hashes(rows: pa.Table) -> bytes:
    """The distinct hashes in the result of that query, as a receipt stores them."""
    if _COLUMN not in rows.column_names:
        return b""
    hashes = np.asarray(rows[_COLUMN].drop_null().unique(), np.uint64)
    return np.sort(hashes).astype("<u8").tobytes()
