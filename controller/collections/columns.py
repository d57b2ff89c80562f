"""Computes the catalog change that declares columns of a collection. Does no I/O."""

from collections.abc import Sequence
from dataclasses import replace

from alder.catalog.model import COLUMNS_MAX, Collection, DeclaredColumn, Snapshot
from alder.common_errors import conflict, invalid, over_limit
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from controller.changes import Change, PutCollection
from controller.collections.rebuild import check_serves
from controller.collections.requests import TEXT_CHARACTERS_MAX


def added(
    snapshot: Snapshot, serving: Collection, request: catalog_pb2.AddColumnsRequest
) -> Sequence[Change]:
    """Declares the columns in a collection, and in the copy that a running rebuild will swap in.

    Raises AlderError(ALREADY_EXISTS, CONFLICT, INVALID_ARGUMENT, LIMIT).
    """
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
    return [
        PutCollection(replace(one, settings=replace(one.settings, columns=tuple(columns))))
        for one in snapshot.collections.values()
        if one.log_topic == serving.name
    ]
