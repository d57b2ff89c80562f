"""A folder as a sink's target. Each batch is a numbered Parquet file, which has its mark.

A file never replaces another, so only one process can write the batch with a given number.
"""

import asyncio
import base64
import re
import threading
from pathlib import Path
from typing import Final

import pyarrow as pa

from aggregator.commands.writes.export import write_parquet
from aggregator.sinks.target import Changes
from alder.common_errors import unavailable
from alder.v1.alert_pb2 import SinkMark

_MARK_KEY: Final = b"alder.sink"
_NAME: Final = re.compile(r"\d{12}\.parquet")
_RETRIES: Final = 3


class FolderTarget:
    """Implements :class:`aggregator.sinks.target.Target` for a folder below ``root``."""

    def __init__(self, root: str, url: str) -> None:
        self._root, self._url = root, url
        self._closed = threading.Event()

    async def open(self) -> SinkMark | None:
        """Reads the mark of the file with the highest number."""
        try:
            return await asyncio.to_thread(self._last_mark)
        except (OSError, pa.ArrowException) as error:
            raise unavailable(f"{self._url} can't be read: {error}") from error

    async def write(self, changes: Changes, mark: SinkMark) -> None:
        """Writes the next file."""
        metadata = {_MARK_KEY: base64.b64encode(mark.SerializeToString())}
        rows = changes.as_log(mark.sequence).replace_schema_metadata(metadata)
        name = f"{self._url.removeprefix(self._root)}{mark.sequence:012}.parquet"
        await asyncio.to_thread(write_parquet, rows, self._root, name, self._closed)

    def close(self) -> None:
        """Stops a write between two row groups."""
        self._closed.set()

    def _last_mark(self) -> SinkMark | None:
        from pyarrow import parquet  # Most aggregators have no such sink.

        name, source = self._last_object() if self._url.startswith("s3://") else self._last_file()
        if not name:
            return None
        metadata = parquet.read_schema(source).metadata or {}
        mark = SinkMark.FromString(base64.b64decode(metadata.get(_MARK_KEY, b"")))
        mark.sequence = int(name.removesuffix(".parquet"))
        return mark

    def _last_file(self) -> tuple[str, object]:
        names = (path.name for path in Path(self._url).glob("*.parquet"))
        name = max(filter(_NAME.fullmatch, names), default="")
        return name, self._url + name

    def _last_object(self) -> tuple[str, object]:
        from alder_common.s3 import access as s3

        bucket, _, prefix = self._url.removeprefix("s3://").partition("/")
        with s3.as_unavailable(self._url):
            store = s3.open_s3(bucket, "", _RETRIES)
            listed = store.list_with_delimiter(prefix)["objects"]
            names = (one["path"].removeprefix(prefix) for one in listed)
            name = max(filter(_NAME.fullmatch, names), default="")
            return name, name and pa.BufferReader(memoryview(store.get(prefix + name).bytes()))
