"""Finds the parts of a named snapshot (:mod:`alder.catalog.pins`)."""

from alder.catalog.definitions import Definition
from alder.catalog.model import Collection
from alder.catalog.pins import Pin, pin_named
from alder.errors import AlderError, Reason


def pin_of(collection: Collection, snapshot: str) -> Pin:
    """A collection's cut in a snapshot. Raises AlderError(UNKNOWN_COLLECTION)."""
    if (pin := pin_named(collection.settings.pins, snapshot)) is None:
        raise _not_in(collection.name, snapshot)
    return pin


def version_in(view: Definition, snapshot: str) -> int:
    """The number of a view's version in a snapshot. Raises AlderError(UNKNOWN_COLLECTION)."""
    if snapshot not in view.snapshots:
        raise _not_in(view.name, snapshot)
    return view.snapshots[snapshot]


def _not_in(name: str, snapshot: str) -> AlderError:
    return AlderError(
        Reason.UNKNOWN_COLLECTION,
        f"there is no snapshot {snapshot[:80]} that has {name}; see SHOW SNAPSHOTS",
    )
