"""Converts text files from their encoding to UTF-8.

The encoding is detected from a byte-order mark, or from the zero bytes of UTF-16. Any other file is
first read completely as UTF-8. The file counts as Windows-1252 only if that pass finds more invalid
bytes than valid non-ASCII characters. So one damaged character in UTF-8 text affects only its own
row, and not the encoding of the whole file.
"""

import codecs
import io
import re
from typing import Final

import numpy as np

from tailer.sources.files.storage import StoredFile
from tailer.sources.files.streams import ByteStream

UTF_8: Final = "utf-8"
WINDOWS: Final = "cp1252"
_MARKS: Final = (
    (codecs.BOM_UTF8, UTF_8),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_PROVING_LETTERS: Final = 10
WINDOWS_NOTE: Final = (
    "the text is not UTF-8 and was read as Windows-1252; if letters are wrong, use encoding=NAME"
)
_SNIFFED_BYTES: Final = 1 << 14
_DECODED_BYTES: Final = 1 << 20
_ZEROS_MIN: Final = 0.2
_FIRST_LEAD_BYTE: Final = 0xC2
DAMAGE: Final = "[\uf780-\uf7ff]"
"""Private-use characters that represent the undecodable bytes 80 to FF."""
_DAMAGE: Final = re.compile(rb"\xef[\x9e\x9f][\x80-\xbf]")
_ESCAPED: Final = re.compile(rb'\\(["\\])')
_DAMAGE_BEGIN: Final = 0xF700
_ESCAPES: Final = {b"\xed\xb2": b"\xef\x9e", b"\xed\xb3": b"\xef\x9f"}
"""Maps the UTF-8 prefixes of Python's surrogate escapes to those of the :data:`DAMAGE` characters.

Both kinds of character represent an undecodable byte, but only the latter are valid UTF-8.
"""
_NOT_IN_WINDOWS: Final = tuple(
    chr(0xDC00 + byte).encode(UTF_8, "surrogatepass") for byte in b"\x81\x8d\x8f\x90\x9d\xff"
)
"""Bytes that are undefined or very rare in Windows-1252, and therefore indicate damage."""


def marked_encoding(file: StoredFile) -> str | None:
    """Detects the encoding from a file's first bytes; None if it may be UTF-8 or Windows-1252."""
    with ByteStream(file) as stream:
        head = stream.read(_SNIFFED_BYTES)
    for mark, encoding in _MARKS:
        if head.startswith(mark):
            return encoding
    pairs = np.frombuffer(head[: len(head) // 2 * 2], np.uint8).reshape(-1, 2)
    if not len(pairs):
        return None
    first, second = ((pairs == 0).mean(axis=0)).tolist()
    # In UTF-16 text, one byte of most characters is zero, and the other almost never is.
    if max(first, second) < _ZEROS_MIN or max(first, second) < 4 * min(first, second):
        return None
    return "utf-16-le" if second > first else "utf-16-be"


class Utf8Stream(io.RawIOBase):
    """Reads a text file as UTF-8, without a byte-order mark.

    A byte that can't be decoded becomes a special character (:data:`DAMAGE`), because the CSV
    parser loses rows that are not UTF-8. :func:`original` restores the byte.
    """

    def __init__(
        self, file: StoredFile, encoding: str | None, escapes_quotes: bool = False
    ) -> None:
        """Opens the file. ``encoding`` is None if the file may be UTF-8 or Windows-1252.

        Set ``escapes_quotes`` if the file escapes quotes with a backslash. The stream then converts
        each escaped quote to a doubled quote, as in standard CSV.
        """
        super().__init__()
        self._escapes_quotes = escapes_quotes
        self._backslash = b""
        self._bytes = ByteStream(file)
        self._is_utf_8 = encoding is None or codecs.lookup(encoding).name == UTF_8
        self._may_be_windows = encoding is None
        # The codecs of UTF-16 and UTF-32 can't mark damage in any other way.
        is_wide = str(encoding).startswith(("utf-16", "utf-32"))
        errors = "replace" if is_wide else "surrogateescape"
        self._decoder = codecs.getincrementaldecoder(encoding or UTF_8)(errors)
        self._good = 0
        self._bad = 0
        self._is_binary = False
        self._rest = self._more(_DECODED_BYTES).removeprefix(codecs.BOM_UTF8)

    @property
    def broken(self) -> str:
        """Why the rest of the file is unreadable; empty if no damage was found so far."""
        return self._bytes.broken

    @property
    def is_damaged(self) -> bool:
        """True if some of the bytes read so far could not be decoded."""
        return self._bad > 0

    @property
    def is_windows(self) -> bool:
        """True if the bytes read so far look like Windows-1252 rather than UTF-8."""
        return self._may_be_windows and self._bad > self._good and not self._is_binary

    def read(self, size: int = -1) -> bytes:
        """Reads ``size`` bytes, or fewer at the end; -1 reads all."""
        parts = [self._rest]
        missing = size - len(self._rest) if size >= 0 else -1
        while missing > 0 or size < 0:
            data = self._more(missing if size >= 0 else _DECODED_BYTES)
            if not data:
                break
            parts.append(data)
            missing -= len(data)
        data = parts[0] if len(parts) == 1 else b"".join(parts)
        self._rest = data[size:] if 0 <= size < len(data) else b""
        return data[:size] if self._rest else data

    def skip(self, size: int) -> bool:
        """Skips the next ``size`` bytes, and returns whether any bytes follow."""
        self.read(size)
        self._rest = self._rest or self._more(_DECODED_BYTES)
        return bool(self._rest)

    def readable(self) -> bool:
        return True

    def close(self) -> None:
        """Closes the file."""
        if not self.closed:
            self._bytes.close()
        super().close()

    def _more(self, size: int) -> bytes:
        """Reads about ``size`` bytes; empty only at the end."""
        data = self._decoded(size)
        if not self._escapes_quotes:
            return data
        text = self._backslash + data
        # The last of an odd number of backslashes belongs to what comes next.
        is_cut = bool(data) and (len(text) - len(text.rstrip(b"\\"))) % 2 == 1
        self._backslash = text[-1:] if is_cut else b""
        text = text[:-1] if is_cut else text
        return _ESCAPED.sub(_doubled, text) or (self._more(size) if data else b"")

    def _decoded(self, size: int) -> bytes:
        while True:
            data = self._bytes.read(size if self._is_utf_8 else min(size, _DECODED_BYTES))
            if self._is_utf_8 and data and data.isascii() and not self._decoder.getstate()[0]:
                return data
            text = self._decoder.decode(data, final=not data)
            if text or not data:
                return self._encoded(text)

    def _encoded(self, text: str) -> bytes:
        encoded = text.encode(UTF_8, "surrogatepass")
        good, bad = _letters(encoded)
        self._bad += bad
        self._good += good
        if bad:
            self._is_binary |= any(map(encoded.count, _NOT_IN_WINDOWS))
            for escape, damage in _ESCAPES.items():
                encoded = encoded.replace(escape, damage)
        return encoded


def _doubled(escaped: re.Match[bytes]) -> bytes:
    return b'""' if escaped[1] == b'"' else b"\\"


def begins_as_windows(head: bytes, is_whole: bool) -> bool:
    """Guesses whether a text is in Windows-1252. ``head`` is the whole text, or only its start.

    If ``head`` is only the start, more evidence is required: a few invalid bytes could also be
    damage in a UTF-8 file.
    """
    if head.isascii():
        return False
    decoder = codecs.getincrementaldecoder(UTF_8)("surrogateescape")
    encoded = decoder.decode(head, final=is_whole).encode(UTF_8, "surrogatepass")
    good, bad = _letters(encoded)
    is_binary = any(map(encoded.count, _NOT_IN_WINDOWS))
    return bad > good and (is_whole or bad >= _PROVING_LETTERS) and not is_binary


def _letters(encoded: bytes) -> tuple[int, int]:
    """Counts the valid non-ASCII characters of a text, and the bytes that were invalid UTF-8."""
    bad = sum(map(encoded.count, _ESCAPES))
    leads = np.count_nonzero(np.frombuffer(encoded, np.uint8) >= _FIRST_LEAD_BYTE)
    return int(leads) - bad, bad


def original(text: bytes) -> bytes:
    """Restores the undecodable bytes in a text that :class:`Utf8Stream` returned."""
    return _DAMAGE.sub(lambda found: bytes([ord(found[0].decode()) - _DAMAGE_BEGIN]), text)
