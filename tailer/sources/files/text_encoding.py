"""Converts the text of files to UTF-8, with Python's codecs.

Bytes that are invalid in a file's encoding stay invalid in UTF-8, so that only their record is
rejected.
"""

import codecs
import re
from collections.abc import Iterator
from typing import Final

import numpy as np

from tailer.sources.files.streams import ByteStream

WINDOWS: Final = "cp1252"
WINDOWS_NOTE: Final = (
    "the text is not UTF-8 and was read as Windows-1252; if letters are wrong, use encoding=NAME"
)
_MARKS: Final = {
    codecs.BOM_UTF8: "utf-8",
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
    # JSON starts with a bracket, so a zero byte beside it is as good as a byte-order mark.
    **{bracket.encode(name): name for bracket in "{[" for name in ("utf-16-le", "utf-16-be")},
}
_SAMPLE_BYTES: Final = 1 << 14
_PROVING_LETTERS: Final = 10
_NOT_IN_WINDOWS: Final = re.compile(rb"[\x81\x8d\x8f\x90\x9d\xff]")
"""Bytes that are undefined or very rare in Windows-1252, and therefore indicate damage."""
# Python's own handler, surrogateescape, fails on the damage that UTF-16 and UTF-32 can have.
codecs.register_error("alder-invalid", lambda error: ("\udcff", getattr(error, "end", 0)))


def marked_encoding(head: bytes) -> str | None:
    """The encoding that a text's first bytes reveal; None if it may be UTF-8 or Windows-1252."""
    if encoding := _encoding_by_mark(head):
        return encoding
    # In UTF-16, one byte of many characters is zero, and the other almost never is.
    sample = head[:_SAMPLE_BYTES]
    first, second = sample[::2].count(0), sample[1::2].count(0)
    if max(first, second) <= len(sample) / 10 or max(first, second) < 4 * min(first, second):
        return None
    return "utf-16-le" if second > first else "utf-16-be"


def _encoding_by_mark(head: bytes) -> str | None:
    return next((name for mark, name in _MARKS.items() if head.startswith(mark)), None)


def utf8_blocks(stream: ByteStream, size: int, encoding: str | None = None) -> Iterator[bytes]:
    """Yields a file's text as UTF-8, in blocks of about ``size`` bytes, without a byte-order mark.

    ``encoding`` applies unless the text has the byte-order mark of another one.
    """
    block = stream.read_some(size)
    while len(block) < len(codecs.BOM_UTF32_LE) and (more := stream.read_some(size)):
        block += more
    encoding = _encoding_by_mark(block) or encoding or "utf-8"
    block = block.removeprefix("\ufeff".encode(encoding, "ignore"))
    errors = "alder-invalid" if encoding.startswith("utf-") else "surrogateescape"
    decoder = codecs.getincrementaldecoder(encoding)(errors)
    while block or (block := stream.read_some(size)):
        if encoding != "utf-8":
            block = decoder.decode(block).encode(errors="surrogateescape")
        yield block
        block = b""
    if rest := decoder.decode(b"", final=True):
        yield rest.encode(errors="surrogateescape")


def read_head(stream: ByteStream, size: int, encoding: str | None) -> bytes:
    """At least ``size`` bytes from the start of a text, or all of it, as UTF-8."""
    head = b""
    for block in utf8_blocks(stream, size, encoding):
        head += block
        if len(head) >= size:
            break
    return head


def count_line_feeds(text: bytes) -> int:
    """This is ten times as fast as ``bytes.count``."""
    return int(np.count_nonzero(np.frombuffer(text, np.uint8) == ord("\n")))


def begins_as_windows(head: bytes, is_whole: bool) -> bool:
    """True if a text has more bytes that are invalid in UTF-8 than valid letters beyond ASCII.

    If ``head`` is only the start of the text, a few invalid bytes count as damage.
    """
    if head.isascii():
        return False
    valid = head.decode(errors="ignore")
    invalid_bytes = len(head) - len(valid.encode())
    letters = len(valid) - len(valid.encode("ascii", "ignore"))
    is_proven = invalid_bytes > letters and (is_whole or invalid_bytes >= _PROVING_LETTERS)
    return is_proven and not _NOT_IN_WINDOWS.search(head)
