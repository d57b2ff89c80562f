"""Views whose totals outlive their rows give the results of a plain view over all the rows."""

import itertools
import json
import random
import time
from datetime import timedelta
from decimal import Decimal

import pytest
from simulated_time import timed_server
from waiting import eventually

from alder.errors import AlderError, Reason

pytestmark = pytest.mark.slow
NUMBERS = itertools.count()
DAILY = (
    "SELECT _time::DATE AS day, customer, sum(units) AS units, count(*) AS n FROM {} GROUP BY ALL"
)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    settings = {"seal_rows": 40, "seal_age_s": 0.3, "merge_rest_s": 0.2}
    server = timed_server(tmp_path_factory.mktemp("totals"), settings, leaves=2, days_ago=9_000)
    with server.deployment.running():
        yield server


class Usage:
    """A collection with a retention of 30 days, and a twin that keeps all rows."""

    def __init__(self, server, connection):
        self.server, self.connection = server, connection
        self.name = f"usage{next(NUMBERS)}"
        self.twin, self.view = f"{self.name}_twin", f"{self.name}_view"

    def create(self, options=""):
        common = f"time = 'ts', shards = 2{options}"
        self.sql(f"CREATE TABLE {self.name} WITH ({common}, retain = '30 days', history = '1 day')")
        self.sql(f"CREATE TABLE {self.twin} WITH ({common})")
        return self

    def keep(self, query, head="CREATE MATERIALIZED VIEW", retain=" WITH (retain = '7 years')"):
        self.sql(f"{head} {self.view}{retain} AS {query.format(self.name)}")

    def sql(self, sql, **options):
        return self.connection.execute(sql, **options).fetchall()

    def event(self, days_ago, **fields):
        return {"ts": self.server.now - timedelta(days_ago), "customer": "ann", "units": 1} | fields

    def append(self, rows, to_twin=True):
        for name in (self.name, self.twin)[: 1 + to_twin]:
            self.sql(
                f"SELECT 1 FROM {name} LIMIT 1", min_positions=self.connection.append(name, rows)
            )

    def pass_days(self, days):
        self.server.pass_time(days=days)
        self.server.wait_for_clock(self.connection, self.name)

    def fold_all(self):
        """Lets time pass until no row is stored."""
        begun_s, jumps = time.monotonic(), 0

        def is_empty():
            nonlocal jumps
            # A jump ends the history of a fold that is under way, so the pauses grow.
            if time.monotonic() - begun_s >= jumps**2 / 8:
                self.pass_days(16)
                jumps += 1
            return not any(one.rows_stored for one in self.connection.status().shards(self.name))

        eventually(is_empty, "the removal of all rows")

    def check(self, query, view=None):
        kept = self.connection.execute(f"SELECT * FROM {view or self.view}")
        plain = self.connection.execute(query.format(self.twin))
        assert kept.description == plain.description
        rows = sorted(plain.fetchall(), key=repr)  # ORDER BY leaves 1 and '1' in any order.
        assert repr(sorted(kept.fetchall(), key=repr)) == repr(rows)
        return rows

    def uncounted(self):
        return next(row[-1] for row in self.sql("SHOW VIEWS") if row[0] == self.view)


@pytest.fixture
def usage(server):
    with server.deployment.connect() as connection:
        usage = Usage(server, connection)
        yield usage
        for name in (usage.name, usage.twin):
            connection.execute(f"DROP TABLE IF EXISTS {name} CASCADE")


QUERIES = [
    DAILY,
    """SELECT count(*), sum(price::DECIMAL(9, 2)), sum(units) AS units, avg(units), min(note),
              max(ts), count(note) FROM {} WHERE units > 0""",
    "SELECT customer, count(DISTINCT note), sum(DISTINCT units), bool_or(paid) FROM {} GROUP BY 1",
    """SELECT upper(customer) AS customer, count_if(paid) AS paid_events,
              sum(price::DECIMAL(9, 2) * units) FILTER (paid) + 1 AS due,
              count(DISTINCT units) FILTER (paid) AS kinds
       FROM {} WHERE units > 1 GROUP BY customer HAVING count(*) > 2""",
    """SELECT date_trunc('month', ts) AS month, plan.name, sum(ratio) AS ratio,
              rank() OVER (ORDER BY count(*)) AS place FROM {} GROUP BY month, plan.name""",
    "SELECT customer, paid, sum(units), grouping(paid) FROM {} GROUP BY ROLLUP (customer, paid)",
    "SELECT (units - 1) / units * 0 AS odd, sum((ratio - 1) / (ratio - 1)) AS s FROM {} GROUP BY 1",
    "SELECT mixed, tags, max(units) AS most FROM {} GROUP BY ALL",
    "SELECT customer AS who, sum(huge) AS n FROM {} AS u GROUP BY who ORDER BY n DESC LIMIT 2",
    """SELECT units::TINYINT AS u, ratio::REAL AS r, ts::TIME > '12:00' AS late,
              md5(note)::UUID AS id FROM {} GROUP BY ALL""",
]


