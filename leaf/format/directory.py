"""The directory of a segment: the key and the stored size of each of its blocks.

Some blocks are optional, such as the pages of a hash index that would be empty. Only the directory
may say that a block does not exist. A listed block that can't be found is damage, and never
"no match".
"""

from collections.abc import Mapping
from typing import Final

import numpy as np

from leaf.format.frame import framed, unframed
from leaf.format.pages import decoding

_ENTRY: Final = np.dtype([("suffix", "V9"), ("size", ">u4")])


def encode_directory(sizes: Mapping[bytes, int]) -> bytes:
    """Serializes the sizes of a segment's column and index blocks, given by key suffix."""
    entries = np.array(sorted(sizes.items()), _ENTRY)
    # Byte by byte, the sorted keys are long runs that compress to almost nothing.
    planes = entries.view(np.uint8).reshape(len(entries), _ENTRY.itemsize).T
    return framed(np.diff(planes, prepend=np.uint8(0)).tobytes())


def decode_directory(data: bytes, what: str) -> dict[bytes, int]:
    """The inverse of :func:`encode_directory`. Raises AlderError(CORRUPT)."""
    payload = unframed(data, what)
    with decoding(what):
        steps = np.frombuffer(payload, np.uint8).reshape(_ENTRY.itemsize, -1)
        entries = np.ascontiguousarray(steps.cumsum(1, np.uint8).T).view(_ENTRY)
        return dict(
            zip(*(entries[name].ravel().tolist() for name in ("suffix", "size")), strict=True)
        )
