"""Under SET TimeZone, stored times behave like DuckDB's TIMESTAMPTZ, on a real server."""

import datetime

import duckdb
import pyarrow as pa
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
            load_typed(connection)
        yield deployment
    finally:
        deployment.stop()


def load_typed(connection):
    """Two rows on 29 March in Berlin: one with dates, and one with instants soon after midnight."""
    day, instant = datetime.date(2026, 3, 29), datetime.datetime(2026, 3, 28, 23, 10)
    connection.create_collection("typed")
    for n, moment, end in (0, day, 2**63 - 1), (1, instant, 1 - 2**63):
        columns = {
            "n": [n],
            "born": [day],
            "mixed": [moment],
            "spelled": [str(moment)],
            "items": [[{"due": str(moment)}]],
            "fine": pa.array([None if n else 1774738800_000000001], pa.timestamp("ns")),
            "until": pa.array([end], pa.timestamp("us")),
        }
        token = connection.append("typed", pa.table(columns))
    connection.execute("SELECT count(*) FROM typed", min_positions=token).fetchall()


@pytest.fixture
def berlin(server):
    with server.connect() as connection:
        connection.execute("SET TimeZone = 'Europe/Berlin'")
        yield connection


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
    ("source", "condition", "term"),
    [
        ("t", "_time >= '2026-03-29'", '_time >= "2026-03-28 23:00:00"'),
        ("t", "DATE '2026-03-30' > _time", '_time < "2026-03-29 22:00:00"'),
        ("t", "_time > TIMESTAMPTZ '2026-03-30' - INTERVAL 1 DAY", '_time > "2026-03-28 23:00:00"'),
        ("t", "_time >= epoch_ms(1774742400000)", '_time >= "2026-03-29 00:00:00"'),
        ("t", "_time >= today()", '_time >= "'),
        ("t", "_time >= ago(INTERVAL 1 DAY)", '_time >= "'),
        ("t", "ts >= '2026-03-29'", 'ts >= "2026-03-28T23:00:00Z"'),
        ("t", "ts >= TIMESTAMP '2026-03-29'", 'ts >= "2026-03-28T23:00:00"'),
        ("t", "day = '2026-03-29'", 'day = "2026-03-29"'),
        ("typed", "born > TIMESTAMPTZ '2026-03-28 23:30:00+00'", 'born > "2026-03-29"'),
        ("typed", "born >= TIMESTAMPTZ '2026-03-28 23:00:00+00'", 'born >= "2026-03-29"'),
        ("(SELECT _time AS x FROM t)", "x < '2026-03-29'", '_time < "2026-03-28 23:00:00"'),
        (
            "(SELECT _time AS x FROM t UNION ALL SELECT _time FROM typed)",
            "x < '2026-03-29'",
            '_time < "2026-03-28 23:00:00"',
        ),
    ],
)
def test_a_local_bound_is_an_index_term(berlin, source, condition, term):
    lines = berlin.execute(f"EXPLAIN SELECT count(*) FROM {source} WHERE {condition}").fetchall()
    assert term in "\n".join(line for (line,) in lines)


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT n, _time FROM t ORDER BY _time DESC LIMIT 3",
        "SELECT n FROM t ORDER BY _time DESC LIMIT 3",
        "SELECT day, min(_time), max(_time) FROM t GROUP BY day",
        "SELECT _time, count(*) FROM t GROUP BY _time",
        "SELECT a.n FROM t a JOIN typed b ON a._time = b._time",
    ],
)
def test_a_statement_that_only_orders_times_has_the_plan_of_utc(server, berlin, sql):
    with server.connect() as utc:
        plans = [one.execute(f"EXPLAIN {sql}").fetchall() for one in (utc, berlin)]
    assert plans[0] == plans[1]


