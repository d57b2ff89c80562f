"""Applies MongoDB's description of an update to a document.

The description (https://www.mongodb.com/docs/manual/reference/change-events/update/) names fields
by dotted paths, in which a number is an index if its parent is an array.
"""

from typing import Final

import orjson

from leaf.rows.merge_patches import Json

_PADDING_MAX: Final = 1_500_000
"""MongoDB's own limit on the nulls that setting an array element may add."""


def apply_update(document: Json, description: Json) -> list[str]:
    """Changes ``document`` in place, and returns the fields that were set or removed.

    Raises ValueError if the description doesn't fit the document.
    """
    match description:
        case {
            "updatedFields": dict() | None as updated,
            "removedFields": list() | None as removed,
            "truncatedArrays": list() | None as truncated,
        } if all(isinstance(path, str) for path in removed or ()):
            # Arrays are truncated first, because updated fields may extend them again.
            for entry in truncated or ():
                _truncate(document, entry)
            for path in removed or ():
                _remove(*_parent(document, str(path)))
            for path, value in (updated or {}).items():
                _set(*_parent(document, path, create=True), value)
            return [*map(str, removed or ()), *(updated or {})]
        case _:
            raise ValueError("its updateDescription is malformed")


def _parent(document: Json, path: str, create: bool = False) -> tuple[Json, str]:
    """Finds the object or array that holds a path's value, and the value's name in it.

    If ``create`` is set, missing objects on the way are added.
    """
    *outer, last = keys = path.split(".")
    for depth, key in enumerate(outer):
        rest = ".".join(keys[depth:]) + "."
        if isinstance(document, dict):
            if any("." in name and rest.startswith(name + ".") for name in document):
                raise ValueError(f"{path!r} may mean a field with a dot in its name")
            document = document.setdefault(key, {}) if create else document.get(key)
        elif isinstance(document, list) and key.isdecimal() and int(key) < len(document):
            document = document[int(key)]
        else:
            document = None
    if isinstance(document, dict) or (isinstance(document, list) and last.isdecimal()):
        return document, last
    raise ValueError(f"the document has no place for {path!r}")


def _set(parent: Json, key: str, value: Json) -> None:
    if isinstance(parent, dict):
        parent[key] = value
    elif isinstance(parent, list):
        if int(key) > len(parent) + _PADDING_MAX:
            raise ValueError(f"the index {key} is far beyond the end of its array")
        parent.extend([None] * (int(key) + 1 - len(parent)))
        parent[int(key)] = value


def _remove(parent: Json, key: str) -> None:
    if isinstance(parent, dict):
        parent.pop(key, None)
    elif isinstance(parent, list) and int(key) < len(parent):
        parent[int(key)] = None


def _truncate(document: Json, entry: Json) -> None:
    match orjson.loads(orjson.dumps(entry)):
        # Debezium calls it size, MongoDB newSize.
        case {"field": str(path), "size": int(size)} | {"field": str(path), "newSize": int(size)}:
            array, _ = _parent(document, f"{path}.0")
            if isinstance(array, list) and size >= 0:
                del array[size:]
                return
    raise ValueError(f"{orjson.dumps(entry).decode()} truncates no array of the document")
