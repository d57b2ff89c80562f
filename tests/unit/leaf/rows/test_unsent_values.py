"""Database change events that omit large unchanged values."""

import json
from base64 import b64encode

import numpy as np
import pyarrow as pa
import pytest

from alder.catalog.model import DEBEZIUM, Collection, CollectionSettings
from leaf.rows.merge_patches import Patched
from leaf.rows.pushed_rows import PushedRows
from leaf.rows.unsent_values import UnsentValues
from tailer.decode import DecodeLimits
from tailer.rows.patched_documents import merged_documents

TEXT = "__debezium_unavailable_value"
IN_BASE64 = "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="
COLLECTION = Collection("c", 1, "id", "at", settings=CollectionSettings(envelope=DEBEZIUM))


class Shard:
    """A fake shard that keeps the stored documents of keys between pushes."""

    def __init__(self, versioned: bool = False) -> None:
        made = merged_documents(DecodeLimits())(COLLECTION, ())
        self._stored: dict[bytes, bytes] = {}
        self._values = UnsentValues(
            made, lambda names: [self._stored.get(name) for name in names], versioned
        )

    def push(self, *rows: tuple[str, object], numbers: list[int] | None = None) -> Patched:
        """Applies documents, each with its key; None deletes."""
        times = pa.array(np.arange(len(rows))).cast(pa.timestamp("us"))
        texts = [None if document is None else json.dumps(document) for _, document in rows]
        table = pa.table(
            {
                "_time": times,
                "_log_time": times,
                "_doc": pa.array(texts, pa.string()),
                "_key": [key for key, _ in rows],
                "string:_key": [f"own {key}" for key, _ in rows],
                "string:big": pa.nulls(len(rows), pa.string()),
            }
        )
        places = np.arange(len(rows))
        made = self._values.apply(
            3, PushedRows(places, table, np.array(numbers or [0] * len(rows)))
        )
        self._stored.update(made.living)
        return made


def documents(made: Patched) -> list[object]:
    assert made.rows is not None
    texts = made.rows.table.column("_doc").to_pylist()
    return [None if text is None else json.loads(text) for text in texts]


@pytest.mark.parametrize(
    "unsent",
    [
        TEXT,
        IN_BASE64,
        TEXT.encode().hex(),
        [TEXT],
        [IN_BASE64],
        list(TEXT.encode()),
        ["b68a35a7-17ad-35b3-af2a-ae46edb4545a"],
        {TEXT: TEXT},
        [{"key": TEXT, "value": TEXT}],
        [TEXT.encode().hex()],
        [float(byte) for byte in TEXT.encode()],
        [f"{byte}.00" for byte in TEXT.encode()],
        [b64encode((byte * 100).to_bytes(2)).decode() for byte in TEXT.encode()],
        [{"scale": 0, "value": b64encode(bytes([byte])).decode()} for byte in TEXT.encode()],
        json.dumps({TEXT: TEXT}, separators=(",", ":")),
    ],
    ids=lambda value: str(value)[:40],
)
def test_the_earlier_value_stays(unsent: object) -> None:
    shard = Shard()
    big = {"x": [1, 12345678901234567890123]}
    shard.push(("k", {"id": 1, "big": big, "v": 1}))
    made = shard.push(("k", {"id": 1, "big": unsent, "v": 2}), ("k", {"big": unsent, "v": 3}))
    assert documents(made) == [{"id": 1, "big": big, "v": 2}, {"big": big, "v": 3}]


def test_a_string_that_only_mentions_the_placeholder_is_a_value() -> None:
    shard = Shard()
    sent = {"a": f"what is {TEXT}?", "b": [TEXT, "x"], "c": {"d": TEXT}}
    assert documents(shard.push(("k", {"a": 1, "b": 2, "c": 3}), ("k", sent)))[1] == sent


def test_a_row_with_an_unknown_value_goes_to_quarantine_and_outdates_the_earlier_one() -> None:
    made = Shard().push(
        ("new", {"big": TEXT}),
        ("k", {"big": "x"}),
        ("k", {"big": "y", "renamed": TEXT}),
        ("k", {"big": TEXT, "renamed": "z"}),
        ("k", {"big": "y", "renamed": "z"}),
    )
    assert documents(made) == [{"big": "x"}, {"big": "y", "renamed": "z"}]
    assert made.refused.column("offset").to_pylist() == [0, 2, 3]


def test_a_lower_version_neither_gives_nor_gets_a_value() -> None:
    shard = Shard(versioned=True)
    shard.push(("k", {"big": "new"}), numbers=[5])
    rows = [("k", {"big": "old"}), ("k", {"v": 3, "big": TEXT}), ("k", {"v": 6, "big": TEXT})]
    made = shard.push(*rows, numbers=[2, 3, 6])
    assert documents(made) == [{"big": "old"}, {"v": 3}, {"v": 6, "big": "new"}]


def test_columns_and_event_time_come_from_the_completed_document() -> None:
    shard = Shard()
    at = 19_863
    shard.push(("k", {"big": "x", "at": at}))
    made = shard.push(("a", {"n": 1}), ("k", {"big": TEXT, "at": TEXT}), ("b", {"n": 2})).rows
    assert made is not None
    table = made.table
    assert table.column("_key").to_pylist() == ["a", "k", "b"]
    assert table.column("string:_key").to_pylist() == ["own a", "own k", "own b"]
    assert table.column("string:big").to_pylist() == [None, "x", None]
    assert table.column("int:at").to_pylist() == [None, at, None]
    assert table.column("_time").cast(pa.int64()).to_pylist() == [0, at * 86_400_000_000, 2]
