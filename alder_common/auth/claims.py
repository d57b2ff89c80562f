"""Reads the claims of a verified JWT."""

import json
import re
from collections.abc import Mapping
from typing import Any, Final

_NOT_IN_SQL: Final = re.compile(r"[\x00\ud800-\udfff]")


def claim_of(claims: object, name: str) -> Any:
    """Looks up a claim by its exact name (which may be a URL), or else as a dotted path.

    If both exist and differ, the result is None, because either may be one that users can set.
    """
    if not name or not isinstance(claims, Mapping):
        return None
    outer, _, inner = name.partition(".")
    exact, nested = claims.get(name), claim_of(claims.get(outer), inner)
    if exact is None:
        return nested
    return exact if nested in (None, exact) else None


def claim_text(claims: object, name: str) -> str | None:
    """A claim as a string; None unless it is a string, a number or a boolean."""
    return _text(claim_of(claims, name))


def claim_texts(claims: object, name: str) -> tuple[str, ...] | None:
    """A claim as a list of strings; None unless all elements are strings, numbers or booleans.

    A single value counts as a list, because issuers often send a list of one that way.
    """
    claim = claim_of(claims, name)
    elements = claim if isinstance(claim, list) else [claim]
    texts = tuple(text for one in elements if (text := _text(one)) is not None)
    return texts if len(texts) == len(elements) else None


def _text(value: object) -> str | None:
    if isinstance(value, str):
        return None if _NOT_IN_SQL.search(value) else value
    return json.dumps(value) if isinstance(value, int | float) else None
