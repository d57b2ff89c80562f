"""The catalog changes that end a settlement."""

import pytest

from alder.catalog.file_changes import (
    NO_END,
    FileChanges,
    Gone,
    GoneRange,
    Settlement,
    ranges_to_proto,
)
from alder.catalog.model import Collection, Snapshot
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source, SourcePartition
from alder.v1 import catalog_pb2
from controller.collections.gone_files import Settling


@pytest.mark.parametrize("state", [Gone.KEPT, Gone.WITHDRAWN])
@pytest.mark.parametrize(("name", "is_reopened"), [("/d/b", True), ("/other/b", False)])
def test_a_file_that_is_found_during_a_settlement_is_compared_next(state, name, is_reopened):
    gone = GoneRange(0, 0, NO_END, Gone.MISSING, since_us=1)
    settlement = Settlement(PositionVector(), (gone,), found_us=1)
    changes = FileChanges(gone=(gone,), found_us=3, opened_us=2, settlement=settlement)
    files = (
        SourcePartition(0, "/d/a", "1:1", found_us=1),
        SourcePartition(1, name, "1:1", found_us=3),
    )
    source = Source("file1", "file:///**", partitions=files, changes=changes)
    collection = Collection("c", 1, sources=(source,))
    finish = catalog_pb2.SettledFiles(ranges=ranges_to_proto([gone._replace(state=state)]))
    request = catalog_pb2.SettleFilesRequest(collection_id=1, source="file1", finish=finish)
    [change] = Settling().step(Snapshot(collections={"c": collection}), collection, request, 4)
    after = change.collection.source("file1").changes
    assert [one.state for one in after.gone] == [Gone.REOPENED if is_reopened else state]
    assert bool(after.opened_us) == is_reopened