@pytest.mark.parametrize("setting", ["memoise_partials = true", "memoise_partials = false"])
def test_zones_share_no_cached_values(server, setting):
    sql = (
        "SELECT hour(_time), hour(ts), count(*) FROM t "
        "WHERE n < 2 AND dayofweek(ts) = 6 GROUP BY ALL ORDER BY 1"
    )
    expected = {
        "UTC": [(1, 1, 1), (3, 3, 1)],
        "Asia/Tokyo": [(10, 10, 1), (12, 12, 1)],
        "America/Noronha": [(1, 1, 1)],
    }
    with server.connect() as connection:
        connection.execute(f"SET {setting}")
        for zone in [*expected] * 3:
            connection.execute(f"SET TimeZone = '{zone}'")
            assert connection.execute(sql).fetchall() == expected[zone]


def test_each_value_of_a_mixed_field_is_a_date_or_an_instant(berlin):
    for field in "mixed", "spelled", "items[1].due":
        sql = f"SELECT hour({field}), {field}::DATE::VARCHAR, {field} = '2026-03-29' FROM typed"
        assert berlin.execute(f"{sql} ORDER BY n").fetchall() == [
            (0, "2026-03-29", True),
            (0, "2026-03-29", False),
        ], field


@pytest.mark.parametrize("time", ["mixed", "spelled", "items[1].due", "fine + INTERVAL 10 MINUTE"])
def test_casts_that_duckdb_lacks_for_instants_use_the_zone(berlin, time):
    casts = ["TIME", "TIME_NS", "TIMETZ", "TIMESTAMP_S", "TIMESTAMP_MS", "TIMESTAMP_NS"]
    items = [f"TRY_CAST(x AS {one})::VARCHAR LIKE '%00:10:00%'" for one in casts]
    items += ["x > TIMESTAMP_NS '2026-03-29'", "greatest(x, TIMESTAMP_NS '2026-03-29') = x"]
    rows = f"SELECT {time} AS x FROM typed WHERE n = {int('fine' not in time)}"
    assert berlin.execute(f"SELECT {', '.join(items)} FROM ({rows})").fetchall() == [(True,) * 8]


def test_nanoseconds_and_infinity_are_kept(berlin):
    sql = (
        "SELECT fine::VARCHAR, nanosecond(fine), fine > born, until::VARCHAR FROM typed ORDER BY n"
    )
    assert berlin.execute(sql).fetchall() == [
        ("2026-03-29 00:00:00.000000001+01", 1, True, "infinity"),
        (None, None, None, "-infinity"),
    ]


def test_instants_are_described_and_returned_as_timestamptz(berlin):
    sql = "SELECT _time, max(_time), _time::TIMESTAMP FROM t GROUP BY 1"
    expected = ["TIMESTAMP WITH TIME ZONE"] * 2 + ["TIMESTAMP"]
    assert [row[1] for row in berlin.execute(f"DESCRIBE {sql}").fetchall()] == expected
    schema = berlin.execute(sql).fetch_arrow_table().schema
    assert [one.metadata[b"alder.type"].decode() for one in schema] == expected
    assert [one.type.tz for one in schema] == ["Europe/Berlin", "Europe/Berlin", None]


def test_a_zone_that_clients_cannot_look_up_is_returned_as_utc(berlin):
    berlin.execute("SET TimeZone = 'PST'")
    sql = "SELECT hour(_time), _time, [_time], MAP {1: _time} FROM t WHERE n = 0"
    first = TIMES[0].replace(tzinfo=datetime.UTC)
    assert berlin.execute(sql).fetchall() == [(17, first, [first], [(1, first)])]


def test_diff_compares_local_days(berlin):
    berlin.create_collection("visits", time_path="ts", log_partitions=1)
    berlin.append("visits", [{"ts": "2026-03-28T23:10:00Z"}])
    token = berlin.append("visits", [{"ts": "2026-03-29T12:00:00Z"}])
    select = "SELECT date_trunc('day', _time), count(*) FROM visits GROUP BY 1"
    sql = f"DIFF ({select}) BETWEEN POSITION 'log/0:1' AND 'log/0:2'"
    rows = berlin.execute(sql, min_positions=token).fetchall()
    assert [(str(day), count, change) for day, count, change, _ in rows] == [
        ("2026-03-29 00:00:00+01:00", 1, "removed"),
        ("2026-03-29 00:00:00+01:00", 2, "added"),
    ]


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
