"""The key map of a keyed collection: the last version of each key in every stream.

An entry is a sequence of fixed-size records, one per stream that has the key. Nearly all keys occur
in only one stream, so the entries for a whole push are parsed as one array; the few other entries
stay as bytes.
"""

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.errors import AlderError, Reason
from leaf.rows.row_ids import PLACE_BITS

_VERSION: Final = struct.Struct(">qqq")
ROW_ID, NUMBER, TIME_US = range(3)
"""The column indexes in an array of versions."""
UNNUMBERED: Final = -(1 << 63)
"""The version number of a deletion that arrived without one."""
Versions = NDArray[np.int64]
Mask = NDArray[np.bool_]


class Version(NamedTuple):
    """One version of a key: a row or a deletion.

    ``number`` is the value of the collection's version field, 0 if there is no such field;
    ``time_us`` is the running maximum of the log time.
    """

    row_id: int
    number: int
    time_us: int

    @property
    def stream(self) -> int:
        """The number of the stream that this version arrived in."""
        return self.row_id >> PLACE_BITS


@dataclass(frozen=True, slots=True)
class KnownKeys:
    """The key map entries for the keys in a push to one stream.

    ``known`` marks the keys that only this stream has, and ``lasts`` (int64, shape (keys, 3)) holds
    their last versions. ``spread`` marks the keys that other streams have; ``entries`` holds the
    raw entries.
    """

    lasts: Versions
    known: Mask
    spread: Mask
    entries: Sequence[bytes | None]


def parsed(entries: Sequence[bytes | None], stream: int) -> KnownKeys:
    """Parses the key map entries for a push to ``stream``. Raises AlderError(CORRUPT)."""
    array = pa.array(entries, pa.binary())
    lengths = pc.fill_null(pc.binary_length(array), 0).to_numpy()
    if (lengths % _VERSION.size).any():
        raise AlderError(Reason.CORRUPT, "an entry of the shard's key-to-row map is truncated")
    single = lengths == _VERSION.size
    lasts = np.zeros((len(entries), 3), dtype=np.int64)
    lasts[single] = np.frombuffer(
        b"".join(array.filter(pa.array(single)).to_pylist()), dtype=">i8"
    ).reshape(-1, 3)
    mine = single & (lasts[:, ROW_ID] >> PLACE_BITS == stream)
    return KnownKeys(lasts, mine, (lengths > 0) & ~mine, entries)


def all_versions(entries: Sequence[bytes]) -> tuple[Versions, NDArray[np.int64]]:
    """All versions in the entries, and the index of each version's entry. Raises CORRUPT."""
    counts, rests = np.divmod(np.fromiter(map(len, entries), np.int64), _VERSION.size)
    if rests.any():
        raise AlderError(Reason.CORRUPT, "an entry of the shard's key-to-row map is truncated")
    versions = np.frombuffer(b"".join(entries), dtype=">i8").astype(np.int64).reshape(-1, 3)
    return versions, np.repeat(np.arange(len(entries)), counts)


def encoded(lasts: Versions) -> list[bytes]:
    """Encodes the key map entries of keys that occur in only one stream."""
    data, size = lasts.astype(">i8").tobytes(), _VERSION.size
    return [data[begin : begin + size] for begin in range(0, len(data), size)]


def encode(versions: Mapping[int, Version]) -> bytes:
    """Encodes the key map entry of a key from its last version in each stream."""
    return b"".join(_VERSION.pack(*version) for version in versions.values())


def decode(entry: bytes | None) -> dict[int, Version]:
    """The inverse of :func:`encode`, for an entry that :func:`parsed` has validated."""
    found = (Version(*fields) for fields in _VERSION.iter_unpack(entry or b""))
    return {version.stream: version for version in found}
