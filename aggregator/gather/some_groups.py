"""Narrows a GROUP BY whose LIMIT has no order to a few groups, so that it need not read all rows.

Any groups are a correct result, if each is complete. So the leaves first send a few rows, and the
aggregate then reads only the rows that have some of their keys, which indexes find.
"""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from aggregator.gather import key_filters
from aggregator.gather.answers import Gathered
from aggregator.reads.plan import Read
from alder.v1 import leaf_pb2

ROWS_MIN: Final = 1 << 19
"""Fewer rows are aggregated in about the time of the extra request."""
_DISTINCT_SHARE: Final = 8
"""Fewer than 1/N distinct keys have many rows each, and the kernels cache their few groups."""


async def narrowed(read: Read, stored: int, call: Callable[[Read], Awaitable[Gathered]]) -> Read:
    """The read, with a filter on a key if that leaves enough groups. Raises AlderError."""
    if read.any_groups is None or stored < ROWS_MIN:
        return read
    rows = (await call(read.any_groups.sample)).rows
    counted = {name: pc.value_counts(rows[name].drop_null()) for name in rows.column_names}
    name, counts = max(counted.items(), key=lambda one: len(one[1]))
    if len(counts) < max(read.any_groups.count, len(rows) / _DISTINCT_SHARE):
        return read
    rarest = counts.field("values").take(pc.sort_indices(counts.field("counts")))
    keys = key_filters.keys_of(pa.chunked_array([rarest[: read.any_groups.count]]))
    fragment = leaf_pb2.Fragment()
    fragment.CopyFrom(read.fragment)
    key_filters.add_filter(fragment, name, key_filters.common([keys]))
    return replace(read, fragment=fragment)
