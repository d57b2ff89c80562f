"""Under SET TimeZone, stored times behave like DuckDB's TIMESTAMPTZ, on a real server."""

import datetime

import duckdb
import pytest
from deployment import standalone

import alder

ZONES = ["Europe/Berlin", "America/St_Johns"]
STARTS = ["2026-03-07T01:10", "2026-03-27T21:40", "2026-10-23T22:30", "2026-10-31T00:20"]
"""Each is shortly before a daylight-saving change in one of the zones."""
TIMES = [
    datetime.datetime.fromisoformat(start) + datetime.timedelta(hours=hours)
    for start in STARTS
    for hours in range(0, 56, 2)
]
EXPRESSIONS = [
    "hour(@)", "dayname(@)", "extract(day FROM @)", "epoch(@)", "timezone_minute(@)", "@::DATE",
    "date_trunc('day', @)", "date_trunc('hour', @)",
    "strftime(@, '%d %H:%M')", "@ + INTERVAL 1 DAY", "@ - INTERVAL '1 month 1 day 2 hours'",
    "@ + INTERVAL 3 HOUR", "date_add(@, INTERVAL 1 DAY)", "@ - TIMESTAMPTZ '2026-03-28 12:00'",
    "date_diff('day', DATE '2026-03-01', @)", "date_diff('hour', TIMESTAMP '2026-03-01', @)",
    "@ AT TIME ZONE 'Asia/Tokyo'", "hour(@ AT TIME ZONE 'Asia/Tokyo')", "@ >= '2026-03-29'",
    "@ < '2026-03-29 01:00:00+00'", "@ > DATE '2026-10-25'", "@::DATE = '2026-03-29'",
    "@ BETWEEN '2026-03-08' AND TIMESTAMP '2026-03-29 03:00'", "@ IN ('2026-03-27 22:40')",
    "time_bucket(INTERVAL 6 HOUR, @)", "@::DATE + INTERVAL 1 HOUR", "hour(@::DATE + 1)",
    "@ + INTERVAL '1 month 1 day 2 hours'", "@ - INTERVAL 1 DAY", "@ + INTERVAL '1 day -3 hours'",
    "age(@, TIMESTAMP '2026-01-31')", "last_day(@)", "@::TIMESTAMPTZ::DATE", "hour(@::TIMESTAMP)",
    "@ IN (SELECT TIMESTAMPTZ '2026-03-27 22:40')", "date_sub('day', DATE '2026-03-01', @)",
    "lag(hour(@)) OVER (ORDER BY n)", "hour(min(@) OVER ())", "@ = make_date(2026, 3, 29)",
    "CASE @ WHEN '2026-03-27 22:40' THEN 1 END",
]  # fmt: skip
STATEMENTS = [
    f"SELECT {', '.join(EXPRESSIONS).replace('@', 'ts')} FROM t ORDER BY n",
    f"SELECT {', '.join(EXPRESSIONS).replace('@', '_time')} FROM t ORDER BY n",
    "SELECT _time, _time::VARCHAR, _time::TIMESTAMP, [_time], 'at ' || _time,"
    " hour(greatest(_time, DATE '2026-03-29')),"
    " coalesce(_time, TIMESTAMP '2026-01-01'), day::DATE, day = '2026-03-29' FROM t ORDER BY n",
    "SELECT date_trunc('day', _time), count(*), hour(max(_time)) FROM t GROUP BY 1 ORDER BY 1",
    "SELECT hour(ts), count(*) FROM t WHERE ts >= '2026-03-29' GROUP BY hour(ts) ORDER BY 1",
    "SELECT n FROM t WHERE _time >= '2026-03-29' AND _time < DATE '2026-03-30' ORDER BY n",
    "SELECT hour(x) FROM (SELECT _time x FROM t UNION ALL SELECT DATE '2026-01-01') ORDER BY 1",
    "SELECT TIMESTAMP '2026-03-29 02:30', TIMESTAMPTZ '2026-07-01', hour(to_timestamp(0)),"
    " hour(make_timestamp(2026, 1, 1, 5, 0, 0)), make_timestamptz(2026, 1, 1, 5, 0, 0)",
    "SELECT strftime(_time, '%z %Z'), range(_time, _time + INTERVAL 3 DAY, INTERVAL 1 DAY),"
    " [_time] > [DATE '2026-03-29'], format('{}', _time), to_json(_time)::VARCHAR,"
    " count(*) OVER (ORDER BY _time RANGE INTERVAL 1 DAY PRECEDING) FROM t ORDER BY n",
]  # fmt: skip
ROWS = [
    {"n": n, "ts": f"{one.isoformat()}Z", "day": str(one.date())} for n, one in enumerate(TIMES)
]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    deployment = standalone(tmp_path_factory.mktemp("zones"), {})
    deployment.start()
    try:
        with deployment.connect() as connection:
            connection.create_collection("t", time_path="ts")
            token = connection.append("t", ROWS)
            connection.execute("SELECT count(*) FROM t", min_positions=token).fetchall()
        yield deployment
    finally:
        deployment.stop()


