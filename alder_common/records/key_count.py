"""Counts a document's keys for the limit that tailers and leaves both enforce."""

type _Paths = dict[str | None, _Paths]
"""A tree of the paths seen so far. None is the step into a list."""


def key_count(document: object) -> int:
    """The number of keys at all levels of parsed JSON, whose objects have a method ``items``.

    A key that repeats in the elements of a list counts once.
    """

    def count(value: object, seen: _Paths) -> int:
        found = 0
        if hasattr(value, "items"):
            for key, member in value.items():
                found += key not in seen
                found += count(member, seen.setdefault(key, {}))
        elif isinstance(value, list):
            inside = seen.setdefault(None, {})
            for element in value:
                found += count(element, inside)
        return found

    return count(document, {})
