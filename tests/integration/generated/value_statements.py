"""Statements over values of one or several types, with the rows that the model expects.

The statements call their collection ``docs``.
"""

import json
import random
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from datetime import date, datetime
from typing import Final

import values
from every_way import Statement
from value_conditions import NUMERIC, TIMED, Condition, Conditions, is_written_one_way, may_be_time
from value_documents import APART, Document, Field
from value_functions import (
    ARITHMETIC,
    CHOICES,
    COUNTS,
    EXTREMES,
    MEDIANS,
    OF_TEXTS,
    OF_TIMES,
    SUMS,
)
from values import Value


@dataclass(frozen=True)
class ValueStatement(Statement):
    """A statement with its expected rows.

    With ``exact``, integers beyond 2^53 are compared exactly. ``keys`` maps the first column of
    each row to the row's sort key.
    """

    exact: bool = False
    keys: dict[object, object] = field(default_factory=dict)

    def is_answered_by(self, rows: Sequence[Sequence[object]]) -> bool:
        """True if ``rows`` are the expected rows."""
        if self.keys:
            return [self.keys.get(row[0]) for row in rows] == [row[0] for row in self.expected]
        found, right = ([self._row(row) for row in some] for some in (rows, self.expected))
        return found == right if self.ordered else sorted(found) == sorted(right)

    def _row(self, row: Sequence[object]) -> list[str]:
        return list(map(self._cell, row))

    def _cell(self, cell: object) -> str:
        if isinstance(cell, list | dict):
            # Columns of mixed types return lists and objects as JSON.
            return repr(json.dumps(cell, separators=(",", ":")))
        if isinstance(cell, bool | str) or cell is None:
            return repr(cell)
        if isinstance(cell, date):
            return str(datetime(*cell.timetuple()[:6])) + f" {getattr(cell, 'microsecond', 0)}"
        if self.exact and not isinstance(cell, float) and cell == int(cell):
            return str(int(cell))
        return f"{float(cell) + 0.0:.9g}"


