"""What a replica knows about erasures (:mod:`alder_common.records.erasures`)."""

from collections.abc import Sequence
from dataclasses import dataclass, field

import numpy as np
from google.protobuf.message import DecodeError

from alder.common_errors import corrupt
from alder.v1 import erasure_pb2
from alder_common.records.erasures import RecordSet
from leaf.rows.row_ids import PLACE_BITS, RowIds, Streams, streams_of
from leaf.rows.tombstones import Mask, is_member


@dataclass(frozen=True, slots=True, eq=False)
class ErasureState:
    """The progress of erasures on one replica.

    - ``applied_until``: the offset in ``log/0`` after the last erasure record that was applied.
    - ``purged_until``: the same for the last one whose bytes are gone from all files.
    - ``records``: the erased records that are not purged, or that the replica has not reached.
    - ``hidden``: the ascending ids of the erased rows that may still be stored.
    """

    applied_until: int = 0
    purged_until: int = 0
    records: RecordSet = field(default_factory=RecordSet)
    hidden: RowIds = field(default_factory=lambda: np.empty(0, np.int64))

    @property
    def needs_purge(self) -> bool:
        """True if the replica's files may have erased bytes."""
        return self.purged_until < self.applied_until

    @classmethod
    def inherited(cls, parents: Sequence[ErasureState]) -> ErasureState:
        """The state of the new shard of a split or merge, which gets no hidden rows."""
        return cls(
            min(one.applied_until for one in parents),
            min(one.purged_until for one in parents),
            RecordSet.union(one.records for one in parents),
        )

    @classmethod
    def decode(cls, data: bytes) -> ErasureState:
        """The inverse of :meth:`encode`. Raises AlderError(CORRUPT)."""
        try:
            stored = erasure_pb2.ShardErasures.FromString(data)
        except DecodeError as error:
            raise corrupt(f"the shard's list of erasures can't be read: {error}") from error
        records, hidden = RecordSet.from_proto(stored.records), np.fromiter(stored.hidden, np.int64)
        return cls(stored.applied_until, stored.purged_until, records, hidden)

    def encode(self) -> bytes:
        """Serializes the state for the shard's store."""
        return erasure_pb2.ShardErasures(
            applied_until=self.applied_until,
            purged_until=self.purged_until,
            records=self.records.to_proto(),
            hidden=self.hidden.tolist(),
        ).SerializeToString()


class RecordRows:
    """Tests which row ids of a shard belong to a set of records."""

    def __init__(self, streams: Streams, records: RecordSet) -> None:
        self._bits = streams.ordinal_bits
        firsts = (
            n << PLACE_BITS | streams.first_places(records[key]) for n, key in enumerate(streams)
        )
        self.firsts: RowIds = np.concatenate([np.empty(0, np.int64), *firsts])
        """The id of each record's first row, ascending."""

    def mask(self, row_ids: RowIds) -> Mask:
        """True for the rows that come from one of the records."""
        if not len(self.firsts):
            return np.zeros(len(row_ids), np.bool_)
        return is_member(row_ids >> self._bits << self._bits, self.firsts)


def records_of(streams: Streams, row_ids: RowIds) -> RecordSet:
    """The records that rows come from."""
    ordered = np.sort(row_ids)
    numbers, begins = np.unique(streams_of(ordered), return_index=True)
    groups = np.split(streams.offsets_of(ordered), begins)[1:]
    return RecordSet.of(zip(map(streams.__getitem__, numbers.tolist()), groups, strict=True))
