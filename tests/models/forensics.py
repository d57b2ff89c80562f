"""Searches raw files for a value, as someone with a copy of the disk could."""

import re
from contextlib import suppress

import zstandard

SECRET = "qzjxvkwqjzxkvbqwzj"
"""No four of its bytes occur elsewhere, so LZ4 stores its first copy in a block as it is."""


def files_with(directory, value=SECRET):
    """The files that have the value: plain, in hexadecimal, or compressed by LZ4 or zstd."""
    inner, found = value[1:-1].encode(), []
    for path in sorted(directory.rglob("*")):
        with suppress(FileNotFoundError):
            data = path.read_bytes() if path.is_file() else b""
            if inner.hex().upper().encode() in data or any(inner in one for one in _decoded(data)):
                found.append(str(path.relative_to(directory)))
    return found


def _decoded(data):
    yield data
    decompressor = zstandard.ZstdDecompressor()
    for frame in re.finditer(re.escape(zstandard.FRAME_HEADER), data):
        stream, parts = decompressor.decompressobj(), []
        with suppress(zstandard.ZstdError):
            for at in range(frame.start(), len(data), 1 << 14):
                parts.append(stream.decompress(data[at : at + (1 << 14)]))
        yield from _decoded(b"".join(parts))
