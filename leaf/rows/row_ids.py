"""Row ids: the identity of a row within a shard, packed into one int64.

A row is permanently identified by the source, partition and offset of its record. A shard keeps a
list of the source partitions that it has seen; the code calls them streams. The high bits of a row
id are the partition's index in that list. The low bits are the row's position in the partition,
which the code calls its place. So a set of row ids is a plain integer array, and the row ids of one
partition ascend in log order.

The place is normally the record's offset. If a record can become several documents, an ordinal is
appended in the lowest bits. The ordinal is the document's number within its record. So a row id
still identifies exactly one row, and code that only compares row ids can ignore ordinals. A cut
always lies between two records, never inside a record.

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
from alder.common_errors import over_limit

RowIds = NDArray[np.int64]
PLACE_BITS: Final = 46
PLACE_MAX: Final = (1 << PLACE_BITS) - 1
STREAM_MAX: Final = (1 << (63 - PLACE_BITS)) - 1
_ID: Final = re.compile(r"(.*)/(0|[1-9][0-9]{0,9})/(0|[1-9][0-9]{0,13})", re.DOTALL)
_NUMBER: Final = re.compile(r"0|[1-9][0-9]{0,13}")


class Streams(tuple[PartitionKey, ...]):
    """The list of a shard's source partitions. A row id refers to a partition by its index here.

    ``ordinal_bits`` is the number of low bits of a row id that hold the document's number within
    its record. It is 0 if a record becomes at most one document.
    """

    ordinal_bits: int

    def __new__(cls, keys: Iterable[PartitionKey] = (), ordinal_bits: int = 0) -> Streams:
        made = super().__new__(cls, keys)
        made.ordinal_bits = ordinal_bits
        return made

    def with_key(self, key: PartitionKey) -> Streams:
        """Returns a copy of the list with one more source partition appended."""
        return Streams((*self, key), self.ordinal_bits)

    def offsets_of(self, row_ids: RowIds) -> NDArray[np.int64]:
        """Extracts the offset of each row's record from its row id."""
        return places_of(row_ids) >> self.ordinal_bits

    def ordinals_of(self, row_ids: RowIds) -> pa.Array:
        """Converts each row id to the document's number within its source record, as int64.

        The result is all null if the collection does not split records into several documents.
        """
        if not self.ordinal_bits:
            return pa.nulls(len(row_ids), pa.int64())
        return pa.array(row_ids & ((1 << self.ordinal_bits) - 1))

    def first_places(self, offsets: NDArray[np.int64]) -> NDArray[np.int64]:
        """Converts record offsets to row positions, as stored in the low bits of a row id.

        Each result is the position of the record's first document. An offset that is too large for
        a row id is replaced by the largest offset that fits.
        """
        return np.minimum(offsets, PLACE_MAX >> self.ordinal_bits) << self.ordinal_bits

    def format_ids(self, row_ids: RowIds) -> list[str]:
        """Formats row ids as the text that users see in `_id` if a collection has no key.

        :func:`parse_ids` describes the format.
        """
        numbers, offsets = streams_of(row_ids).tolist(), self.offsets_of(row_ids).tolist()
        ids = [f"{self[n][0]}/{self[n][1]}/{at}" for n, at in zip(numbers, offsets, strict=True)]
        if not self.ordinal_bits:
            return ids
        ordinals = self.ordinals_of(row_ids).to_pylist()
        return [f"{one}/{ordinal}" for one, ordinal in zip(ids, ordinals, strict=True)]


def check_row_ids_fit(stream: int, to_offset: int, ordinal_bits: int) -> None:
    """Raises AlderError(LIMIT) if a partition's index or an offset is too large for a row id."""
    offset_max = PLACE_MAX >> ordinal_bits
    if not (0 <= stream <= STREAM_MAX and 0 <= to_offset <= offset_max):
        raise over_limit(
            f"the shard exceeds its limit of {STREAM_MAX + 1} source partitions, or an offset "
            f"exceeds {offset_max}; spread the source over more collections"
        )


def pack_row_ids(stream: int, places: NDArray[np.int64]) -> RowIds:
    """Builds row ids from a source partition's index and the rows' positions in that partition."""
    return np.int64(stream << PLACE_BITS) | places


def streams_of(row_ids: RowIds) -> NDArray[np.int64]:
    """Extracts the source partition of each row id, as an index into the shard's partition list."""
    return row_ids >> PLACE_BITS


def places_of(row_ids: RowIds) -> NDArray[np.int64]:
    """Converts each row id to the row's position in its source partition.

    The position is the record's offset. If a record can become several documents, the document's
    number within the record follows in the lowest bits.
    """
    return row_ids & PLACE_MAX


def first_row_ids(row_ids: RowIds) -> RowIds:
    """Returns the smallest of the given row ids for each source partition, in ascending order."""
    if len(row_ids) and row_ids.min() >> PLACE_BITS == row_ids.max() >> PLACE_BITS:
        return np.asarray([row_ids.min()])
    ascending = np.sort(row_ids)
    first: RowIds = ascending[np.diff(streams_of(ascending), prepend=-1) != 0]
    return first


def last_row_ids(row_ids: RowIds) -> RowIds:
    """Returns the largest of the given row ids for each source partition, in ascending order."""
    if not len(row_ids):
        return row_ids
    if row_ids.min() >> PLACE_BITS == (high := row_ids.max()) >> PLACE_BITS:
        return np.asarray([high])
    ascending = np.sort(row_ids)
    streams = streams_of(ascending)
    return np.concatenate([ascending[:-1][streams[1:] != streams[:-1]], ascending[-1:]])


def is_id(text: str) -> bool:
    """True if the text looks like the `_id` of a row without a key: ``source/partition/offset``."""
    return _ID.fullmatch(text) is not None


def parse_ids(ids: Iterable[str], streams: Streams) -> RowIds:
    """Parses the `_id` values of rows without a key into sorted, distinct row ids.

    An `_id` is ``source/partition/offset``; the source may contain slashes. If a record can become
    several documents, ``/ordinal`` follows, which is the document's number within its record. Every
    value must pass :func:`is_id`. A value is skipped if its partition is unknown, or if its offset
    or ordinal is out of range.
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
    """Converts a cut to row ids: for each source partition, the first row id after the cut."""
    offsets = np.asarray([cut[key] for key in streams], dtype=np.int64)
    numbers = np.arange(len(streams), dtype=np.int64) << PLACE_BITS
    ends: RowIds = numbers | np.maximum(streams.first_places(offsets), 0)
    return ends
