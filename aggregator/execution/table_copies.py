"""What a query must know about the copies of followed tables at its cut."""

from collections.abc import Iterable, Iterator
from typing import Final

from aggregator.execution.first_loads import NotLoaded, before_first_load
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.common_errors import BEFORE_HISTORY_KEY
from alder.errors import AlderError, Reason

_LOG: Final = LOG_SOURCE, 0


def check_snapshot_loaded(collection: Collection, at: PositionVector) -> None:
    """Raises NotLoaded if the newest positions lack a part of a database table's snapshot."""
    table = collection.table
    if table and (table.end is None or at[_LOG] < table.end):
        for source in collection.sources:
            if source.kind.is_database:
                raise NotLoaded(collection, source, at[_LOG], table.end)


def check_in_copy(collection: Collection, *cuts: PositionVector | None) -> None:
    """Raises AlderError(OUT_OF_RANGE) for a cut before the end of the current copy's snapshot."""
    table = collection.table
    if not table or all(at is None or at[_LOG] >= (table.end or 0) for at in cuts):
        return
    if not table.begin:
        raise before_first_load(collection)
    raise AlderError(
        Reason.OUT_OF_RANGE,
        f"the table of {collection.name} was copied again, so its history begins at "
        f"{PositionVector({_LOG: table.end or 0})}; read a later position or time",
        None,
        **{BEFORE_HISTORY_KEY: "true"},
    )


def copy_warnings(collections: Iterable[Collection]) -> Iterator[str]:
    """Warns of each table that no longer gets the changes of the database."""
    for collection in collections:
        if collection.table and collection.table.is_outdated:
            yield (
                f"{collection.name} lacks the newest changes, until its table is copied again; "
                "see `alder status`"
            )