def generated_events(usage, chance, count):
    return [
        usage.event(
            chance.uniform(0, 80),
            customer=chance.choice(["ann", "Ann", "bob", None, "", "o'hara"]),
            units=chance.randrange(5),
            price=Decimal(chance.randrange(1_000)) / 100,
            ratio=chance.randrange(8) / 4,
            huge=chance.randrange(1 << 62, 1 << 63),
            paid=chance.choice([True, False, None]),
            note=chance.choice(["a", "b", "2026-01-01", None]),
            plan={"name": chance.choice(["free", "pro"])},
            mixed=chance.choice([1, "1", 2.5, True, None, "x"]),
            tags=chance.choice([["a"], ["a", "b"], [], None]),
        )
        for _ in range(count)
    ]


def test_the_totals_equal_a_plain_view_while_rows_are_folded(usage):
    usage.create()
    views = {f"{usage.view}{number}": query for number, query in enumerate(QUERIES)}
    for view, query in views.items():
        sql = query.format(usage.name)
        usage.sql(f"CREATE MATERIALIZED VIEW {view} WITH (retain = 'forever') AS {sql}")
    chance = random.Random(5)
    for _ in range(3):
        usage.append(generated_events(usage, chance, 160))
        for view, query in views.items():
            assert usage.check(query, view)
        usage.pass_days(20)
    usage.fold_all()
    assert usage.sql(f"SELECT count(*) FROM {usage.name}") == [(0,)]
    for view, query in views.items():
        assert usage.check(query, view)


def test_a_field_may_get_wider_types_after_a_fold(usage):
    query = "SELECT customer, sum(units) AS units FROM {} GROUP BY ALL"
    usage.create().keep(query)
    for customer, units in (7, 1), (7, 0.5), ("7", 2), (7, 3):
        usage.append([usage.event(1, customer=customer, units=units)] * 40)
        usage.check(query)
        usage.fold_all()
        usage.check(query)


def test_a_folded_key_never_counts_again(usage):
    usage.create(", key = 'id', partitions = 2").keep(DAILY)
    events = [usage.event(number % 9, id=number) for number in range(120)]
    usage.append(events)
    usage.sql(f"DELETE FROM {usage.name} WHERE id = 0")
    usage.sql(f"DELETE FROM {usage.twin} WHERE id = 0")
    usage.append([events[1] | {"units": 50}, usage.event(2, id=2, customer="bob")])
    usage.fold_all()
    before = usage.check(DAILY)
    corrections = [events[3] | {"units": 9}, usage.event(0, id=4), {"id": 5, "__deleted": True}]
    for _ in range(3):
        usage.append([*events[6:], *corrections, usage.event(0, id=5)], to_twin=False)
        assert usage.check(DAILY) == before
        usage.pass_days(12)
    assert usage.uncounted() == 3 * (114 + 4)
    usage.append([usage.event(300, id="late"), usage.event(300, id="late", units=7)])
    assert len(usage.check(DAILY)) == len(before) + 1


def test_files_count_until_the_first_fold_and_their_compaction_never_does(usage, tmp_path):
    def write(name, rows):
        lines = (json.dumps(row, default=str) + "\n" for row in rows)
        (tmp_path / "new").write_text("".join(lines))
        (tmp_path / "new").replace(tmp_path / name)

    query = "SELECT customer, count(*) AS n FROM {} GROUP BY ALL"
    options = f"time = 'ts', retain = '30 days', source = 'file://{tmp_path}/*.jsonl'"
    usage.sql(f"CREATE TABLE {usage.name} WITH ({options})")
    usage.keep(query)
    rows = [usage.event(100 + number) for number in range(80)]
    write("a.jsonl", rows)
    eventually(lambda: usage.sql(f"FROM {usage.view}") == [("ann", 80)], "the archive")
    usage.fold_all()
    write("b.jsonl", [*rows, usage.event(0, customer="bob")])
    eventually(lambda: len(usage.sql(f"FROM {usage.view}")) == 2, "the second file")
    assert usage.sql(f"FROM {usage.view} ORDER BY 1") == [("ann", 80), ("bob", 1)]
    assert usage.uncounted() == 80


