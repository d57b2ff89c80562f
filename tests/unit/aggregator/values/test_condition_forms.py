"""Equivalent forms of a condition select the same rows, or are all refused.

Each seed draws a mixed field and some conditions. The same rows are stored twice, once with other
rows that every query excludes.
"""

import json
import random
from contextlib import closing

import pytest
import volume
from aggregator_model import Cluster

from alder.errors import AlderError, Reason
from alder.v1 import query_pb2

SEEDS, SEEDS_LONG, CONDITIONS = 6, 150, 4
VALUES = {
    "integers": [0, 1, 9, 20, 42, 100],
    "floats": [0.5, 2.5, 20.0, 42.0],
    "wide": [9007199254740992, 9007199254740993],
    "numerals": ["9", "20", "100", "042", "2.50"],
    "words": ["timeout", "n/a", ""],
    "booleans": [True, False],
    "times": ["2026-03-01", "2026-03-01T11:00:00+01:00", "2026-03-01 10:00"],
    "lookalikes": ["1,200.50", "03/02/2026", "$20"],
}
CONSTANTS = [
    1, 20, 42, 2.5, 9007199254740993, "9", "20", "42", "2.5", "timeout", "2026-03-01 10:00:00",
    "03/02/2026", "1,200.50",
]  # fmt: skip
OPERATORS = ["=", "<>", "<", "<=", ">", ">="]
OPPOSITES = {"=": "<>", "<>": "=", "<": ">=", "<=": ">", ">": "<=", ">=": "<"}
MIRRORED = {"<": ">", "<=": ">=", ">": "<", ">=": "<="}
REFUSED = "refused"


def draw_rows(rng, count, first_id, **fields):
    kinds = [[*rng.sample(sorted(VALUES), rng.randint(1, 3))] for _ in "vw"]
    return [
        {"id": first_id + at, "one": 1, **fields}
        | {
            name: rng.choice(VALUES[own[at % len(own)]])
            for name, own in zip("vw", kinds, strict=True)
        }
        for at in range(count)
    ]


def forms_of(operator, other):
    """Conditions that mean ``v operator other``. ``{t}`` is the collection."""
    yield f"v {operator} {other}"
    yield f"{other} {MIRRORED.get(operator, operator)} v"
    yield f"NOT (v {OPPOSITES[operator]} {other})"
    yield f"(v, one) {operator} ({other}, 1)"
    yield f"(one, v) {operator} (1, {other})"
    yield f"CASE WHEN v {operator} {other} THEN true END"
    if operator in {"=", "<>"}:
        within = "IN" if operator == "=" else "NOT IN"
        yield f"v {within} ({other})"
        yield f"(v, one) {within} (({other}, 1))"
    if operator == "=":
        yield f"list_contains([v], {other})"
        yield f"{other} = ANY ([v])"


def queries_of(operator, constant, has_lookalikes):
    """Queries for the ids of the rows whose ``v`` meets a constant, or their own ``w`` if None."""
    is_string = isinstance(constant, str)
    other = "w" if constant is None else f"'{constant}'" if is_string else str(constant)
    for condition in forms_of(operator, other):
        yield f"SELECT id FROM {{t}} WHERE kept AND {condition}", ()
    plain = f"v {operator} {other}"
    yield f"SELECT id FROM {{t}}_kept WHERE {plain}", ()
    yield f"SELECT id FROM (FROM {{t}} WHERE kept LIMIT 100) WHERE {plain}", ()
    yield f"SELECT id FROM (SELECT id, kept, {plain} AS holds FROM {{t}}) WHERE holds AND kept", ()
    yield f"SELECT id FROM {{t}} JOIN (VALUES (true)) k(kept) USING (kept) WHERE {plain}", ()
    if constant is None:
        own = "FROM {t}_kept b WHERE b.id = a.id"
        joined = "{t}_kept a JOIN {t}_kept b ON a.id = b.id"
        yield f"SELECT a.id FROM {joined} AND a.v {operator} b.w", ()
        # As the key of a hash table, an unreadable number fails before it meets the other side.
        for quantifier in () if has_lookalikes else ("ANY", "ALL"):
            test = f"a.v {operator} {quantifier} (SELECT b.w {own})"
            yield f"SELECT id FROM {{t}}_kept a WHERE {test}", ()
        yield (
            f"SELECT id FROM {{t}}_kept a WHERE EXISTS (SELECT 1 {own} AND a.v {operator} b.w)",
            (),
        )
        return
    yield f"SELECT id FROM {{t}} WHERE kept AND v {operator} ?", (constant,)
    if not is_string:  # Behind a subquery, a string is a value, and no longer takes another type.
        yield f"SELECT id FROM {{t}} WHERE kept AND v {operator} ANY (SELECT {other})", ()
        yield f"SELECT id FROM {{t}} WHERE kept AND v {operator} ALL ([{other}])", ()
        yield f"SELECT id FROM {{t}} JOIN (SELECT {other} AS x) ON v {operator} x WHERE kept", ()


def as_parameter(value):
    name = {str: "string_value", int: "int_value", float: "float_value"}[type(value)]
    return query_pb2.Parameter(**{name: value})


def outcome(cluster, sql, values):
    try:
        table, _ = cluster.ask(sql, parameters=[*map(as_parameter, values)])
    except AlderError as error:
        has_advice = error.reason is Reason.WRONG_TYPE and "CAST(" in error.message
        return REFUSED if has_advice else error.message
    return tuple(sorted(table.column(0).to_pylist()))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(SEEDS_LONG if volume.IS_LONG else SEEDS))
def test_all_forms_of_a_condition_agree_whatever_other_rows_hold(seed):
    rng = random.Random(seed)
    kept = draw_rows(rng, 9, 0, kept=True)
    excluded = draw_rows(rng, 6, 100, kept=False)
    with closing(Cluster({"alone": kept, "beside": kept + excluded}, shards=2)) as cluster:
        for table in ("alone", "beside"):
            cluster.rows(f"CREATE VIEW {table}_kept AS SELECT * FROM {table} WHERE kept")
        for _ in range(CONDITIONS):
            operator, constant = rng.choice(OPERATORS), rng.choice([*CONSTANTS, *[None] * 5])
            has_lookalikes = any(one[name] in VALUES["lookalikes"] for one in kept for name in "vw")
            outcomes = {"alone": {}, "beside": {}}
            for sql, values in queries_of(operator, constant, has_lookalikes):
                for table, found in outcomes.items():
                    own = sql.format(t=table)
                    found.setdefault(outcome(cluster, own, values), []).append(own)
            assert are_consistent(**outcomes), describe(kept, excluded, outcomes)


def are_consistent(alone, beside):
    """Excluded rows may show that times are not all that a field has, and so avoid a refusal."""
    are_expected = all(one == REFUSED or isinstance(one, tuple) for one in (*alone, *beside))
    is_same = alone.keys() == beside.keys() or REFUSED in alone
    return len(alone) == len(beside) == 1 and are_expected and is_same


def describe(kept, excluded, outcomes):
    values = [[(one["v"], one["w"]) for one in rows] for rows in (kept, excluded)]
    results = [
        (rows, len(sqls), sqls[:3]) for one in outcomes.values() for rows, sqls in one.items()
    ]
    return json.dumps([*values, *results])