class ValueStatements:
    """Generates statements of each kind in :data:`KINDS`."""

    def __init__(
        self, rng: random.Random, documents: Sequence[Document], fields: Sequence[Field]
    ) -> None:
        self._rng = rng
        self._documents = documents
        self._fields = fields
        usual = [one for one in fields if one.mix not in APART]
        self.conditions = Conditions(rng, usual or fields)

    def filtered(self, condition: Condition) -> ValueStatement:
        """A statement that applies the condition, in a random one of several forms."""
        true = [one for one in self._documents if condition.holds(one)]
        false = [one for one in self._documents if condition.holds(one) is False]
        ids, count = [(one["id"],) for one in true], [(len(true),)]
        groups = [
            (part, sum(one["part"] == part for one in true))
            for part in {one["part"] for one in true}
        ]
        truth = [(one["id"], condition.holds(one)) for one in self._documents]
        sql, expected = self._rng.choice(
            [
                (f"SELECT id FROM docs WHERE {condition.sql}", ids),
                (f"SELECT count(*) FROM docs WHERE {condition.sql}", count),
                (
                    f"SELECT id FROM docs WHERE NOT ({condition.sql})",
                    [(one["id"],) for one in false],
                ),
                (f"SELECT count(*) FILTER (WHERE {condition.sql}) FROM docs", count),
                (f"SELECT part, count(*) FROM docs WHERE {condition.sql} GROUP BY part", groups),
                (f"SELECT id, {condition.sql} FROM docs", truth),
                (f"SELECT sum(CASE WHEN {condition.sql} THEN 1 ELSE 0 END) FROM docs", count),
            ]
        )
        return ValueStatement(sql, expected, False, condition.parameters)

    def computed(self, calls: dict[str, Callable], read: Callable, one: Field) -> ValueStatement:
        """A statement that applies a function to each value, coerced by ``read``."""
        call, function = self._rng.choice(list(calls.items()))

        def result(document: Document) -> object:
            value = read(one.of(document))
            return None if value is None else function(value)

        rows = [(document["id"], result(document)) for document in self._documents]
        return ValueStatement(f"SELECT id, {call.format(one.sql)} FROM docs", rows, False)

    def of_numbers(self) -> ValueStatement:
        """A statement with arithmetic."""
        return self.computed(ARITHMETIC, values.as_number, self.conditions.field(NUMERIC))

    def of_texts(self) -> ValueStatement:
        """A statement with a string function."""
        one = self.conditions.field(
            able=lambda one: is_written_one_way(one) and (_is_column(one) or one.mix not in NUMERIC)
        )
        if self._rng.random() < 0.2:
            return self.computed({"length({})": int}, lambda v: values.length(v, one.held), one)
        return self.computed(OF_TEXTS, values.as_text, one)

    def of_times(self) -> ValueStatement:
        """A statement with a time function."""
        one = self.conditions.field(TIMED, able=may_be_time)
        return self.computed(OF_TIMES, values.as_time, one)

    def aggregated(self, calls: dict[str, Callable]) -> ValueStatement:
        """An aggregate over all documents, or grouped by ``part``."""
        one = self.conditions.field(NUMERIC)
        if calls is SUMS and one.mix in NUMERIC:
            calls = SUMS | MEDIANS
        call, function = self._rng.choice(list(calls.items()))

        def result(documents: Iterable[Document]) -> object:
            return _aggregate(function, one, list(map(one.of, documents)))

        call = call.format(one.sql)
        if self._rng.random() < 0.5:
            return ValueStatement(f"SELECT {call} FROM docs", [(result(self._documents),)], True)
        rows = [
            (part, result(document for document in self._documents if document["part"] == part))
            for part in {document["part"] for document in self._documents}
        ]
        return ValueStatement(f"SELECT part, {call} FROM docs GROUP BY part", rows, False)

    def grouped(self) -> ValueStatement:
        """GROUP BY and DISTINCT."""
        one = self.conditions.field()
        groups: dict[object, list[Value]] = {}
        for document in self._documents:
            value = one.of(document)
            groups.setdefault(values.group_key(value), []).append(value)
        if self._rng.random() < 0.5:
            sql, rows = "SELECT DISTINCT {0} FROM docs", [(held[0],) for held in groups.values()]
        else:
            sql = "SELECT {0}, count(*) FROM docs GROUP BY 1"
            rows = [(held[0], len(held)) for held in groups.values()]
        return ValueStatement(sql.format(one.sql), rows, False)

    def member(self, mix: str) -> Field:
        """The field that holds this mix inside a list."""
        return next(one for one in self._fields if one.mix == mix and one.place == "items")

    def sorted(self, one: Field | None = None) -> ValueStatement:
        """ORDER BY, also with LIMIT."""
        one = one or self.conditions.field(able=_is_column)
        descending = self._rng.random() < 0.5
        sent = [one.of(document) for document in self._documents]
        limit = self._rng.choice([len(sent), 5])
        sql = f"SELECT id FROM docs ORDER BY {one.sql}{' DESC' * descending}"
        return ValueStatement(
            sql + f" LIMIT {limit}" * (limit < len(sent)),
            [(key,) for key in values.in_order(sent, one.order_kinds, descending)[:limit]],
            True,
            keys={
                document["id"]: values.order_key(value, one.order_kinds)
                for document, value in zip(self._documents, sent, strict=True)
            },
        )

    def joined(self) -> ValueStatement:
        """A join in which one of the two key columns holds a single type."""
        left = self.conditions.field(able=lambda one: len(one.kinds) == 1)
        return self.join(left, self.conditions.field())

    def joined_mixed(self) -> ValueStatement:
        """A join of two columns that both hold numbers and strings."""
        left, right = (self.conditions.field(able=_is_mixed) for _ in range(2))
        return self.join(left, right)

    def join(self, left: Field, right: Field) -> ValueStatement:
        """A join of the collection with itself on these fields."""
        rows = [
            (a["id"], b["id"])
            for a in self._documents
            for b in self._documents[:12]
            if values.compare_values("=", left.of(a), right.of(b), left.kinds, right.kinds)
        ]
        return ValueStatement(
            f"SELECT a.id, b.id FROM docs a JOIN docs b ON a.{left.sql} = b.{right.sql} "
            "WHERE b.id < 12",
            rows,
            False,
        )

    def having(self) -> ValueStatement:
        """A condition on an aggregate."""
        one, limit = self.conditions.field(NUMERIC), self._rng.choice([9, 12, 100, 251])
        # An average of times can't be compared with a number.
        calls = EXTREMES if one.mix in _ONLY_TIMES else SUMS | EXTREMES
        call, function = self._rng.choice(list(calls.items()))
        parts: dict[object, list[Value]] = {}
        for document in self._documents:
            parts.setdefault(document["part"], []).append(one.of(document))
        return ValueStatement(
            f"SELECT part FROM docs GROUP BY part HAVING {call.format(one.sql)} > {limit}",
            [
                (part,)
                for part, held in parts.items()
                if values.compare(">", _aggregate(function, one, held), limit)
            ],
            False,
        )

    def cast(self) -> ValueStatement:
        """A cast, which has the same meaning as in DuckDB."""
        one = self.conditions.field(["whole", "exact"])
        if one.kinds == {"number"}:
            return self.computed({"CAST({} AS HUGEINT)": round}, values.as_number, one)
        return self.computed({"CAST({} AS VARCHAR)": str}, values.as_text, one)

    def derived(self) -> ValueStatement:
        """A statement of another kind, over a column of a subquery in FROM."""
        one = self.conditions.field()
        source = self._rng.choice(
            [
                f"(SELECT id, part, {one.sql} AS v FROM docs) AS d",
                f"(SELECT id, part, {one.sql} AS v FROM docs ORDER BY id LIMIT 1000) AS d",
                f"(SELECT DISTINCT id, part, {one.sql} AS v FROM docs) AS d",
                f"(WITH w AS (SELECT id, part, {one.sql} AS v FROM docs) SELECT * FROM w) AS d",
            ]
        )
        column = replace(one, sql="v", is_key="DISTINCT" in source)
        refused = _NOT_OF_NUMBERS if one.kinds == {"number"} else set()
        kind = self._rng.choice(sorted(KINDS.keys() - _OF_DOCUMENTS - refused))
        made = ValueStatements(self._rng, self._documents, [column]).of(kind)
        return replace(made, sql=made.sql.replace("FROM docs", f"FROM {source}"))

    def spellings(self) -> ValueStatement:
        """A statement over strings that only some engines parse as numbers or times."""
        return self.apart("odd", ["arithmetic", "number", "quoted", "time", "time functions"])

    def exact(self) -> ValueStatement:
        """Integers beyond 2^53 mixed with floats, in the contexts where they stay exact."""
        return self.apart("exact", ["number", "quoted", "in", "between", "casts", "counts"])

    def large(self) -> ValueStatement:
        """Integers beyond 2^53 mixed with strings, compared with several literals."""
        one = next(one for one in self._fields if one.mix == "large")
        return self.filtered(
            Condition(
                f"{one.sql} IN (13, 0, 9007199254740992)",
                lambda document: values.compare("=", one.of(document), 2**53),
            )
        )

    def apart(self, mix: str, kinds: Sequence[str]) -> ValueStatement:
        """A statement of one of these kinds over one mix, using only fields outside lists."""
        fields = [one for one in self._fields if one.mix == mix and one.place != "items"]
        inner = ValueStatements(self._rng, self._documents, fields)
        return inner.of(self._rng.choice(kinds))

    def chosen(self) -> ValueStatement:
        """A function that returns one of its arguments, called with a field and a number."""
        one = self.conditions.field(NUMERIC, able=lambda found: found.mix in NUMERIC)
        call, function = self._rng.choice(list(CHOICES.items()))
        rows = [(document["id"], function(one.of(document))) for document in self._documents]
        return ValueStatement(f"SELECT id, {call.format(one.sql)} FROM docs", rows, False)

    def windows(self) -> ValueStatement:
        """Ranks, and aggregates over a window."""
        one, descending = self.conditions.field(), self._rng.random() < 0.5
        sent = {document["id"]: one.of(document) for document in self._documents}
        kinds = one.order_kinds
        keys = values.in_order(list(sent.values()), kinds, descending)
        places = {number: values.order_key(value, kinds) for number, value in sent.items()}
        if self._rng.random() < 0.5 and all(place != 2 for place, _ in keys):
            call = f"rank() OVER (ORDER BY {one.sql}{' DESC' * descending})"
            rows = [(number, keys.index(key) + 1) for number, key in places.items()]
        else:
            name, function = self._rng.choice(list((SUMS | EXTREMES).items()))
            call = f"{name.format(one.sql)} OVER (PARTITION BY part)"
            parts = {document["id"]: document["part"] for document in self._documents}
            rows = [
                (number, _aggregate(function, one, [sent[at] for at in sent if parts[at] == part]))
                for number, part in parts.items()
            ]
        return ValueStatement(f"SELECT id, {call} FROM docs", rows, False)

    def subqueries(self) -> ValueStatement:
        """A comparison with the result of a subquery."""
        one, other = self.conditions.field(NUMERIC), self.conditions.field(NUMERIC)
        few = [document for document in self._documents if document["id"] < 6]
        if self._rng.random() < 0.5:
            mean = values.average([other.of(document) for document in few], other.kinds)
            return self.filtered(
                Condition(
                    f"{one.sql} > (SELECT avg({other.sql}) FROM docs WHERE id < 6)",
                    lambda document: values.compare(">", one.of(document), mean),
                )
            )
        return self.filtered(
            Condition(
                f"{one.sql} IN (SELECT {other.sql} FROM docs WHERE id < 6)",
                lambda document: values.any_of(
                    values.compare_values(
                        "=", one.of(document), other.of(found), one.kinds, other.kinds
                    )
                    for found in few
                ),
            )
        )

    def sent(self, one: Field | None = None) -> ValueStatement:
        """Selects the values as they were sent: exact, unless integers are mixed with floats."""
        one = one or self.conditions.field(able=lambda one: _is_column(one) or one.mix != "huge")
        rows = [(document["id"], one.of(document)) for document in self._documents]
        exact = not (one.kinds == {"number"} and any(isinstance(value, float) for _, value in rows))
        return ValueStatement(f"SELECT id, {one.sql} FROM docs", rows, False, exact=exact)

    def of(self, kind: str) -> ValueStatement:
        """A random statement of this kind."""
        return KINDS[kind](self)


