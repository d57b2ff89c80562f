"""Statements over the awkward documents, with the exact rows that the reference model expects.

The statements call their collection ``docs``. Each kind is a construct that compares values.
"""

import json
from collections import Counter
from dataclasses import dataclass
from fractions import Fraction
from itertools import product

import awkward
import values
from every_way import Statement
from values import Quoted

SIGNS = ("=", "=", "=", "<>", "<", "<=", ">", ">=")
CONSTANTS = [*awkward.IDS, *awkward.HUGE, *awkward.FLOATS, 1, 2**127 + 1, 10**38 + 1]
CONSTANTS += map(Quoted, [*awkward.TEXTS, str(2**127)])


class ExactStatement(Statement):
    """Numbers must be equal in all their digits, whatever their types."""

    def is_answered_by(self, rows):
        found, right = ([tuple(map(_exact, row)) for row in one] for one in (rows, self.expected))
        return found == right if self.ordered else Counter(found) == Counter(right)


def _exact(cell):
    if values.kind(cell) == "number":
        return Fraction(cell)
    return json.dumps(cell)


def literal(constant):
    if isinstance(constant, Quoted):
        return f"'{constant.text}'"
    return f"{constant:.17e}" if isinstance(constant, float) else str(constant)


@dataclass(frozen=True)
class Condition:
    """SQL over the table ``d``, and its truth for a document."""

    sql: str
    holds: object


