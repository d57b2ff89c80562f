"""Reading the rows with rare types apart changes no result.

Each field has one usual kind of value and a few odd ones. Every statement must give what it gives
when it runs as it was written, on the aggregator.
"""

import random

import pytest
import volume
from listening_server import listening
from waiting import eventually

from alder.client import DataError
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

ROWS, SEAL_ROWS = 2400, 500
LIMITS = {
    "aggregator.reads.usual_rows.ROWS_MIN": 0,
    "alder_common.sql.common_types.SHARE": 8,
    "alder_common.sql.common_types.VALUES_MIN": 8,
    "alder_common.fragments.physical_plan.TOP_N_ROWS_MIN": 0,
}
USUAL = {
    "ints": lambda rng: rng.randrange(-5, 900),
    "declared": lambda rng: rng.randrange(900),
    "floats": lambda rng: rng.randrange(900) + 0.5,
    "numbers": lambda rng: rng.choice([rng.randrange(900), rng.randrange(3600) / 4]),
    "words": lambda rng: f"u{rng.randrange(900)}",
    "times": lambda rng: f"2026-03-{rng.randrange(1, 9):02} 08:{rng.randrange(60):02}:00",
}
ODD = {
    "word": ["timeout", "u7"],
    "numeral": ["7", "1e3", "-9.5"],
    "float": [7.0, 1.5, -2000.25],
    "integer": [7, -5000, 5000],
    "wide": [2**60 + 1, 2**60],
    "boolean": [True, False],
    "object": [{"a": 1}, {"a": None}, {}],
    "list": [[1], [], ["u7"]],
    "date": ["2026-03-04", "2026-03-04T10:30:00+02:00", "Wed, 4 Mar 2026 08:31:00 GMT"],
    "day": ["3/4/2026", "Mar 4, 2026", "n/a"],
    "commas": ["1,200"],
    "several": ["timeout", "7", 7.0, 8, True],
}
FIELDS = [f"{usual}_{odd}" for usual in USUAL for odd in ODD]
CONDITIONS = [
    "true", "part < 3", "{x} > 850", "{x} = 7", "{x} <> 7", "{x} < 7.5", "{x} BETWEEN 1 AND 40",
    "{x} IN ('7', '8', 'u7')", "{x} > '7'", "{x} IN (1, 7, 8)",
    "{x} = '7'", "{x} = 'u7'", "{x} = 'timeout'", "{x} LIKE 'u7%'",
    "{x} IS NULL", "{x} IS NOT NULL", "NOT {x} > 20", "{x} >= '2026-03-04 08:30:00'", "{x} = {y}",
    "{x} > 800 OR {y} < 100", "{x} > 500 AND {y} IS NOT NULL", "coalesce({x}, 0) < 10",
    "{x} IS DISTINCT FROM 7", "try({x}) IS NULL", "{x} * 2 > 1700", "match({x}, 'u7')",
    "NOT is_odd AND {x} > 800", "NOT is_odd", "{x} < TIMESTAMP '2026-03-04 08:30:00'",
    "{x} BETWEEN '2026-03-03T23:00:00-10:00' AND '2026-03-05T08:10:00Z'",
]  # fmt: skip
STATEMENTS = [
    "SELECT count(*) FROM t WHERE {where}",
    "SELECT sum({x}), count({x}), count({y}) FROM t WHERE {where}",
    "SELECT min({x}), max({x}) FROM t WHERE {where}",
    "SELECT part, avg({x}), max({y}) FROM t WHERE {where} GROUP BY 1",
    "SELECT sum({x}) FILTER ({y} > 400), count(*) FILTER ({y} IS NULL) FROM t WHERE {where}",
    "SELECT {x}, count(*) FROM t WHERE {where} GROUP BY 1",
    "SELECT {x}, {y}, count(*) FROM t WHERE {where} GROUP BY 1, 2",
    "SELECT {x}, sum(id) AS n FROM t WHERE {where} GROUP BY 1 ORDER BY n DESC, min(id) LIMIT 4",
    "SELECT count(*) AS n FROM t WHERE {where} GROUP BY {x} ORDER BY n DESC LIMIT 4",
    "SELECT sum({x}) AS n FROM t WHERE {where} GROUP BY user ORDER BY n DESC LIMIT 3",
    "SELECT sum({x}) AS n FROM t WHERE {where} GROUP BY user ORDER BY n LIMIT 3",
    "SELECT count(DISTINCT {x}) FROM t WHERE {where}",
    "SELECT part, count(DISTINCT {x}), count(DISTINCT {x}) + 1 FROM t WHERE {where} GROUP BY 1",
    "SELECT count(DISTINCT user) FROM t WHERE {where}",
    "SELECT DISTINCT {x} FROM t WHERE {where}",
    "SELECT median({x}), arg_max(id, ({y}, id)) FROM t WHERE {where}",
    "SELECT {x} // 100, count(*) FROM t WHERE {where} GROUP BY ROLLUP (1)",
    "SELECT id, {x} FROM t WHERE {where} ORDER BY {x} DESC, id LIMIT 5",
    "SELECT id FROM t WHERE {where} ORDER BY {x}, id LIMIT 5 OFFSET 2",
    "SELECT id FROM t WHERE {where} ORDER BY {x} NULLS FIRST, id LIMIT 200",
    "SELECT id, {y} FROM t WHERE {where}",
    "SELECT count(*), sum({x}), sum(length(items)) FROM t, unnest(items) WHERE {where}",
    "SELECT count(*) FROM t WHERE {x} IN (SELECT n * 7 FROM range(50) r(n)) AND ({where})",
]


