"""Dotted paths: the names of fields inside nested documents.

A path consists of the keys from the root of the document to the field, joined with dots. Escaping
gives every key exactly one spelling: a dot or a backslash inside a key is written ``\\.`` or
``\\\\``, and an empty key ``\\e``. A root key with the name of a system field or a Kafka record
field gets a leading backslash (``\\_id`` is the user's own ``_id``). ``split`` and ``join`` are
inverses for every list of keys; a property test checks that.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final, TypeVar

_Node = TypeVar("_Node")
SYSTEM_FIELDS: Final = ("_id", "_time", "_log_time", "_source", "_partition", "_offset", "_doc")
RECORD_FIELDS: Final = ("_key", "_headers")
"""Paths for the key and the headers of a Kafka record, which are stored like fields."""
ORIGIN_FIELD: Final = "_origin"
"""The field in which the lines of logs get their file and host."""
_RESERVED: Final = frozenset((*SYSTEM_FIELDS, *RECORD_FIELDS))
CAUSES: Final = "\\causes"
"""The path of an internal column for DIFF, which lists the log records that changed a row."""


def escape(key: str) -> str:
    """Escapes one key for use in a path."""
    if not key:
        return "\\e"
    return key.replace("\\", "\\\\").replace(".", "\\.")


def join(keys: Sequence[str]) -> str:
    """Joins keys to a dotted path, outermost key first. Raises ValueError if there are no keys."""
    if not keys:
        raise ValueError("a path needs at least one key")
    path = ".".join(escape(key) for key in keys)
    return "\\" + path if keys[0] in _RESERVED else path


def child(parent: str, key: str) -> str:
    """The path of ``key`` inside the object at ``parent`` (an empty parent is the root)."""
    return f"{parent}.{escape(key)}" if parent else join([key])


def split(path: str) -> list[str]:
    """Splits a dotted path into its keys. Raises ValueError if the path is malformed."""
    if "\\" not in path:
        return path.split(".")
    keys: list[str] = []
    key: list[str] = []
    characters = iter(path)
    for character in characters:
        if character == ".":
            keys.append("".join(key))
            key = []
        elif character == "\\":
            escaped = next(characters, "")
            if escaped in {".", "\\"}:
                key.append(escaped)
            elif escaped == "e":
                key.append("")
            elif escaped == "_" and not keys and not key:
                key.append("_")
            else:
                raise ValueError(
                    f"{path!r} is not a path: invalid escape, a backslash before {escaped!r}"
                )
        else:
            key.append(character)
    keys.append("".join(key))
    return keys


def matching(name: str, names: Iterable[str]) -> str | None:
    """The name that is equal to ``name``, or else the only one that differs from it by case."""
    alike = [one for one in names if one.lower() == name.lower()]
    return name if name in alike else alike[0] if len(alike) == 1 else None


def json_pointer(keys: Sequence[str]) -> str:
    """The RFC 6901 pointer to these keys."""
    return "".join("/" + key.replace("~", "~0").replace("/", "~1") for key in keys)


def key_sequences(
    words: Sequence[str],
    fields: Mapping[str, _Node],
    members: Callable[[_Node], Mapping[str, _Node]],
) -> Iterator[tuple[str, ...]]:
    """The paths in a tree whose keys give these words when they are split at their dots."""
    for end in range(1, len(words) + 1):
        if (key := matching(".".join(words[:end]), fields)) is None:
            continue
        if end == len(words):
            yield (key,)
        else:
            inner = key_sequences(words[end:], members(fields[key]), members)
            yield from ((key, *rest) for rest in inner)


def system_column(name: str) -> str:
    """The SQL for a system column, whether or not documents have a field of that name."""
    return f'"\\system".{name}'
