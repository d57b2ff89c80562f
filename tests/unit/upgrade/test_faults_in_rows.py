"""The faults of rules 9 are found in just the replicas whose rows show them."""

from types import SimpleNamespace

import pyarrow as pa
import pytest
from leaf_model import rows_bytes
from shard_model import opened, seal_now

from alder.catalog.model import Collection
from alder.conversion.arrow_ipc import from_bytes, to_bytes
from leaf.rows.push_acceptance import PushHeader
from tailer.rows.patched_documents import merged_documents
from tailer.settings import TailerSettings
from upgrade import faults
from upgrade.stored_replica import StoredReplica


def affects(fault, path, collection, rows: bytes) -> bool:
    """Stores one row, and checks that the live tail and a segment show the same."""
    documents, found = merged_documents(TailerSettings().decode), set()
    with opened(path) as shard:
        assert shard.apply(PushHeader(1, 1, "log", 0, "t", 0, 1), 1, rows, b"", False).accepted
        for _ in range(2):
            replica = StoredReplica("c", collection, None, None, shard.view, documents)
            found.add(fault.affects(replica))
            seal_now(shard)
    (result,) = found
    return result


@pytest.mark.parametrize(
    ("time_path", "document", "is_invented"),
    [
        ("ts", {"ts": "05/06/2024"}, True),
        ("ts", {"n": 1}, False),
        ("auto", {"ts": "2016-12-31T23:59:60Z"}, True),
        ("auto", {"n": 1}, False),
        ("", {"ts": "05/06/2024"}, False),
    ],
)
def test_times_of_arrival(tmp_path, time_path, document, is_invented):
    collection = Collection("c", 1, time_path=time_path)
    rows = rows_bytes({0: document})
    assert affects(faults.INVENTED_TIMES, tmp_path, collection, rows) == is_invented


@pytest.mark.parametrize(("text", "is_rounded"), [("1.50", True), ("[1.5]", False), ("15", False)])
def test_wide_decimals(tmp_path, text, is_rounded):
    collection = SimpleNamespace(sources=[SimpleNamespace(url="file:///data/a.parquet")])
    rows = from_bytes(rows_bytes({0: {}})).append_column("json:amount", pa.array([text]))
    assert affects(faults.ROUNDED_DECIMALS, tmp_path, collection, to_bytes(rows)) == is_rounded
