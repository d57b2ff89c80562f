"""Row ids: the identity of a row within a shard, packed into one int64.

A row is permanently identified by the log position of its record: source, partition and offset. A
shard numbers the partitions that it has seen and calls them streams. A row id has the stream number
in its high bits and the row's position in the stream, called its place, in its low bits. So sets of
row ids are plain integer arrays, and within a stream they ascend in log order.

The place is normally the offset. If a record can become several documents, the document's number
within its record, the ordinal, is appended in the lowest bits. So a row id still identifies one
row, and code that only compares row ids can ignore ordinals. A cut always lies between two records,
never inside one.

Users see row ids as text: `_id` is ``source/partition/offset`` for rows without a key. The column
of row ids is stored under the name ``_birth``.
"""

import re
from collections.abc import Iterable
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.positions import PartitionKey, PositionVector
from alder.errors import AlderError, Reason

RowIds = NDArray[np.int64]
PLACE_BITS: Final = 46
PLACE_MAX: Final = (1 << PLACE_BITS) - 1
STREAM_MAX: Final = (1 << (63 - PLACE_BITS)) - 1
_ID: Final = re.compile(r"(.*)/(0|[1-9][0-9]{0,9})/(0|[1-9][0-9]{0,13})", re.DOTALL)
_NUMBER: Final = re.compile(r"0|[1-9][0-9]{0,13}")


class Streams(tuple[PartitionKey, ...]):
    """The partitions of a shard, ordered by stream number, and the layout of their row ids.

    ``ordinal_bits`` is the number of low bits that hold the document's ordinal; it is 0 if a record
    has at most one document.
    """

    ordinal_bits: int

    def __new__(cls, keys: Iterable[PartitionKey] = (), ordinal_bits: int = 0) -> "Streams":
        made = super().__new__(cls, keys)
        made.ordinal_bits = ordinal_bits
        return made

    def with_key(self, key: PartitionKey) -> "Streams":
        """A copy with one more partition appended."""
        return Streams((*self, key), self.ordinal_bits)

    def offsets_of(self, row_ids: RowIds) -> NDArray[np.int64]:
        """The offset of each row's record."""
        return places_of(row_ids) >> self.ordinal_bits

    def ordinals_of(self, row_ids: RowIds) -> pa.Array:
        """The ordinal (int64) of each row; all null if records are not split into documents."""
        if not self.ordinal_bits:
            return pa.nulls(len(row_ids), pa.int64())
        return pa.array(row_ids & ((1 << self.ordinal_bits) - 1))

    def first_places(self, offsets: NDArray[np.int64]) -> NDArray[np.int64]:
        """The stream position of each offset's first document, capped at the largest one."""
        return np.minimum(offsets, PLACE_MAX >> self.ordinal_bits) << self.ordinal_bits

    def format_ids(self, row_ids: RowIds) -> list[str]:
        """Formats row ids as the `_id` of rows without a key; see :func:`parse_ids`."""
        numbers, offsets = streams_of(row_ids).tolist(), self.offsets_of(row_ids).tolist()
        ids = [f"{self[n][0]}/{self[n][1]}/{at}" for n, at in zip(numbers, offsets, strict=True)]
        if not self.ordinal_bits:
            return ids
        ordinals = self.ordinals_of(row_ids).to_pylist()
        return [f"{one}/{ordinal}" for one, ordinal in zip(ids, ordinals, strict=True)]


def check_row_ids_fit(stream: int, to_offset: int, ordinal_bits: int) -> None:
    """Raises AlderError(LIMIT) if a stream number or offset does not fit into a row id."""
    offset_max = PLACE_MAX >> ordinal_bits
    if not (0 <= stream <= STREAM_MAX and 0 <= to_offset <= offset_max):
        raise AlderError(
            Reason.LIMIT,
            f"a shard supports at most {STREAM_MAX + 1} source partitions, and offsets up to "
            f"{offset_max}; spread the source over more collections",
        )


def pack_row_ids(stream: int, places: NDArray[np.int64]) -> RowIds:
    """Builds row ids from a stream number and positions in that stream."""
    return np.int64(stream << PLACE_BITS) | places


def streams_of(row_ids: RowIds) -> NDArray[np.int64]:
    """The number of each row's stream."""
    return row_ids >> PLACE_BITS


def places_of(row_ids: RowIds) -> NDArray[np.int64]:
    """The position of each row in its stream: its offset, followed by any ordinal bits."""
    return row_ids & PLACE_MAX


def last_row_ids(row_ids: RowIds) -> RowIds:
    """The largest of the given row ids in each stream, ascending."""
    ascending = np.sort(row_ids)
    last: RowIds = ascending[np.diff(streams_of(ascending), append=-1) != 0]
    return last


def is_id(text: str) -> bool:
    """True if this could be the `_id` of a row without a key."""
    return _ID.fullmatch(text) is not None


def parse_ids(ids: Iterable[str], streams: Streams) -> RowIds:
    """Parses the `_id` values of rows without a key into sorted, distinct row ids.

    An `_id` is ``source/partition/offset``, followed by ``/ordinal`` if a record can become several
    documents; the source may contain slashes. Every value must pass :func:`is_id`. Values with an
    unknown partition, or an offset or ordinal out of range, are skipped.
    """
    bits = streams.ordinal_bits
    firsts = {f"{key[0]}/{key[1]}": n << PLACE_BITS for n, key in enumerate(streams)}
    found = []
    for text in ids:
        rest, _, ordinal = text.rpartition("/") if bits else (text, "", "0")
        stream, _, offset = rest.rpartition("/")
        first = firsts.get(stream)
        if first is None or not _NUMBER.fullmatch(offset):
            continue
        if int(offset) <= PLACE_MAX >> bits and int(ordinal) < 1 << bits:
            found.append(first | int(offset) << bits | int(ordinal))
    return np.unique(np.asarray(found, dtype=np.int64))


def cut_ends(streams: Streams, cut: PositionVector) -> RowIds:
    """For each stream, the first row id after the cut."""
    offsets = np.asarray([cut[key] for key in streams], dtype=np.int64)
    numbers = np.arange(len(streams), dtype=np.int64) << PLACE_BITS
    return numbers | np.maximum(streams.first_places(offsets), 0)
