"""Converts the text of JSON files to UTF-8, from any encoding."""

import codecs
from collections.abc import Iterator
from typing import Final

from tailer.sources.files.streams import ByteStream

_MARK_BYTES: Final = 4
_UTF_8: Final = "utf-8"
# JSON starts with a bracket, so an adjacent zero byte reveals UTF-16 without a byte-order mark.
_ENCODINGS: Final = {
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
    b"{\0": "utf-16-le",
    b"[\0": "utf-16-le",
    b"\0{": "utf-16-be",
    b"\0[": "utf-16-be",
}


def utf8_blocks(stream: ByteStream, size: int, encoding: str | None = None) -> Iterator[bytes]:
    """Yields a file's text as UTF-8, in blocks of about ``size`` bytes, without a byte-order mark.

    If ``encoding`` is None, the encoding is detected. Bytes that are invalid in the source encoding
    stay invalid in UTF-8, so that their record is rejected.
    """
    block = stream.read_some(size)
    while len(block) < _MARK_BYTES and (more := stream.read_some(size)):
        block += more
    encoding = _ENCODINGS.get(block[:4]) or _ENCODINGS.get(block[:2]) or encoding or _UTF_8
    if encoding == _UTF_8:
        block = block.removeprefix(codecs.BOM_UTF8)
        while block or (block := stream.read_some(size)):
            yield block
            block = b""
        return
    errors = "surrogatepass" if encoding.startswith("utf-") else "surrogateescape"
    decoder = codecs.getincrementaldecoder(encoding)(errors)
    for mark in (codecs.BOM_UTF32_LE, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE):
        block = block.removeprefix(mark)
    while block or (block := stream.read_some(size)):
        yield decoder.decode(block).encode(errors=errors)
        block = b""
    yield decoder.getstate()[0]
