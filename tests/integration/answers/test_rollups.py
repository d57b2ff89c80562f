"""Queries give the same results with and without rollups, while rows are replaced and deleted."""

import random
import re
from itertools import count, cycle
from unittest.mock import Mock

import pytest
import rollup_queries as generated
import volume
from listening_server import listening
from reference import same_rows
from waiting import eventually

from alder.catalog.model import CollectionSettings
from alder.common_errors import over_limit
from alder_server.serve.standalone import StandaloneSettings
from leaf.calls import result_cache
from leaf.node import view_partials
from leaf.query import operators, rollup_choice
from leaf.query.rollup_read import RollupRead
from leaf.settings import LeafSettings

EVENTS, BATCH = 1800, 600
NUMBERS = count()


class Events:
    """A keyed collection with accelerated views. With two shards, it is on two leaves."""

    def __init__(self, admin, shards=1, views=generated.VIEWS, seed=0):
        self.admin, self.name, self.chance = admin, f"e{next(NUMBERS)}", random.Random(seed)
        history = CollectionSettings(history_us=3600 * 10**6)
        admin.create_collection(
            self.name,
            key_path="id",
            time_path="t",
            shards=shards,
            log_partitions=1,
            settings=history,
        )
        for begin in range(0, EVENTS, BATCH):
            self.write(range(begin, begin + BATCH))
            eventually(lambda: not any(one.tail_rows for one in self.shards()), "a seal")
        for view, sql in views.items():
            self.rows(f"CREATE VIEW {{}}_{view} AS {sql}")
            self.rows(f"ALTER VIEW {{}}_{view} SET (accelerate = true)")
        eventually(lambda: all(row[4] == row[5] for row in self.rows("SHOW VIEWS")), "rollups")

    def shards(self):
        return self.admin.status().shards(self.name)

    def write(self, keys):
        events = [
            generated.event(self.chance, key, key * generated.MINUTES // EVENTS) for key in keys
        ]
        self.rows("SELECT count(*) FROM {}", min_positions=self.admin.append(self.name, events))

    def change(self):
        """Replaces, updates and deletes some rows of every segment, and all rows of some hours."""
        self.write(self.chance.sample(range(EVENTS + 50), 40))
        self.rows(f"UPDATE {{}} SET n = 7, kind = 'b' WHERE id % 97 = {self.chance.randrange(97)}")
        some = self.chance.randrange(40)
        self.rows(f"DELETE FROM {{}} WHERE id % 41 = {some} OR id // 45 = {some}")

    def rows(self, sql, **options):
        return self.admin.execute(sql.replace("{}", self.name), **options).fetchall()

    def report(self, sql):
        return "\n".join(line for (line,) in self.rows(sql))

    def is_served(self, sql):
        """Compares the result with that over raw rows. True if a rollup was used."""
        cursor = self.admin.execute(sql.replace("{}", self.name))
        found, expected = cursor.fetchall(), self.rows(sql, plan_class="gather")
        assert same_rows(found, expected, ordered=False), (sql, found, expected)
        return "stored" in cursor.trailer.collections[0].engines

    def rows_read(self, sql):
        report = self.report(f"EXPLAIN ANALYZE {sql}")
        pruned = re.findall(r"(\d+) of (\d+) segments? pruned", report)
        is_excluded = pruned and all(count == total for count, total in pruned)
        assert self.is_served(sql) or is_excluded, report
        return sum(map(int, re.findall(r"(\d+) read;", report)))


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    leaf = LeafSettings(seal_rows=200, merge_factor=0, accelerate_every_s=0.2)
    root, settings = tmp_path_factory.mktemp("rollups"), StandaloneSettings(leaf=leaf)
    with listening(root, auth=True, postgres=False, http=False, leaves=2, settings=settings) as one:
        yield one


@pytest.fixture(scope="module")
def unchanged(server):
    with server.connect() as admin:
        yield Events(admin)


@pytest.fixture
def admin(server, monkeypatch):
    """A connection, while outdated rollups are not rebuilt."""
    monkeypatch.setattr(view_partials, "REBUILD_S_MAX", 0)
    with server.connect() as connection:
        yield connection


@pytest.mark.parametrize("seed", range(volume.size(2, 12)))
def test_generated_queries_under_updates_and_deletes(admin, monkeypatch, seed):
    events = Events(admin, shards=1 + seed % 2, seed=seed)
    chance = events.chance
    for turn in range(4):
        if turn:
            events.change()
        # In one turn, rebuilds run beside the queries.
        monkeypatch.setattr(view_partials, "REBUILD_S_MAX", int(turn == 2))
        served = []
        for _ in range(volume.size(20, 120)):
            admin.execute(f"SET TimeZone = '{chance.choice(generated.ZONES)}'")
            past = f"{{}} AS OF POSITION 'log/0:{EVENTS + chance.randint(-200, 40 * turn)}'"
            served.append(
                events.is_served(generated.query(chance, chance.choice(["{}", "{}", past])))
            )
        assert sum(served) >= len(served) / 3
        assert events.is_served("SELECT tenant, count(*), sum(n) FROM {} GROUP BY tenant")


@pytest.mark.smoke
def test_derived_queries_read_no_rows(unchanged):
    calls = ", ".join(generated.SUBTRACTED + generated.RECOMPUTED)
    for sql in (
        f"SELECT _time::DATE, kind, {calls} FROM {{}} WHERE _time >= '2025-10-25' GROUP BY ALL",
        f"SELECT {calls} FROM {{}} WHERE kind = 'absent'",
        f"SELECT {calls} FROM {{}} WHERE _time < '2000-01-01'",
        "SELECT upper(word), sum(n) FROM {} WHERE status = 500 GROUP BY 1",
        "SELECT status, count(DISTINCT kind) FROM {} GROUP BY 1",
        "SELECT DISTINCT kind FROM {}",
        "SELECT h, s FROM {}_totals, (SELECT h FROM {}_hourly WHERE kind = 'a')",
    ):
        assert unchanged.rows_read(sql) == 0, sql


@pytest.mark.smoke
def test_only_the_rows_of_a_split_bucket_are_read(unchanged):
    [(rows,)] = unchanged.rows(
        "SELECT count(*) FROM {} WHERE date_trunc('hour', _time) = '2025-10-25 07:00'"
    )
    assert unchanged.rows_read("SELECT sum(n) FROM {} WHERE _time > '2025-10-25 07:20:00'") == rows


def test_local_days_follow_from_hours_in_utc(admin):
    views = {
        **generated.VIEWS,
        "cast": "SELECT t::TIMESTAMPTZ::DATE AS d, max(f) FROM {} GROUP BY 1",
    }
    views["epoch"] = "SELECT hour(to_timestamp(status)) AS h, max(n) FROM {} GROUP BY 1"
    events, sql = Events(admin, views=views), "SELECT _time::DATE, sum(n) FROM {} GROUP BY 1"
    admin.execute("SET TimeZone = 'Europe/Berlin'")
    assert events.rows_read(sql) == 0
    assert not events.is_served(views["cast"])
    assert not events.is_served(views["epoch"])
    admin.execute("SET TimeZone = 'Asia/Kolkata'")
    assert 0 < events.rows_read(sql) < EVENTS / 20


@pytest.mark.parametrize(
    ("sql", "reason"),
    [
        ("SELECT upper(word), avg(n) FROM {} GROUP BY 1", "lacks a condition of the view"),
        ("SELECT sum(n) FROM {} WHERE n > 0", "does not follow from the view's keys"),
        ("SELECT minute(_time), sum(n) FROM {} GROUP BY 1", "splits most"),
        ("SELECT median(n) FROM {}", "lacks the query's median"),
    ],
)
def test_other_queries_read_the_rows(unchanged, sql, reason):
    assert "stored partials" not in unchanged.report(f"EXPLAIN {sql}")
    assert re.search(
        f"stored partials skipped: .*{reason}", unchanged.report(f"EXPLAIN ANALYZE {sql}")
    )
    assert not unchanged.is_served(sql)


def test_any_quantile_follows_from_the_stored_digests(unchanged):
    sql = "SELECT {}(f, [0.1, 0.5, 0.99]) FROM {{}} GROUP BY kind ORDER BY kind"
    assert "_hourly serves" in unchanged.report(f"EXPLAIN ANALYZE {sql.format('approx_quantile')}")
    found, exact = (unchanged.rows(sql.format(one)) for one in ("approx_quantile", "quantile_cont"))
    assert [row[0] for row in found] == [pytest.approx(row[0], abs=15) for row in exact]


@pytest.mark.smoke
def test_deleted_rows_are_subtracted_or_the_rollup_is_rebuilt(admin, monkeypatch):
    events = Events(admin, views={"hourly": generated.VIEWS["hourly"]})
    events.rows("DELETE FROM {} WHERE id < 30 OR (id < 300 AND id % 10 = 0)")
    sql = "SELECT date_trunc('hour', _time), kind, %s FROM {} GROUP BY ALL"
    assert events.rows_read(sql % ", ".join(generated.SUBTRACTED)) == 57
    assert events.rows_read(sql % "min(n)") == events.rows_read(sql % "sum(f)") == BATCH - 57
    monkeypatch.undo()
    eventually(lambda: "3 of 3" in events.report(f"EXPLAIN {sql % 'max(word)'}"), "a rebuild")
    assert events.rows_read(sql % "max(word)") == 0
    assert events.rows_read(f"{sql % 'max(word)'} AS OF POSITION 'log/0:{EVENTS}'") == 57


def test_a_difference_between_cuts_ignores_rollups(admin):
    events = Events(admin)
    events.change()
    sql, cuts = "SELECT kind, count(*), sum(n) FROM {} GROUP BY 1", (700, EVENTS + 50)
    begin, end = (f"POSITION 'log/0:{one}'" for one in cuts)
    old, new = (set(events.rows(f"{sql} AS OF {one}", plan_class="gather")) for one in (begin, end))
    changes = events.rows(f"DIFF ({sql}) BETWEEN {begin} AND {end.removeprefix('POSITION ')}")
    assert {row[:3] for row in changes} == old ^ new


def test_equal_float_keys_are_not_taken_for_the_same_value(admin):
    events = Events(admin, views={"zero": "SELECT n * 0e0 AS z, count(*) FROM {} GROUP BY 1"})
    assert events.is_served("SELECT count(*) FROM {} WHERE n * 0e0 < 1")
    assert not events.is_served("SELECT signbit(n * 0e0), count(*) FROM {} GROUP BY 1")


def test_deleted_values_leave_no_trace(admin):
    events = Events(admin)
    events.rows(
        "DELETE FROM {} WHERE status = 500 OR (status = 404 AND n IS NOT NULL AND kind = 'a')"
    )
    # The cast would fail for the deleted status.
    sql = (
        "SELECT status, sum(n) FROM {} WHERE (status - 300)::TINYINT > 0 AND kind = 'a' GROUP BY 1"
    )
    assert events.is_served(sql)
    assert events.rows(sql) == [(404, None)]


def test_a_query_that_fails_over_the_groups_reads_the_rows(unchanged, monkeypatch):
    monkeypatch.setattr(RollupRead, "_run", Mock(side_effect=over_limit("no memory")))
    assert not unchanged.is_served("SELECT status + 3, sum(n) FROM {} GROUP BY 1")


def test_states_and_keys_of_other_types(admin):
    calls = (
        "median(n)", "arg_max(word, id)", "bool_or(n > 2)", "bit_xor(id)", "round(corr(n, f), 6)",
        "sum(n::SMALLINT)", "avg(n::SMALLINT)", "avg(n::INTEGER)", "avg(_time)",
        "count_if(n > 1)", "max(_time::TIME)", "min([n, id])", "sum(n::HUGEINT)",
    )  # fmt: skip
    keys = (
        "[kind]",
        "status::DECIMAL(6, 1)",
        "to_json(kind)",
        "status::HUGEINT",
        "to_days(status)",
    )
    named = ", ".join(f"{one} AS c{at}" for at, one in enumerate(keys + calls))
    views = {
        "all": f"SELECT date_trunc('hour', _time) AS h, {named} FROM {{}} GROUP BY ALL",
        "lists": "SELECT _time::DATE AS d, list(n ORDER BY n) AS l FROM {} GROUP BY 1",
        "distinct": "SELECT count(DISTINCT kind) AS k, count(DISTINCT word) AS w FROM {}",
    }
    events = Events(admin, shards=2, views=views)
    for view in views:
        assert events.is_served(f"FROM {{}}_{view}"), view
    queries = [
        f"SELECT {key}, {call} FROM {{}} GROUP BY 1" for key, call in zip(cycle(keys), calls)
    ]
    assert [sql for sql in queries if not events.is_served(sql)] == []
    events.change()
    assert [one for one, sql in zip(calls, queries, strict=True) if events.is_served(sql)] == [
        *calls[5:8]
    ]


def test_a_field_that_changes_its_type_is_not_read_from_the_old_groups(admin):
    events = Events(admin)
    admin.execute(
        f"INSERT INTO {events.name} (id, t, n) VALUES (-1, '2025-10-25T00:00:00Z', 0.5e0)"
    )
    sql = "SELECT kind, sum(n), avg(n) FROM {} GROUP BY 1"
    events.is_served(sql)
    eventually(lambda: all(row[4] == row[5] for row in events.rows("SHOW VIEWS")), "rollups")
    assert events.is_served(sql.replace("kind", "status"))


def test_a_rollup_with_few_rows_per_group_is_not_used(unchanged, monkeypatch):
    monkeypatch.setattr(rollup_choice, "GROUPS_FEW", 10)
    assert not unchanged.is_served("SELECT status + 1, sum(n) FROM {} GROUP BY 1")


def test_a_repeated_query_with_many_groups_moves_to_the_kernels(unchanged, monkeypatch):
    monkeypatch.setattr(operators, "GROUPS_FEW", 2)
    monkeypatch.setattr(result_cache, "SMALL_BYTES", 0)
    sql = "SELECT status + 2, sum(n) FROM {} GROUP BY 1"
    assert unchanged.is_served(sql)
    eventually(lambda: not unchanged.is_served(sql), "cached partials")


def test_explain_names_the_smallest_view_to_those_who_may_see_it(server, unchanged):
    name = unchanged.name
    unchanged.admin.access.grant("events_only", ["query"], on=name)
    token = unchanged.admin.access.create_token("ann", roles=["events_only"]).secret
    for explain in ("EXPLAIN", "EXPLAIN ANALYZE"):
        sql = f"{explain} SELECT avg(n) FROM {name}"
        assert f"the view {name}_totals serves 3 of 3 segments" in unchanged.report(sql)
        with server.connect(token=token) as ann:
            report = str(ann.execute(sql).fetchall())
        assert "a hidden view serves" in report
        assert "totals" not in report
