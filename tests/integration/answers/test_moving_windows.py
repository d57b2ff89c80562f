"""Windows that move over awkward data give the same results as with the reuse of partials off."""

import random
import statistics
from datetime import UTC, datetime, timedelta
from itertools import count, islice

import pytest
import volume
from listening_server import listening
from reference import same_rows
from waiting import eventually

from aggregator.planning import preaggregation
from alder.catalog.model import CollectionSettings
from alder_server.serve.standalone import StandaloneSettings
from leaf.kernels import aggregation
from leaf.query import lookup, operators
from leaf.query.shard_read import ShardAtCut
from leaf.settings import LeafSettings
from leaf.windows import cutting

EVENTS, CELL_ROWS = 2400, 16
NUMBERS = count()
ZONES = ("UTC", "Europe/Berlin", "Asia/Kolkata")
ROLLUP = "SELECT date_trunc('minute', _time) AS m, kind, sum(n) AS s FROM {} GROUP BY ALL"
PANELS = (
    "SELECT kind, count(*), sum(n) FROM {} WHERE {window} GROUP BY kind",
    "SELECT date_trunc('hour', _time), avg(n), min(f), max(n) FROM {} WHERE {window} GROUP BY 1",
    "SELECT count(DISTINCT word) FROM {} WHERE {window}",
    "SELECT kind, count(DISTINCT word), sum(f) FROM {} WHERE {window} AND n > 0 GROUP BY kind",
    "SELECT word, count(*) AS c FROM {} WHERE {window} GROUP BY word ORDER BY c DESC, word LIMIT 3",
    "SELECT kind, median(n), quantile_disc(n, 0.9) FROM {} WHERE {window} GROUP BY kind",
    "SELECT team, sum(n), count(*) FROM (SELECT kind, n FROM {} WHERE {window}) "
    "LEFT JOIN teams USING (kind) GROUP BY team",
    "SELECT kind, max(word), sum(f::DECIMAL(9, 3)), approx_count_distinct(word) FROM {} "
    "WHERE {window} GROUP BY kind",
    "SELECT word, sum(f::DECIMAL(9, 3)) AS s, avg(n * 0.25) FROM {} WHERE {window} GROUP BY word "
    "ORDER BY s + count(*) DESC, word LIMIT 4",
    "SELECT _time >= '{recent}', count(*) FILTER (_time BETWEEN '{before}' AND '{recent}'), "
    "sum(CASE WHEN _time > '{before}' THEN n END), max(f) FILTER (_time < '{recent}' OR n = 1) "
    "FROM {} WHERE {window} GROUP BY 1",
    "SELECT tag, count(*) FROM {}, unnest(tags) u(tag) WHERE {window} GROUP BY tag",
    "SELECT floor(epoch(_time) / 300) * 300, n / 2, count(*) FROM {} WHERE {window} GROUP BY ALL",
    "SELECT floor(epoch(_time) / 300) * 300, sum(n) AS s FROM {} WHERE {window} GROUP BY 1 "
    "ORDER BY s DESC, 1 LIMIT 3",
    "SELECT kind, sum(f::DECIMAL(9, 3)), count(*) FROM {} WHERE {window} GROUP BY kind",
    "SELECT count(*) FILTER (_partition = 0), max(_offset) FROM {} "
    "WHERE {window} AND word LIKE '%1%'",
)
WINDOWS = (
    "_time > TIMESTAMPTZ '{low}'",
    "_time BETWEEN '{low}' AND '{high}'",
    "text >= TIMESTAMPTZ '{low}' AND text < TIMESTAMPTZ '{high}'",
    "text::TIMESTAMP > TIMESTAMP '{low:%F %T}' - INTERVAL 1 MINUTE",
    "epoch >= {low_s} AND epoch <= {high_s}",
    "to_timestamp(epoch) > TIMESTAMPTZ '{high}' - INTERVAL 20 MINUTES",
    "text > '{low:%FT%T}Z' AND text <= '{high:%FT%T}.5'",
    "iso >= '{low:%FT%T}.25Z' AND iso < '{high:%FT%T}Z'",
    "iso > '{low:%FT%T}.250Z' AND iso <= '{high:%FT%T}.500Z'",
    "extract(epoch FROM _time) BETWEEN {low_s} AND {high_s}",
    "epoch + f / 512 > {low_s} AND epoch // 1 < {high_s}",
    "_time >= '{low}' AND epoch < {high_s}",
)


