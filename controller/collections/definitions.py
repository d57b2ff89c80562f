"""Validates views and saved queries, and computes their catalog changes. Does no I/O.

Views can read other views, so their versions form a dependency graph, which must have no cycle. A
new version adds only edges that start at that version. Any new cycle must therefore pass through
the new version, and a search that starts there finds the cycle.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from alder.auth.model import Right
from alder.catalog.definitions import Definition, Version, no_version, unpinned
from alder.catalog.model import PRIVATE, Snapshot, check_collection_name
from alder.common_errors import conflict, forbidden, invalid, over_limit, unsupported
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from alder_common.rpc.caller import IDENTITY
from controller.changes import Change, PutDefinition, RemoveDefinition
from controller.settings import ControllerSettings

_KINDS: Final = {
    catalog_pb2.DEFINITION_KIND_VIEW: "view",
    catalog_pb2.DEFINITION_KIND_QUERY: "saved query",
}
_BINDING_BYTES_MAX: Final = 256 << 10


def defined(
    snapshot: Snapshot, request: catalog_pb2.DefineRequest, settings: ControllerSettings
) -> Sequence[Change]:
    """Returns the catalog change that creates a view or saved query, or adds a version to it.

    Returns no change if the name exists and ``if_not_exists`` is set.

    Raises AlderError: INVALID_ARGUMENT, LIMIT, ALREADY_EXISTS, UNKNOWN_COLLECTION, CONFLICT.
    """
    check_collection_name(request.name)
    if request.bind:
        return _bound(snapshot, request)
    if request.kind not in _KINDS:
        raise invalid("a definition must be a view or a saved query")
    known = snapshot.definitions.get(request.name)
    if known is None:
        _check_free(snapshot, request.name)
        if len(snapshot.definitions) >= settings.definitions_max:
            raise over_limit(
                f"there are {len(snapshot.definitions)} views and saved queries, which is the "
                "limit; drop some first"
            )
        known = Definition(request.name, request.kind, ())
    elif known.kind != request.kind or not (request.or_replace or request.if_not_exists):
        raise already_exists(known)
    elif request.if_not_exists:
        return ()
    if len(known.versions) >= settings.versions_max:
        raise over_limit(
            f"{known.name} has {len(known.versions)} versions, which is the limit; drop it with "
            "all its versions and create it again, or choose another name"
        )
    version = replace(Version.from_proto(request.definition), number=len(known.versions) + 1)
    _check_version(version, settings)
    after = replace(known, versions=(*known.versions, version))
    definitions = {**snapshot.definitions, after.name: after}
    _check_graph(replace(snapshot, definitions=definitions), after, settings)
    return (PutDefinition(after),)


def undefined(snapshot: Snapshot, request: catalog_pb2.UndefineRequest) -> Sequence[Change]:
    """Returns the catalog change that drops a view or saved query.

    Raises AlderError(UNKNOWN_COLLECTION, CONFLICT).
    """
    known = snapshot.definitions.get(request.name)
    if known is None or known.kind != request.kind:
        if request.if_exists and known is None:
            return ()
        what = _KINDS.get(request.kind, "definition")
        raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no {what} {request.name!r}")
    return (*drop_readers(snapshot, request), RemoveDefinition(request.name))


def accelerated(snapshot: Snapshot, request: catalog_pb2.AccelerateRequest) -> Sequence[Change]:
    """Returns the catalog change that turns a view's acceleration on or off.

    Leaves keep the results of an accelerated view.

    Raises AlderError(UNKNOWN_COLLECTION).
    """
    known = snapshot.definitions.get(request.name)
    if known is None or not known.is_view:
        raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no view {request.name!r}")
    if known.accelerate == request.accelerate:
        return ()
    return (PutDefinition(replace(known, accelerate=request.accelerate)),)


def rename_definition(
    snapshot: Snapshot, known: Definition, new_name: str, settings: ControllerSettings
) -> Sequence[Change]:
    """Returns the catalog changes that give a view or saved query another name.

    Raises AlderError(INVALID_ARGUMENT, ALREADY_EXISTS, UNSUPPORTED, LIMIT).
    """
    check_collection_name(new_name)
    if new_name == known.name:
        raise already_exists(known)
    others = {name: other for name, other in snapshot.definitions.items() if other is not known}
    _check_free(replace(snapshot, definitions=others), new_name)
    reads = (read for version in known.versions for read in version.reads)
    if own_read := next((read for read in reads if unpinned(read)[0] == known.name), None):
        raise unsupported(
            f"{known.name} can't be renamed, because the text of one of its versions reads "
            f"{own_read}; create another view"
        )
    renamed = replace(known, name=new_name)
    _check_depths(replace(snapshot, definitions={**others, new_name: renamed}), {}, settings)
    return RemoveDefinition(known.name), PutDefinition(renamed)


def already_exists(known: Definition) -> AlderError:
    """The error for creating a view or saved query whose name is taken."""
    what = _KINDS[known.kind]
    verb = "VIEW" if known.is_view else "QUERY"
    return AlderError(
        Reason.ALREADY_EXISTS,
        f"the {what} {known.name} exists; write CREATE OR REPLACE {verb} to add a version to it, "
        "or choose another name",
    )


def check_unused(snapshot: Snapshot, name: str) -> None:
    """Raises AlderError(ALREADY_EXISTS) if a view or saved query has this name, ignoring case."""
    for known in snapshot.definitions.values():
        if known.name.lower() == name.lower():
            raise already_exists(known)


def _check_free(snapshot: Snapshot, name: str) -> None:
    """Raises AlderError(ALREADY_EXISTS) unless a new view or saved query may have this name."""
    check_unused(snapshot, name)
    for collection in snapshot.collections:
        if collection.lower() == name.lower():
            raise AlderError(
                Reason.ALREADY_EXISTS, f"the collection {collection} exists; choose another name"
            )


def drop_readers(
    snapshot: Snapshot, request: catalog_pb2.UndefineRequest | catalog_pb2.DropCollectionRequest
) -> Sequence[Change]:
    """Returns the changes that drop the views which depend on a dropped collection or view.

    Raises AlderError: CONFLICT if there are any and the request does not cascade; FORBIDDEN.
    """
    readers = [] if request.keep_readers else _readers(snapshot, request.name)
    caller = IDENTITY.get()
    if readers and not request.cascade:
        view = readers[0] if caller.sees(readers[0]) else "of another user"
        raise conflict(f"the view {view} reads {request.name}; drop or replace that view first")
    if not all(caller.may(Right.DEFINE, view) for view in readers):
        raise forbidden(f"{caller.user} may not drop all views that read {request.name}")
    return [RemoveDefinition(view) for view in readers]


def _readers(snapshot: Snapshot, name: str) -> list[str]:
    """The views whose newest version reads a name. Those that read it directly come first."""
    direct: defaultdict[str, list[str]] = defaultdict(list)
    for view in snapshot.definitions.values():
        for entry in view.newest.reads if view.is_view else ():
            direct[unpinned(entry)[0]].append(view.name)
    names = [name]
    for read in names:
        names += direct.pop(read, ())
    return list(dict.fromkeys(names))[1:]


def _bound(snapshot: Snapshot, request: catalog_pb2.DefineRequest) -> Sequence[Change]:
    """Returns the catalog change that adds a binding to a version of a view or saved query.

    A binding maps the names in the SQL text to fields, separately for each table. Returns no change
    unless the request's binding covers more tables than the stored binding.
    """
    sent = Version.from_proto(request.definition)
    # Authorization sets the publisher in every request from a user, so only nodes can omit it.
    # Users are rejected because a forged binding could change which rows another user's view shows.
    if sent.publisher is not None:
        raise forbidden(
            "users can't change an existing version: only nodes may resolve its names to fields; "
            "to change a view or saved query, use CREATE OR REPLACE"
        )
    known = snapshot.definitions.get(request.name)
    stored = None if known is None else known.version(sent.number)
    if known is None or stored is None or (stored.sql, stored.reads) != (sent.sql, sent.reads):
        raise conflict(
            f"{request.name} was dropped while its field names were being resolved; try again"
        )
    if not {one.name for one in stored.tables} < {one.name for one in sent.tables}:
        return ()
    _check_binding(sent)
    versions = [*known.versions]
    versions[stored.number - 1] = replace(stored, tables=sent.tables)
    return (PutDefinition(replace(known, versions=tuple(versions))),)


def _check_binding(version: Version) -> None:
    size_bytes = Version(0, "", tables=version.tables).to_proto().ByteSize()
    if size_bytes > _BINDING_BYTES_MAX:
        raise over_limit(
            f"the definition uses too many fields: the field names take {size_bytes} bytes, the "
            f"limit is {_BINDING_BYTES_MAX}; list the columns instead of *"
        )


def _check_version(version: Version, settings: ControllerSettings) -> None:
    _check_binding(version)
    size_bytes = replace(version, tables=()).to_proto().ByteSize()
    if size_bytes > settings.definition_bytes_max:
        raise over_limit(
            f"the definition has {size_bytes} bytes, the limit is "
            f"{settings.definition_bytes_max}; split it into several views"
        )
    if not version.sql:
        raise invalid("a definition needs the text of a SELECT")


def _check_graph(snapshot: Snapshot, added: Definition, settings: ControllerSettings) -> None:
    """Raises AlderError for an unknown name, a cycle, or views that are nested too deeply."""
    depths: dict[str, int] = {}
    for name in added.newest.reads:
        _check_readable(snapshot, name)
        _depth(snapshot, name, (f"{added.name}@{added.newest.number}",), depths)
    _check_depths(snapshot, depths, settings)


def _check_depths(snapshot: Snapshot, depths: dict[str, int], settings: ControllerSettings) -> None:
    views = [known.name for known in snapshot.definitions.values() if known.is_view]
    deepest = max((_depth(snapshot, name, (), depths) for name in views), default=0)
    if deepest > settings.view_depth_max:
        raise over_limit(
            f"views would be nested more than {settings.view_depth_max} deep; inline some of the "
            "views"
        )


def _check_readable(snapshot: Snapshot, name: str) -> None:
    base, number = unpinned(name)
    known = snapshot.definitions.get(base)
    if known is not None and known.is_view:
        if known.version(number) is None:
            raise no_version(known, number)
    elif PRIVATE in base:
        raise unsupported(
            f"a view or saved query can't read the temporary table {base.partition('#')[0]}; "
            "create a table that is not temporary"
        )
    elif number is not None or base not in snapshot.collections:
        raise AlderError(
            Reason.UNKNOWN_COLLECTION, f"there is no collection or view {base!r} to read"
        )


def _depth(snapshot: Snapshot, name: str, above: tuple[str, ...], depths: dict[str, int]) -> int:
    """Returns the nesting depth of a view: 1 if it reads only collections; 0 for a collection.

    The argument ``above`` is the chain of view versions that led to this view. It is used to detect
    cycles. ``depths`` caches the results.
    """
    base, number = unpinned(name)
    known = snapshot.definitions.get(base)
    version = known.version(number) if known is not None and known.is_view else None
    if version is None:
        return 0  # A collection, or a name that was renamed while a view read it.
    node = f"{base}@{version.number}"
    if node in above:
        raise invalid(
            f"the view {base} would read itself ({' reads '.join((*above, node))}); read an "
            f"earlier version, as {base}@{max(version.number - 1, 1)}, or remove the reference"
        )
    if node not in depths:
        inner = [_depth(snapshot, entry, (*above, node), depths) for entry in version.reads]
        depths[node] = 1 + max(inner, default=0)
    return depths[node]
