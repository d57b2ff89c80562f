"""``COPY (QUERY) TO 'NAME.parquet'``, in the directory or bucket that the operator allows."""

import asyncio
import os
import re
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import Any, ClassVar, Final

import pyarrow as pa

from aggregator.commands import diff
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import TOKENS_MAX, plain_name, reader_after
from aggregator.commands.writes.columns import check_distinct
from aggregator.commands.writes.insert import source_rows, with_json_types
from aggregator.execution.model import Run
from alder.catalog.field_types import quote
from alder.catalog.positions import PositionVector, vectors_text
from alder.common_errors import forbidden, unavailable, unsupported
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token, tokens
from alder_common.engine.spill_files import note_read, size_bytes_of

_FORM: Final = "COPY (SELECT ...) TO 'NAME.parquet' [(FORMAT parquet)]"
_NAME: Final = re.compile(r"(\w[\w.=-]{0,99}/){0,8}\w[\w.=-]{0,99}\.parquet", re.ASCII)
"""No part begins with a dot or is empty, so a name can't leave the directory."""
_GROUP_ROWS: Final = 1 << 17
_GROUP_BYTES: Final = 32 << 20
"""Wide rows get smaller row groups, because a whole group is in memory while it is written."""
_RETRIES: Final = 3
_ONE_REQUEST_BYTES_MAX: Final = 256 << 20


@dataclass(frozen=True, slots=True)
class Export:
    """Writes the result of a query or of a DIFF to a new Parquet file."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = [("rows", "BIGINT"), ("position", "VARCHAR"), ("file", "VARCHAR")]
    sql: str
    target: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the number of rows, the cut that was read, and the file."""
        if not server.export_to:
            raise unsupported("COPY TO is off; set export_to in the aggregator's settings")
        root = server.export_to.removesuffix("/") + "/"
        name = self.target.removeprefix(root)
        if not _NAME.fullmatch(name):
            raise forbidden(f"an export must be in {root}, with a name like 'day=1/orders.parquet'")
        if changes := diff.parse(self.sql, list(islice(tokens(self.sql), TOKENS_MAX))):
            source, position = await changes.run(run, server), changes.later
        else:
            source = await source_rows(run, server, self.sql)
            cut = {one.collection: PositionVector.from_proto(one.positions) for one in source.reads}
            position = "" if run.lent_by else vectors_text(cut)
        check_distinct(source.rows.column_names)
        cancelled = threading.Event()
        try:
            await asyncio.to_thread(write_parquet, source.rows, root, name, cancelled)
        finally:
            cancelled.set()
        row = source.rows.num_rows, position or None, root + name
        return replace(source, rows=Answer.of_rows(self.result, [row]).rows)


def write_parquet(rows: pa.Table, root: str, name: str, cancelled: threading.Event) -> None:
    """Writes a whole file, or none. Blocks. Raises AlderError, with ALREADY_EXISTS if it exists."""
    from pyarrow import parquet  # Most aggregators never export, so they need not load this.

    url = root + name
    is_local = not root.startswith("s3://")
    if is_local and not Path(url).resolve().is_relative_to(Path(root).resolve()):
        raise forbidden(f"a link makes {url} lead out of {root}; remove it, or choose another name")
    row_bytes = max(size_bytes_of(rows) // max(rows.num_rows, 1), 1)
    group_rows = min(_GROUP_ROWS, _GROUP_BYTES // row_bytes + 1)
    rows = with_json_types(rows).replace_schema_metadata(rows.schema.metadata)
    try:
        with (
            _new_file(Path(url)) if is_local else _new_object(url) as sink,
            parquet.ParquetWriter(sink, rows.schema, compression="zstd") as writer,
        ):
            for begin in range(0, rows.num_rows, group_rows):
                writer.write_table(rows.slice(begin, group_rows))
                note_read(group_rows * row_bytes)
                if cancelled.is_set():
                    raise AlderError(Reason.CANCELLED, "the export was cancelled")
    except FileExistsError:
        raise AlderError(Reason.ALREADY_EXISTS, f"{url} exists; choose another name") from None
    except OSError as error:
        raise unavailable(f"{url} can't be written: {error.strerror or error}") from error
    except pa.ArrowException as error:
        raise unsupported(f"Parquet can't hold a column; cast it to VARCHAR ({error})") from error


@contextmanager
def _new_file(path: Path) -> Iterator[Any]:
    """A file that gets its name only when it is complete, and never replaces another."""
    with suppress(FileExistsError):  # The next call then says that it is not a directory.
        path.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".export-", dir=path.parent) as scratch:
        with Path(scratch, "incomplete").open("wb") as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        os.link(file.name, path)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)


@contextmanager
def _new_object(url: str) -> Iterator[Any]:
    from obstore.exceptions import AlreadyExistsError

    from alder_common.s3 import access as s3

    bucket, _, key = url.removeprefix("s3://").partition("/")
    with tempfile.NamedTemporaryFile() as file:
        yield file
        file.flush()
        with s3.as_unavailable(url):
            store = s3.open_s3(bucket, "", _RETRIES)
            try:
                store.head(key)
            except FileNotFoundError:
                # Only a file that is sent in one request can be refused atomically.
                is_small = file.tell() <= _ONE_REQUEST_BYTES_MAX
                with suppress(AlreadyExistsError):
                    store.put(key, Path(file.name), mode="create" if is_small else "overwrite")
                    return
            raise FileExistsError(url)


def parse(sql: str, first: Sequence[Token]) -> Export | None:
    """Parses COPY; returns None for other statements."""
    if [token.word for token in first[:1]] != ["COPY"]:
        return None
    reader = reader_after(sql, "COPY", _FORM)
    query = reader.enclosed() or f"SELECT * FROM {quote(plain_name(reader))}"
    if reader.expect("TO", "FROM") == "FROM":
        raise unsupported("COPY can't read files on the server; use alder ingest")
    target = reader.text()
    reader.accept("WITH")
    if reader.accept("("):
        reader.expect("FORMAT")
        reader.expect("PARQUET", "'PARQUET'")
        reader.expect(")")
    reader.end()
    return Export(query, target)