def test_a_replacement_must_be_computable_from_the_stored_groups(usage):
    usage.create().keep("SELECT customer, count(*) AS n FROM {} GROUP BY ALL")
    usage.append(
        [usage.event(day, customer=name) for day in range(40) for name in ("ann", "Ann")][:58]
    )
    usage.keep(DAILY, "CREATE OR REPLACE MATERIALIZED VIEW")  # Nothing is folded yet.
    usage.append([usage.event(0)] * 40)
    usage.fold_all()
    coarser = """SELECT date_trunc('month', _time::DATE) AS month, lower(customer) AS customer,
                 sum(units) / count(*) AS mean, count(*) FILTER (customer = 'Ann') AS odd,
                 count(DISTINCT customer) AS spellings
                 FROM {} WHERE customer <> 'bob' GROUP BY ALL"""
    usage.keep(coarser, "CREATE OR REPLACE VIEW", "")
    assert usage.check(coarser)
    assert usage.check(DAILY, f"{usage.view}@2")
    for query in (
        "SELECT date_trunc('hour', _time), count(*) FROM {} GROUP BY ALL",
        "SELECT customer, max(units) FROM {} GROUP BY ALL",
        "SELECT customer, count(*) FROM {} WHERE units > 0 GROUP BY ALL",
        f"SELECT customer, count(*) FROM {usage.twin} GROUP BY ALL",
    ):
        with pytest.raises(AlderError, match="would lose the groups"):
            usage.keep(query, "CREATE OR REPLACE VIEW", "")
    with pytest.raises(AlderError, match="their retention is '7 years'"):
        usage.keep(DAILY, "CREATE OR REPLACE MATERIALIZED VIEW", " WITH (retain = '1 year')")
    usage.check(coarser)


def test_a_lookup_reads_the_rollup_and_only_its_own_stored_groups(usage):
    usage.create().keep(
        "SELECT date_trunc('month', _time) AS month, customer, sum(units) FROM {} GROUP BY ALL"
    )
    usage.append([usage.event(9), usage.event(9, customer="bob")])
    assert [row[3] for row in usage.sql("SHOW VIEWS") if row[0] == usage.view] == [True]
    for terms in (["customer = 'bob'"], ["month < current_date", "customer > 'ann'"]):
        sql = f"SELECT * FROM {usage.view} WHERE {' AND '.join(terms)}"

        def is_filtered(sql=sql, terms=terms):
            pushed = [line for (line,) in usage.sql(f"EXPLAIN {sql}") if "pushed down" in line]
            return [sum(term.split()[0] in line for term in terms) for line in pushed] == [
                0,
                len(terms),
            ]

        usage.pass_days(3)
        eventually(is_filtered, "conditions on the stored groups")
        assert [row[1:] for row in usage.sql(sql)] == [("bob", 1)]
        usage.fold_all()


def test_groups_expire_by_the_retention_of_the_view(usage):
    usage.create().keep(DAILY, retain=" WITH (retain = '2 years')")
    usage.append([usage.event(days) for days in (1, 400, 800)] * 40)
    assert usage.sql(f"SELECT count(*) FROM {usage.view}") == [(2,)]
    usage.fold_all()
    usage.sql(f"ALTER VIEW {usage.view} SET (retain = '1 year')")
    assert usage.sql(f"SELECT count(*) FROM {usage.view}") == [(1,)]
    [(_, _, sql)] = usage.sql(f"SHOW CREATE VIEW {usage.view}")
    assert "WITH (retain = '1 year')" in sql


def test_a_backfill_after_a_longer_retention_counts_and_expired_rows_stay_away(usage):
    usage.create().keep(DAILY, retain=" WITH (retain = '1 year')")
    usage.append([usage.event(50), usage.event(1)] * 40)
    usage.append([usage.event(500)] * 40, to_twin=False)
    usage.pass_days(3)
    eventually(lambda: usage.sql(f"FROM {usage.view}_totals"), "a fold")
    usage.sql(f"ALTER TABLE {usage.name} SET (retain = '100 days')")
    usage.sql(f"ALTER VIEW {usage.view} SET (retain = '7 years')")
    usage.append([usage.event(60, customer="bob"), usage.event(600, customer="bob")] * 40)
    by_customer = f"SELECT customer, count(*) FROM {usage.name} GROUP BY 1 ORDER BY 1"
    for _ in range(3):
        assert usage.sql(by_customer) == [("ann", 40), ("bob", 40)]
        usage.check(DAILY)
        usage.pass_days(5)
    usage.fold_all()
    assert len(usage.check(DAILY)) == 4


