"""Finds, without building rows, the records of an append that a tailer may put into quarantine.

A screen only vouches for records: those that are valid JSON objects within the limits, and have the
key and version that their collection needs. It never decides on a rejection. The other records are
*doubtful*, and :class:`tailer.rows.trial.Trials` gives them to a real row builder.

Until the compiled loops are loaded, which a process with little input never does, orjson takes
their place.
"""

import re
from collections.abc import Sequence
from itertools import accumulate
from operator import itemgetter
from typing import Any, ClassVar, Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog import paths
from alder.catalog.model import Collection
from alder.conversion.log_records import KEY, ORIGINAL_SIZE_BYTES, VALUE
from tailer.decode.engine import one_array
from tailer.decode.json import screen_source
from tailer.decode.json.decoder import LOAD_BYTES_MIN
from tailer.decode.json.scanner import LIBRARY, Array, run
from tailer.decode.model import DecodeLimits
from tailer.rows.versions import NUMBER_MIN

_CHUNK: Final = 256
"""So many documents are parsed together, and again one by one if any of them is doubtful."""
_DEPTH_MAX: Final = 200
"""A deeper document is doubtful whatever the limits allow, as it may exhaust Python's stack."""
_FIELD_BYTES_MIN: Final = len('"":0')
_BRACES: Final = bytes.maketrans(b"[", b"{"), bytes(set(range(256)) - set(b"{[\0"))
"""Makes ``translate`` leave only NULs, and a brace for each opening bracket."""
_USUAL_VERSION: Final = re.compile(
    r"\d{1,18}|[12]\d{3}-(?!02-(29|3)|(0[469]|11)-31)(0[1-9]|1[0-2])-(0[1-9]|[12]\d|3[01])"
    r"[T ]([01]\d|2[0-3]):[0-5]\d:[0-5]\d(\.\d{1,9})?(Z|[+-][01]\d:[0-5]\d)?",
    re.ASCII,
)


class Screen:
    """The screen for one collection. Its methods may run on several threads."""

    _slow_bytes: ClassVar[int] = 0

    def __init__(self, collection: Collection, limits: DecodeLimits) -> None:
        settings = collection.settings
        # What a transformation or an envelope makes of a record is known only when it is indexed.
        required = () if settings.converts_records else collection.required_paths
        self._required = {path: paths.split(path) for path in required}
        self._version_path = settings.version_path
        self._deleted_key = _deleted_key_pattern(collection)
        self._depth_max = min(limits.depth_max, _DEPTH_MAX)
        self._parsed_bytes_max = min(
            limits.document_size_bytes_max, _FIELD_BYTES_MIN * limits.document_fields_max
        )
        """A document of this size is neither too large nor has too many fields."""
        self._rules = self._compile_rules(limits)

    @property
    def is_compiled(self) -> bool:
        """True if screening takes about a nanosecond per byte, without the interpreter's lock."""
        return bool(LIBRARY.functions) and self._rules is not None

    def doubtful(self, records: pa.Table | Sequence[bytes]) -> list[int]:
        """The indexes of the doubtful documents, or rows of a table of log records, ascending."""
        if not isinstance(records, pa.Table):
            if not self.is_compiled:
                return self._parse(records)
            ends = accumulate(map(len, records), initial=0)
            return self._scan(b"".join(records), np.fromiter(ends, np.int32, len(records) + 1))
        values, sizes = one_array(records[VALUE]), records[ORIGINAL_SIZE_BYTES]
        if self.is_compiled:
            _, ends, data = values.buffers()
            offsets = np.frombuffer(ends, np.int32, len(values) + 1, 4 * values.offset)
            rows = self._scan(data, offsets.copy())
        else:
            rows = self._parse(values.to_pylist())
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
        sizes = limits.document_size_bytes_max, self._depth_max, limits.document_fields_max
        rules = np.concatenate([sizes, (required, len(nodes)), *nodes], dtype=np.int64)
        return rules, np.frombuffer(keys, np.uint8)

    def _scan(self, data: bytes | pa.Buffer | None, offsets: Array) -> list[int]:
        assert self._rules is not None
        stack = np.empty(screen_source.LEVEL * _DEPTH_MAX, np.int64)
        doubtful = np.empty(len(offsets), np.int64)
        arrays = np.frombuffer(data or b" ", np.uint8), offsets, *self._rules, stack, doubtful
        rows: list[int] = doubtful[: run(screen_source.screen, arrays, len(offsets) - 1)].tolist()
        return rows

    def _parse(self, documents: Sequence[bytes]) -> list[int]:
        Screen._slow_bytes += sum(map(len, documents))
        if self._slow_bytes >= LOAD_BYTES_MIN:
            LIBRARY.load_in_background(pauses=False)
        doubtful: list[int] = []
        for begin in range(0, len(documents), _CHUNK):
            if not self._accepts(chunk := documents[begin : begin + _CHUNK]):
                numbered = enumerate(chunk, begin)
                doubtful += (index for index, text in numbered if not self._accepts([text]))
        return doubtful

    def _accepts(self, documents: Sequence[bytes]) -> bool:
        """True if no document is doubtful. It makes no Python call for each."""
        if max(map(len, documents)) > self._parsed_bytes_max:
            return False
        if b"{" * (self._depth_max + 1) in b"\0".join(documents).translate(*_BRACES):
            return False
        try:
            objects = list(map(orjson.loads, documents))
            for path, keys in self._required.items():
                values = objects
                for key in keys:
                    values = list(map(itemgetter(key), values))
                if None in values or (path == self._version_path and not _are_usual(values)):
                    return False
        except ValueError, KeyError, TypeError:
            return False
        return set(map(type, objects)) == {dict}


def _deleted_key_pattern(collection: Collection) -> str:
    """Matches the keys of the deletions that are not doubtful; empty if all are."""
    if collection.keyed and collection.settings.converts_records:
        return "(?s)."
    return r"^[\x00-\x7f]+$" if len(collection.key_paths) == 1 else ""  # ASCII is valid UTF-8.


def _are_usual(versions: list[Any]) -> bool:
    kinds = set(map(type, versions))
    if kinds == {int}:
        return bool(min(versions) >= NUMBER_MIN and max(versions) < 1 << 63)
    return kinds == {str} and all(map(_USUAL_VERSION.fullmatch, versions))
