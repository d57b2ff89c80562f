"""Reads deletion vectors, which Delta and Iceberg store in the same way.

A vector is a magic number and a 64-bit Roaring bitmap of row numbers. In a file, its length comes
before it and its CRC-32 after it, both big-endian.
"""

import zlib
from typing import Final

import numpy as np
from numpy.typing import NDArray
from pyroaring import BitMap64

from alder.common_errors import corrupt, unsupported
from tailer.sources.files.typed.typed_files import Openable

Positions = NDArray[np.int64]
"""The ascending numbers of the deleted rows of a data file."""
NO_POSITIONS: Final[Positions] = np.empty(0, np.int64)
_MAGIC: Final = bytes.fromhex("d1d33964")


def read_vector(file: Openable, offset: int) -> Positions:
    """The vector whose length is at an offset of a file. Raises AlderError and OSError."""
    with file.open() as opened:
        size_bytes = opened.seek(0, 2)
        opened.seek(offset)
        length = int.from_bytes(opened.read(4))
        vector = opened.read(min(length, size_bytes))
        checksum = opened.read(4)
    if checksum != zlib.crc32(vector).to_bytes(4):
        raise corrupt("one of its deletion vectors is damaged")
    return decode_vector(vector)


def decode_vector(vector: bytes) -> Positions:
    """The rows that a vector deletes. Raises AlderError(UNSUPPORTED)."""
    if not vector.startswith(_MAGIC):
        raise unsupported("one of its deletion vectors has an unknown format")
    return np.asarray(BitMap64.deserialize(vector.removeprefix(_MAGIC)).to_array(), np.int64)
