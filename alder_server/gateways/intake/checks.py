"""Predicts which records a tailer will quarantine, so that the response can say so.

The prediction uses the default limits, and can't see into transformations and envelopes.
"""

import json
import re
import threading
from collections.abc import Sequence
from itertools import compress
from operator import itemgetter
from typing import Any, Final

import orjson
import pyarrow as pa

from alder.catalog import paths
from alder.catalog.model import Collection
from alder_common.records.key_count import key_count
from tailer.decode.engine import Engine
from tailer.decode.model import DecodeLimits
from tailer.rows.debezium import no_version
from tailer.rows.text_versions import ordered_versions
from tailer.rows.versions import NUMBER_MIN

LIMITS: Final = DecodeLimits()
REASONS_MAX: Final = 10
"""How many quarantined records a response explains."""
TOO_LARGE: Final = f"the document exceeds {LIMITS.document_size_bytes_max >> 20} MiB"
_TOO_DEEP: Final = f"the document is nested deeper than {LIMITS.depth_max} levels"
_CHUNK: Final = 256
_INTEGER_CHARACTERS: Final = len(str(NUMBER_MIN))
_NARROW_BYTES: Final = 4 * LIMITS.document_fields_max
"""A document of this size can't have too many fields."""
_BRACES: Final = bytes.maketrans(b"[", b"{"), bytes(set(range(256)) - set(b"{[\0"))
"""Makes ``translate`` leave only NULs, and a brace for each opening bracket."""
_USUAL_VERSION: Final = re.compile(
    r"\d{1,18}|[12]\d{3}-(0[1-9]|1[0-2])-(0[1-9]|[12]\d|3[01])[T ]([01]\d|2[0-3]):[0-5]\d:[0-5]\d"
    r"(\.\d{1,9})?(Z|[+-][01]\d:[0-5]\d)?",
    re.ASCII,
)
"""Only the other strings are parsed as by a tailer, which takes DuckDB a millisecond a call."""
_DECODER: Final = json.JSONDecoder(
    parse_int=lambda digits: int(digits) if len(digits) <= _INTEGER_CHARACTERS else digits,
    parse_constant=lambda _: None,
)
"""Long integers stay text, because Python refuses to convert those with thousands of digits."""
Object = dict[str, Any]


class _Engines(threading.local):
    def __init__(self) -> None:
        self.own = Engine()


_ENGINES: Final = _Engines()


class Checks:
    """The conditions for a document of one collection."""

    def __init__(self, collection: Collection) -> None:
        settings = collection.settings
        wanted = () if settings.converts_records else collection.required_paths
        self.required: Final = {path: paths.split(path) for path in wanted}
        self._version_path = settings.version_path

    def problems(self, texts: Sequence[bytes]) -> dict[int, str]:
        """The reason for each record that would go to quarantine, by its index."""
        found, unusual = {}, {}
        for begin in range(0, len(texts), _CHUNK):
            if not self._are_surely_valid(chunk := texts[begin : begin + _CHUNK]):
                for at, text in enumerate(chunk, begin):
                    try:
                        if (version := self._check(text)) is not None:
                            unusual[at] = version
                    except ValueError as error:
                        found[at] = str(error)
        if not unusual:
            return found
        strings = pa.array(unusual.values(), pa.string())
        numbers = ordered_versions(strings, _ENGINES.own)
        refused = compress(unusual, numbers.is_null().to_pylist())
        found |= dict.fromkeys(refused, no_version(self._version_path, "document"))
        return dict(sorted(found.items()))

    def _are_surely_valid(self, texts: Sequence[bytes]) -> bool:
        """Checks usual documents without a Python call for each."""
        if max(map(len, texts)) > _NARROW_BYTES or _may_be_deep(b"\0".join(texts)):
            return False
        try:
            for path, keys in self.required.items():
                values = map(orjson.loads, texts)
                for key in keys:
                    values = map(itemgetter(key), values)
                found = list(values)
                if None in found or (path == self._version_path and not _are_usual_versions(found)):
                    return False
            return bool(self.required) or set(map(type, map(orjson.loads, texts))) == {dict}
        except ValueError, KeyError, TypeError:
            return False

    def _check(self, text: bytes) -> str | None:
        """Returns the document's version if that is a string that remains to be checked."""
        document, unusual = parsed(text), None
        for path, keys in self.required.items():
            if (value := value_at(document, keys)) is None:
                raise ValueError(f"the document has no value at {path}, which the collection needs")
            if path == self._version_path and not _are_usual_versions([value]):
                if type(value) is not str:
                    raise ValueError(no_version(path, "document"))
                unusual = value
        return unusual


def version_numbers(values: Sequence[object]) -> list[int | None]:
    """The numbers by which a collection orders these versions; None for what is no version."""
    numbers = [one if type(one) is int else None for one in values]
    if texts := {at: one for at, one in enumerate(values) if type(one) is str}:
        strings = pa.array(texts.values(), pa.string())
        found = ordered_versions(strings, _ENGINES.own).to_pylist()
        for at, number in zip(texts, found, strict=True):
            numbers[at] = number
    return numbers


def _are_usual_versions(values: list[Any]) -> bool:
    kinds = set(map(type, values))
    if kinds == {int}:
        return bool(min(values) >= NUMBER_MIN and max(values) < 1 << 63)
    return kinds == {str} and all(map(_USUAL_VERSION.fullmatch, values))


def parsed(text: bytes) -> Object:
    """Parses a stripped JSON object within the limits. Raises ValueError with the reason."""
    size_bytes = len(text)
    if size_bytes > LIMITS.document_size_bytes_max:
        raise ValueError(TOO_LARGE)
    if not text.startswith(b"{"):
        raise ValueError("not a JSON object")
    try:
        document: Object = orjson.loads(text)
    except orjson.JSONDecodeError:
        document = _parsed_slowly(text)
    if _may_be_deep(text):
        _check_depth(document)
    limit = LIMITS.document_fields_max
    may_be_wide = size_bytes > _NARROW_BYTES and text.count(b":") > limit
    if may_be_wide and key_count(document) > limit:
        raise ValueError(f"the document has more than {limit:,} fields")
    return document


def value_at(value: Any, keys: list[str]) -> Any:
    """The value at a path of parsed JSON, or None."""
    for key in keys:
        value = value.get(key) if type(value) is dict else None
    return value


def _parsed_slowly(text: bytes) -> Any:
    """Unlike orjson, a tailer accepts numbers beyond the range of floats."""
    try:
        value = _DECODER.decode(text.decode())
        json.dumps(value, ensure_ascii=False).encode()  # fails for a lone surrogate
    except ValueError as error:
        raise ValueError(f"not valid JSON: {error}") from None
    except RecursionError:
        raise ValueError(_TOO_DEEP) from None
    return value


def _may_be_deep(texts: bytes) -> bool:
    """Counts the brackets of documents separated by NULs, which is far cheaper than a walk."""
    return b"{" * (LIMITS.depth_max + 1) in texts.translate(*_BRACES)


def _check_depth(document: Object) -> None:
    level: list[Any] = [document]
    for _ in range(LIMITS.depth_max):
        members = (one.values() if type(one) is dict else one for one in level)
        level = [one for values in members for one in values if type(one) in (dict, list)]
        if not level:
            return
    raise ValueError(_TOO_DEEP)
