"""Computes the catalog change that declares columns of a collection. Does no I/O."""

from collections.abc import Sequence
from dataclasses import replace

from alder.catalog.model import COLUMNS_MAX, Collection, DeclaredColumn, Snapshot, next_name
from alder.common_errors import conflict, invalid, over_limit
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from alder_common.catalog.key_types import declared_key_types
from controller.changes import Change, PutCollection
from controller.collections.rebuild import check_serves
from controller.collections.requests import TEXT_CHARACTERS_MAX


def added(
    snapshot: Snapshot, serving: Collection, request: catalog_pb2.AddColumnsRequest
) -> Sequence[Change]:
    """Declares the columns in a collection, and in the copy that a running rebuild will swap in.

    Raises AlderError(ALREADY_EXISTS, CONFLICT, INVALID_ARGUMENT, LIMIT).
    """
    wanted = with_columns(serving, request)
    built = snapshot.collections.get(next_name(serving.name))
    if built is None:
        return [PutCollection(wanted)]
    columns = wanted.settings.columns
    copy = replace(built, settings=replace(built.settings, columns=columns))
    if changes_key_types(built, copy):
        raise conflict(
            f"{serving.name} is being rebuilt with another type for its key; wait until that is "
            f"done, or abort it with `alder rebuild {serving.name} --abort`"
        )
    return [PutCollection(wanted), PutCollection(copy)]


def changes_key_types(before: Collection, after: Collection) -> bool:
    """True if other records would have equal keys, so that the change needs a rebuild."""
    return declared_key_types(before) != declared_key_types(after)


def with_columns(serving: Collection, request: catalog_pb2.AddColumnsRequest) -> Collection:
    """The collection with the new columns and types. Raises the errors of :func:`added`."""
    check_serves(serving)
    if serving.collection_id != request.collection_id:
        raise conflict(f"{serving.name} was rebuilt or replaced; repeat the statement")
    columns = list(serving.settings.columns)
    if len(columns) + len(request.columns) > COLUMNS_MAX:
        raise over_limit(f"a table may declare at most {COLUMNS_MAX} columns")
    names = {one.name.lower() for one in columns}
    for column in (*request.columns, *request.altered):
        if max(len(column.name), len(column.sql_type)) > TEXT_CHARACTERS_MAX:
            raise over_limit(f"a column's name or type has over {TEXT_CHARACTERS_MAX} characters")
    for column in request.columns:
        if column.required:
            raise invalid(f"the new column {column.name} can't be NOT NULL")
        if column.name.lower() in names:
            raise AlderError(
                Reason.ALREADY_EXISTS,
                f"the column {column.name} of {serving.name} is already declared; choose another "
                "name, or write ADD COLUMN IF NOT EXISTS",
            )
        names.add(column.name.lower())
        columns.append(DeclaredColumn(column.name, column.sql_type, length_max=column.length_max))
    altered = {one.name.lower(): one for one in request.altered}
    if unknown := altered.keys() - names:
        raise invalid(f"{serving.name} has no declared column {min(unknown)}; use ADD COLUMN")
    columns = [
        replace(one, sql_type=new.sql_type, length_max=new.length_max)
        if (new := altered.get(one.name.lower()))
        else one
        for one in columns
    ]
    return replace(serving, settings=replace(serving.settings, columns=tuple(columns)))
