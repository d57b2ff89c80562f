"""Writes over the awkward documents, many of them mistaken, and a strict model of their effect.

The model never orders values of different types, and never turns a value into NULL.
"""

from dataclasses import dataclass

import awkward
import values
from awkward_statements import CONSTANTS, Condition, literal
from values import Quoted

TIMES = ["2026-01-31T23:30:00Z", "2026-03-01", "2026-07-01T02:30:00+02:00"]
BOUNDS = [*TIMES, "Invalid Date", "20260301", "Mar 1 2026", "", "undefined", "1,000", "100"]
DATED = {
    "ts": (TIMES, []),
    "due": (TIMES, ["", "03/01/2027", "unknown"]),
    "seen": (TIMES, [1772323200, True]),
    "epoch": (["1772323200", "1872323200"], []),
    "ms": ([7, 250], ["30", "timeout"]),
}
"""More fields, with their usual and their late values."""


def documents(rng, count, first=0, late=False):
    """Awkward documents that also have times, and a field with the name of a system column."""
    made = awkward.documents(rng, count, first, late)
    for one in made:
        one |= {name: rng.choice(usual + odd * late * 2) for name, (usual, odd) in DATED.items()}
        one |= {"_id": f"own{one['id'] % 3}", "mark": 0}
    return made


def compare(sign, value, constant, has_numbers):
    """None unless the value and the constant have one type, in which their order is certain."""
    truth = values.compare(sign, value, constant)
    if not isinstance(constant, Quoted) or value is None:
        return truth
    number, kind = values.as_number(constant.text), values.kind(value)
    if kind != "text":
        return truth if kind == "number" and number is not None else None
    if bool(values.as_time(value)) != bool(values.as_time(constant.text)):
        return None
    is_numeric = values.as_number(value) is not None or (has_numbers and number is not None)
    return None if is_numeric and values.compare(sign, value, number) != truth else truth


@dataclass(frozen=True)
class Write:
    """``marks``: the field ``mark`` of each remaining id; None if the write must be refused."""

    sql: str
    marks: dict | None


def generate(statements, seen):
    """A write to the documents of these AwkwardStatements."""
    rng, current = statements.rng, statements.documents
    condition, rest = _condition(statements, seen), rng.randrange(3)
    where = f"WHERE d.id % 3 = {rest} AND ({condition.sql})"
    matches = {one["id"]: one for one in current if one["id"] % 3 == rest and condition.holds(one)}
    marks = {one["id"]: one["mark"] for one in current if one["id"] not in matches}
    [verb] = rng.choices(["DELETE FROM", "ERASE FROM", "UPDATE"], [8, 1, 8])
    if verb != "UPDATE":
        return Write(f"{verb} docs d {where}", marks)
    name = rng.choice(["id", "small", "ms", "ms", "epoch", "due", "seen"])
    sql = f"UPDATE docs d SET mark = d.{name} + 30 {where}"
    for key, one in matches.items():
        number = values.as_number(one.get(name))
        if number is None and None not in (one.get(name), one["mark"]):
            return Write(sql, None)
        marks[key] = None if number is None else number + 30
    return Write(sql, marks)


def _condition(statements, seen):
    rng = statements.rng
    match rng.randrange(12):
        case 0:
            inner = _condition(statements, seen)
            return Condition(f"NOT ({inner.sql})", lambda d: values.negated(inner.holds(d)))
        case 1:
            a, b = (_condition(statements, seen) for _ in "ab")
            return Condition(
                f"{a.sql} OR {b.sql}", lambda d: values.any_of([a.holds(d), b.holds(d)])
            )
        case 2:
            name = rng.choice(["_id", r'"\_id"'])
            return Condition(f"{name} <> 'own1'", lambda d: d["_id"] != "own1")
        case 3:
            name = rng.choice(["smal", "o.smal", "items[1].smal", "items.small"])
            return Condition(f"{name} IS NULL", lambda _: None)
        case 4 | 5 | 6:
            field, constant = statements.field(), rng.choice([*CONSTANTS, *map(Quoted, BOUNDS)])
        case _:
            name, constant = rng.choice([*DATED]), Quoted(rng.choice(BOUNDS + TIMES * 2))
            field = awkward.Field(name, (name,))
    sign, has_numbers = (
        rng.choice(["<", "<=", ">", ">="]),
        "number" in values.kinds(map(field.of, seen)),
    )
    return Condition(
        f"d.{field.sql} {sign} {literal(constant)}",
        lambda d: compare(sign, field.of(d), constant, has_numbers),
    )