class Events:
    """A keyed collection with an event for each second. Its oldest rows expire meanwhile."""

    def __init__(self, admin, seed, shards=1, odd=0.02, retention_s=None):
        self.admin, self.name, self.odd = admin, f"w{next(NUMBERS)}", odd
        self.chance, self.last = random.Random(seed), 0
        self.begin = datetime.now(UTC).replace(microsecond=0) - timedelta(seconds=EVENTS)
        settings = CollectionSettings(retain_us=(retention_s or 0) * 10**6)
        admin.create_collection(
            self.name, key_path="id", time_path="t", shards=shards, settings=settings
        )
        for _ in range(4):
            self.add(EVENTS // 4)
            eventually(lambda: not any(one.tail_rows for one in self.shards()), "a seal")

    def shards(self):
        return self.admin.status().shards(self.name)

    def event(self, key):
        chance, second = self.chance, key

        def some(value):
            return None if chance.random() < self.odd else value

        if chance.random() < self.odd:
            second += chance.randint(-3000, 600)
        moment = self.begin + timedelta(seconds=second)
        return {
            "id": key,
            "t": moment.isoformat(),
            "text": some(f"{moment:%FT%T}{chance.choice(['', '.25', '.75'])}Z"),
            "iso": some(f"{moment:%FT%T}.{chance.randrange(4) * 250:03}Z"),
            "epoch": some(int(moment.timestamp())),
            "kind": some(chance.choice("abc")),
            "word": some(f"w{chance.randrange(300)}"),
            "n": some(chance.randrange(-3, 9)),
            "f": some(chance.randrange(4000) / 8 + 0.125),
            "tags": chance.sample("xyz", chance.randrange(1, 3)),
        }

    def write(self, keys):
        positions = self.admin.append(self.name, [*map(self.event, keys)])
        self.run("SELECT count(*) FROM {}", min_positions=positions)

    def add(self, events):
        self.write(range(self.last, self.last + events))
        self.last += events

    def window(self, form, length_s):
        high = self.begin + timedelta(seconds=self.last - 3)
        low = high - timedelta(seconds=length_s)
        seconds = {"low_s": int(low.timestamp()), "high_s": int(high.timestamp())}
        return form.format(low=low, high=high, **seconds)

    def sql(self, panel, form, length_s):
        for name, ago_s in (("{recent}", 300), ("{before}", 600)):
            panel = panel.replace(name, str(self.begin + timedelta(seconds=self.last - ago_s)))
        return panel.replace("{window}", self.window(form, length_s))

    def run(self, sql, **options):
        return self.admin.execute(sql.replace("{}", self.name), **options)

    def check(self, sql):
        """Returns the statistics of the run with reuse."""
        cursor = self.run(sql)
        found, scanned = cursor.fetchall(), cursor.trailer.collections[0]
        self.run("SET memoise_partials = false")
        expected = self.run(sql, as_of=cursor.positions).fetchall()  # Rows expire meanwhile.
        self.run("SET memoise_partials = true")
        assert same_rows(found, expected, ordered=False), (sql, found, expected)
        return scanned

    def accelerate(self):
        self.run(f"CREATE VIEW {{}}_minutes AS {ROLLUP}")
        self.run("ALTER VIEW {}_minutes SET (accelerate = true)")
        eventually(lambda: all(row[4] == row[5] for row in self.run("SHOW VIEWS")), "rollups")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    leaf = LeafSettings(seal_rows=200, merge_factor=3, accelerate_every_s=0.2)
    root, settings = tmp_path_factory.mktemp("windows"), StandaloneSettings(leaf=leaf)
    with listening(root, postgres=False, http=False, leaves=2, settings=settings) as one:
        with one.connect() as admin:
            admin.execute(
                "CREATE TABLE teams AS FROM (VALUES ('a', 1), ('a', 2), ('b', 1)) t(kind, team)"
            )
        yield one


@pytest.fixture
def admin(server, monkeypatch):
    monkeypatch.setattr(cutting, "CELL_ROWS", CELL_ROWS)
    monkeypatch.setattr(preaggregation, "LARGE_ROWS", 100)
    monkeypatch.setattr(lookup, "_WINDOW_ROWS_MAX", 0)
    monkeypatch.setattr(aggregation, "_SEPARATE_MIN", 8)
    monkeypatch.setattr(aggregation, "_RANKED_MIN", 8)
    with server.connect() as connection:
        yield connection


@pytest.mark.parametrize("seed", range(volume.size(2, 12)))
def test_generated_windows_give_the_results_without_reuse(admin, seed):
    retention_s = EVENTS - 2 if seed % 4 in {1, 2} else None
    events = Events(admin, seed, 1 + seed % 2, [0.02, 0.02, 0.3][seed % 3], retention_s)
    chance, hits = events.chance, 0
    if seed % 4 < 2:
        events.accelerate()
    panels = [
        (
            sql,
            WINDOWS[(at + seed) % len(WINDOWS)],
            chance.choice([60, 900, 2420]),
            chance.choice(ZONES),
        )
        for at, sql in enumerate(PANELS)
    ]
    panels.append((PANELS[9], WINDOWS[seed % 2], 900, chance.choice(ZONES)))
    for _ in range(volume.size(9, 30)):
        events.add(chance.choice([1, 4, 12, 12, 220]))
        if chance.random() < 0.5:
            events.write(chance.sample(range(events.last), 12))
        if chance.random() < 0.3:
            events.run(f"DELETE FROM {{}} WHERE id % 211 = {chance.randrange(211)}")
        for sql, form, length_s, zone in panels:
            admin.execute(f"SET TimeZone = '{zone}'")
            hits += events.check(events.sql(sql, form, length_s)).partials_hits
    assert hits > len(panels)


@pytest.mark.parametrize("form", WINDOWS[:-2])
def test_a_refresh_reads_few_rows_whatever_the_form_of_its_window(admin, form):
    events, read = Events(admin, 0, odd=0.005), []
    admin.execute("SET TimeZone = 'Europe/Berlin'" if "::" not in form else "SELECT 1")
    for _ in range(9):  # The first runs read all rows, and so do those after a merge.
        events.add(1)
        panels = (events.sql(PANELS[at], form, 2000) for at in (0, 5, 6))
        read.append(max(events.check(sql).rows_scanned for sql in panels))
    assert sorted(read)[2] < 4 * CELL_ROWS, read


def test_a_comparison_of_periods_reads_their_edges(admin):
    events, read = Events(admin, 0, odd=0.005), []
    for _ in range(10):
        events.add(1)
        read.append(events.check(events.sql(PANELS[9], WINDOWS[0], 2000)).rows_scanned)
    assert sorted(read)[1] < 8 * CELL_ROWS, read


def test_deleted_rows_are_subtracted_in_a_collection_without_a_key(admin):
    admin.execute(
        "CREATE TABLE plain AS SELECT n, n % 900 AS v, n * 0.25 AS m FROM range(3000) t(n)"
    )
    eventually(lambda: not any(one.tail_rows for one in admin.status().shards("plain")), "a seal")
    for sql in (
        "SELECT floor(n / 500), sum(m) FROM plain GROUP BY 1",
        "SELECT count(DISTINCT v) FROM plain",
    ):
        for _ in range(4):
            admin.execute(sql).fetchall()
            admin.execute("DELETE FROM plain WHERE v = (SELECT min(v) FROM plain)")
            found = (cursor := admin.execute(sql)).fetchall()
            assert same_rows(
                found, admin.execute(sql, plan_class="gather").fetchall(), ordered=False
            )
        assert cursor.trailer.collections[0].rows_scanned <= 4


def test_a_rollup_serves_a_moving_window_from_memory(admin, monkeypatch):
    monkeypatch.setattr(operators, "GROUPS_FEW", 1 << 30)
    events = Events(admin, 0)
    events.accelerate()
    runs = []
    for _ in range(9):
        events.add(1)
        runs.append(events.check(events.sql(PANELS[0], WINDOWS[1], 2000)))
    assert all("stored" in one.engines for one in runs)
    assert sum(one.partials_hits > 0 and one.rows_scanned < 4 * CELL_ROWS for one in runs) >= 3


@pytest.mark.parametrize("time", ["_time", "_log_time"])
def test_a_subscription_with_now_reads_the_edges(admin, monkeypatch, time):
    """Alerts are evaluated in the same way."""
    events, read, scan = Events(admin, 0, odd=0.005), [], ShardAtCut.scan
    sql = f"SELECT sum(id) FROM {events.name} WHERE {time} > now() - INTERVAL 30 MINUTES"

    def noting(shard, operators=()):
        if "id" in shard.reader.fields:
            read.append(shard.rows_scanned)
        return scan(shard, operators)

    monkeypatch.setattr(ShardAtCut, "scan", noting)
    with admin.subscribe(sql) as subscription:
        for _ in islice(subscription, 8):
            events.add(1)
    assert max(read) > 1000
    assert statistics.median(read) < 4 * CELL_ROWS, read


def test_the_histogram_of_a_search_reads_the_edges(admin):
    events, read = Events(admin, 0, odd=0.005), []
    panel = (
        "SELECT time_bucket(INTERVAL '1 minute', _time) AS time, kind, count(*) AS events FROM {} "
        "WHERE search('-kind:=a w1*') AND {window} GROUP BY 1, 2 ORDER BY 1"
    )
    for _ in range(9):
        events.add(1)
        read.append(events.check(events.sql(panel, WINDOWS[1], 2000)).rows_scanned)
    assert sorted(read)[2] < 4 * CELL_ROWS, read
