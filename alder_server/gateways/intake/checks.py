"""Predicts which records a tailer will quarantine, so that the response can say so.

The prediction uses the default limits, and can't see into transformations and envelopes.
"""

import json
from typing import Any, Final

import orjson

from alder.catalog import paths
from alder.catalog.model import Collection
from alder.common_errors import invalid
from alder.contract.key_count import key_count
from tailer.decode.model import DecodeLimits

LIMITS: Final = DecodeLimits()
TOO_LARGE: Final = f"the document exceeds {LIMITS.document_size_bytes_max >> 20} MiB"
_TOO_DEEP: Final = f"the document is nested deeper than {LIMITS.depth_max} levels"
_SHORT_BYTES: Final = 2 * LIMITS.depth_max
"""A document of this size can't exceed any limit."""
_NAN_RULES_MIN: Final = 6
Object = dict[str, Any]


class Checks:
    """The conditions for a document of one collection."""

    def __init__(self, collection: Collection) -> None:
        settings = collection.settings
        self.is_converted: Final = bool(settings.transform_sql or settings.envelope)
        wanted = () if self.is_converted else (collection.key_path, settings.version_path)
        self.required: Final = {path: paths.split(path) for path in wanted if path}
        self.allows_nan: Final = collection.rules >= _NAN_RULES_MIN

    def check(self, text: bytes) -> None:
        """Raises AlderError(INVALID_ARGUMENT) for a record that would go to quarantine."""
        document = parsed(text, self.allows_nan)
        for path, keys in self.required.items():
            if value_at(document, keys) is None:
                raise invalid(f"the document has no value at {path}, which the collection needs")


def parsed(text: bytes, allows_nan: bool = True) -> Object:
    """Parses a JSON object within the limits. Raises AlderError(INVALID_ARGUMENT)."""
    size_bytes = len(text)
    if size_bytes > LIMITS.document_size_bytes_max:
        raise invalid(TOO_LARGE)
    try:
        document = orjson.loads(text)
    except orjson.JSONDecodeError:
        document = _parsed_slowly(text, allows_nan)
    if type(document) is not dict:
        raise invalid("not a JSON object")
    # Counting characters is far cheaper than walking the document, and rules out nearly all.
    if size_bytes > _SHORT_BYTES:
        if text.count(b"{") + text.count(b"[") > LIMITS.depth_max:
            _check_depth(document)
        limit = LIMITS.document_fields_max
        may_be_wide = size_bytes > limit and text.count(b":") > limit
        if may_be_wide and key_count(document, distinct_paths=True) > limit:
            raise invalid(f"the document has more than {limit:,} fields")
    return document


def value_at(value: Any, keys: list[str]) -> Any:
    """The value at a path of parsed JSON, or None."""
    for key in keys:
        value = value.get(key) if type(value) is dict else None
    return value


def refuse_constant(name: str) -> None:
    """A ``parse_constant`` for Python's JSON decoder that refuses NaN and the infinities."""
    raise ValueError(f"{name} is not a valid JSON value")


def _parsed_slowly(text: bytes, allows_nan: bool) -> Any:
    """Unlike orjson, a tailer accepts numbers beyond the range of floats."""
    try:
        constant = None if allows_nan else refuse_constant
        value = json.loads(text.decode(), parse_int=_integer, parse_constant=constant)
        json.dumps(value, ensure_ascii=False).encode()  # fails for a lone surrogate
    except ValueError as error:
        raise invalid(f"not valid JSON: {error}") from None
    except RecursionError:
        raise invalid(_TOO_DEEP) from None
    return value


def _integer(text: str) -> float:
    """Python refuses to convert integers with thousands of digits."""
    return int(text) if len(text) < 100 else float(text)


def _check_depth(document: Object) -> None:
    level: list[Any] = [document]
    for _ in range(LIMITS.depth_max):
        members = (one.values() if type(one) is dict else one for one in level)
        level = [one for values in members for one in values if type(one) in (dict, list)]
        if not level:
            return
    raise invalid(_TOO_DEEP)
