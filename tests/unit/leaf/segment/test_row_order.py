"""Clustering changes the order of a segment's rows, but not query results."""

import math
import random
from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
import volume
from hypothesis import given, settings
from hypothesis import strategies as st
from leaf_model import Document, content
from shard_model import add, fragment_tools, merge_now, seal_now, shard_at

from alder.catalog.model import CollectionSettings
from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2
from leaf.engine.duckdb_pool import Cancellation
from leaf.query.index_filter import IndexScope, filter_by_indexes
from leaf.scan.conditions import Condition
from leaf.segment.row_order import key_columns, row_order
from leaf.shard.shard import Shard
from leaf.verify.index_check import CheckContext, check_shard

KINDS = {"bool": pa.bool_(), "int": pa.int64(), "float": pa.float64(), "string": pa.string()}
VALUES = st.none() | st.booleans() | st.integers(-3, 3) | st.floats(width=16) | st.text(max_size=2)
Value = bool | int | float | str | None


def rank(value: Value) -> tuple[int, bool, float, bytes]:
    """The sort key of a value, as the documentation defines it."""
    if value is None:
        return len(KINDS), False, 0, b""
    kind = list(KINDS).index("string" if isinstance(value, str) else type(value).__name__)
    if isinstance(value, str):
        return kind, False, 0, value.encode()
    nan = isinstance(value, float) and math.isnan(value)
    return kind, nan, 0.0 if nan else float(value), b""


def columns_of(path: str, values: Sequence[Value]) -> dict[str, pa.Array]:
    names = {"bool": bool, "int": int, "float": float, "string": str}
    return {
        f"{tag}:{path}": pa.array([v if type(v) is kind else None for v in values], KINDS[tag])
        for tag, kind in names.items()
    }


@settings(max_examples=volume.cases(60))
@given(st.lists(st.tuples(VALUES, VALUES), min_size=1, max_size=30), st.randoms())
def test_rows_are_in_the_order_that_is_documented(
    rows: list[tuple[Value, Value]], chance: random.Random
) -> None:
    row_ids = np.asarray(chance.sample(range(100), len(rows)), dtype=np.int64)
    columns = {
        **columns_of("b", [row[1] for row in rows]),
        "list<int>:a": pa.nulls(len(rows), pa.list_(pa.int64())),
        **columns_of("a", [row[0] for row in rows]),
    }
    names = key_columns(["a", "b"], columns)
    assert names == [f"{tag}:{path}" for path in "ab" for tag in KINDS]
    order = row_order([columns[name] for name in names], row_ids).to_pylist()
    expected = sorted(
        range(len(rows)), key=lambda n: (rank(rows[n][0]), rank(rows[n][1]), row_ids[n])
    )
    assert order == expected


def clustered_shard(path: Path, keyed: bool, *cluster_by: str) -> Shard:
    return shard_at(path, keyed, CollectionSettings(cluster_by_paths=cluster_by), merge_factor=3)


def document(chance: random.Random) -> Document:
    return {"a": chance.choice([True, 3, 2.5, "x", "y", None]), "n": chance.randrange(1_000)}


@pytest.mark.slow
@pytest.mark.parametrize("keyed", [False, True])
def test_clustering_changes_no_result_at_any_cut(tmp_path: Path, keyed: bool) -> None:
    chance = random.Random(3)
    shards = [clustered_shard(tmp_path / "a", keyed, "a", "n"), shard_at(tmp_path / "b", keyed)]
    position = merges = 0
    for _ in range(40):
        rows = {position + n: document(chance) for n in range(chance.randrange(1, 30))}
        for shard in shards:
            end = add(shard, rows, position, keyed)
        position = end
        if chance.random() < 0.5:
            assert seal_now(shards[0])
            merges += merge_now(shards[0])
    assert merges >= 3
    assert seal_now(shards[0])
    clustered, plain = (shard.view for shard in shards)
    assert clustered.counters.digest == plain.counters.digest
    cuts = [PositionVector({("log", 0): chance.randrange(position + 5)}) for _ in range(20)]
    for cut in (None, *cuts):
        assert content(clustered, cut) == content(plain, cut)
    before = content(clustered)
    ascending = [(np.diff(segment.row_ids()) > 0).all() for segment in clustered.segments]
    assert not all(ascending), "there was something to be clustered"
    shards[0].close()
    shards[0] = clustered_shard(tmp_path / "a", keyed, "a", "n")
    assert content(shards[0].view) == before
    for shard in shards:
        shard.close()


def test_equal_values_are_adjacent_and_a_row_is_found_by_its_id(tmp_path: Path) -> None:
    shard = clustered_shard(tmp_path, False, "a")
    rows = {n: {"a": n % 7, "s": f"s{n}"} for n in range(20_000)}
    add(shard, rows, 0)
    assert seal_now(shard)
    (segment,) = shard.view.segments
    scope = IndexScope(shard.view.schema.fields, False, shard.view.streams)
    by_zones = segment.indexes("int:a")[-1].find("=", [3])
    assert by_zones is not None
    assert 20_000 / 7 <= by_zones.count <= 2 * 8_192, "zone maps leave pages out"
    for offset in (0, 9_999, 19_999):
        found = filter_by_indexes(segment, [Condition("_id", "=", (f"log/0/{offset}",))], scope)
        assert found.paths == ("births(_id)",)
        assert (found.count, found.exact) == (1, True)
        assert found.rows is not None
        assert segment.column("string:s", found.rows).to_pylist() == [f"s{offset}"]
    shard.close()


def test_check_index_passes_on_clustered_segments(tmp_path: Path) -> None:
    shard = clustered_shard(tmp_path, False, "n")
    chance = random.Random(5)
    add(shard, {n: document(chance) for n in range(300)}, 0)
    assert seal_now(shard)
    tools = fragment_tools()
    checks = check_shard(
        0, shard.view, False, CheckContext(tools, Cancellation(), lambda: False, 4, 1)
    )
    verdicts = {check.path: check.verdict for check in checks}
    assert "hash pages" in verdicts
    assert set(verdicts.values()) == {leaf_pb2.INDEX_VERDICT_EQUAL}, checks
    tools.engine.close()
    shard.close()
