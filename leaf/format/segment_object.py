"""The format of a segment in object storage. No I/O.

The object has the segment's blocks in the order of their keys, so each column and each index is
contiguous, and the directory gives the offset of every block. The directory, the metadata and a
trailer with their sizes follow. No reader needs these three; they make the object self-contained.

RocksDB keeps the metadata, the directory, the object's location, notes for planning, and the
*resident* blocks: small ones that most reads begin with, and the row ids, which updates need.
"""

import struct
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np
import orjson
from numpy.typing import NDArray

from leaf.format.directory import Directory
from leaf.format.frame import framed, is_intact, unframed
from leaf.format.pages import decoding
from leaf.format.segment_meta import (
    PAGE,
    SORTED_TOP,
    TERM_POSTINGS,
    TERMS,
    TEXT_TOP,
    WORD_ENDS,
    ZONES,
)

RESIDENT_SHARE: Final = 50
"""Apart from its row ids, a segment keeps at most 1/N of its size in resident blocks."""
_FIRST_READ: Final = ZONES, TERMS, TERM_POSTINGS, SORTED_TOP, TEXT_TOP, WORD_ENDS
"""The kinds of block whose page 0 is read before any other of its column or index."""
_LOCATION: Final = struct.Struct(">32sQ")
_TRAILER: Final = struct.Struct(">II8s")
_MAGIC: Final = b"ALDERSG1"
_KEY: Final = np.dtype([("column", ">u4"), ("part", "u1"), ("page", ">u4")])
Notes = Mapping[str, frozenset[str]]
"""Facts that planning needs, which would otherwise be computed from a segment's blocks."""
_GAP_BYTES_MIN: Final = 8 << 10
Places = NDArray[np.intp]
"""Positions of blocks in a directory."""


class Location(NamedTuple):
    """An object: the SHA-256 of its content, and its size."""

    name: str
    size_bytes: int


def footer(directory: bytes, meta: bytes) -> bytes:
    """The end of an object."""
    return directory + meta + _TRAILER.pack(len(directory), len(meta), _MAGIC)


def encode_location(location: Location, resident: NDArray[np.bool_]) -> bytes:
    """Serializes the location of a segment's object, and which of its blocks are resident."""
    head = _LOCATION.pack(bytes.fromhex(location.name), location.size_bytes)
    return framed(head + np.packbits(resident).tobytes())


def decode_location(data: bytes, what: str) -> tuple[Location, NDArray[np.bool_]]:
    """The inverse of :func:`encode_location`. Raises AlderError(CORRUPT)."""
    payload = unframed(data, what)
    with decoding(what):
        name, size_bytes = _LOCATION.unpack_from(payload)
        bits = np.frombuffer(payload, np.uint8, offset=_LOCATION.size)
    return Location(name.hex(), size_bytes), np.unpackbits(bits).view(np.bool_)


def encode_notes(notes: Notes) -> bytes:
    """Serializes a segment's notes."""
    return framed(orjson.dumps({key: sorted(flags) for key, flags in notes.items()}))


def decode_notes(data: bytes, what: str) -> Notes:
    """The inverse of :func:`encode_notes`. Raises AlderError(CORRUPT)."""
    payload = unframed(data, what)
    with decoding(what):
        return {key: frozenset(flags) for key, flags in orjson.loads(payload).items()}


def choose_resident(directory: Directory, row_id_column: int) -> NDArray[np.bool_]:
    """Marks the blocks that stay in RocksDB, the smallest first."""
    keys, sizes = directory.key_array.view(_KEY), directory.sizes
    first = np.flatnonzero(np.isin(keys["part"], _FIRST_READ) & (keys["page"] == 0))
    first = first[sizes[first].argsort(kind="stable")]
    resident = (keys["column"] == row_id_column) & np.isin(keys["part"], (PAGE, ZONES))
    resident[first[sizes[first].cumsum() * RESIDENT_SHARE <= sizes.sum()]] = True
    return np.asarray(resident)


class Layout:
    """Where the blocks of a segment are in its object. ``offsets`` also has the end of the last."""

    def __init__(self, name: str, directory: Directory, resident: NDArray[np.bool_]) -> None:
        self.name: Final = name
        self.directory: Final = directory
        keys = directory.key_array.view(_KEY)
        self.resident: Final = resident[: len(keys)]
        self.offsets: Final = np.append(0, directory.sizes.cumsum())
        self._extents = keys["column"].astype(np.int64) << 8 | keys["part"]
        self._pages = keys["page"]
        self.size_bytes: Final = directory.size_bytes + 17 * len(keys)

    def extent(self, column: int, part: int, pages: NDArray[np.integer] | None = None) -> Places:
        """The blocks of one kind of a column: all of them, or those of some pages."""
        begin, end = self._extents.searchsorted([column << 8 | part, (column << 8 | part) + 1])
        places = np.arange(begin, end)
        return places if pages is None else places[np.isin(self._pages[begin:end], pages)]

    def extent_of(self, place: int) -> tuple[int, int]:
        """The column and the kind of a block."""
        return divmod(int(self._extents[place]), 1 << 8)

    def end_within(self, place: int, size_bytes: int) -> int:
        """The place after the blocks of the same extent that begin within so many bytes of one."""
        by_size = self.offsets.searchsorted(self.offsets[place] + size_bytes)
        return int(min(by_size, self._extents.searchsorted(self._extents[place], "right")))

    def columns_after(self, place: int, size_bytes: int) -> Places:
        """The next pages and dictionaries of any column, up to a total size."""
        is_wanted = np.isin(self._extents[place:] & 0xFF, (PAGE, TERMS)) & ~self.resident[place:]
        places = np.flatnonzero(is_wanted) + place
        return places[self.directory.sizes[places].cumsum() <= size_bytes]

    def runs(self, places: Places, gap_bytes: int, bytes_max: int) -> list[tuple[int, int]]:
        """Covers ascending blocks with ranges of places, which may include small gaps.

        A gap is no larger than a block beside it, or scattered rows would get whole columns.
        """
        begins, ends = self.offsets[places], self.offsets[places + 1]
        beside = np.maximum((ends - begins)[1:], (ends - begins)[:-1])
        gaps_max = np.minimum(np.maximum(beside, _GAP_BYTES_MIN), gap_bytes)
        is_first = np.append(True, begins[1:] - ends[:-1] > gaps_max)
        parts = (begins - begins[is_first][is_first.cumsum() - 1]) // bytes_max
        is_first[1:] |= parts[1:] != parts[:-1]
        lasts = places[np.append(is_first[1:], True)]
        return list(zip(places[is_first].tolist(), (lasts + 1).tolist(), strict=True))

    def blocks_in(self, data: bytes, offset: int, places: Sequence[int]) -> list[bytes | None]:
        """Cuts blocks out of the bytes from an offset on; None for each that is not intact."""
        at = np.asarray(places)
        begins, ends = (
            (self.offsets[at] - offset).tolist(),
            (self.offsets[at + 1] - offset).tolist(),
        )
        blocks = (data[begin:end] for begin, end in zip(begins, ends, strict=True))
        checksums = self.directory.checksums[at].tolist()
        pairs = zip(blocks, checksums, strict=True)
        return [block if is_intact(block, checksum) else None for block, checksum in pairs]
