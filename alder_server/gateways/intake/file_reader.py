"""Reads an uploaded file in a worker process, where a malformed file can't harm the server.

Everything stays in the worker's memory, so one limit covers it, and nothing is left after a crash.
"""

import hashlib
import json
import pickle
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from decimal import Decimal
from typing import Any, Final

import pyarrow as pa

from alder.catalog import paths
from alder.catalog.conventions import Conventions
from alder.catalog.read_options import ReadOptions
from alder.cli.errors import CommandError
from alder.common_errors import invalid, over_limit
from alder.conversion.documents import Batch, Target, batches, message
from alder.conversion.rejections import EXPLAINED_MAX
from alder.errors import AlderError
from alder.system.terminal import one_line
from alder.v1.catalog_pb2 import AddConventionsRequest
from alder.v1.log_pb2 import AppendRequest
from alder_server.gateways.intake.checks import value_at
from alder_server.ingest.document_input import DamagedInputError, DocumentInput
from alder_server.ingest.event_times import choose_time_path, time_paths
from alder_server.ingest.local_file import MemoryFile
from alder_server.ingest.preview import sample
from tailer.sources.files.damage import BEFORE_IS_KEPT

_ROWS_SHOWN: Final = 10
_COLUMNS_SHOWN: Final = 200
_NOTES_SHOWN: Final = 20
_CHARACTERS_SHOWN: Final = 200


class FileReader:
    """Handles one file: ``receive`` and ``open`` it, then ``preview`` or ``convert`` it."""

    def __init__(self) -> None:
        self._data = bytearray()
        self._input: DocumentInput
        self._batches: deque[tuple[bytes, int]] = deque()
        self._damage: str | None = None
        self._count = 0

    def receive(self, piece: bytes) -> None:
        """Adds the next bytes of the file."""
        self._data += piece

    def open(
        self,
        name: str,
        modified_ms: int,
        options: Mapping[str, str],
        keeps_wrappers: bool = False,
        conventions: Conventions | None = None,
    ) -> None:
        """Chooses how to read the received bytes."""
        file = MemoryFile(name, self._data, modified_ms)
        self._input = DocumentInput(file, ReadOptions.parse(options))
        self._input.keeps_wrappers = keeps_wrappers
        self._input.conventions = conventions or Conventions()

    def preview(self) -> dict[str, object]:
        """Describes the first records."""
        with self._reading():
            found = sample(self._input, _ROWS_SHOWN)
            if found is None:
                raise invalid(f"{self._input.name} has no records")
            if not found.documents:
                raise ValueError(found.reasons[0])
            types = dict(found.types[:_COLUMNS_SHOWN])
            documents = (json.loads(text, parse_float=Decimal) for text in found.documents)
            return {
                "columns": [{"name": path, "type": kind} for path, kind in types.items()],
                "columns_omitted": len(found.types) - len(types),
                "rows": [[_cell(one, path) for path in types] for one in documents],
                "time_paths": time_paths(found.columns, list(types)),
                **self._report(found.records, len(found.reasons), found.reasons),
            }

    def convert(self, size_bytes_max: int) -> tuple[int, str]:
        """Converts the whole file to batches of documents, and returns their count and hash."""
        digest, size_bytes, count = hashlib.sha256(), 0, 0
        with self._reading():
            for batch in self._readable_batches():
                size_bytes += batch.size_bytes
                if size_bytes > size_bytes_max:
                    raise over_limit(
                        f"the file's records exceed {size_bytes_max >> 20} MiB as JSON; load it "
                        "with `alder ingest`"
                    )
                count += len(batch.values)
                digest.update(b"\n".join([*batch.values, b""]))
                data = pickle.dumps(batch)
                self._batches.append((pa.compress(data, "zstd", asbytes=True), len(data)))
        if not self._batches:
            raise invalid(self._damage or f"{self._input.name} has no records")
        return count, digest.hexdigest()

    def choose_time_path(self) -> str:
        """The time path for a new collection. Call it between ``convert`` and ``next_message``."""
        return choose_time_path(_unpack(*self._batches[0]).values)

    def new_conventions(self, collection: str) -> AddConventionsRequest | None:
        """The request that stores what the converted file has shown, if anything."""
        return self._input.conventions.take_unsaved(collection)

    def next_message(self, target: Target) -> AppendRequest | None:
        """Returns the next converted batch with its sequence number, or None after the last."""
        if not self._batches:
            return None
        batch = _unpack(*self._batches.popleft())
        request = message(target, batch)
        request.sequence = self._count
        self._count += len(batch.values)
        return request

    def summary(self, quarantined: int, reasons: list[str]) -> dict[str, object]:
        """Describes the records of all messages, given what the log has said of them."""
        # The reader knows what is wrong with a CSV row; the log sees only that it is not JSON.
        reasons = [self._input.refused] if self._input.refused else reasons
        return {**self._report(self._count, quarantined, reasons), "damage": self._damage}

    def _readable_batches(self) -> Iterator[Batch]:
        try:
            for batch in self._input.batches():
                # Each document is hashed in Python, so the batches must be lists.
                yield from batches(list(batch.documents))
        except DamagedInputError as error:
            self._damage = one_line(error.message)

    def _report(self, documents: int, quarantined: int, reasons: list[str]) -> dict[str, object]:
        return {
            "documents": documents,
            "quarantined": quarantined,
            "reasons": [one_line(one) for one in reasons[:EXPLAINED_MAX]],
            "notes": [one_line(one) for one in self._input.notes[:_NOTES_SHOWN]],
        }

    @contextmanager
    def _reading(self) -> Iterator[None]:
        try:
            yield
        except AlderError:
            raise
        except CommandError as error:
            raise invalid(one_line(error.message.partition(BEFORE_IS_KEPT)[0])) from None
        except Exception as error:
            # If the worker exited instead, the client would be told to retry, which can't help.
            raise invalid(one_line(f"{self._input.name} can't be read: {error}")) from error


def _unpack(data: bytes, size_bytes: int) -> Batch:
    batch: Batch = pickle.loads(pa.decompress(data, size_bytes, "zstd"))
    return batch


def _cell(document: Any, path: str) -> str | None:
    value = value_at(document, paths.split(path))
    if value is None:
        return None
    is_plain = isinstance(value, str | Decimal)
    text = str(value) if is_plain else json.dumps(value, ensure_ascii=False, default=float)
    return text if len(text) <= _CHARACTERS_SHOWN else text[:_CHARACTERS_SHOWN] + "…"
