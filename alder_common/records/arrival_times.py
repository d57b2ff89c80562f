"""Lets a record keep the time at which an earlier record arrived.

A row whose collection or document has no time field has its time of arrival in ``_time``. UPDATE
appends a copy of the document, which arrives later. So the copy's declaration of types
(:mod:`alder.conversion.sent_types`) begins with the original's time, in microseconds since 1970.
"""

from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.conversion.sent_types import ARRIVAL

_START: Final = "{" + orjson.dumps(ARRIVAL).decode() + ":"
_PARTS: Final = r"(?s)^[^:]*:(?P<time>-?\d{1,18})(?:,(?P<types>.*)|\})$"


def with_arrival(declaration: str, time_us: int) -> str:
    """Adds a time of arrival to a declaration, which may be empty."""
    members = declaration[1:-1]
    return f"{_START}{time_us}{',' if members else ''}{members}}}"


def split_arrivals(
    declarations: pa.Array, log_times_us: NDArray[np.int64]
) -> tuple[pa.Array | None, NDArray[np.int64]]:
    """Returns the declarations without times of arrival, and the time of arrival of each record.

    The times differ from row to row, while the rest is shared and so is parsed only once. The
    first result is None if no record declares a type.
    """
    if not pc.starts_with(declarations, _START).true_count:
        return declarations, log_times_us
    declared = pc.if_else(pc.starts_with(declarations, _START), declarations, None)
    times, members = pc.extract_regex(declared, _PARTS).flatten()
    own = pc.if_else(pc.equal(members, ""), None, pc.binary_join_element_wise("{", members, ""))
    types = pc.if_else(times.is_valid(), own, declarations)
    arrivals_us = pc.coalesce(times.cast(pa.int64()), pa.array(log_times_us)).to_numpy()
    return None if types.null_count == len(types) else types, arrivals_us
