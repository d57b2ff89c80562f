"""A tenant's time zone applies to the tenant's own expressions, but never to what a view hides."""

from datetime import UTC, date, datetime, timedelta

import callers
import psycopg
import pyarrow as pa
import pytest
from asked_shard import calls_of
from postgres_client import connected
from subscribers import Subscriber
from waiting import eventually

from aggregator.binding.utc_views import ZONED_FUNCTIONS
from aggregator.functions.engine_functions import engine_functions
from aggregator.planning import shape_plans
from aggregator.statement.security import CLOCK
from alder.client import Error

ZONES = ("Pacific/Kiritimati", "Etc/GMT+12", "Europe/Berlin")
"""At any time, one of the first two has another date than UTC."""
NOW = datetime.now(UTC).replace(tzinfo=None, minute=0, second=0, microsecond=0)
HOURS = range(-39, 40, 3)
TIMES = [
    *(start + timedelta(hours=hours) for start in (datetime(2024, 2, 1), NOW) for hours in HOURS),
    datetime(2024, 1, 31, 23, 30),
    datetime(2024, 3, 31, 2, 30),  # Berlin has no such local time.
]
COLUMNS = ("ts", "text", "nanos", "o.ts")
CONDITIONS = (
    "true",
    "{t}::DATE = '2024-01-31'",
    "{t} >= '2024-02-01' AND {t} < '2024-02-01 12:00'",
    "{t} BETWEEN DATE '2024-01-31' AND TIMESTAMP '2024-02-01 03:00'",
    "{t} < '2024-02-01T00:00:00+02:00'",
    "hour({t}) < 9 AND dayofweek({t}) <> 3",
    "date_trunc('month', {t}) = '2024-02-01'",
    "time_bucket(INTERVAL 1 DAY, {t}) = TIMESTAMP '2024-01-31'",
    "strftime({t}, '%d %H') IN ('31 23', '31 02', '01 00')",
    "{t}::VARCHAR LIKE '2024-01-31%'",
    "epoch({t} + INTERVAL 1 DAY) - epoch({t}) = 86400 AND epoch({t}) < 1706745600",
    "{t} > epoch_ms(1706745600000) AND {t} < strptime('02.02.2024', '%d.%m.%Y')",
    "{t}::DATE = current_date",
    "{t} >= today() AND {t} < today() + 1",
    "{t} > now() - INTERVAL 10 HOUR AND {t} < localtimestamp + INTERVAL 10 HOUR",
    "{t} > ago(INTERVAL 10 HOUR) AND {t}::TIME < current_time",
    "age({t}) BETWEEN INTERVAL 0 DAY AND INTERVAL 1 DAY",
    "n IN (SELECT n FROM orders WHERE {t}::DATE = current_date - 1)",
    "len(list_filter([{t}], lambda one: one::DATE = today())) > 0",
    "search('{t}:[now/d TO now/d]')",
)
OWN = "FROM orders WHERE owner = current_user"
TENANT = callers.jwt_of("ana", roles=["tenants"])


def orders():
    rows = [(owner, time) for time in TIMES for owner in ("ana", "ben")]
    times = pa.array([time for _, time in rows], pa.timestamp("us", "UTC"))
    return pa.table(
        {
            "n": range(len(rows)),
            "owner": [owner for owner, _ in rows],
            "ts": times,
            "text": [f"{time.isoformat()}Z" for _, time in rows],
            "nanos": pa.array([time.value * 1000 + 1 for time in times], pa.timestamp("ns", "UTC")),
            "o": pa.StructArray.from_arrays([times], ["ts"]),
        }
    )


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with callers.one_process(tmp_path_factory.mktemp("zones"), seal_rows=50) as site:
        with site.connect(callers.jwt_of("admin")) as admin:
            admin.access.grant("tenants", "query", on="v_*")
            admin.create_collection("orders", shards=1)
            admin.execute("FROM orders", min_positions=admin.append("orders", orders()))
            replicas = lambda: admin.status().replicas("orders").values()  # noqa: E731
            eventually(lambda: any(one.segments for one in replicas()), "a segment")
            admin.execute(f"CREATE VIEW v_all AS SELECT * {OWN}")
        yield site


@pytest.fixture
def admin(site):
    with site.connect(callers.jwt_of("admin")) as connection:
        yield connection


@pytest.fixture
def tenant(site):
    with site.connect(TENANT) as connection:
        yield connection