def _aggregate(function: Callable, field: Field, held: Sequence[Value]) -> object:
    if function is values.average and field.mix in _ONLY_TIMES:
        return values.average_time(held)
    return function(held, field.order_kinds if function in EXTREMES.values() else field.kinds)


def _is_column(field: Field) -> bool:
    return field.place != "items"


def _is_mixed(field: Field) -> bool:
    return field.mix in {"spelled", "failed"} and field.place != "items"


KINDS: Final[dict[str, Callable[[ValueStatements], ValueStatement]]] = {
    "sent": ValueStatements.sent,
    "number": lambda made: made.filtered(made.conditions.number()),
    "quoted": lambda made: made.filtered(made.conditions.quoted()),
    "time": lambda made: made.filtered(made.conditions.time()),
    "parameter": lambda made: made.filtered(made.conditions.parameter()),
    "columns": lambda made: made.filtered(made.conditions.columns()),
    "in": lambda made: made.filtered(made.conditions.inside()),
    "between": lambda made: made.filtered(made.conditions.between()),
    "null": lambda made: made.filtered(made.conditions.null()),
    "like": lambda made: made.filtered(made.conditions.like()),
    "arithmetic": ValueStatements.of_numbers,
    "text functions": ValueStatements.of_texts,
    "time functions": ValueStatements.of_times,
    "sums": lambda made: made.aggregated(SUMS),
    "extremes": lambda made: made.aggregated(EXTREMES),
    "counts": lambda made: made.aggregated(COUNTS),
    "groups": ValueStatements.grouped,
    "order": ValueStatements.sorted,
    "joins": ValueStatements.joined,
    "mixed joins": ValueStatements.joined_mixed,
    "having": ValueStatements.having,
    "casts": ValueStatements.cast,
    "spellings": ValueStatements.spellings,
    "exact": ValueStatements.exact,
    "large": ValueStatements.large,
    "members in order": lambda made: made.sorted(made.member("times")),
    "members as text": lambda made: made.computed(
        {"lower({})": str.lower}, values.as_text, made.member("numbers")
    ),
    "large members": lambda made: made.sent(made.member("huge")),
    "choices": ValueStatements.chosen,
    "windows": ValueStatements.windows,
    "subqueries": ValueStatements.subqueries,
    "derived": ValueStatements.derived,
}
"""The generator of each kind of statement."""
_ONLY_TIMES: Final = {"times", "stamps"}
_OF_DOCUMENTS: Final = {
    "choices",
    "derived",
    "joins",
    "mixed joins",
    "spellings",
    "subqueries",
    "exact",
    "large",
    "members in order",
    "members as text",
    "large members",
}
_NOT_OF_NUMBERS: Final = {"like", "text functions", "time", "time functions"}
"""Kinds that cannot run over a subquery, and kinds that cannot run on a numeric column."""
