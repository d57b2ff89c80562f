"""Computes the one catalog change that a list of edits makes. Does no I/O."""

import hashlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from alder.auth.edit_privileges import edited_name
from alder.auth.model import Right
from alder.catalog.model import PRIVATE, Collection, Snapshot, check_collection_name, next_name
from alder.catalog.totals import TOTALS_SUFFIX
from alder.common_errors import conflict, invalid, over_limit, unsupported
from alder.v1 import catalog_pb2
from alder_common.rpc.caller import IDENTITY
from controller.changes import (
    CatalogState,
    Change,
    PutCollection,
    PutDefinition,
    PutJob,
    RemoveCollection,
    RemoveDefinition,
)
from controller.collections import columns, definitions, named_snapshots, rebuild, requests, totals
from controller.settings import ControllerSettings

EndOffsets = Callable[[Collection], tuple[int, ...]]


@dataclass(frozen=True, slots=True)
class EditOutcome:
    """The state before and after a list of edits."""

    before: CatalogState
    after: CatalogState

    def changes(self) -> list[Change]:
        """The net changes, for one commit."""
        old, new = self.before.snapshot, self.after.snapshot
        return [
            *map(RemoveCollection, sorted(old.collections.keys() - new.collections.keys())),
            *map(RemoveDefinition, sorted(old.definitions.keys() - new.definitions.keys())),
            *(
                PutCollection(collection)
                for name, collection in new.collections.items()
                if collection is not old.collections.get(name)
            ),
            *(
                PutDefinition(definition)
                for name, definition in new.definitions.items()
                if definition is not old.definitions.get(name)
            ),
            *(
                PutJob(job)
                for job_id, job in self.after.jobs.items()
                if job is not self.before.jobs[job_id]
            ),
        ]

    def dropped(self) -> list[Collection]:
        """The serving collections that the edits drop, as they were."""
        return [old for old, new in self._pairs() if new is None]

    def renamed(self) -> list[tuple[Collection, Collection]]:
        """The collections that get another name, before and after."""
        return [(old, new) for old, new in self._pairs() if new and new.name != old.name]

    def affected_names(self) -> set[str]:
        """The names that gain or lose a collection."""
        renamed = (collection for pair in self.renamed() for collection in pair)
        return {collection.name for collection in (*self.dropped(), *renamed)}

    def preview(self) -> catalog_pb2.EditCatalogResponse:
        """Describes the changes. A renamed collection has its present name as its ``topic``."""
        response = catalog_pb2.EditCatalogResponse(revision=self.before.snapshot.revision)
        present_names = {new.name: old.name for old, new in self.renamed()}
        for change in self.changes():
            match change:
                case PutCollection(collection):
                    topic = present_names.get(collection.name, collection.topic)
                    shown = replace(collection, topic=topic)
                    if shown.topic:  # Its storage is still found under the old name.
                        shown = replace(shown, first_name=collection.storage_name)
                    response.collections.append(shown.to_proto())
                case PutDefinition(definition):
                    response.definitions.append(definition.to_proto())
                case RemoveCollection(name):
                    response.removed_collections.append(name)
                case RemoveDefinition(name):
                    response.removed_definitions.append(name)
        return response

    def _pairs(self) -> Iterator[tuple[Collection, Collection | None]]:
        new = {entry.collection_id: entry for entry in self.after.snapshot.collections.values()}
        for old in self.before.snapshot.collections.values():
            if not old.topic:
                yield old, new.get(old.collection_id)


def apply_edits(
    state: CatalogState,
    edits: Sequence[catalog_pb2.CatalogEdit],
    settings: ControllerSettings,
    end_offsets: EndOffsets = lambda _: (),
) -> EditOutcome:
    """Applies edits in order. Raises the errors of the single requests.

    Queries on a published collection wait for the records before its ``end_offsets``.
    """
    edited = state
    for edit in edits:
        edited = edited.applied(_changes_of(edited, edit, settings, end_offsets))
    edited = _drop_unused_totals(edited)
    named_snapshots.check_kept(state.snapshot, edited.snapshot)
    edited = edited.applied(list(totals.follow_views(state.snapshot, edited.snapshot)))
    _check_counts(state.snapshot, edited.snapshot, settings)
    return EditOutcome(state, edited)


def fingerprint(snapshot: Snapshot, edits: Sequence[catalog_pb2.CatalogEdit]) -> bytes:
    """A digest of what the edits can change under their names, and that nothing else changes.

    If it is the same after the edits, applying them twice equals applying them once.
    """
    digest = hashlib.sha256()
    for name in sorted({*map(edited_name, edits), *(edit.rename.new_name for edit in edits)}):
        entry = catalog_pb2.CatalogSnapshot()
        if collection := snapshot.collections.get(name):
            declared = catalog_pb2.CollectionSettings(
                columns=collection.settings.to_proto().columns
            )
            entry.collections.add(
                name=name, collection_id=collection.collection_id, settings=declared
            )
        if definition := snapshot.definitions.get(name):
            entry.definitions.append(definition.to_proto())
        digest.update(entry.SerializeToString(deterministic=True))
    return digest.digest()


def drop_changes(
    state: CatalogState, request: catalog_pb2.DropCollectionRequest
) -> Sequence[Change]:
    """Drops a collection with its rebuild. Raises AlderError(UNKNOWN_COLLECTION, CONFLICT)."""
    collection = _serving(state.snapshot, request.name)
    changes = (
        *definitions.drop_readers(state.snapshot, request),
        *rebuild.aborted(state, collection),
        RemoveCollection(collection.name),
    )
    # The commit would check this too, but the topic is deleted before it.
    named_snapshots.check_kept(state.snapshot, state.applied(changes).snapshot)
    return changes


