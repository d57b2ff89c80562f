"""ORDER BY with a LIMIT reads few rows, and gives those that a sort of all rows gives."""

import math
import random
from pathlib import Path

import pytest
import volume
from kernels_model import append, documents, rows_of, sealed, with_rows
from lookup_model import Asker

from alder.v1 import leaf_pb2
from leaf.service import Leaf

LAYOUTS = {"tail": (10_000, 1), "sealed": (150, 1), "both": (300, 1), "shards": (100, 3)}
ORDERS = [
    "n",
    "n desc",
    "few desc",
    "f",
    "f desc",
    "big",
    "big desc",
    "_time desc",
    "word",
    "mixed",
]
CONDITIONS = ["", "kind = 'a'", "kind <> 'a'", "n > 990", "few = 2 and flag", "word like '%7'"]
STATEMENTS = volume.cases(100)


def statements(seed: int) -> list[str]:
    rng = random.Random(seed)
    made = []
    for _ in range(STATEMENTS):
        condition = rng.choice(CONDITIONS)
        where = f" where {condition}" if condition else ""
        limit = rng.choice([1, 7, 60, 400, 1_000])
        items = rng.choice(["*", "_id, kind", "n, f, _doc"])
        made.append(
            f"select {items} from c{where} order by {rng.choice(ORDERS)}, _id limit {limit}"
        )
    return made


@pytest.mark.slow
@pytest.mark.parametrize("keyed", [False, True], ids=["unkeyed", "keyed"])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_first_rows_are_those_of_all_in_order(
    tmp_path: Path, layout: str, keyed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    seal_rows, shards = LAYOUTS[layout]
    rows = documents(450)

    async def body(leaf: Leaf, _: object) -> None:
        asker = Asker(leaf, shards)
        if layout != "tail":
            await sealed(leaf, 1)
        if keyed:
            await append(leaf, documents(60, 2), len(rows), shards, keys_from=30)
        fewer = 0
        for sql in statements(seed=len(layout)):
            plan = asker.plan(sql)
            monkeypatch.setattr("alder_common.fragments.physical_plan.TOP_N_ROWS_MIN", math.inf)
            expected, every = await asker.read(plan, lookup=False)
            monkeypatch.setattr("alder_common.fragments.physical_plan.TOP_N_ROWS_MIN", 0)
            found, few = await asker.read(plan, lookup=False)
            assert rows_of(found) == rows_of(expected), sql
            # A segment that is not read also counts its 60 rows with recent tombstones.
            assert 0 <= total(few) - total(every) <= 60 * keyed
            fewer += scanned(few) < scanned(every)
        assert fewer > STATEMENTS / 20

    with_rows(
        tmp_path, [rows[:300], rows[300:]], body, seal_rows=seal_rows, shards=shards, keyed=keyed
    )


def total(scans: list[leaf_pb2.ShardScan]) -> int:
    return sum(scan.rows_total for scan in scans)


def scanned(scans: list[leaf_pb2.ShardScan]) -> int:
    return sum(scan.rows_scanned for scan in scans)


def test_only_the_first_rows_are_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("alder_common.fragments.physical_plan.TOP_N_ROWS_MIN", 0)
    rows = [{"n": number, "few": 1} for number in range(400)]

    async def body(leaf: Leaf, _: object) -> None:
        await sealed(leaf, 1)
        asker = Asker(leaf, 1)
        plan = asker.plan("select n, few, _doc from c order by n desc limit 5")
        found, scans = await asker.read(plan, lookup=False)
        assert found.column(0).to_pylist() == [399, 398, 397, 396, 395]
        assert scanned(scans) == 5
        assert [path for scan in scans for path in scan.access_paths] == ["order(n)"]
        _, scans = await asker.read(
            asker.plan("select * from c order by few limit 7"), lookup=False
        )
        assert scanned(scans) == 7, "rows with equal values are as good as each other"

    with_rows(tmp_path, [rows], body, seal_rows=100)
