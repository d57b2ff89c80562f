"""The directory of a segment: the key, the stored size and the checksum of each of its blocks.

Some blocks are optional, such as the pages of a hash index that would be empty. Only the directory
may say that a block does not exist. A listed block that can't be found is damage, and never
"no match".

A frame's checksum shows that a block is intact, and the directory that it is the right block. So
a reader that checks both does not need RocksDB's checksums, which take longer than the read itself.
"""

import struct
from collections.abc import Mapping, Sequence
from functools import cached_property
from operator import itemgetter
from typing import Final, cast

import numpy as np
from numpy.typing import NDArray

from leaf.format.frame import CHECKSUM, framed, unframed
from leaf.format.pages import decoding

_SUFFIX_BYTES: Final = 9
_ENTRY: Final = struct.Struct(">I4s")
_SUFFIX_TYPE: Final = f"S{_SUFFIX_BYTES}"


def entry_of(block: bytes) -> bytes:
    """What the directory knows about a framed block."""
    return _ENTRY.pack(len(block), block[CHECKSUM])


def encode_directory(entries: Mapping[bytes, bytes]) -> bytes:
    """Serializes the entries of a segment's column and index blocks, given by key suffix."""
    rows = b"".join(key + entry for key, entry in sorted(entries.items()))
    planes = np.frombuffer(rows, np.uint8).reshape(len(entries), _SUFFIX_BYTES + _ENTRY.size).T
    # Byte by byte, the sorted keys are long runs that compress to almost nothing.
    return framed(np.diff(planes, prepend=np.uint8(0)).tobytes())


class Directory:
    """A decoded directory."""

    def __init__(self, data: bytes, what: str) -> None:
        """Raises AlderError(CORRUPT)."""
        payload = unframed(data, what)
        with decoding(what):
            steps = np.frombuffer(payload, np.uint8).reshape(_SUFFIX_BYTES + _ENTRY.size, -1)
        rows = steps.cumsum(1, np.uint8).T
        self._keys = np.ascontiguousarray(rows[:, :_SUFFIX_BYTES]).view(_SUFFIX_TYPE).ravel()
        self._entries = np.ascontiguousarray(rows[:, _SUFFIX_BYTES:]).view(np.uint64).ravel()
        self.size_bytes: Final = len(payload)

    @property
    def key_array(self) -> NDArray[np.bytes_]:
        """The key suffixes of all blocks, ascending."""
        return self._keys

    @cached_property
    def sizes(self) -> NDArray[np.int64]:
        """The stored size of each block."""
        return self._entries.view(">u4")[::2].astype(np.int64)

    @property
    def checksums(self) -> NDArray[np.uint32]:
        """The checksum of each block."""
        return self._entries.view(">u4")[1::2]

    def places(self, keys: Sequence[bytes]) -> list[int]:
        """The position of each key among all; -1 if the segment has no such block."""
        wanted = np.frombuffer(b"".join(keys), _SUFFIX_TYPE)
        places = self._keys.searchsorted(wanted).clip(max=len(self._keys) - 1)
        return cast("list[int]", np.where(self._keys[places] == wanted, places, -1).tolist())

    def keys(self) -> list[bytes]:
        """The key suffixes of all blocks."""
        return list(self._keys.view(f"V{_SUFFIX_BYTES}").tolist())

    def has(self, key: bytes) -> bool:
        """True if the segment has a block with this key suffix."""
        at = int(self._keys.searchsorted(np.array(key, _SUFFIX_TYPE)))
        return self._keys[at : at + 1].tobytes() == key

    def lists(self, keys: Sequence[bytes], blocks: Sequence[bytes]) -> bool:
        """True if each block has the size and the checksum that are listed under its key."""
        wanted = b"".join(keys)
        places = self._keys.searchsorted(np.frombuffer(wanted, _SUFFIX_TYPE))
        if places.max() >= len(self._keys) or self._keys[places].tobytes() != wanted:
            return False
        entries = self._entries[places].view(">u4")
        if entries[::2].tolist() != list(map(len, blocks)):
            return False
        return entries[1::2].tobytes() == b"".join(map(itemgetter(CHECKSUM), blocks))
