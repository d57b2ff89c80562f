"""Floats, dates and the casts that drivers add share one plan, which gives the same results."""

import random
from contextlib import closing

import pytest
import volume
from aggregator_model import Cluster

from aggregator.planning import shape_plans
from aggregator.planning.shape_plans import ShapePlans
from alder.errors import AlderError
from alder.v1.query_pb2 import Parameter
from alder_common.sql.postgres_dialect import PREFIX

DAY, SECOND_US = 19_782, 10**6
"""The day is 2024-02-29."""
DOCUMENTS = [
    {
        "n": n,
        "f": n + 0.5,
        "nf": [n, n + 0.5][n % 2],
        "word": f"w{n}",
        "numeral": str(5 * n),
        "t": f"2024-02-29T00:00:{n:02}Z",
        "mixed": [n, str(n), "w1"][n % 3],
    }
    for n in range(10)
]
SERIES = {
    "integer": lambda n: Parameter(int_value=n),
    "numeral": lambda n: Parameter(string_value=str(n)),
    "word": lambda n: Parameter(string_value=f"w{n}"),
    "float": lambda n: Parameter(float_value=n / 2),
    "date": lambda n: Parameter(date_value=DAY - 2 + n),
    "time": lambda n: Parameter(timestamp_us_value=(DAY * 86_400 + n) * SECOND_US),
    "time text": lambda n: Parameter(string_value=f"2024-02-29 00:00:0{n}"),
}
EDGES = [
    *(Parameter(int_value=one) for one in (-1, 1 << 15, 1 << 31, 1 << 53)),
    *(Parameter(float_value=one) for one in (-0.0, 1e-7, 1e300, float("nan"), 0.1 + 0.2)),
    *(Parameter(string_value=one) for one in ("", "05", "1.5", "2024-02-29", "2024-02-30")),
    Parameter(null_value=True),
]
CASTS = ["", "", "::SMALLINT", "::int4", "::BIGINT", "::DOUBLE", "::text", "::date", "::TIMESTAMP"]


@pytest.fixture(scope="module")
def cluster():
    with closing(Cluster({"c": DOCUMENTS})) as made:
        yield made


def outcome(cluster, sql, *parameters):
    try:
        return sorted(cluster.rows(sql, parameters=parameters))
    except AlderError as error:
        return error.reason


@pytest.mark.parametrize("dialect", ["", PREFIX])
@pytest.mark.parametrize(
    ("ending", "series"),
    [
        ("n = $1::INTEGER", "integer"),
        ("n IN ($1::int8, 9)", "numeral"),
        ("word = $1::VARCHAR", "word"),
        ("nf > $1", "float"),
        ("t >= $1", "date"),
        ("_time > $1::date", "date"),
        ("t < $1::TIMESTAMP WITHOUT TIME ZONE", "time"),
        ("_time > $1", "time text"),
        ("n > 0 ORDER BY n LIMIT $1::INTEGER", "integer"),
    ],
)
def test_further_values_need_no_plan(cluster, monkeypatch, dialect, ending, series):
    sql = f"{dialect}SELECT n FROM c WHERE {ending}"
    for value in (1, 2):
        cluster.rows(sql, parameters=[SERIES[series](value)])
    with monkeypatch.context() as patch:
        patch.delattr(ShapePlans, "_build")
        found = outcome(cluster, sql, SERIES[series](3))
    monkeypatch.setattr(shape_plans, "_describe_values", lambda *_: {})
    assert found == outcome(cluster, sql, SERIES[series](3))


@pytest.mark.slow
@pytest.mark.parametrize("dialect", ["", PREFIX])
def test_a_shared_plan_gives_the_result_of_one_made_for_its_value(cluster, monkeypatch, dialect):
    rng = random.Random(dialect)
    values = [*EDGES, *(make(n) for make in SERIES.values() for n in (2, 5))]
    for _ in range(volume.cases(600)):
        column, sign = rng.choice([*DOCUMENTS[0], "_time"]), rng.choice(["=", "<>", "<", ">="])
        sql = f"{dialect}SELECT n FROM c WHERE {column} {sign} $1{rng.choice(CASTS)}"
        found = outcome(cluster, sql, value := rng.choice(values))
        with monkeypatch.context() as patch:
            patch.setattr(shape_plans, "_describe_values", lambda *_: {})
            assert found == outcome(cluster, sql, value), (sql, value)