def in_zone(connection, zone, sql):
    connection.execute(f"SET TimeZone = '{zone}'" if zone else "RESET TimeZone")
    return connection.execute(sql).fetchall()


def assert_same_in_every_zone(connection, sql):
    """The rows may change meanwhile, if the view reads the clock."""
    for zone in ZONES:
        before, rows, after = (in_zone(connection, one, sql) for one in ("", zone, ""))
        assert rows in (before, after), (zone, sql)
    return rows


@pytest.mark.parametrize("column", COLUMNS)
def test_a_view_admits_the_same_rows_in_every_zone(admin, tenant, column):
    for condition in (one.replace("{t}", column) for one in CONDITIONS):
        admin.execute(f"CREATE OR REPLACE VIEW v_some AS SELECT n {OWN} AND ({condition})")
        try:
            rows = assert_same_in_every_zone(tenant, "SELECT n FROM v_some ORDER BY n")
        except (AssertionError, Error) as error:
            pytest.fail(f"{condition}: {error}")
        assert rows or "current_time" in condition, condition


def test_a_view_that_reads_the_clock_is_planned_once_in_a_zone(admin, tenant, monkeypatch):
    admin.execute(f"CREATE VIEW v_week AS SELECT n, ts {OWN} AND ts >= today() - INTERVAL 7 DAY")
    sql = "SELECT count(*) FROM v_week WHERE ts < now() + INTERVAL 100 HOUR"
    binds = calls_of(monkeypatch, shape_plans, "bind")
    assert in_zone(tenant, "Europe/Berlin", sql) == [(len(HOURS),)]
    assert binds
    binds.clear()
    assert tenant.execute(sql).fetchall() == [(len(HOURS),)]
    assert not binds


def test_a_view_computes_the_same_values_in_every_zone(admin, tenant):
    admin.execute(
        "CREATE VIEW v_coarse AS SELECT ts::DATE AS day, date_trunc('day', text) AS midnight, "
        f"count(*) AS orders, max(CASE WHEN ts::DATE = today() THEN o END) AS o {OWN} GROUP BY 1, 2"
    )
    sql = "SELECT day, epoch(midnight), orders, o IS NULL FROM v_coarse ORDER BY day"
    assert assert_same_in_every_zone(tenant, sql)[0][0] == date(2024, 1, 30)


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT n FROM v_outer ORDER BY n",
        "SELECT a.n FROM v_outer a JOIN v_outer b USING (n) ORDER BY 1",
        # This name makes every view a CTE of the statement.
        "WITH orders AS (SELECT 1) SELECT n FROM v_outer, orders ORDER BY n",
    ],
)
def test_the_views_inside_a_view_ignore_the_zone_too(admin, tenant, sql):
    admin.execute(f"CREATE OR REPLACE VIEW recent AS SELECT DISTINCT n, ts {OWN} AND hour(ts) < 9")
    admin.execute(
        "CREATE OR REPLACE VIEW v_outer AS SELECT a.n FROM recent a JOIN recent b USING (n) "
        "WHERE b.ts::DATE IN ('2024-01-31', current_date)"
    )
    assert assert_same_in_every_zone(tenant, sql)


@pytest.mark.parametrize("column", COLUMNS)
def test_the_readers_expressions_use_the_zone(admin, tenant, column):
    for sql in (
        "SELECT n, {t}, hour({t}), {t}::DATE FROM {table} ORDER BY n",
        "SELECT month({t}), count(*), max({t}) FROM {table} GROUP BY 1 ORDER BY 1",
        "SELECT n FROM {table} WHERE {t} >= '2024-02-01' AND {t} < '2024-02-02' ORDER BY {t}",
        "SELECT count(*), current_date FROM {table} WHERE {t}::DATE = current_date",
    ):
        for zone in ZONES:
            own = sql.format(t=column, table="(FROM orders WHERE owner = 'ana')")
            before = in_zone(admin, zone, own)
            rows = in_zone(tenant, zone, sql.format(t=column, table="v_all"))
            assert repr(rows) in (repr(before), repr(in_zone(admin, zone, own))), (zone, own)


def test_a_saved_query_that_hides_rows_runs_in_utc(admin, tenant):
    admin.execute(f"CREATE QUERY v_day(day) AS SELECT n, ts {OWN} AND ts::DATE = $day ORDER BY n")
    assert assert_same_in_every_zone(tenant, "EXECUTE v_day('2024-01-31')")