def in_utc(value):
    """Python finds a repeated local hour unequal to every time in another zone."""
    if isinstance(value, list | tuple):
        return [in_utc(one) for one in value]
    return value.astimezone(datetime.UTC) if getattr(value, "tzinfo", None) else value


@pytest.mark.parametrize("sql", STATEMENTS, ids=range(len(STATEMENTS)))
def test_connections_in_different_zones_get_the_results_of_duckdb(server, sql):
    with duckdb.connect() as model, server.connect() as connection:
        model.execute(
            "CREATE TABLE t AS SELECT n, ts::TIMESTAMPTZ ts, ts::TIMESTAMPTZ _time, day "
            "FROM (SELECT unnest(?, recursive := true))",
            [ROWS],
        )
        connection.execute(sql).fetchall()
        for zone in ZONES:
            for one in model, connection:
                one.execute(f"SET TimeZone = '{zone}'")
            columns = model.sql(sql).to_arrow_table().columns
            expected = in_utc(list(zip(*(one.to_pylist() for one in columns), strict=True)))
            for plan_class in "auto", "gather":
                found = in_utc(connection.execute(sql, plan_class=plan_class).fetchall())
                for row, wanted in zip(found, expected, strict=True):
                    pairs = enumerate(zip(row, wanted, strict=True))
                    wrong = [f"{at}: {a}, not {b}" for at, (a, b) in pairs if a != b]
                    assert not wrong, f"{zone}, {row[:3]}: {wrong}"


def test_the_clock_is_local_and_parameters_are_instants(server):
    with server.connect() as connection:
        connection.execute("SET TIME ZONE 'pacific/kiritimati'")
        [(now, today, hour)] = connection.execute(
            "SELECT now(), current_date, hour(now())"
        ).fetchall()
        assert now.utcoffset() == datetime.timedelta(hours=14)
        assert (today, hour) == (now.date(), now.hour)
        assert (
            connection.execute("SELECT now()").fetchall()
            != connection.execute("SELECT now()").fetchall()
        )
        moment = TIMES[3].replace(tzinfo=datetime.UTC)
        assert connection.execute("SELECT n FROM t WHERE _time = ?", [moment]).fetchall() == [(3,)]
        connection.execute("RESET TimeZone")
        assert connection.execute("SELECT min(_time) FROM t").fetchall() == [(TIMES[0],)]


@pytest.mark.parametrize(
    "bound", ["'2026-03-01'", "DATE '2026-03-01'", "now() - INTERVAL 1 DAY", "today()"]
)
def test_a_local_bound_is_an_index_term(server, bound):
    with server.connect() as connection:
        connection.execute("SET TimeZone = 'Europe/Berlin'")
        plan = str(connection.execute(f"EXPLAIN SELECT n FROM t WHERE _time >= {bound}").fetchall())
        assert "timezone" not in plan


def test_time_bucket_takes_a_zone(server):
    with server.connect() as connection:
        connection.execute("SET TimeZone = 'Asia/Tokyo'")
        sql = "SELECT DISTINCT hour(time_bucket(INTERVAL 1 DAY, _time, 'Asia/Tokyo')) FROM t"
        assert connection.execute(sql).fetchall() == [(0,)]


def test_an_unknown_zone_is_refused(server):
    with server.connect() as connection:
        connection.execute("SET TimeZone = 'Mars'') --'")
        with pytest.raises(alder.Error, match="there is no time zone"):
            connection.execute("SELECT 1").fetchall()
