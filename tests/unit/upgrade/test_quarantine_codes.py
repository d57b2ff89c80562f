"""A migrated replica has the same quarantine digest as one that is fed from the log today."""

import json
import struct
from contextlib import closing

import pytest
from reshard_model import ALL, DOCUMENTS, World
from shard_model import shard_at

from alder.catalog.model import DEBEZIUM, Collection, CollectionSettings
from alder.v1.common_pb2 import QUARANTINE_CODE_INVALID, QUARANTINE_CODE_NOT_APPLIED
from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.verify.range_digests import Floor, Range, RangeReader
from upgrade.replicas import upgrade_replica

PATCHES = [{"k": 1, "a": "x" * 300}, {"k": 1, "b": "x" * 300}]
CHANGES = [{"op": "u", "after": {"k": 1, "a": "__debezium_unavailable_value"}}]


def report_of(shard):
    view = shard.view
    whole = [Range(("log", 0), 0, view.positions["log", 0])]
    reader = RangeReader(view, view.positions, Floor(), whole, lambda: None, True)
    return reader.read(shard.quarantine.between)


def store_as_earlier_release(path, reasons):
    """Rewrites the quarantine with these reasons and no codes, and removes the rules' mark."""
    with closing(Store(path, keyspace.FAMILIES)) as store:
        batch = store.batch()
        for (key, stored), reason in zip(store.scan(keyspace.QUARANTINE), reasons, strict=True):
            record = keyspace.decode_quarantined(keyspace.StreamRecord("", 0, ""), key, stored)
            header = struct.pack(">qI", record.size_bytes, len(reason))
            batch.put(keyspace.QUARANTINE, key, header + reason + record.value)
        batch.delete(keyspace.META, keyspace.RULES_KEY)
        store.write(batch, sync=True)


@pytest.mark.parametrize(
    ("settings", "documents", "reason"),
    [
        (CollectionSettings(merge=True), PATCHES, b"with the patch its document has 621 bytes"),
        (
            CollectionSettings(merge=True),
            PATCHES,
            b"the document that the patch makes can't be written",
        ),
        (CollectionSettings(envelope=DEBEZIUM), CHANGES, b"the update can't be applied: Debezium"),
    ],
)
def test_old_reasons_get_the_codes_of_today(tmp_path, settings, documents, reason):
    collection, path = Collection("c", 1, "k", settings=settings), tmp_path / "old/1-c/0"
    with World(tmp_path, collection) as world:
        world.append(0, [(1, "", text) for text in ["{broken", *map(json.dumps, documents)]])
        shard = world.from_start(ALL).shard
        expected = report_of(shard)
        shard.checkpoint(path)
    codes = [record.code for record in expected.quarantined]
    assert codes == [QUARANTINE_CODE_INVALID, QUARANTINE_CODE_NOT_APPLIED]
    reasons = [b"an earlier wording", reason]
    store_as_earlier_release(path, reasons)
    for _ in range(2):
        upgrade_replica(path, collection, None, DOCUMENTS)
        with closing(shard_at(tmp_path / "old", True, settings)) as shard:
            migrated = report_of(shard)
        assert migrated.sums == expected.sums
        assert [record.reason.encode() for record in migrated.quarantined] == reasons
        # The step runs again if a crash comes before the mark is written.
        with closing(Store(path, keyspace.FAMILIES)) as store:
            batch = store.batch()
            batch.delete(keyspace.META, keyspace.RULES_KEY)
            store.write(batch, sync=True)
