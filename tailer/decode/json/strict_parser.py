"""The strict parser: parses one JSON document at a time in Python, and accepts exactly RFC 8259.

A rejected document goes to quarantine. Numbers are kept as text, so no digit is lost here.
"""

import json
import re
from json.encoder import encode_basestring
from typing import Final

import numpy as np

from alder_common.records.key_count import key_count
from alder_common.records.unreadable import unreadable_reason
from tailer.decode.model import DecodeLimits

Number = bytes
"""The text of a JSON number. A subclass of str would need over 100 bytes for each."""


class Infinity(str):
    """``Infinity`` or ``-Infinity`` in a repaired document. JSON has it only as a string."""

    __slots__ = ()


class Members(list[tuple[str, "Json"]]):
    """The members of an object in order, duplicate keys included."""

    __slots__ = ()

    def items(self) -> Members:
        """The pairs of key and value, as for a dict."""
        return self


type Json = bool | Number | str | list[Json] | Members | None

_KINDS: Final = {list: "an array", str: "a string", Number: "a number", bool: "a boolean"}
_JOINED_MAX: Final = 4_096
_SPACE: Final = " \t\r\n"
_SURROGATE: Final = re.compile(r"\\u[dD][89a-fA-F]")
_DEPTH_STEPS: Final = np.array([(byte in b"[{") - (byte in b"]}") for byte in range(256)], np.int8)
_NO_BRACKETS: Final = bytes(set(range(256)) - set(b'[]{}"'))
_EMPTY_REASON: Final = "empty record"


class RefusedError(Exception):
    """The document goes to quarantine; the message is the reason."""


class RepairableError(RefusedError):
    """The document has NaN, an infinity or a repeated key; see :meth:`StrictParser.repair`."""


class StrictParser:
    """Parses JSON documents and enforces the decode limits. Keeps no state between documents."""

    def __init__(self, limits: DecodeLimits) -> None:
        self._limits = limits
        self._keys = 0
        self._decoder = json.JSONDecoder(
            object_pairs_hook=self._members,
            parse_int=str.encode,
            parse_float=str.encode,
            parse_constant=_refuse_constant,
        )
        self._repairing = json.JSONDecoder(
            object_pairs_hook=lambda pairs: self._members(list(dict(pairs).items())),
            parse_int=str.encode,
            parse_float=str.encode,
            parse_constant=lambda name: None if name == "NaN" else Infinity(name),
        )

    def check(self, document: bytes) -> str:
        """Checks the limits, at a cost that they bound, and returns the text to parse."""
        limits = self._limits
        if len(document) > limits.document_size_bytes_max:
            raise RefusedError(
                f"document of {len(document)} bytes exceeds the limit of "
                f"{limits.document_size_bytes_max} bytes"
            )
        try:
            text = document.decode()
        except UnicodeDecodeError as error:
            raise RefusedError(f"invalid UTF-8 at byte {error.start}") from None
        if reason := unreadable_reason(text):
            raise RefusedError(reason)
        if b"\\" in document:
            document = document.replace(b"\\\\", b"__").replace(b'\\"', b"__")
        quotes = document.count(b'"')
        if document.count(b"{") + document.count(b"[") > limits.depth_max:
            marks = np.frombuffer(document.translate(None, _NO_BRACKETS), np.uint8)
            if not quotes % 2:
                marks = marks[~np.logical_xor.accumulate(marks == ord('"'))]
            if _DEPTH_STEPS[marks].cumsum(dtype=np.int32).max(initial=0) > limits.depth_max:
                raise RefusedError(_deep_reason(limits))
        if quotes % 2:
            raise RefusedError("not valid JSON: a string has no closing quote")
        return text

    def parse(self, text: str) -> Members:
        """Parses one document into its members. Raises RefusedError if it must be quarantined."""
        return self._parse(text, self._decoder)

    def repair(self, text: str) -> Members:
        """Like :meth:`parse`, but NaN is null, infinities pass, and a key's last value wins.

        Programs write NaN for a missing value, and it would make every total NaN.
        """
        return self._parse(text, self._repairing)

    def _parse(self, text: str, decoder: json.JSONDecoder) -> Members:
        if not text.strip(_SPACE):
            raise RefusedError(_EMPTY_REASON)
        self._keys = 0
        try:
            value: Json = decoder.decode(text)
        except json.JSONDecodeError as error:
            raise RefusedError(f"not valid JSON: {_lower_first(str(error))}") from None
        except RecursionError:
            raise RefusedError(_deep_reason(self._limits)) from None
        if _SURROGATE.search(text):
            _refuse_lone_surrogates(value)
        if not isinstance(value, Members):
            raise RefusedError(f"not a JSON object but {_KINDS.get(type(value), 'null')}")
        keys_max = self._limits.document_fields_max
        if self._keys > keys_max and key_count(value) > keys_max:
            raise RefusedError(f"more than {keys_max} fields in one document")
        _refuse_duplicates(value)
        return value

    def _members(self, pairs: list[tuple[str, Json]]) -> Members:
        self._keys += len(pairs)
        return Members(pairs)


def _deep_reason(limits: DecodeLimits) -> str:
    return f"nested deeper than {limits.depth_max} levels"


def text_of(value: Json) -> str:
    """Serializes a value as minified JSON, preserving the text of numbers and the order of keys."""
    if value is None:
        return "null"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, Number):
        return value.decode()
    if isinstance(value, str):
        return encode_basestring(value)
    if isinstance(value, Members):
        members = (f"{encode_basestring(key)}:{text_of(member)}" for key, member in value)
        return "{" + ",".join(members) + "}"
    if len(value) > _JOINED_MAX:  # A join holds the texts of all its elements at once.
        starts = range(0, len(value), _JOINED_MAX)
        return "[" + ",".join(text_of(value[at : at + _JOINED_MAX])[1:-1] for at in starts) + "]"
    return "[" + ",".join(map(text_of, value)) + "]"


def _lower_first(message: str) -> str:
    return message[:1].lower() + message[1:]


def _refuse_constant(name: str) -> Json:
    raise RepairableError(f"{name} is not JSON")


def _refuse_lone_surrogates(value: Json) -> None:
    try:
        text_of(value).encode()
    except UnicodeEncodeError:
        reason = "not valid JSON: a lone surrogate in a string is no character"
        raise RefusedError(reason) from None


def _refuse_duplicates(members: Members) -> None:
    # Objects inside lists are kept as text, where a duplicate key loses nothing.
    if len(dict(members)) != len(members):
        seen: set[str] = set()
        for key, _ in members:
            if key in seen:
                raise RepairableError(f"duplicate key {key!r}")
            seen.add(key)
    for _, value in members:
        if isinstance(value, Members):
            _refuse_duplicates(value)
