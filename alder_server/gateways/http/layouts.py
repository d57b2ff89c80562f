"""Splits a request body into documents: JSON Lines, JSON in any layout, or a form."""

import codecs
import json
import re
from contextlib import suppress
from typing import Final
from urllib.parse import parse_qs

import orjson

from alder.common_errors import invalid
from alder.conversion.documents import (
    DOCUMENT_BYTES_MAX,
    PREFIX_BYTES,
    SMALL_BYTES_MAX,
    TruncatedDocument,
)
from alder.errors import AlderError
from alder_server.gateways.intake.checks import LIMITS

_BLANKS: Final = re.compile(r"[ \t\r\n]*")
_BETWEEN_ELEMENTS: Final = re.compile(r"[ \t\r\n,]*")
_FORM: Final = re.compile(rb"[\w%][^\s=&{\"]*+=[^\n]*+\s*+")
_SPACE: Final = re.compile(rb"[\s\xef\xbb\xbf]*")
"""Includes the bytes of a byte-order mark."""
_DECODER: Final = json.JSONDecoder()
Record = bytes | TruncatedDocument


class Lines:
    """Splits a stream of byte chunks into lines. A line that is too long is truncated."""

    def __init__(self) -> None:
        self._open = bytearray()
        self._open_bytes = 0

    @property
    def held_bytes(self) -> int:
        """The number of buffered bytes of the current, unfinished line."""
        return len(self._open)

    def feed(self, piece: bytes) -> list[Record]:
        """Adds a chunk of bytes, and returns the non-blank lines that are now complete."""
        first, *others = piece.split(b"\n")
        self._open_bytes += len(first)
        self._open += first
        is_cut = self._open_bytes > DOCUMENT_BYTES_MAX
        if is_cut:
            del self._open[PREFIX_BYTES:]
        if not others:
            return []
        ended, rest = bytes(self._open), others.pop()
        cut = [TruncatedDocument(ended, self._open_bytes)] if is_cut else []
        whole = others if is_cut else [ended, *others]
        self._open, self._open_bytes = bytearray(rest), len(rest)
        return [*cut, *filter(None, (one.removeprefix(codecs.BOM_UTF8).strip() for one in whole))]


class AnyLayout:
    """Splits a body whose media type does not say how its documents are laid out.

    If the first line looks like a whole object, the body is streamed as JSON Lines. If it looks
    like the start of other JSON or of a form, the body is buffered. A buffered body that proves
    too long or invalid is read as JSON Lines too, so that one bad line never costs the others.
    """

    def __init__(self, is_lines: bool = False, may_be_form: bool = False) -> None:
        self._is_lines = is_lines
        self._may_be_form = may_be_form
        self._lines = Lines()
        self._held = bytearray()
        self._begin = 0
        self._has_first_line = False

    @property
    def held_bytes(self) -> int:
        """The number of buffered bytes."""
        return len(self._held) + self._lines.held_bytes

    def feed(self, piece: bytes) -> list[Record]:
        """Adds a chunk of bytes, and returns the documents that are now certain."""
        if self._is_lines:
            return self._lines.feed(piece)
        self._held += piece
        if self._begins_as_lines(len(piece)) or len(self._held) > DOCUMENT_BYTES_MAX:
            held, self._held, self._is_lines = bytes(self._held), bytearray(), True
            return self._lines.feed(held)
        return []

    def end(self) -> list[Record]:
        """Returns the remaining documents."""
        if not self._is_lines:
            if _is_one_small_object(self._held):
                return [bytes(self._held.strip())]
            with suppress(AlderError, ValueError):
                text = self._held.decode("utf-8-sig")
                is_form = self._is_form(self._held)
                found = _form_documents(text) if is_form else json_documents(text)
                if all(one[0] == "{" for one in found):
                    return [one.encode() for one in found]
        return self._lines.feed(bytes(self._held) + b"\n")

    def _begins_as_lines(self, new_bytes: int) -> bool:
        if self._has_first_line:
            return False
        if space := _SPACE.match(self._held, self._begin):
            self._begin = space.end()
        end = self._held.find(b"\n", max(self._begin, len(self._held) - new_bytes))
        if end < 0:
            return False
        self._has_first_line = True
        line = self._held[self._begin : end].rstrip()
        if line.startswith(b"{"):
            return line.endswith(b"}")
        return not (line.startswith(b"[") or self._is_form(line))

    def _is_form(self, data: bytearray) -> bool:
        return self._may_be_form and bool(_FORM.fullmatch(data))


def json_documents(text: str) -> list[str]:
    """Splits text into one string per JSON value. A top-level array is split into its elements."""

    def values(part: str, between: re.Pattern[str]) -> list[str]:
        found, end = [], 0
        while (gap := between.match(part, end)) and gap.end() < len(part):
            end = _DECODER.raw_decode(part, gap.end())[1]
            found.append(part[gap.end() : end])
        return found

    documents: list[str] = []
    try:
        for value in values(text, _BLANKS):
            documents += values(value[1:-1], _BETWEEN_ELEMENTS) if value[0] == "[" else [value]
    except (ValueError, RecursionError) as error:
        raise invalid(f"the body is not valid JSON: {error}") from None
    return documents


def _is_one_small_object(data: bytearray) -> bool:
    """Recognizes the usual body of an application, at a fraction of the general parser's cost."""
    try:
        return len(data) <= SMALL_BYTES_MAX and type(orjson.loads(data)) is dict
    except orjson.JSONDecodeError:
        return False


def _form_documents(text: str) -> list[str]:
    limit = LIMITS.document_fields_max
    fields = parse_qs(text.rstrip(), keep_blank_values=True, errors="strict", max_num_fields=limit)
    # Webhooks that post forms put their JSON into this field.
    if list(fields) == ["payload"] and fields["payload"][0].startswith("{"):
        return json_documents("\n".join(fields["payload"]))
    document = {name: values if len(values) > 1 else values[0] for name, values in fields.items()}
    return [orjson.dumps(document).decode()]
