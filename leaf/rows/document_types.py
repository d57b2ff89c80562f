"""Keeps the declared types of a document while patches and updates change it.

A type belongs to a value: it stays as long as the value does, and a new value has the type that its
own record declares (:mod:`alder.conversion.sent_types`). An empty declaration declares nothing.
"""

import base64
import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import orjson

from alder.catalog import paths
from alder.conversion.sent_types import KeyPattern, declared_types, key_patterns

SHOWN_BY_JSON: Final = frozenset({"bool", "int", "string", "list<null>"})
"""The stored types that values get without a declaration."""


def types_in(document: object, declaration: str) -> dict[str, str]:
    """The declared type of each path at which the document has a value, without wildcards."""
    if not declaration:
        return {}
    tags = declared_types(declaration)
    return {
        found: tags[path]
        for path, keys in key_patterns(declaration).items()
        for found in _paths_with_values(document, keys, "")
    }


def types_after_patch(earlier: str, patch: object, declaration: str) -> str:
    """The declaration of a document after a merge patch. ``earlier`` must have no wildcards."""
    if not (earlier or declaration):
        return ""
    tags = declared_types(earlier or "{}")
    patterns = key_patterns(earlier or "{}").items()
    kept = {path: tags[path] for path, keys in patterns if not _is_changed(keys, patch)}
    return encode_types(kept | types_in(patch, declaration))


def types_after_update(earlier: str, fields: Iterable[str], declaration: str) -> str:
    """The declaration of a document after MongoDB has set or removed these dotted fields."""
    changed = tuple(f"{paths.join(field.split('.'))}." for field in fields)
    tags = declared_types(earlier or "{}").items()
    kept = {path: tag for path, tag in tags if not f"{path}.".startswith(changed)}
    return encode_types({**kept, **declared_types(declaration or "{}")})


def has_base64(text: bytes, path: str, value: object) -> bool:
    """True if a document has these bytes in Base64 at a path. Otherwise they are escaped."""
    found = json.loads(text, parse_int=str)
    for key in paths.split(path):
        found = found.get(key) if isinstance(found, dict) else None
    return bool(found == _in_base64(value))


def encode_types(tags: Mapping[str, str]) -> str:
    """Writes a declaration. Sorted paths let more rows share one, which is decoded once."""
    return orjson.dumps(tags, option=orjson.OPT_SORT_KEYS).decode() if tags else ""


def _paths_with_values(value: object, keys: KeyPattern, path: str) -> Iterator[str]:
    if not keys:
        if value is not None and not isinstance(value, dict):
            yield path
    elif isinstance(value, dict):
        for key in value if keys[0] is None else [keys[0]]:
            yield from _paths_with_values(value.get(key), keys[1:], paths.child(path, key))


def _is_changed(keys: KeyPattern, patch: object) -> bool:
    for key in keys:
        if not isinstance(patch, dict):
            return True
        if key not in patch:
            return False
        patch = patch[key]
    return True


def _in_base64(value: object) -> object:
    if isinstance(value, list):
        return list(map(_in_base64, value))
    return base64.b64encode(value).decode() if isinstance(value, bytes) else value