class AwkwardStatements:
    """Generates statements over a collection that has these documents and had the ``earlier``."""

    def __init__(self, rng, documents, earlier=()):
        self.rng, self.documents, self._seen = rng, documents, [*documents, *earlier]

    def field(self, returned=False):
        """``returned``: its values are in the result, where JSON would round long decimals."""
        return self.rng.choice([f for f in awkward.FIELDS if not returned or f.sql != "amount"])

    def compare(self, sign, left, right):
        """Returns a function that compares two fields, each of one document."""
        kinds = [one.kinds(self._seen) or {"number"} for one in (left, right)]
        return lambda a, b: values.compare_values(sign, left.of(a), right.of(b), *kinds)

    def pair(self, signs=SIGNS):
        """Two fields and a sign. In lists, strings and the text of floats have their own order."""
        left, right, sign = self.field(), self.field(), self.rng.choice(signs)
        names = {left.sql, right.sql}
        has_strings = any("digits" in one for one in names)
        if sign not in {"=", "<>"} and has_strings and any("items" in one for one in names):
            return self.pair(signs)
        return left, right, sign

    def condition(self):
        kinds = self._constant, self._listed, self._between, self._fields, self._subquery
        return self.rng.choice([*kinds, self._quantified, self._exists, self._element])()

    def _constant(self):
        one, sign, constant = self.field(), self.rng.choice(SIGNS), self.rng.choice(CONSTANTS)
        if constant == Quoted("demo"):
            sign = "="
        sql = f"d.{one.sql} {sign} {literal(constant)}"
        return Condition(sql, lambda d: values.compare(sign, one.of(d), constant))

    def _listed(self):
        are_quoted = self.rng.random() < 0.4
        usable = [one for one in CONSTANTS if isinstance(one, Quoted) == are_quoted]
        one, listed = self.field(), self.rng.sample(usable, self.rng.choice([1, 2, 3, 8]))
        sql = f"d.{one.sql} IN ({', '.join(map(literal, listed))})"
        return Condition(
            sql, lambda d: values.any_of(values.compare("=", one.of(d), c) for c in listed)
        )

    def _between(self):
        one = self.field()
        bounds = sorted(self.rng.sample([*awkward.IDS, *awkward.FLOATS], 2))
        tests = list(zip((">=", "<="), bounds, strict=True))
        sql = f"d.{one.sql} BETWEEN {' AND '.join(map(literal, bounds))}"
        return Condition(
            sql, lambda d: values.all_of(values.compare(s, one.of(d), c) for s, c in tests)
        )

    def _fields(self):
        left, right, sign = self.pair()
        compare = self.compare(sign, left, right)
        return Condition(f"d.{left.sql} {sign} d.{right.sql}", lambda d: compare(d, d))

    def _some(self):
        rest = self.rng.randrange(9)
        return f"e.id % 9 = {rest}", [one for one in self.documents if one["id"] % 9 == rest]

    def _subquery(self, signs="="):
        (left, right, sign), (where, others) = self.pair(signs), self._some()
        compare, test = self.compare(sign, left, right), "IN" if sign == "=" else f"{sign} ANY"
        sql = f"d.{left.sql} {test} (SELECT e.{right.sql} FROM docs e WHERE {where})"
        return Condition(sql, lambda d: values.any_of(compare(d, e) for e in others))

    def _quantified(self):
        """Two mixed values have another order here, in which numbers come before strings."""
        numbers = [one for one in awkward.FIELDS if one.kinds(self._seen) == {"number"}]
        (left, right), (where, others) = (self.field(), self.rng.choice(numbers)), self._some()
        sign = self.rng.choice(SIGNS[3:])
        compare = self.compare(sign, left, right)
        sql = f"d.{left.sql} {sign} ANY (SELECT e.{right.sql} FROM docs e WHERE {where})"
        return Condition(sql, lambda d: values.any_of(compare(d, e) for e in others))

    def _exists(self):
        (left, right, _), (where, others) = self.pair("="), self._some()
        compare = self.compare("=", left, right)
        sql = f"EXISTS (FROM docs e WHERE {where} AND d.{left.sql} = e.{right.sql})"
        return Condition(sql, lambda d: any(compare(d, e) for e in others))

    def _element(self):
        one, name = self.field(), self.rng.choice(["ids", "late_ids"])
        own = one.kinds(self._seen) or {"number"}

        def holds(d):
            tests = (
                values.compare_values("=", one.of(d), e, own, {"number"}) for e in d.get(name) or ()
            )
            return any(tests)

        return Condition(f"coalesce(list_contains(d.{name}, d.{one.sql}), false)", holds)

    def filtered(self):
        condition = self.condition()
        truth = [(one["id"], condition.holds(one)) for one in self.documents]
        ids = {wanted: [(n,) for n, t in truth if t is wanted] for wanted in (True, False)}
        sql, rows = self.rng.choice(
            [
                (f"SELECT d.id, {condition.sql} FROM docs d", truth),
                (f"SELECT d.id FROM docs d WHERE {condition.sql}", ids[True]),
                (f"SELECT d.id FROM docs d WHERE NOT ({condition.sql})", ids[False]),
                (f"SELECT count(*) FROM docs d WHERE {condition.sql}", [(len(ids[True]),)]),
            ]
        )
        return ExactStatement(sql, rows, False)

    def joined(self):
        left, right, sign = self.pair()
        compare = self.compare(sign, left, right)
        pairs = [(d["id"], e["id"]) for d, e in product(self.documents, repeat=2) if compare(d, e)]
        sides = [f"(SELECT id, {one.sql} AS k FROM docs)" for one in (left, right)]
        forms = [f"docs d JOIN docs e ON d.{left.sql} {sign} e.{right.sql}"]
        forms += [f"{sides[0]} d JOIN {sides[1]} e USING (k)"] * (sign == "=")
        sql = f"SELECT count(*), sum(d.id * 100 + e.id) FROM {self.rng.choice(forms)}"
        return ExactStatement(
            sql, [(len(pairs), sum(d * 100 + e for d, e in pairs) if pairs else None)], False
        )

    def _groups(self, one):
        groups = {}
        for document in self.documents:
            groups.setdefault(values.group_key(one.of(document)), []).append(document)
        return list(groups.values())

    def grouped(self):
        """Aggregates, which a rollup can store."""
        one, returned = self.field(), self.field(returned=True)
        parts = {d["part"] for d in self.documents}
        by_part = {p: [returned.of(d) for d in self.documents if d["part"] == p] for p in parts}
        kinds = returned.kinds(self._seen)
        extremes = [
            (part, values.extreme(min, own, kinds), values.extreme(max, own, kinds))
            for part, own in by_part.items()
        ]
        forms = [
            (
                f"SELECT min(id) AS first, count(*) AS n FROM docs GROUP BY {one.sql}",
                [(min(d["id"] for d in group), len(group)) for group in self._groups(one)],
            ),
            (
                f"SELECT {returned.sql} AS k, count(*) AS n FROM docs GROUP BY ALL",
                [(returned.of(group[0]), len(group)) for group in self._groups(returned)],
            ),
            (
                f"SELECT count(DISTINCT {one.sql}) AS n FROM docs",
                [(values.distinct(map(one.of, self.documents)),)],
            ),
        ]
        if returned.sql != "items[1].digits":
            calls = f"min({returned.sql}) AS low, max({returned.sql}) AS high"
            forms.append((f"SELECT part, {calls} FROM docs GROUP BY part", extremes))
        return ExactStatement(*self.rng.choice(forms), False)

    def distinct(self):
        one = self.field()
        groups = self._groups(one)
        sizes = [(d["id"], len(group)) for group in groups for d in group]
        count = [(len(groups),)]
        sql, rows = self.rng.choice(
            [
                (f"SELECT count(*) FROM (SELECT DISTINCT {one.sql} FROM docs)", count),
                (f"SELECT count(*) FROM (SELECT DISTINCT ON ({one.sql}) id FROM docs)", count),
                (f"SELECT id, count(*) OVER (PARTITION BY {one.sql}) FROM docs", sizes),
                (
                    f"SELECT list_unique(list({one.sql})) FROM docs",
                    [(values.distinct(map(one.of, self.documents)),)],
                ),
            ]
        )
        return ExactStatement(sql, rows, False)

    def combined(self):
        """Set operations and CASE. Beside a column of strings, numbers would become strings."""
        usable = [one for one in awkward.FIELDS if one.kinds(self._seen) != {"text"}]
        left, right = (
            self.rng.choice([one for one in usable if one.sql != "amount"]) for _ in "ab"
        )
        a, b = ({values.group_key(one.of(d)) for d in self.documents} for one in (left, right))
        either = [(left if d["id"] % 2 else right).of(d) for d in self.documents]
        operator, kept = self.rng.choice(
            [("UNION", a | b), ("INTERSECT", a & b), ("EXCEPT", a - b)]
        )
        inputs = f"SELECT {left.sql} AS k FROM docs", f"SELECT {right.sql} FROM docs"
        chosen = f"CASE WHEN id % 2 = 1 THEN {left.sql} ELSE {right.sql} END"
        sql, count = self.rng.choice(
            [
                (f"SELECT count(*) FROM ({f' {operator} '.join(inputs)})", len(kept)),
                (
                    f"SELECT count(*) FROM (SELECT DISTINCT k FROM ({' UNION ALL '.join(inputs)}))",
                    len(a | b),
                ),
                (f"SELECT count(DISTINCT {chosen}) FROM docs", values.distinct(either)),
            ]
        )
        return ExactStatement(sql, [(count,)], False)

    def ordered(self):
        one = self.rng.choice([one for one in awkward.FIELDS if one.sql != "items[1].digits"])
        kinds = one.kinds(self._seen)
        keys = {d["id"]: values.order_key(one.of(d), kinds) for d in self.documents}
        ranks = {key: rank for rank, key in enumerate(sorted(set(keys.values())), 1)}
        first = [(n,) for n in sorted(keys, key=lambda n: (keys[n], n))]
        if self.rng.random() < 0.5:
            limit = self.rng.choice([5, 30, 1000])
            sql = f"SELECT id FROM docs ORDER BY {one.sql}, id LIMIT {limit}"
            return ExactStatement(sql, first[:limit], True)
        sql = f"SELECT id, dense_rank() OVER (ORDER BY {one.sql}) FROM docs"
        return ExactStatement(sql, [(n, ranks[key]) for n, key in keys.items()], False)

    def selected(self):
        """Each name means its own field, and only a list has a length."""
        one = self.field(returned=True)
        sql = f'SELECT id, {one.sql} AS k, name, "Name" AS other, note, len(tags) AS n FROM docs'
        lengths = [len(t) if isinstance(t := d.get("tags"), list) else None for d in self.documents]
        rows = [
            (d["id"], one.of(d), d.get("name"), d.get("Name"), None, length)
            for d, length in zip(self.documents, lengths, strict=True)
        ]
        return ExactStatement(sql, rows, False)

    def any(self):
        return getattr(self, self.rng.choice(KINDS))()


KINDS = (
    *["filtered"] * 5,
    "joined",
    "joined",
    "grouped",
    "distinct",
    "combined",
    "ordered",
    "selected",
)
