"""Indents JSON text. It works on tokens, because parsing and printing would round numbers."""

import re
from collections.abc import Iterator
from typing import Final

import orjson

_TOKEN: Final = re.compile(r'"(?:[^"\\]+|\\.)*"|\{\}|\[\]|[\w.+-]+|\S')


def is_nested_json(text: str) -> bool:
    """True if the text is a valid JSON object or list."""
    try:
        return text.startswith(("{", "[")) and orjson.loads(text) is not None
    except orjson.JSONDecodeError:
        return False


def indented(text: str, indent_max: int) -> Iterator[tuple[int, str]]:
    """Splits valid JSON into one line per value. Yields each line's indentation and text."""
    indent, line = 0, ""
    for match in _TOKEN.finditer(text):
        token = match[0]
        if token in ("}", "]"):
            yield min(indent, indent_max), line
            indent, line = indent - 2, token
        elif token in ("{", "[", ","):
            yield min(indent, indent_max), line + token
            indent, line = indent if token == "," else indent + 2, ""
        else:
            line += ": " if token == ":" else token
    yield 0, line
