"""With empty caches, searches and groupings give DuckDB's results, and read only what they need."""

import pytest
import volume
from asked_shard import calls_of
from generated_scans import Scans
from reference import same_rows
from scanned_tables import ROWS, SEAL_ROWS, counting, lowered_limits, reference, serving

from alder.v1 import leaf_pb2
from leaf.engine.duckdb_pool import Engine
from leaf.kernels import aggregation, column_codes, unique_keys

WAYS = ["", "SET memoise_partials = true; ", "", "SET code_kernels = false; "]
TAIL_ROWS = ROWS % SEAL_ROWS
KERNELS = [leaf_pb2.FRAGMENT_ENGINE_KERNELS]


@pytest.fixture(scope="module")
def truth():
    with reference() as made:
        yield made


@pytest.fixture(scope="module")
def loaded(tmp_path_factory):
    root = tmp_path_factory.mktemp("first-runs")
    with serving(root):
        pass
    with lowered_limits(), pytest.MonkeyPatch.context() as patch:
        patch.setattr("leaf.query.kernel_choice.BUILT_ROWS_MAX", ROWS // 2)
        patch.setattr(unique_keys, "GROUPS_MIN", 0)
        patch.setattr(unique_keys, "PARTITION_ROWS", 9000)
        patch.setattr(unique_keys, "TIES_MAX", 500)
        yield root


@pytest.fixture
def server(loaded):
    with serving(loaded) as connection:
        yield connection


@pytest.fixture
def work_of(server, truth):
    def run(sql):
        with counting() as work:
            rows = server.execute(sql).fetchall()
        assert same_rows(rows, truth.sql(sql).fetchall(), ordered=True)
        return work

    return run


def compare(server, truth, statements):
    for number, sql in enumerate(statements):
        way = WAYS[number % len(WAYS)]
        rows = server.execute(f"RESET ALL; SET memoise_partials = false; {way}{sql}").fetchall()
        assert same_rows(rows, truth.sql(sql).fetchall(), ordered=True), way + sql


@pytest.mark.parametrize("where", ["in pages", "in cached strings"])
def test_generated_searches_equal_duckdb(loaded, truth, where):
    with serving(loaded, **({"cache_bytes": 0} if where == "in pages" else {})) as server:
        seeds = range(volume.size(40, 1500))
        compare(server, truth, (Scans(f"{where} {seed}").search() for seed in seeds))


def test_generated_top_groups_equal_duckdb(server, truth, monkeypatch):
    calls, count = calls_of(monkeypatch, aggregation, "first_groups"), volume.size(40, 1500)
    compare(server, truth, (Scans(seed).top_of_unique_groups() for seed in range(count)))
    assert len(calls) > count / 5


@pytest.mark.parametrize(
    "condition",
    [
        "note LIKE '%abc%'",
        "note NOT LIKE '%a%b_c%'",
        "note ILIKE '%ABC%' OR contains(drifting, '77')",
        "lower(note) LIKE '%ff'",
    ],
)
def test_strings_are_decoded_only_for_a_second_search(work_of, condition, monkeypatch):
    evaluated = calls_of(monkeypatch, Engine, "map_rows")
    sql = f"SELECT count(*) FROM events WHERE {condition}"
    first, second, third = (work_of(sql).pages["note"] for _ in range(3))
    assert first == third == 0 < second
    assert not evaluated


def test_the_lengths_of_strings_are_read_from_their_pages(work_of):
    work = work_of("SELECT kind, avg(strlen(note)) FROM events GROUP BY kind ORDER BY kind")
    assert [scan.engine for scan in work.scans] == KERNELS
    assert not work.pages["note"]


def test_statements_share_the_codes_of_a_column_at_any_position(work_of, monkeypatch):
    work_of("SELECT count(DISTINCT large) FROM events")
    numbered = calls_of(monkeypatch, column_codes, "numbered_values")
    work = work_of("SELECT sum(small), count(DISTINCT large) FROM events")
    assert [scan.engine for scan in work.scans] == KERNELS
    assert not numbered


def test_a_scan_uses_the_strings_that_a_wider_one_has_cached(server, work_of, monkeypatch):
    server.execute("SET code_kernels = false")
    with monkeypatch.context() as patch:
        patch.setattr("leaf.scan.batches.BATCH_BYTES_MAX", 0)
        assert work_of("SELECT min(note), max(id) FROM events").pages["note"]
    assert not work_of("SELECT max(note) FROM events").pages["note"]


def test_a_scan_builds_only_the_strings_that_match(server, work_of):
    server.execute("SET code_kernels = false")
    work = work_of("SELECT min(note), max(drifting) FROM events WHERE note LIKE '%ab%c'")
    assert not work.pages["note"]
    assert 0 < work.values["note"] - TAIL_ROWS < ROWS / 50


def test_strings_of_scattered_rows_are_picked_from_their_pages(server, work_of):
    server.execute("SET code_kernels = false")
    sql = "SELECT min(note) FROM events WHERE small + id % 2 = 7"
    assert not work_of(sql).pages["note"]
    assert work_of(sql).pages["note"], "they are cached if they are needed again"


def test_kernels_read_later_columns_only_for_the_rows_that_are_left(work_of):
    few = "SELECT sum(price) FROM events WHERE id % 40000 < 3000 AND large % 3 = 1"
    work = work_of(few.replace("id % 40000 < 3000", "place.floor > -1 AND id % 40000 < 3000"))
    assert [scan.engine for scan in work.scans] == KERNELS
    assert max(work.pages["price"], work.pages["large"]) <= work.pages["id"] / 2


def test_the_first_groups_of_unique_keys_need_no_dictionaries(work_of):
    sql = "SELECT large, gaps, sum(price) AS n FROM events GROUP BY ALL ORDER BY n, large LIMIT 3"
    for _ in range(2):
        work = work_of(sql)
        assert [scan.engine for scan in work.scans] == KERNELS
        assert len(work.results[0].table) < 20


def test_keys_with_the_same_hash_stay_apart(work_of, monkeypatch):
    hashes = unique_keys._hashes
    monkeypatch.setattr(unique_keys, "_hashes", lambda columns: hashes([columns[0] // 2]))
    monkeypatch.setattr("leaf.query.kernel_choice.seem_unique", lambda *_: True)
    work_of(
        "SELECT id, large, sum(price) AS n FROM events GROUP BY ALL ORDER BY n DESC, id LIMIT 3"
    )
