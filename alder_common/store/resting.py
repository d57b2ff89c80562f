"""A store that can stay closed across restarts (:mod:`alder_common.store.summary`)."""

import threading
from collections.abc import Callable, Generator, Sequence
from contextlib import closing, suppress

from alder.errors import AlderError
from alder_common.store import summary
from alder_common.store.rocksdb import Batch, Store
from alder_common.store.summary import Summary, Unsummarizable


class RestingStore(Store):
    """Opens RocksDB only when a call needs more than the store's summary has."""

    _summary: Summary | None = None
    _recording: tuple[int, Summary] | None = None
    """The thread that records a summary, and that summary."""

    def _start(self, read_only: bool) -> None:
        with suppress(OSError):
            found = summary.load(self.path)
            self._mark.note_place()
            is_current = found and found.files == summary.files_of(self.path)
            if is_current and self._suspension.start_suspended():
                self._summary = found
                return
        super()._start(read_only)

    def _reopen(self) -> None:
        self._summary = None
        super()._reopen()

    def rest(self, idle_s: float, read_as_at_start: Callable[[], object]) -> bool:
        """Like :meth:`suspend`, and saves a summary of what ``read_as_at_start`` reads.

        That function may fail, and its writes are refused. The store then gets no summary.
        """
        recorded: list[Summary] = []

        def flush() -> None:
            self._make_durable()
            self._recording = threading.get_ident(), Summary(self._db.latest_sequence_number())
            try:
                with suppress(Unsummarizable, AlderError):
                    read_as_at_start()
                    recorded.append(self._recording[1])
            finally:
                self._recording = None

        def close() -> None:
            self._release()
            with suppress(OSError):
                for one in recorded:
                    one.files = summary.files_of(self.path)
                    one.save(self.path)

        return self._suspension.suspend(idle_s, flush, close)

    def put_while_resting(self, family: str, key: bytes, value: bytes) -> bool:
        """Durably sets a key without opening RocksDB. Returns False if that is not possible."""
        with self._suspension.lock, suppress(OSError):
            if (known := self._summary) is not None:
                known.put(family, key, value)
                known.save(self.path)
                return True
        return False

    def write(self, batch: Batch, sync: bool = False) -> None:
        """Like :meth:`Store.write`. Raises Unsummarizable while this thread records a summary."""
        if self._recording and self._recorded():
            raise Unsummarizable
        super().write(batch, sync)

    def get(self, family: str, key: bytes) -> bytes | None:
        """Like :meth:`Store.get`."""
        if (known := self._summary) and (family, key) in known.values:
            return known.values[family, key]
        value = super().get(family, key)
        if recorded := self._recorded():
            recorded.count(key, value)
            recorded.values[family, key] = value
        return value

    def get_many(
        self, family: str, keys: Sequence[bytes], verify: bool = True
    ) -> list[bytes | None]:
        """Like :meth:`Store.get_many`."""
        if self._summary or self._recording:
            return [self.get(family, key) for key in keys]
        return super().get_many(family, keys, verify)

    def scan(
        self, family: str, begin: bytes = b"", end: bytes | None = None
    ) -> Generator[tuple[bytes, bytes]]:
        """Like :meth:`Store.scan`."""
        if (known := self._summary) and (family, begin, end) in known.scans:
            return (entry for entry in known.scans[family, begin, end])
        entries = super().scan(family, begin, end)
        if recorded := self._recorded():
            found = []
            with closing(entries):
                for entry in entries:
                    recorded.count(*entry)
                    found.append(entry)
            recorded.scans[family, begin, end] = found
            return (entry for entry in found)
        return entries

    def forget_summary(self) -> None:
        """Frees the memory of the summary. Later reads open RocksDB."""
        self._summary = None

    def _recorded(self) -> Summary | None:
        recording = self._recording
        return recording[1] if recording and recording[0] == threading.get_ident() else None
