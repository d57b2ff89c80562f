"""Leaves estimate the rows of a fragment from indexes, without reading a column."""

from collections.abc import Iterator

import pytest
from asked_shard import AskedShard, asked_shard, calls_of, fragment_of

from alder.v1 import leaf_pb2
from leaf.segment.reader import Segment

ROWS = [
    {"kind": f"k{n % 10}", "few": n % 7, "big": None if n % 2 else n % 100, "n": n}
    | {"word": f"w{n}"}
    for n in range(10_000)
]


@pytest.fixture(scope="module")
def shard(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AskedShard]:
    with asked_shard(tmp_path_factory.mktemp("shard")) as made:
        made.push(ROWS[:9000], seal=True)
        made.push(ROWS[9000:])
        yield made


def estimating(sql: str, *paths: str) -> leaf_pb2.Fragment:
    fragment = leaf_pb2.Fragment()
    fragment.CopyFrom(fragment_of(sql))
    fragment.estimate.SetInParent()
    fragment.estimate.columns.extend(one.name for one in fragment.columns if one.path in paths)
    return fragment


@pytest.mark.parametrize(
    ("condition", "rows", "decided"),
    [
        ("kind = 'k1'", 1000, True),
        ("kind <> 'k1'", 9000, True),
        ("kind = 'none'", 0, True),
        ("kind = 'k1' and few = 2", 143, True),
        ("big between 30 and 39", 500, True),
        ("kind = 'k1' and n % 2 = 0", 1000, False),
        ("length(word) > 9", 10_000, False),
    ],
)
def test_rows_are_estimated_without_reading_columns(
    shard: AskedShard, monkeypatch: pytest.MonkeyPatch, condition: str, rows: int, decided: bool
) -> None:
    reads = calls_of(monkeypatch, Segment, "column")
    found = shard.ask(estimating(f"select count(*) from c where {condition}"))
    assert found == [(pytest.approx(rows, rel=0.1), decided)]
    assert (reads, shard.scan.rows_scanned) == ([], 0)


def test_distinct_values_are_not_overestimated(shard: AskedShard) -> None:
    sql = "select min(kind), min(few), min(word), min(n) from c"
    assert shard.ask(estimating(sql, "kind", "few", "word", "n")) == [
        (10_000, True, 10, 7, 4500, 4500)
    ]
