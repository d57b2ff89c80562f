"""Values that Python programs append are returned by SQL queries, on a real server."""

import datetime
import uuid
from collections.abc import Iterator
from decimal import Decimal

import numpy as np
import pandas
import pytest
from deployment import standalone

import alder
from alder.client import Connection

DAY = datetime.date(2026, 3, 1)
MOMENT = datetime.datetime(2026, 3, 1, 8, 30)
NAME = uuid.UUID(int=5)


@pytest.fixture(scope="module")
def connection(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Connection]:
    deployment = standalone(tmp_path_factory.mktemp("python"), {})
    deployment.start()
    try:
        with deployment.connect() as opened:
            yield opened
    finally:
        deployment.stop()


def test_values_are_found_by_equal_parameters(connection: Connection) -> None:
    values = {
        "a_moment::TIMESTAMP": MOMENT,
        "a_day::DATE": DAY,
        "a_time::TIME": MOMENT.time(),
        "a_price": Decimal("19.99"),
        "a_name": NAME,
        "a_list": np.array([1, 2]),
    }
    document = {name.partition("::")[0]: value for name, value in values.items()}
    connection.create_collection("typed")
    token = connection.append("typed", [document, {"a_price": 1}])
    for name, value in values.items():
        sql = f"SELECT count(*) FROM typed WHERE {name} = ?"
        assert connection.execute(sql, [value], min_positions=token).fetchall() == [(1,)], name


def test_durations_are_intervals_and_dicts_are_objects(connection: Connection) -> None:
    took, tags = -datetime.timedelta(hours=26, microseconds=1), {"a": [1, None], "it's": "é"}
    connection.execute("CREATE TABLE jobs (id INTEGER, took INTERVAL)")
    insert = "INSERT INTO jobs (id, took, tags) VALUES (?, ?, ?)"
    connection.cursor().executemany(insert, [(1, took, tags), (2, -took, {"a": [2]})])
    assert connection.execute("SELECT ? + ?", [MOMENT, took]).fetchall() == [(MOMENT + took,)]
    for dialect in ("", "POSTGRES"):
        for condition, value in (
            ("took = $1", took),
            ("tags = $1", tags),
            ("tags @> $1", {"a": [1]}),
            ("tags <@ $1", {**tags, "more": 1}),
            ("id = ($1 ->> 'id')::INTEGER", {"id": 1}),
        ):
            sql = f"{dialect} SELECT id FROM jobs WHERE {condition}"
            assert connection.execute(sql, [value]).fetchall() == [(1,)], sql


def test_a_data_frame_is_queried_with_list_parameters(connection: Connection) -> None:
    rows = 100_000
    frame = pandas.DataFrame(
        {
            "id": range(rows),
            "kind": np.array(["click", "view", "buy"])[np.arange(rows) % 3],
            "price": np.where(np.arange(rows) % 2, 0.5, np.nan),
            "at": pandas.date_range("2026-03-01", periods=rows, freq="s", tz="Europe/Berlin"),
        }
    )
    connection.create_collection("frame", time_path="at")
    token = connection.append("frame", frame)

    def ask(sql: str, *values: object) -> list[tuple[object, ...]]:
        return connection.execute(sql, values, min_positions=token).fetchall()

    assert ask("SELECT count(*), sum(id), count(price), min(_time) FROM frame") == [
        (rows, rows * (rows - 1) // 2, rows // 2, datetime.datetime(2026, 2, 28, 23))
    ]
    ids = np.arange(0, rows, 50)
    for test in ("id = ANY(?)", "id IN ?", "id IN (?)", "list_contains(?, id)"):
        assert ask(f"SELECT count(*), max(id) FROM frame WHERE {test}", ids) == [(2_000, 99_950)]
    assert ask("SELECT count(*) FROM frame WHERE kind NOT IN ?", ["click", None]) == [(66_666,)]
    assert ask("SELECT count(*) FROM frame WHERE kind = ANY(?)", []) == [(0,)]
    assert list(connection.quarantine("frame")) == []


def test_a_query_result_can_be_appended_to_a_collection(connection: Connection) -> None:
    connection.create_collection("copy")
    answer = connection.execute("SELECT x AS id, {'half': x / 2} AS o FROM range(1000) AS t(x)")
    token = connection.append("copy", answer)
    sql = "SELECT count(*), sum(id), sum(o.half) FROM copy"
    assert connection.execute(sql, min_positions=token).fetchall() == [(1000, 499_500, 249_750.0)]


def test_one_timestamp_outside_the_python_range_does_not_hide_the_others(
    connection: Connection,
) -> None:
    cursor = connection.execute("SELECT unnest([DATE '2026-03-01', DATE '20260-03-01'])")
    assert cursor.fetchall() == [(DAY,), ("20260-03-01",)]
    with pytest.raises(alder.ProgrammingError, match="no collection"):
        connection.execute("SELECT * FROM nothing")
