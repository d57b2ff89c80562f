"""Adds collections and views to named snapshots, and keeps them there. Does no I/O."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from alder.catalog.model import Collection, Snapshot, check_collection_name, next_name
from alder.catalog.pins import PINS_MAX, Pin, pin_named
from alder.common_errors import conflict, invalid, over_limit, unsupported
from alder.errors import AlderError
from alder.v1.catalog_pb2 import PinRequest
from controller.changes import Change, PutCollection, PutDefinition
from controller.collections.requests import unknown_collection


def pinned(snapshot: Snapshot, request: PinRequest) -> Sequence[Change]:
    """The change for one collection or view. Raises AlderError."""
    pin = Pin.from_proto(request.pin)
    check_collection_name(pin.snapshot, "snapshot")
    if not request.remove:
        _check_unused(snapshot, pin)
    if view := snapshot.definitions.get(request.name):
        versions = {name: at for name, at in view.snapshots.items() if name != pin.snapshot}
        if not request.remove:
            if not (view.is_view and view.version(request.version)):
                raise invalid(f"{view.name} is not a view with a version {request.version}")
            versions[pin.snapshot] = view.snapshots.get(pin.snapshot, request.version)
        return [PutDefinition(replace(view, snapshots=versions))]
    collection = snapshot.collections.get(request.name)
    if collection is None or collection.topic or collection.is_private:
        raise unknown_collection(request.name, ())
    pins = [one for one in collection.settings.pins if one.snapshot != pin.snapshot]
    if not request.remove:
        _check_has_room(snapshot, collection, len(pins))
        pins.append(pin_named(collection.settings.pins, pin.snapshot) or pin)
    settings = replace(collection.settings, pins=tuple(pins))
    return [PutCollection(replace(collection, settings=settings))]


def check_kept(before: Snapshot, after: Snapshot) -> None:
    """Raises AlderError(UNSUPPORTED) for a change that could alter the results of a snapshot."""
    for name, collection in before.collections.items():
        if pins := collection.settings.pins:
            now = after.collections.get(name)
            is_same = now is not None and now.collection_id == collection.collection_id
            if not is_same or next_name(name) in after.collections:
                verbs = "dropped, renamed, replaced or built again"
                raise _in_use(name, verbs, [pin.snapshot for pin in pins])
    for name, view in before.definitions.items():
        if view.snapshots:
            kept = after.definitions.get(name)
            if kept is None or kept.versions[0].sql != view.versions[0].sql:
                raise _in_use(name, "dropped or renamed", view.snapshots)


def _in_use(name: str, verbs: str, snapshots: Iterable[str]) -> AlderError:
    first, *others = sorted(snapshots)
    more = f" and {len(others)} more" if others else ""
    return unsupported(
        f"{name} can't be {verbs} while it is in the snapshot {first}{more}; run DROP SNAPSHOT "
        "first, after saving what you need with CREATE TABLE ... AS"
    )


def _check_unused(snapshot: Snapshot, pin: Pin) -> None:
    for collection in snapshot.collections.values():
        other = pin_named(collection.settings.pins, pin.snapshot)
        if other and other.created_us != pin.created_us:
            raise conflict(f"the snapshot {pin.snapshot} exists already; choose another name")


def _check_has_room(snapshot: Snapshot, collection: Collection, count: int) -> None:
    if next_name(collection.name) in snapshot.collections:
        raise conflict(f"{collection.name} is being rebuilt; take the snapshot once that is done")
    if count >= PINS_MAX:
        raise over_limit(
            f"{collection.name} is in {PINS_MAX} snapshots, which is the limit; drop one first"
        )
