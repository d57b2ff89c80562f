"""Copies quarantined records to the new shard of a split or merge.

The marks that say which records were dropped or redriven are copied too.
"""

from collections.abc import Sequence
from itertools import compress

import numpy as np
import pyarrow as pa

from alder.v1 import common_pb2
from alder.v1.common_pb2 import QUARANTINE_CODE_NOT_APPLIED
from alder_common.catalog.slots import slots_of_offsets
from leaf.format import keyspace
from leaf.format.keyspace import StreamRecord
from leaf.reshard.parent import Parent, Slots, too_far_apart
from leaf.reshard.slots import SlotFinder
from leaf.reshard.writer import ChildWriter
from leaf.rows.row_ids import places_of


def copy_redriven(parent: Parent, writer: ChildWriter) -> None:
    """Copies all redrive marks to the new shard. A mark says that a row was already redriven.

    This includes marks for rows of other shards. They are harmless, because a shard looks up marks
    only for the rows that it receives.
    """
    ends = places_of(parent.ends)
    for chunk in parent.chunks(keyspace.META, keyspace.SETTLED_PREFIX):
        marks = {}
        for key, mark in chunk.items():
            stream, place = keyspace.settled_place(key)
            if place >= ends[stream]:
                raise too_far_apart("a quarantined record in the gap was dropped or redriven")
            if mark == keyspace.REDRIVEN:
                marks[keyspace.settled_key(int(parent.numbers[stream]), place)] = mark
        writer.put(keyspace.META, marks)


def copy_quarantine(parent: Parent, finder: SlotFinder, writer: ChildWriter) -> None:
    """Copies the quarantined records that belong to the new shard of a split or merge.

    Dropped records are copied too, and stay marked as dropped.
    """
    bits = parent.view.streams.ordinal_bits
    for stream, key in enumerate(parent.view.streams):
        number, named = int(parent.numbers[stream]), StreamRecord(*key, identity="")
        for chunk in parent.chunks(keyspace.QUARANTINE, keyspace.quarantine_prefix(stream)):
            records = [keyspace.decode_quarantined(named, *entry) for entry in chunk.items()]
            offsets = np.asarray([record.offset for record in records], dtype=np.int64)
            slots = _record_slots(parent, finder, records, slots_of_offsets(*key, offsets))
            mine = parent.inherited_mask(slots) & (offsets < parent.child.at[key])
            kept = offsets[mine].tolist()
            keys = (keyspace.quarantine_key(number, offset) for offset in kept)
            values = compress(chunk.values(), mine)
            writer.put(keyspace.QUARANTINE, dict(zip(keys, values, strict=True)))
            asked = [keyspace.settled_key(stream, offset << bits) for offset in kept]
            marks = zip(kept, parent.store.get_many(keyspace.META, asked), strict=True)
            dropped = {
                keyspace.settled_key(number, offset << bits): keyspace.DROPPED
                for offset, mark in marks
                if mark == keyspace.DROPPED
            }
            writer.put(keyspace.META, dropped)
            writer.quarantined += len(kept) - len(dropped)


def _record_slots(
    parent: Parent,
    finder: SlotFinder,
    records: Sequence[common_pb2.QuarantinedRecord],
    slots: Slots,
) -> Slots:
    """Computes the slot of each quarantined record.

    Normally the slot follows from the record's offset; the argument ``slots`` contains these slots.
    The slot of a rejected merge patch follows from its key instead. A patch that does not contain
    its key gets an arbitrary slot of the old shard, so that exactly one new shard receives the
    record.
    """
    patches = [n for n, record in enumerate(records) if record.code == QUARANTINE_CODE_NOT_APPLIED]
    if patches:
        texts = pa.array([records[n].value for n in patches], pa.string())
        slots[patches] = finder.of_documents(pa.table({"_doc": texts}), slots[patches])
    return slots.clip(parent.slots.start, parent.slots.stop - 1)
