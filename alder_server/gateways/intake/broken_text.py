"""Repairs the text of shippers, which pass on any bytes and cut strings at any place.

Most shippers drop a record that is refused, and some send its whole request again.
"""

import re
from typing import Final

from tailer.sources.files.logs.lines import valid_utf8

_HIGH: Final = rb"\\u[dD][89abAB][0-9a-fA-F]{2}"
_LOW: Final = rb"\\u[dD][c-fC-F][0-9a-fA-F]{2}"
_HALF: Final = re.compile(rb"\\u[dD](?:[89abAB]..(?!%b)|[c-fC-F](?<!%b\\u..))" % (_LOW, _HIGH))
_ESCAPE: Final = re.compile(rb"\\\\|%b%b|(%b|%b)" % (_HIGH, _LOW, _HIGH, _LOW))


def repaired_json(text: bytes) -> bytes:
    """Reads invalid bytes as Windows-1252, and replaces half a surrogate pair by U+FFFD."""
    text = valid_utf8(text)
    if not _HALF.search(text):
        return text
    return _ESCAPE.sub(lambda found: rb"\ufffd" if found[1] else found[0], text)
