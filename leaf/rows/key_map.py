"""The key map: for each key, the latest row or deletion (version) in each source partition.

A key's entry has one fixed-size value for each partition in which the key occurs. Nearly all keys
occur in only one partition, so their entries have equal size and are parsed as one array for a
whole push. The few other entries stay as bytes until they are needed.
"""

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise
from typing import Final, NamedTuple, cast

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.common_errors import corrupt
from alder_common.arrays.buffers import string_parts
from leaf.rows.row_ids import PLACE_BITS

_VERSION: Final = struct.Struct(">qqq")
_ENTRY: Final = np.dtype((np.void, _VERSION.size))
ROW_ID, NUMBER, TIME_US = range(3)
"""The column indexes in an array of versions."""
UNNUMBERED: Final = -(1 << 63)
"""The version number of a deletion or a snapshot row that arrived without one."""
TABLE_SHIFT_US: Final = 1 << 62
"""This is subtracted from the rank of a table's row, to tell it from other rows of the log."""
FINAL_SHIFT_US: Final = 1 << 61
"""This is added to the time of a version that arrived without a number, and of all later ones."""
TABLE_US_MAX: Final = -TABLE_SHIFT_US // 2
FINAL_US_MIN: Final = FINAL_SHIFT_US * 3 // 4
Versions = NDArray[np.int64]
Mask = NDArray[np.bool_]


class Version(NamedTuple):
    """One version of a key: a row or a deletion.

    ``number`` is the value of the collection's version field, or 0 if the collection has no such
    field. ``time_us`` is the rank of a row from a file or table. Otherwise it is the highest log
    time in the version's source partition up to and including this version. It may be shifted by
    :data:`TABLE_SHIFT_US` or :data:`FINAL_SHIFT_US`.
    """

    row_id: int
    number: int
    time_us: int

    @property
    def is_of_table(self) -> bool:
        """True if the connector of a table has appended it to the log."""
        return self.time_us < TABLE_US_MAX

    @property
    def is_final(self) -> bool:
        """True if it, or an earlier version of its partition, arrived without a number."""
        return self.time_us >= FINAL_US_MIN or self.number == UNNUMBERED

    @property
    def unmarked_us(self) -> int:
        """``time_us`` without :data:`FINAL_SHIFT_US`."""
        return self.time_us - (FINAL_SHIFT_US if self.time_us >= FINAL_US_MIN else 0)

    @property
    def stream(self) -> int:
        """The source partition that this version came from, as an index into the shard's list."""
        return self.row_id >> PLACE_BITS


def unmarked(times_us: NDArray[np.int64]) -> NDArray[np.int64]:
    """The times of stored versions without :data:`FINAL_SHIFT_US`, to compare with log times."""
    return np.where(times_us >= FINAL_US_MIN, times_us - FINAL_SHIFT_US, times_us)


@dataclass(frozen=True, slots=True)
class KnownKeys:
    """The existing key map entries for the keys in a push. A push covers one source partition.

    - The mask ``known`` marks the keys that have occurred only in the pushed partition.
    - ``lasts`` (int64, shape (keys, 3)) holds the latest row or deletion of each such key.
    - The mask ``spread`` marks the keys that have occurred in other partitions.
    - ``entries`` holds the undecoded key map entry of every key.
    """

    lasts: Versions
    known: Mask
    spread: Mask
    entries: Sequence[bytes | None]


def distinct_keys(keys: pa.Array) -> tuple[pa.Array, NDArray[np.int64]]:
    """Returns the distinct keys as bytes, and for each row the index of its key.

    The keys are sorted, because RocksDB reads and writes them a third faster in that order.
    """
    distinct = keys.cast(pa.binary()).dictionary_encode()
    order = pc.array_sort_indices(distinct.dictionary).to_numpy()
    ranks = np.empty(len(order), np.int64)
    ranks[order] = np.arange(len(order))
    return distinct.dictionary.take(order), ranks[distinct.indices.to_numpy()]


def parsed(entries: Sequence[bytes | None], stream: int) -> KnownKeys:
    """Parses the key map entries for a push. ``stream`` is the index of the pushed partition.

    Raises AlderError(CORRUPT) if an entry is truncated.
    """
    offsets, data = string_parts(pa.array(entries, pa.binary()))
    lengths = np.diff(offsets)
    if (lengths % _VERSION.size).any():
        raise corrupt("an entry of the shard's key-to-row map is truncated")
    single = lengths == _VERSION.size
    lasts = np.zeros((len(entries), 3), dtype=np.int64)
    versions = data[: offsets[-1]].view(">i8").reshape(-1, 3)
    lasts[single] = versions[offsets[:-1][single] // _VERSION.size]
    mine = single & (lasts[:, ROW_ID] >> PLACE_BITS == stream)
    return KnownKeys(lasts, mine, (lengths > 0) & ~mine, entries)


def all_versions(entries: Sequence[bytes]) -> tuple[Versions, NDArray[np.int64]]:
    """Decodes key map entries, and returns their versions (rows and deletions) as one array.

    Also returns, for each version, the index of its entry. Raises AlderError(CORRUPT) if an entry
    is truncated.
    """
    counts, rests = np.divmod(np.fromiter(map(len, entries), np.int64), _VERSION.size)
    if rests.any():
        raise corrupt("an entry of the shard's key-to-row map is truncated")
    versions = np.frombuffer(b"".join(entries), dtype=">i8").astype(np.int64).reshape(-1, 3)
    return versions, np.repeat(np.arange(len(entries)), counts)


def with_versions(entries: Mapping[bytes, bytes], versions: Versions) -> dict[bytes, bytes]:
    """Replaces the contents of key map entries with the values in the array ``versions``.

    The values are assigned to the entries in order, and each entry keeps its size.
    """
    data = versions.astype(">i8").tobytes()
    bounds = pairwise(accumulate(map(len, entries.values()), initial=0))
    return {key: data[begin:end] for key, (begin, end) in zip(entries, bounds, strict=True)}


def encoded(lasts: Versions) -> list[bytes]:
    """Serializes the key map entries of keys that each occur in only one source partition."""
    return cast("list[bytes]", np.frombuffer(lasts.astype(">i8").tobytes(), _ENTRY).tolist())


def encode(versions: Mapping[int, Version]) -> bytes:
    """Serializes a key map entry: the key's latest row or deletion in each source partition."""
    return b"".join(_VERSION.pack(*version) for version in versions.values())


def decode(entry: bytes | None) -> dict[int, Version]:
    """Decodes a key map entry: the key's latest row or deletion in each source partition.

    The entry must already have been validated by :func:`parsed`.
    """
    found = (Version(*fields) for fields in _VERSION.iter_unpack(entry or b""))
    return {version.stream: version for version in found}
