"""Finds, without building rows, the records of an append that a tailer may put into quarantine.

A screen only vouches for records: those that are valid JSON objects within the limits, and have the
key and version that their collection needs. It never decides on a rejection. The other records are
*doubtful*, and :class:`tailer.rows.trial.Trials` gives them to a real row builder.
"""

from collections.abc import Sequence
from itertools import accumulate
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog import paths
from alder.catalog.model import Collection
from alder.conversion.log_records import KEY, ORIGINAL_SIZE_BYTES, VALUE
from tailer.decode.engine import one_array
from tailer.decode.json import screen_source
from tailer.decode.json.scanner import Array, run
from tailer.decode.model import DecodeLimits

_DEPTH_MAX: Final = 200
"""A deeper document is doubtful whatever the limits allow, as it may exhaust Python's stack."""


class Screen:
    """The screen for one collection. Its methods may run on several threads."""

    def __init__(self, collection: Collection, limits: DecodeLimits) -> None:
        settings = collection.settings
        # What a transformation or an envelope makes of a record is known only when it is indexed.
        required = () if settings.converts_records else collection.required_paths
        self._required = {path: paths.split(path) for path in required}
        self._version_path = settings.version_path
        self._deleted_key = _deleted_key_pattern(collection)
        self._rules = self._compile_rules(limits)

    def doubtful(self, records: pa.Table | Sequence[bytes]) -> list[int]:
        """The indexes of the doubtful documents, or rows of a table of log records, ascending."""
        if not isinstance(records, pa.Table):
            ends = accumulate(map(len, records), initial=0)
            return self._scan(b"".join(records), np.fromiter(ends, np.int32, len(records) + 1))
        values, sizes = one_array(records[VALUE]), records[ORIGINAL_SIZE_BYTES]
        _, ends, data = values.buffers()
        offsets = np.frombuffer(ends, np.int32, len(values) + 1, 4 * values.offset)
        rows = self._scan(data, offsets.copy())
        if rows and self._deleted_key:
            has_key = pc.match_substring_regex(records[KEY].take(rows), self._deleted_key)
            is_deletion = pc.and_(has_key, pc.equal(pc.binary_length(values.take(rows)), 0))
            rows = np.compress(~np.asarray(is_deletion.fill_null(False)), rows).tolist()
        if sizes.null_count < len(sizes):
            rows = sorted({*rows, *np.flatnonzero(sizes.fill_null(0)).tolist()})
        return rows

    def _compile_rules(self, limits: DecodeLimits) -> tuple[Array, Array] | None:
        """The arrays ``rules`` and ``keys`` of the loop; None if the paths are too long for it."""
        numbers: dict[tuple[str, ...], int] = {(): 0}
        nodes, keys, required = [[0] * screen_source.NODE], bytearray(b" "), 0
        for path, names in self._required.items():
            for depth, name in enumerate(names, 1):
                if (prefix := tuple(names[:depth])) not in numbers:
                    numbers[prefix], key = len(nodes), name.encode(errors="surrogatepass")
                    nodes.append([numbers[prefix[:-1]], len(keys), len(key), 0])
                    keys += key
            number = numbers[tuple(names)]
            nodes[number][screen_source.IS_VERSION] = int(path == self._version_path)
            required |= 1 << number
        if len(nodes) > screen_source.NODES_MAX:
            return None
        depth_max = min(limits.depth_max, _DEPTH_MAX)
        sizes = limits.document_size_bytes_max, depth_max, limits.document_fields_max
        rules = np.concatenate([sizes, (required, len(nodes)), *nodes], dtype=np.int64)
        return rules, np.frombuffer(keys, np.uint8)

    def _scan(self, data: bytes | pa.Buffer | None, offsets: Array) -> list[int]:
        if self._rules is None:
            return list(range(len(offsets) - 1))
        stack = np.empty(screen_source.LEVEL * _DEPTH_MAX, np.int64)
        doubtful = np.empty(len(offsets), np.int64)
        arrays = np.frombuffer(data or b" ", np.uint8), offsets, *self._rules, stack, doubtful
        rows: list[int] = doubtful[: run(screen_source.screen, arrays, len(offsets) - 1)].tolist()
        return rows


def _deleted_key_pattern(collection: Collection) -> str:
    """Matches the keys of the deletions that are not doubtful; empty if all are."""
    if collection.keyed and collection.settings.converts_records:
        return "(?s)."
    return r"^[\x00-\x7f]+$" if len(collection.key_paths) == 1 else ""  # ASCII is valid UTF-8.