def _changes_of(
    state: CatalogState,
    edit: catalog_pb2.CatalogEdit,
    settings: ControllerSettings,
    end_offsets: EndOffsets,
) -> Sequence[Change]:
    snapshot, name = state.snapshot, edited_name(edit)
    requests.check_same(snapshot, name, edit.collection_id)
    match edit.WhichOneof("change"):
        case "drop":
            return drop_changes(state, edit.drop)
        case "rename" if definition := snapshot.definitions.get(name):
            new_name = edit.rename.new_name
            return definitions.rename_definition(snapshot, definition, new_name, settings)
        case "rename":
            return _rename(state, _serving(snapshot, name), edit.rename.new_name, end_offsets)
        case "define" if edit.define.HasField("totals"):
            return _define_with_totals(state, edit.define, settings, end_offsets)
        case "define":
            return definitions.defined(snapshot, edit.define, settings)
        case "undefine":
            return definitions.undefined(snapshot, edit.undefine)
        case "pin":
            return named_snapshots.pinned(snapshot, edit.pin)
        case "accelerate":
            return definitions.accelerated(snapshot, edit.accelerate)
        case _:
            return _add_columns(snapshot, _serving(snapshot, name), edit.add_columns)


def _define_with_totals(
    state: CatalogState,
    request: catalog_pb2.DefineRequest,
    settings: ControllerSettings,
    end_offsets: EndOffsets,
) -> Sequence[Change]:
    """Adds a version of a view, and publishes the collection for its groups."""
    changes = list[Change]()

    def apply(more: Sequence[Change]) -> None:
        nonlocal state
        changes.extend(more)
        state = state.applied(more)

    apply(definitions.defined(state.snapshot, request, settings))
    if not changes:
        return ()
    view, name = state.snapshot.definitions[request.name], request.name + TOTALS_SUFFIX
    if view.totals:
        apply(_drop(state, view.totals.collection))
    private = _serving(state.snapshot, request.totals.private_name)
    if private.name.partition(PRIVATE)[0] != name or not private.is_private:
        raise invalid(f"the groups of {view.name} need a new private collection named {name}")
    IDENTITY.get().require(Right.DEFINE, name)
    apply(_rename(state, private, name, end_offsets))
    apply(totals.begin_keeping(state.snapshot, view, request.totals, name))
    return changes


def _drop_unused_totals(state: CatalogState) -> CatalogState:
    for name in totals.unused_totals(state.snapshot):
        state = state.applied(_drop(state, name))
    return state


def _drop(state: CatalogState, name: str) -> Sequence[Change]:
    return drop_changes(state, catalog_pb2.DropCollectionRequest(name=name))


def _serving(snapshot: Snapshot, name: str) -> Collection:
    collection = snapshot.collections.get(name)
    if collection is None:
        raise requests.unknown_collection(name, snapshot.collections)
    rebuild.check_serves(collection)
    return collection


def _rename(
    state: CatalogState, old: Collection, new_name: str, end_offsets: EndOffsets
) -> Sequence[Change]:
    snapshot = state.snapshot
    check_collection_name(new_name)
    if old.name.partition("#")[0] != new_name:  # The rows get there without an append.
        IDENTITY.get().require(Right.APPEND, new_name)
    if new_name in snapshot.collections:
        raise requests.already_exists(new_name)
    definitions.check_unused(snapshot, new_name)
    if next_name(old.name) in snapshot.collections:
        raise conflict(
            f"{old.name} can't be renamed while it is being rebuilt; wait until that is done, or "
            f"abort it with `alder rebuild {old.name} --abort`"
        )
    new = old.with_name(new_name)
    if old.is_private and any(ends := end_offsets(old)):
        new = replace(new, initial_ends=ends)
    return RemoveCollection(old.name), PutCollection(new), *_renamed_jobs(state, new)


def _renamed_jobs(state: CatalogState, new: Collection) -> Iterator[PutJob]:
    for job in state.jobs.values():
        operations = tuple(
            replace(operation, collection=new.name)
            if operation.collection_id == new.collection_id and not operation.has_ended
            else operation
            for operation in job.operations
        )
        if operations != job.operations:
            yield PutJob(replace(job, operations=operations))


def _add_columns(
    snapshot: Snapshot, serving: Collection, request: catalog_pb2.AddColumnsRequest
) -> Sequence[Change]:
    if columns.changes_key_types(serving, columns.with_columns(serving, request)):
        raise unsupported(
            f"another type for the key of {serving.name.partition('#')[0]} needs a rebuild, which "
            "can't be part of a transaction; run the statement on its own"
        )
    return columns.added(snapshot, serving, request)


def _check_counts(before: Snapshot, after: Snapshot, settings: ControllerSettings) -> None:
    """A private collection may exceed the limits only in order to replace one of its name."""
    had, has = (
        {entry.log_topic for entry in snapshot.without_private().collections.values()}
        for snapshot in (before, after)
    )
    if len(has) <= len(had):
        return
    if len(has) > settings.collections_max:
        raise over_limit(f"there are {len(had)} collections, which is the limit; drop some first")
    IDENTITY.get().check_count("collections", has - {min(has - had)})
