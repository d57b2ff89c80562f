"""Compares a collection with the PostgreSQL table that it follows, at one LSN.

A snapshot of the table has an exact LSN, and the connector knows the log's offset at that LSN. Both
sides become documents, of which a local DuckDB keeps only the keys and a hash.
"""

import asyncio
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import duckdb
import pyarrow as pa

from alder.catalog.field_types import quote
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.paths import json_pointer, system_column
from alder.catalog.postgres_url import TableUrl, lsn_text
from alder.client import Connection, Token
from alder.common_errors import invalid
from alder.sql import duckdb_engine
from alder.v1 import query_pb2
from tailer.decode.engine import sql_text
from tailer.sources.postgres import decimals, records, values
from tailer.sources.postgres.connections import connected
from tailer.sources.postgres.definitions import Definitions
from tailer.sources.postgres.replication import Replication
from tailer.sources.postgres.tables import Table

RANGES_MAX: Final = 20
_OFFSETS_PER_READ: Final = 200_000
_MEMORY_BYTES: Final = 512 << 20
_RANGES: Final = """
WITH counted AS (
  SELECT key, hash, sum(side) AS surplus FROM hashes GROUP BY key, hash
), keys AS (
  SELECT key, sum(greatest(surplus, 0)) AS missing, sum(greatest(-surplus, 0)) AS extra,
    row_number() OVER (ORDER BY list_transform(key, lambda k: try_cast(k AS DOUBLE)), key) AS place
  FROM counted GROUP BY key
), runs AS (
  SELECT *, place - row_number() OVER (ORDER BY place) AS run FROM keys WHERE missing + extra > 0
)
SELECT arg_min(key, place), arg_max(key, place), sum(missing - least(missing, extra))::BIGINT,
  sum(extra - least(missing, extra))::BIGINT, sum(least(missing, extra))::BIGINT, count(*) OVER ()
FROM runs GROUP BY run ORDER BY min(place) LIMIT {limit}
"""


@dataclass(frozen=True, slots=True)
class KeyRange:
    """Consecutive keys whose rows the collection lacks, has in excess, or has with other values."""

    first: Sequence[str | None]
    last: Sequence[str | None]
    missing: int
    extra: int
    different: int


@dataclass(frozen=True, slots=True)
class TableReport:
    """The outcome of a comparison. ``ranges`` has the first of ``range_count`` ranges."""

    collection: str
    table: str
    lsn: str
    key: Sequence[str]
    rows: int
    ranges: Sequence[KeyRange]
    range_count: int


