"""Checks the length of a column such as ``varchar(9)``, for INSERT, UPDATE and COPY."""

from collections.abc import Iterable

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.model import DeclaredColumn
from alder.common_errors import invalid


def check_lengths(columns: Iterable[DeclaredColumn], rows: pa.Table) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if a string of ``rows`` is too long for its column."""
    for column in columns:
        for at in rows.schema.get_all_field_indices(column.name) if column.length_max else ():
            values = rows[at]
            if values.type.num_fields:
                values = pc.list_flatten(values)
            longest = pc.max(pc.utf8_length(values.cast(pa.large_string()))).as_py() or 0
            if longest > column.length_max:
                raise invalid(
                    f"a value of {column.name} has {longest} characters, but its type allows "
                    f"{column.length_max}; shorten it, or run ALTER TABLE ... ALTER COLUMN "
                    f"{column.name} TYPE text"
                )
