"""Expressions for fields of each type, and how their results are compared."""

import json
import math
from datetime import date, datetime
from decimal import Decimal
from functools import cache

from equivalence import data
from equivalence.functions import SMALL, call, catalog

KINDS = {
    **dict.fromkeys(("edges", "wide", "huge"), frozenset({data.INT, data.MIXED})),
    **dict.fromkeys(("floats", "prices"), frozenset({data.FLOAT, data.MIXED})),
    **dict.fromkeys(("words", "numerals"), frozenset({data.TEXT})),
    **dict.fromkeys(("days", "dates"), frozenset({data.DATE, data.ANY_TIME})),
    "small": frozenset({data.INT, SMALL, data.MIXED}),
}
CONSTANTS = {
    **dict.fromkeys((data.INT, SMALL, data.MIXED), "2"),
    data.FLOAT: "0.5",
    data.TEXT: "'a'",
    data.BOOL: "true",
    data.INTERVAL: "INTERVAL 1 DAY",
    data.DATE: "DATE '2024-01-01'",
    data.ANY_TIME: "TIMESTAMP '2024-01-01 10:00'",
}
FOR_ALL = [
    "{0}", "{0}::VARCHAR", "'<' || {0} || '>'", "{0} = {0}", "coalesce({0}, {0})::VARCHAR",
    "to_json({0})::VARCHAR", "(lag({0}) OVER (ORDER BY id))::VARCHAR", "rank() OVER (ORDER BY {0})",
    "count(*) OVER (PARTITION BY {0})", "{0} < lag({0}) OVER (ORDER BY id)",
    "(min({0}) OVER ())::VARCHAR", "(max({0}) OVER ())::VARCHAR",
    "arg_max(id, {0}) OVER (ORDER BY id)",
]  # fmt: skip
FOR_NUMBERS = [
    "{0} // 10", "({0} + 1)::VARCHAR", "({0} - id) // 4", "({0} % 7)::VARCHAR", "{0}::HUGEINT",
    "abs({0})::VARCHAR", "coalesce({0}, 0) // 4", "(CASE WHEN id > 1 THEN {0} ELSE 1 END)::VARCHAR",
    "(sum({0}) OVER ())::VARCHAR", "sum({0}) OVER () // 10", "max({0}) OVER () // 10",
    "median({0}) OVER ()", "greatest({0}, 1)::VARCHAR", "{0} < '100'", "{0} IN (42, 7)",
]  # fmt: skip
BY_FIELD = {
    **dict.fromkeys(("small", "edges", "wide", "huge", "floats", "prices"), FOR_NUMBERS),
    **dict.fromkeys(("days", "dates"), ("{0} + 30", "{0} - 1 < {0}", "{0} - {0} = 0")),
    "numerals": ("{0} = '42'", "{0} > '1.5'", "{0} > 9", "{0} // 2", "{0} + 1"),
}


@cache
def expressions(own):
    """Templates for a field: the usual ones, and a call of each function that takes its type."""
    found = []
    for group in ("scalar", "aggregate"):
        overloads = (o for kinds in catalog()[group].values() for by in kinds.values() for o in by)
        for one in overloads:
            places = [at for at, kind in enumerate(one.parameters) if kind in KINDS[own]]
            others = [o[0] if isinstance(o, tuple) else CONSTANTS.get(o) for o in one.parameters]
            for at in places if all(others) else ():
                arguments = [one.replace("{", "{{").replace("}", "}}") for one in others]
                arguments[at] = "{0}"
                over = " OVER (ORDER BY id)" * (group == "aggregate")
                found.append(call(one.name, arguments) + over)
    return [*FOR_ALL, *BY_FIELD.get(own, ())], sorted(set(found))


def is_same(one, other):
    """A result column has one type, so a number may be a float, and a date or a list a string."""
    if isinstance(other, str) and isinstance(one, list | int | float | Decimal):
        other = json.loads(other, parse_float=Decimal if isinstance(one, Decimal) else float)
    if isinstance(one, list) and isinstance(other, list):
        pairs = zip(one, other, strict=False)
        other = [
            json.loads(b) if isinstance(a, str) and b == json.dumps(a) else b for a, b in pairs
        ] + other[len(one) :]
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(is_same, one, other, strict=True))
    if isinstance(one, dict) and isinstance(other, dict):
        return is_same([*one.values()], [*other.values()])
    if isinstance(one, date) and not isinstance(one, datetime):
        return str(one) == str(other).removesuffix(" 00:00:00")
    if not all(type(o) in (int, float, Decimal) for o in (one, other)) or one == other:
        return one == other
    if not (isinstance(one, float) or isinstance(other, float)):
        return False
    return math.isclose(one, other, rel_tol=1e-12) or (one != one and other != other)
