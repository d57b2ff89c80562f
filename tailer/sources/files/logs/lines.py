"""Converts the lines of a log to strings, and matches patterns against them."""

import codecs
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.model import Mask, RowIndices

_AS_WINDOWS: Final = {
    0xDC00 + byte: bytes([byte]).decode("cp1252", "replace") for byte in range(0x80, 0x100)
}
TERMINAL_CODE: Final = r"\x1b(?:\[[0-?]*[@-~]|\(B|\]8;[^\x07\x1b]*(?:\x07|\x1b\\))"
"""The codes that set colours or the character set, erase, move the cursor or mark a link."""


def valid_utf8(text: bytes) -> bytes:
    """Converts the bytes that are invalid in UTF-8 from Windows-1252."""
    try:
        if not text.isascii():
            text.decode()
    except UnicodeDecodeError:
        return codecs.decode(text, errors="surrogateescape").translate(_AS_WINDOWS).encode()
    return text


def as_text(lines: pa.Array) -> pa.Array:
    """Decodes binary lines as UTF-8, and any bytes that are invalid in it as Windows-1252.

    Several programs may write to one log, so no encoding is assumed for the whole file. A
    terminal's codes are removed, since they would hide the start of a record.
    """
    try:
        texts = lines.cast(pa.string())
    except pa.ArrowInvalid:
        is_wide = pc.match_substring_regex(lines, r"[\x80-\xff]")
        repaired = list(map(valid_utf8, lines.filter(is_wide).to_pylist()))
        texts = pc.replace_with_mask(lines, is_wide, pa.array(repaired)).cast(pa.string())
    if b"\x1b" in bytes(texts.buffers()[2] or b""):
        texts = pc.replace_substring_regex(texts, TERMINAL_CODE, "")
    # Concatenated files have byte-order marks inside, and truncation under a writer leaves zeros.
    return pc.utf8_ltrim(texts, "\ufeff\0")


def matches(texts: pa.Array, *patterns: str) -> Mask:
    """Which strings match any of the RE2 patterns."""
    return np.array(pc.match_substring_regex(texts, "|".join(patterns)), np.bool_)


def split_columns(texts: pa.Array, separator: str, count: int) -> list[pa.Array]:
    """Splits strings into ``count`` columns, which are null where a string has too few parts."""
    parts = pc.split_pattern(texts, separator, max_splits=count - 1)
    offsets = np.asarray(parts.offsets)
    firsts, sizes = offsets[:-1], np.diff(offsets)
    return [parts.values.take(pa.array(firsts + at, mask=sizes <= at)) for at in range(count)]


def first_lines(continues: Mask) -> RowIndices:
    """For each line, the index of the last line up to it that is no continuation, or else 0."""
    return np.maximum.accumulate(np.where(continues, 0, np.arange(len(continues))))


def joined(texts: pa.Array, sizes: np.ndarray, separator: str) -> pa.Array:
    """Joins each run of consecutive strings. ``sizes`` has the number of strings in each run."""
    offsets = pa.array(np.concatenate([[0], np.cumsum(sizes)]), pa.int32())
    return pc.binary_join(pa.ListArray.from_arrays(offsets, texts), separator)