def test_a_cut_gives_the_same_totals_across_a_fold_and_in_every_time_zone(usage):
    usage.create().keep(DAILY)
    usage.sql(f"ALTER TABLE {usage.name} SET (history = '1 year')")
    usage.append([usage.event(hours / 24) for hours in range(600)])
    first = usage.connection.execute(f"FROM {usage.view} ORDER BY ALL")
    rows, position = first.fetchall(), first.positions
    usage.pass_days(20)
    eventually(lambda: usage.sql(f"FROM {usage.view}_totals LIMIT 1"), "a fold")
    usage.append([usage.event(0, customer="bob")])
    assert usage.sql(f"FROM {usage.view} ORDER BY ALL", as_of=position) == rows
    later = usage.connection.execute(f"FROM {usage.view}")
    later.fetchall()
    changes = usage.sql(
        f"DIFF (FROM {usage.view}) BETWEEN POSITION '{position}' AND '{later.positions}'"
    )
    assert [row[1:5] for row in changes] == [("bob", 1, 1, "added")]
    with pytest.raises(AlderError, match="positions of its own"):
        usage.sql(f"FROM {usage.view} AS OF POSITION 'log/0:3'")
    usage.connection.execute("SET TimeZone = 'Asia/Tokyo'")
    assert usage.sql(f"FROM {usage.view} WHERE customer = 'ann' ORDER BY ALL") == rows


def test_erase_changes_unfolded_totals_and_names_the_stored_groups(usage):
    usage.create(", key = 'id'").keep(DAILY)
    usage.append([usage.event(1, id=n, customer="ann" if n % 2 else "bob") for n in range(80)])
    usage.fold_all()
    usage.append([usage.event(0, id="new"), usage.event(90, id="late")])
    receipt = usage.connection.execute(f"ERASE FROM {usage.name} WHERE customer = 'ann'")
    assert f"{usage.view}_totals" in str(receipt.fetchall())
    by_customer = f"SELECT customer, sum(n) FROM {usage.view} GROUP BY 1 ORDER BY 1"
    assert usage.sql(by_customer) == [("ann", 40), ("bob", 40)]
    usage.sql(f"ERASE FROM {usage.view}_totals WHERE customer = 'ann'")
    assert usage.sql(by_customer) == [("bob", 40)]


def test_the_two_collections_stay_as_long_as_the_view(server, usage):
    usage.create().keep(DAILY)
    usage.append([usage.event(50)] * 80)
    name, totals = usage.name, f"{usage.view}_totals"
    for sql in (
        f"DROP TABLE {totals}",
        f"ALTER TABLE {totals} RENAME TO other",
        f"ALTER TABLE {name} RENAME TO other",
        f"CREATE OR REPLACE TABLE {name} AS SELECT 1 AS n",
        f"CREATE OR REPLACE TABLE {totals} AS SELECT 1 AS n",
    ):
        with pytest.raises(AlderError, match="keeps totals with it"):
            usage.sql(sql)
    assert "keeps totals" in server.deployment.alder("rebuild", name, "--time", "auto").stderr
    with pytest.raises(AlderError, match="rows that have expired"):
        usage.sql(f'FROM "{name}@U0"')
    assert server.deployment.alder("rebuild", name).returncode == 0
    usage.sql(f"ALTER VIEW {usage.view} RENAME TO renamed")
    assert usage.check(DAILY, "renamed")
    usage.sql("DROP MATERIALIZED VIEW renamed")
    assert totals not in {row[0] for row in usage.sql("SHOW TABLES")}
    usage.keep(DAILY)
    assert usage.sql(f"FROM {usage.view}") == []


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        ("SELECT customer FROM {}", "neither GROUP BY"),
        ("SELECT median(units) FROM {}", "median can't"),
        ("SELECT approx_count_distinct(units) FROM {}", "approx_count_distinct can't"),
        ("SELECT max(units, 3) FROM {}", "other arguments"),
        ("SELECT count(*) FROM {} WHERE ts > now() - INTERVAL 1 DAY", "depends on the time"),
        ("SELECT count(*) FROM {} WHERE ts::DATE = current_date", "depends on the time"),
        ("SELECT count(*) FROM {} WHERE customer = current_user()", "its reader"),
        ("SELECT count(*) FROM {} WHERE random() < 0.5", "chance"),
        ("SELECT count(*) FROM {0} JOIN {0} AS b USING (customer)", "one collection"),
        ("SELECT count(*) FROM {} WHERE units > (SELECT 1)", "subquery"),
        ("SELECT count(*) FROM {} USING SAMPLE 1", "sample"),
        ("SELECT sum(units) AS units, units > 1 FROM {} GROUP BY ALL", "another alias"),
        ("SELECT {{'c': customer}}, count(*) FROM {} GROUP BY ALL", "nested value"),
    ],
)
def test_a_definition_that_cannot_be_kept_is_refused(usage, query, reason):
    usage.create().append([usage.event(0)])
    with pytest.raises(AlderError, match=reason) as refusal:
        usage.keep(query)
    assert refusal.value.reason is Reason.UNSUPPORTED
    assert not [row for row in usage.sql("SHOW TABLES") if row[0].startswith(usage.view)]