def document(rng, number):
    made = {"id": number, "part": number % 4, "user": rng.randrange(700)}
    made["items"] = [{"n": 1}] * (number % 3) if number % 97 else "none"
    made["is_odd"] = is_odd = rng.random() < 0.06
    for name in FIELDS:
        usual, odd = name.split("_")
        if rng.random() > 0.03:
            made[name] = (
                rng.choice(ODD[odd]) if is_odd and rng.random() < 0.3 else USUAL[usual](rng)
            )
    return made


@pytest.fixture(scope="module", params=[1, 2], ids=["one leaf", "updates on two leaves"])
def admin(request, tmp_path_factory):
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=SEAL_ROWS, seal_age_s=3600.0))
    folder, leaves, rng = tmp_path_factory.mktemp("odd"), request.param, random.Random(0)
    with (
        pytest.MonkeyPatch.context() as patch,
        listening(folder, settings=settings, http=False, leaves=leaves) as server,
        server.connect() as made,
    ):
        for name, value in LIMITS.items():
            patch.setattr(name, value)
        key = "(id bigint PRIMARY KEY)" * (leaves > 1)
        made.execute(f"CREATE TABLE t {key} WITH (shards = {leaves})")
        numbers = [*range(ROWS), *rng.sample(range(ROWS), 200 * (leaves > 1))]
        for begin in range(0, len(numbers), 100):
            documents = [document(rng, number) for number in numbers[begin : begin + 100]]
            made.execute("SELECT count(*) FROM t", min_positions=made.append("t", documents))
        for odd in ODD:
            made.execute(f"ALTER TABLE t ALTER declared_{odd} TYPE bigint")
        eventually(
            lambda: all(one.tail_rows < SEAL_ROWS for one in made.status().shards("t")), "segments"
        )
        yield made


def outcome(admin, sql, **options):
    try:
        rows = admin.execute(sql, **options).fetchall()
    except DataError:
        return "refused"
    # A sum of floats depends on their order.
    return sorted(str([f"{x:.12}" if isinstance(x, float) else x for x in row]) for row in rows)


def analyzed(admin, sql):
    return "\n".join(line for (line,) in admin.execute(f"EXPLAIN ANALYZE {sql}"))


@pytest.mark.parametrize("template", STATEMENTS)
def test_a_statement_gives_what_it_gives_as_written(admin, template):
    rng = random.Random(template)
    for _ in range(volume.size(8, 150)):
        x, y = rng.sample(FIELDS, 2)
        where = rng.choice(CONDITIONS if rng.random() < 0.7 else CONDITIONS[:1])
        if "2026" in where:
            x = f"times_{rng.choice([*ODD])}"
        sql = template.format(x=x, y=y, where=where.format(x=x, y=y))
        expected = outcome(admin, sql, plan_class="e")
        for memoises in ("false", "true", "true"):
            assert outcome(admin, f"SET memoise_partials = {memoises}; {sql}") == expected, sql


@pytest.mark.parametrize(
    ("sql", "operator"),
    [
        ("SELECT ints_list, count(*) FROM t GROUP BY 1", "operator kernels:"),
        ("SELECT ints_float, count(*) FROM t GROUP BY 1", "operator kernels:"),
        ("SELECT sum(declared_word) FROM t WHERE NOT is_odd", "operator kernels:"),
        ("SELECT count(*) FROM t WHERE words_object LIKE 'u7%'", "operator direct lookup:"),
        ("SELECT count(*) FROM t WHERE ints_several = '7'", "operator direct lookup:"),
        ("SELECT id FROM t ORDER BY words_integer LIMIT 3", "order(words_integer)"),
        ("SELECT id FROM t ORDER BY ints_numeral LIMIT 3", "order(ints_numeral)"),
        ("SELECT times_date FROM t ORDER BY 1 LIMIT 3", "order(times_date)"),
        ("SELECT count(*) FROM t WHERE times_date > '2026-03-04 08:30:00'", "direct lookup:"),
    ],
)
def test_the_usual_rows_get_the_operators_of_a_field_with_one_type(admin, sql, operator):
    report = analyzed(admin, sql)
    assert "operator usual rows:" in report, report
    assert operator in report
