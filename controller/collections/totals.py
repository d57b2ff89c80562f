"""Ties views that keep totals to their two collections. Does no I/O.

The rows of the source stay until they are folded, and the collection of the groups lives exactly as
long as its view. Neither may be renamed or replaced, or the groups would count other rows.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from alder.auth.model import Right
from alder.catalog.definitions import Definition
from alder.catalog.model import Collection, Snapshot, next_name
from alder.catalog.totals import KeptRows, Totals
from alder.common_errors import conflict, invalid, unsupported
from alder.v1 import catalog_pb2
from alder_common.rpc.caller import IDENTITY
from controller.changes import Change, PutCollection, PutDefinition, RemoveDefinition


def begin_keeping(
    snapshot: Snapshot, view: Definition, request: catalog_pb2.NewTotals, name: str
) -> Sequence[Change]:
    """Makes the collection ``name`` that of a view's groups. Raises AlderError."""
    reads = view.newest.reads
    source = snapshot.collections.get(reads[0]) if len(reads) == 1 else None
    if source is None or source.is_totals or not view.is_view:
        raise invalid(f"{view.name} can keep totals only of one collection with events")
    # The rows stay beyond their retention, and their groups much longer.
    IDENTITY.get().require(Right.DEFINE, source.name)
    if source.collection_id != request.source_id:
        raise conflict(f"{source.name} was rebuilt or replaced; repeat the statement")
    check_can_keep(source)
    if next_name(source.name) in snapshot.collections:
        raise conflict(f"{source.name} is being rebuilt; create {view.name} once that is done")
    kept = source.settings.kept_rows or KeptRows.from_proto(request.kept_rows)
    return (
        PutCollection(_with_kept_rows(source, kept)),
        PutCollection(replace(snapshot.collections[name], is_totals=True)),
        PutDefinition(replace(view, totals=Totals(source.name, name, view.newest.number))),
    )


def check_can_keep(source: Collection) -> None:
    """Raises AlderError(UNSUPPORTED) for a collection whose rows could be counted twice."""
    if any(one.kind.is_connector for one in source.sources):
        raise unsupported(
            f"totals of {source.name} can't outlive its rows, because the table that it follows "
            "may send them all again; send the events to a collection of their own"
        )
    if source.keyed and source.settings.ordinal_bits:
        raise unsupported(
            f"totals of {source.name} can't outlive its rows, because it has a key, and its "
            "transformation makes several rows of one record"
        )


def check_same_rows(serving: Collection, rebuilt: Collection) -> None:
    """Refuses a rebuild after which the stored totals would count other rows."""

    def rules(collection: Collection) -> object:
        settings = collection.settings
        return collection.time_path, settings.time_zone, settings.transform_sql

    if (serving.settings.kept_rows or serving.is_totals) and rules(serving) != rules(rebuilt):
        raise unsupported(
            f"the transformation and event time of {serving.name} can't change, because a view "
            "keeps totals with it; correct the view instead, or drop it first"
        )


def are_affected(snapshot: Snapshot, name: str, changes: Sequence[Change]) -> bool:
    """True if the changes that drop a name must be followed by :func:`follow_views`."""
    collection = snapshot.collections.get(name)
    dropped = (change.name for change in changes if isinstance(change, RemoveDefinition))
    is_tied = collection is not None and (collection.is_totals or collection.settings.kept_rows)
    return bool(is_tied) or any(snapshot.definitions[view].totals for view in dropped)


def unused_totals(snapshot: Snapshot) -> list[str]:
    """The collections of groups whose views are gone."""
    used = {view.totals.collection for view in snapshot.definitions.values() if view.totals}
    serving = (one for one in snapshot.collections.values() if not one.topic)
    return [one.name for one in serving if one.is_totals and one.name not in used]


def follow_views(before: Snapshot, after: Snapshot) -> Iterator[Change]:
    """Releases the rows that no view needs any more.

    Raises AlderError(UNSUPPORTED) if a remaining view has lost one of its collections.
    """
    sources = set[str]()
    for view in after.definitions.values():
        if view.totals:
            sources.add(view.totals.source)
            _check_stays(before, after, view, view.totals.source)
            _check_stays(before, after, view, view.totals.collection)
    for collection in after.collections.values():
        if collection.settings.kept_rows and collection.log_topic not in sources:
            yield PutCollection(_with_kept_rows(collection, None))


def _check_stays(before: Snapshot, after: Snapshot, view: Definition, name: str) -> None:
    now = after.collections.get(name)
    if now is None or not (now.is_totals or now.settings.kept_rows):
        is_intact = False
    else:  # It may have got its role in the same commit, but must not have swapped names.
        then = before.collection_of_id(now.collection_id, name)
        is_intact = (
            then is None or then.name == name or not (then.is_totals or then.settings.kept_rows)
        )
    if not is_intact:
        owner = view.name if IDENTITY.get().sees(view.name) else "of another user"
        raise unsupported(
            f"{name} can't be dropped, renamed or replaced, because the view {owner} keeps totals "
            "with it; drop that view first"
        )


def _with_kept_rows(collection: Collection, kept: KeptRows | None) -> Collection:
    return replace(collection, settings=replace(collection.settings, kept_rows=kept))
