"""What a query must know about the copies of followed tables at its cut."""

from collections.abc import Iterator, Mapping
from typing import Final

from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.common_errors import BEFORE_HISTORY_KEY
from alder.errors import AlderError, Reason

_LOG: Final = LOG_SOURCE, 0


def check_in_copy(collection: Collection, *cuts: PositionVector | None) -> None:
    """Raises AlderError(OUT_OF_RANGE) for a cut whose rows belonged to an earlier copy."""
    table = collection.table
    if table and table.begin and any(at and at[_LOG] < (table.end or 0) for at in cuts):
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"the table of {collection.name} was copied again, so its history begins at "
            f"{PositionVector({_LOG: table.end or 0})}; read a later position or time",
            None,
            **{BEFORE_HISTORY_KEY: "true"},
        )


def copy_warnings(
    collections: Mapping[str, Collection], positions: Mapping[str, PositionVector]
) -> Iterator[str]:
    """Warns of each table whose rows at these positions are not those of the database."""
    for name, collection in collections.items():
        if (table := collection.table) is None:
            continue
        if table.end is None or positions[name][_LOG] < table.end:
            yield (
                f"the first snapshot of {collection.name} is not complete, so rows are missing; "
                "see `alder status`"
            )
        elif table.is_outdated:
            yield (
                f"{collection.name} lacks the newest changes, until its table is copied again; "
                "see `alder status`"
            )
        elif positions[name][_LOG] < table.exact_from:
            yield f"numbers that did not fit their column of {collection.name} are NULL here"
