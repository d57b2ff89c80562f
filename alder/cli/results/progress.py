"""Shows the progress of a running query on one line of the terminal."""

import secrets
import shutil
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

import click
import pyarrow as pa

from alder.client import Connection, Error, RunningQuery, Settings
from alder.client.results import ResultStream
from alder.client.settings import Change
from alder.system.terminal import one_line
from alder.v1 import query_pb2

INTERVAL_S: Final = 0.3
_TIMEOUT_S: Final = 2.0
_CLEAR_LINE: Final = "\r\x1b[K"


class Progress:
    """Shows a query's progress on the terminal.

    This class wraps the cursor's connection in order to choose the query id. The id is then used to
    poll the server for the query's progress.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._query_id = secrets.token_hex(16)
        self._rows_received = 0
        self._begin_s = time.monotonic()
        self.elapsed_s = 0.0
        self._ended = threading.Event()
        self._drawing = threading.Lock()
        self._is_drawn = False

    @property
    def settings(self) -> Settings:
        """The settings of the wrapped connection."""
        return self._connection.settings

    def change(self, changes: Iterable[Change]) -> None:
        """Changes the settings of the connection."""
        self._connection.change(changes)

    def run(self, request: query_pb2.ExecuteRequest, timeout_s: float | None) -> ResultStream:
        """Starts the query, with the query id that is used to poll its progress."""
        request.query_id = self._query_id
        return self._connection.run(request, timeout_s)

    def counted(self, batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        """Yields the batches and counts their rows. Sets ``elapsed_s`` after the last batch."""
        for batch in batches:
            self._rows_received += batch.num_rows
            yield batch
        self.elapsed_s = time.monotonic() - self._begin_s

    @contextmanager
    def shown(self) -> Iterator[None]:
        """Shows the progress line while the ``with`` block runs.

        Nothing is shown if the output goes to a pipe. The program at the other end may be using the
        terminal, as a pager does.
        """
        if sys.stdout.isatty() and sys.stderr.isatty():
            threading.Thread(target=self._follow, name="progress", daemon=True).start()
        try:
            yield
        finally:
            self.hide()

    def hide(self) -> None:
        """Erases the progress line and stops updating it."""
        with self._drawing:
            self._ended.set()
            if self._is_drawn:
                click.echo(_CLEAR_LINE, nl=False, err=True)
            self._is_drawn = False

    def _follow(self) -> None:
        query = None
        while not self._ended.wait(INTERVAL_S):
            with suppress(Error):
                listed = self._connection.queries(_TIMEOUT_S, query_id=self._query_id)
                query = next(iter(listed), None)
            line = progress_line(time.monotonic() - self._begin_s, query, self._rows_received)
            with self._drawing, suppress(OSError):
                if not self._ended.is_set():
                    self._is_drawn = True
                    width = shutil.get_terminal_size().columns - 1
                    click.echo(_CLEAR_LINE + line[:width], nl=False, err=True)


def progress_line(elapsed_s: float, query: RunningQuery | None, rows_received: int) -> str:
    """Formats the progress line: elapsed time, stage, shards, rows and lag."""
    parts = [f"{elapsed_s:.1f} s"]
    if rows_received:
        parts.append(f"{rows_received:,} rows received")
    elif query is not None:
        parts.append(one_line(query.stage))
    if query is not None and query.shards_total:
        parts += [
            f"{query.shards_done} of {query.shards_total} shards",
            f"{query.rows_read:,} rows read",
        ]
    if query is not None and query.lag_s is not None:
        parts.append(f"{query.lag_s:,.1f} s behind" if query.lag_s else "up to date")
    return " · ".join(parts)