def test_a_subscription_gets_the_same_rows(admin, tenant):
    admin.execute(f"CREATE VIEW v_followed AS SELECT n, ts {OWN} AND ts::DATE = '2024-01-31'")
    sql = "SELECT count(*), max(day(ts)) FROM v_followed"
    [(count, _)] = in_zone(tenant, "", sql)
    assert in_zone(tenant, "Europe/Berlin", sql) == [(count, 31)]
    subscriber = Subscriber(tenant, "SELECT count(*), min(day(ts)) FROM v_followed")
    eventually(lambda: subscriber.states, "the first result")
    subscriber.close()
    assert subscriber.states[0][1] == [(count, 1)]


@pytest.mark.parametrize(
    "query",
    [
        f"SELECT n {OWN} AND ts::TIMESTAMPTZ < '2024-02-01'",
        f"SELECT n {OWN} AND ts < TIMESTAMP WITH TIME ZONE '2024-02-01 00:00:00+00'",
        f"SELECT n {OWN} AND [ts]::TIMESTAMPTZ[] < ['2024-02-01']",
        f"SELECT n {OWN} AND (ts AT TIME ZONE 'Asia/Tokyo')::DATE = '2024-01-31'",
        f"SELECT n {OWN} AND ts < to_timestamp(1706745600)",
        f"SELECT n {OWN} AND ts < strptime('2024-02-01 +00', '%Y-%m-%d %z')",
        f"SELECT n {OWN} AND ts < from_json('\"2024-02-01 00:00:00+00\"', '\"TIMESTAMPTZ\"')",
        f"SELECT n {OWN} AND day(time_bucket(INTERVAL 1 DAY, ts, 'Asia/Tokyo'::VARCHAR)) = 31",
        f"SELECT owner FROM (PIVOT (SELECT n, owner {OWN} AND hour(ts) = 3) ON n USING count(*))",
    ],
)
def test_a_view_that_would_depend_on_the_zone_is_refused(admin, tenant, query):
    admin.execute(f"CREATE OR REPLACE VIEW v_zoned AS {query}")
    assert in_zone(tenant, "", "FROM v_zoned")
    with pytest.raises(Error, match="can read it only in UTC") as raised:
        in_zone(tenant, "Europe/Berlin", "FROM v_zoned")
    assert raised.value.reason.name == "FORBIDDEN"


def test_a_pivot_without_values_or_groups_names_the_cause(admin, tenant):
    pivot = "PIVOT (SELECT owner FROM orders WHERE owner <> current_user AND n = 0) ON owner"
    admin.execute(f"CREATE VIEW v_pivot AS {pivot}")
    assert admin.execute("FROM v_pivot").fetchall() == [(1,)]
    for connection, sql in (tenant, "FROM v_pivot"), (admin, pivot.replace("n = 0", "n < 0")):
        with pytest.raises(Error, match="found no values and has nothing to group by"):
            connection.execute(sql)


def test_every_function_that_makes_a_value_with_a_zone_is_known():
    """A new version of DuckDB may add one, with which a view would depend on its reader's zone."""

    def has_zone(sql_type):
        return "TZ" in (sql_type or "") or "TIME ZONE" in (sql_type or "")

    making = {
        one.name
        for one in engine_functions()
        if has_zone(one.result) and not any(map(has_zone, one.parameters))
    }
    assert making <= ZONED_FUNCTIONS | CLOCK.keys()


def test_postgres_dialect(site, admin):
    def connect(user, role):
        token = admin.access.create_token(user, [role]).secret
        return connected(site.pg_port, user=user, password=token, dbname="alder_pg")

    with connect("publisher", "admin") as publisher, connect("ben", "tenants") as tenant:
        publisher.execute(f"CREATE VIEW v_plain AS SELECT n, ts {OWN}")
        publisher.execute(f"CREATE VIEW v_dated AS SELECT n {OWN} AND ts >= '2024-02-01'")
        tenant.execute("SET TimeZone = 'Europe/Berlin'")
        for view in ("v_plain", "v_all"):
            sql = f"SELECT ts::date FROM {view} WHERE ts = '2024-01-31 23:30:00+00'"
            assert tenant.execute(sql).fetchall() == [(date(2024, 2, 1),)]
        with pytest.raises(psycopg.Error, match="can read it only in UTC"):
            tenant.execute("SELECT n FROM v_dated")