@dataclass(frozen=True, slots=True)
class TableComparison:
    """Compares collections. It connects to PostgreSQL from this process, as the source's user."""

    connection: Connection
    scratch: Path | None
    scratch_bytes_max: int
    timeout_s: float
    progress: Callable[[str], None]

    def run(self, name: str) -> TableReport:
        """Raises AlderError if either side can't be read."""
        with tempfile.TemporaryDirectory(prefix="alder-verify-", dir=self.scratch) as folder:
            settings = duckdb_engine.spilling(Path(folder, "spill"), self.scratch_bytes_max)
            with closing(duckdb_engine.connect(2, _MEMORY_BYTES, settings)) as engine:
                engine.execute("CREATE TABLE hashes (key VARCHAR[], hash UHUGEINT, side TINYINT)")
                return asyncio.run(self._compare(name, engine))

    async def _compare(self, name: str, engine: duckdb.DuckDBPyConnection) -> TableReport:
        collection = self.connection.describe(name).collection
        source = next((one for one in collection.sources if one.kind.is_database), None)
        if source is None:
            raise invalid(f"{name} follows no PostgreSQL table; leave --table out")
        url, name, rows = TableUrl.parse(source.url), collection.name, 0
        async with connected(url) as plain:
            self.progress("waiting for the collection")
            self._token_at(name, 1, is_exact=False)
            collection = self.connection.describe(name).collection
            is_typed = bool(collection.table and collection.table.columns)
            style = {} if is_typed else {"IntervalStyle": "iso_8601"}
            async with connected(url, True, **style) as special:
                replication = Replication(special)
                self.progress("waiting for open transactions in PostgreSQL")
                lsn = await replication.begin_snapshot()
                token = self._token_at(name, lsn, is_exact=True)
                collection = self.connection.describe(name).collection
                definition = await Definitions(plain, url.publication).read(url)
                table = _as_stored(definition.table, collection)
                key = table.parts[0].key if table.parts else ()
                key = key or tuple(one.name for one in table.columns)
                insert = _insertion(table, collection, key)
                # The history may be short, so the collection is read first.
                await replication.lock(table)
                self.progress(f"reading {name}")
                for documents in self._documents(collection, token):
                    _add(engine, insert, documents, -1)
                self.progress(f"reading {table.name}")
                async for texts in replication.copy(table):
                    misfits = decimals.misfit_masks(table, texts)
                    _add(engine, insert, records.documents(table, texts, misfits), 1)
                    rows += len(texts[0])
        found = engine.execute(_RANGES.format(limit=RANGES_MAX)).fetchall()
        ranges = [KeyRange(*one[:-1]) for one in found]
        count = found[0][-1] if found else 0
        return TableReport(name, table.name, lsn_text(lsn), key, rows, ranges, count)

    def _token_at(self, name: str, lsn: int, is_exact: bool) -> Token:
        sql = f"SELECT count(*) FROM {quote(name)}"
        request = query_pb2.ExecuteRequest(sql=sql, min_lsn=lsn, exact_lsn=is_exact)
        result = self.connection.run(request, self.timeout_s)
        list(result)
        assert result.info is not None
        return result.info.token

    def _documents(self, collection: Collection, token: Token) -> Iterator[pa.Array]:
        name = collection.name
        document, offset = (system_column(one) for one in ("_doc", "_offset"))
        sql = f"SELECT {document}::VARCHAR FROM {quote(name)} WHERE {offset} >= ? AND {offset} < ?"
        for begin in range(0, token.positions[name][LOG_SOURCE, 0], _OFFSETS_PER_READ):
            bounds = [begin, begin + _OFFSETS_PER_READ]
            cursor = self.connection.execute(sql, bounds, as_of=token, timeout_s=self.timeout_s)
            yield from (batch.column(0) for batch in cursor.fetch_record_batch())


def _as_stored(table: Table, collection: Collection) -> Table:
    """The table with the columns and scales that the collection has."""
    if not (collection.table and collection.table.columns):
        return replace(table, columns=tuple(map(values.untyped, table.columns)), is_typed=False)
    types = {one.name: one.sql_type for one in collection.table.columns}
    columns = (
        replace(one, scale=int(kind.rstrip(")[]").partition(",")[2] or 0))
        for one in table.columns
        if (kind := types.get(one.name)) is not None
    )
    return replace(table, columns=tuple(columns))


def _insertion(table: Table, collection: Collection, key: Sequence[str]) -> str:
    """The SQL that hashes documents. It serializes them again, so equal ones have one text."""
    declared = collection.table.columns if collection.table else ()
    defaults = {one.name: one.default for one in declared}
    names = [one.name for one in table.columns]
    pointers = ", ".join(sql_text(json_pointer([name])) for name in names)
    members = {
        name: f"coalesce(v[{at}], json_extract({sql_text(defaults.get(name) or 'null')}, '$'))"
        for at, name in enumerate(names, 1)
    }
    keys = ", ".join(f"{members[name]} ->> '$'" for name in key)
    digest = f"md5_number(concat_ws(',', {', '.join(members.values())}))"
    extracted = f"SELECT json_extract(document, [{pointers}]) AS v FROM documents"
    return f"INSERT INTO hashes SELECT [{keys}], {digest}, ? FROM ({extracted})"


def _add(engine: duckdb.DuckDBPyConnection, insert: str, documents: pa.Array, side: int) -> None:
    engine.register("documents", pa.table({"document": documents}))
    engine.execute(insert, [side])
