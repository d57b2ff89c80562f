"""Conditions on values: their SQL, and the model's truth value for a document."""

import random
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

import values
from value_documents import MIXES, Document, Field
from values import OPERATORS, Quoted, kind

NUMBERS: Final = [0, 1, 9, 12, 12.5, 13, 100, 250, 1000, -3, 0.4, 8001, 30.45, 2**53, 2**53 + 1]
SPELLED: Final = ["0", "12", "12.0", "12.5", "250", "100", "1e3", "-3", "9007199254740993", "100.5"]
TIMES: Final = [
    *["2026-03-01 08:00:00", "2026-03-01T08:00:00Z", "2026-03-01", "2026-03-01T10", "2026-03-02"],
    *["2026-03-01T12:30:00+02:00", "2026-03-01 04:30", "2026-03-02 00:00:00.500"],
]
WORDS: Final = ["ann", "bob", "timeout", "nan", "", "08001", "80010", "b", "2026", '{"name":"eve"}']
NUMERIC: Final = ["whole", "numbers", "exact", "huge", "spelled", "failed", "anything"]
TIMED: Final = ["times", "stamps", "noted", "anything"]
"""``NUMERIC`` names the mixes that contain numbers, ``TIMED`` those that contain times."""
PATTERNS: Final = ["1%", "%o%", "_2", "ann", "a%", "2026-03%", "%:00", "%.5", "%", '%"ann"%']


@dataclass(frozen=True)
class Condition:
    """A condition in SQL, with its parameters and a function that evaluates it on a document."""

    sql: str
    holds: Callable[[Document], bool | None]
    parameters: tuple[object, ...] = ()


class Conditions:
    """Generates conditions on the fields of documents."""

    def __init__(self, rng: random.Random, fields: Sequence[Field]) -> None:
        self._rng = rng
        self._fields = fields

    def field(
        self, of: Collection[str] = MIXES, able: Callable[[Field], bool] = lambda _: True
    ) -> Field:
        """A random field that satisfies ``able``, preferably from the mixes in ``of``."""
        fields = [one for one in self._fields if able(one)] or self._fields
        apt = [one for one in fields if one.mix in of and self._rng.random() < 0.75]
        return self._rng.choice(apt or fields)

    def number(self) -> Condition:
        """A comparison with a number."""
        return self._comparison(self.field(NUMERIC), self._rng.choice(NUMBERS))

    def quoted(self) -> Condition:
        """A comparison with a string literal."""
        field = self.field()
        return self._comparison(field, Quoted(self._text(field)))

    def time(self) -> Condition:
        """A comparison with a TIMESTAMP, TIMESTAMPTZ or DATE."""
        literal = self._rng.choice(TYPED_TIMES)
        field, sign = self.field(TIMED, able=may_be_time), self._sign()
        return Condition(
            f"{field.sql} {sign} {literal.sql}",
            lambda document: values.compare(sign, field.of(document), literal.time),
        )

    def parameter(self) -> Condition:
        """A comparison with a parameter."""
        field, sign = self.field(), self._sign()
        sent = self._rng.choice([self._rng.choice(NUMBERS), self._text(field)])
        if may_be_time(field) and self._rng.random() < 0.3:
            sent = datetime(2026, 3, 1, self._rng.choice([8, 10, 23]))
        literal = Quoted(sent) if isinstance(sent, str) else sent
        return Condition(
            f"{field.sql} {sign} ?",
            lambda document: values.compare(sign, field.of(document), literal),
            (sent,),
        )

    def columns(self) -> Condition:
        """A comparison of two columns."""
        left, right, sign = self.field(), self.field(), self._sign()
        return Condition(
            f"{left.sql} {sign} {right.sql}",
            lambda document: values.compare_values(
                sign, left.of(document), right.of(document), left.kinds, right.kinds
            ),
        )

    def inside(self) -> Condition:
        """``IN`` and ``NOT IN``."""
        field, number = self.field(), self._rng.choice([1, 2, 3])
        literals = self._literals(field, number)
        listed = ", ".join(map(sql_of, literals))

        def holds(document: Document) -> bool | None:
            value = field.of(document)
            return values.any_of(values.compare("=", value, literal) for literal in literals)

        if self._rng.random() < 0.3:
            return Condition(
                f"{field.sql} NOT IN ({listed})", lambda one: values.negated(holds(one))
            )
        return Condition(f"{field.sql} IN ({listed})", holds)

    def between(self) -> Condition:
        """``BETWEEN``."""
        field = self.field()
        low, high = self._literals(field, 2)

        def holds(document: Document) -> bool | None:
            value = field.of(document)
            return values.all_of(
                [values.compare(">=", value, low), values.compare("<=", value, high)]
            )

        return Condition(f"{field.sql} BETWEEN {sql_of(low)} AND {sql_of(high)}", holds)

    def null(self) -> Condition:
        """``IS NULL`` and ``IS NOT NULL``."""
        field = self.field()
        if self._rng.random() < 0.5:
            return Condition(f"{field.sql} IS NULL", lambda one: field.of(one) is None)
        return Condition(f"{field.sql} IS NOT NULL", lambda one: field.of(one) is not None)

    def like(self) -> Condition:
        """``LIKE`` and ``NOT LIKE``."""
        field, pattern = self.field(able=is_written_one_way), self._rng.choice(PATTERNS)
        if self._rng.random() < 0.3:
            return Condition(
                f"{field.sql} NOT LIKE '{pattern}'",
                lambda one: values.negated(values.like(field.of(one), pattern)),
            )
        return Condition(
            f"{field.sql} LIKE '{pattern}'", lambda one: values.like(field.of(one), pattern)
        )

    def _comparison(self, field: Field, literal: object) -> Condition:
        sign = self._sign()
        return Condition(
            f"{field.sql} {sign} {sql_of(literal)}",
            lambda document: values.compare(sign, field.of(document), literal),
        )

    def _literals(self, field: Field, count: int) -> list[object]:
        """Random literals that are all of one kind."""
        if field.mix in NUMERIC and self._rng.random() < 0.6:
            return self._rng.sample(NUMBERS, count)
        return [Quoted(self._text(field)) for _ in range(count)]

    def _text(self, field: Field) -> str:
        """A string to compare the field with. Half of the time it is one of the field's values."""
        sent = [one for one in MIXES[field.mix] if kind(one) in {"text", "number"}]
        other = self._rng.choice([SPELLED, TIMES, WORDS])
        return values.as_text(self._rng.choice(self._rng.choice([sent, other])))

    def _sign(self) -> str:
        return self._rng.choice([*OPERATORS, "=", "="])


@dataclass(frozen=True)
class TypedTime:
    """A literal such as ``DATE '2026-03-01'``."""

    type: str
    text: str

    @property
    def sql(self) -> str:
        """The literal as SQL."""
        return f"{self.type} '{self.text}'"

    @property
    def time(self) -> datetime:
        """The time that the literal denotes."""
        return values.as_time(self.text)


TYPED_TIMES: Final = [
    TypedTime("TIMESTAMP", "2026-03-01 08:00:00"),
    TypedTime("TIMESTAMP", "2026-03-01 10:30:00"),
    TypedTime("TIMESTAMPTZ", "2026-03-01 10:00:00+02"),
    TypedTime("DATE", "2026-03-01"),
    TypedTime("DATE", "2026-03-02"),
]


def may_be_time(field: Field) -> bool:
    """False for a numeric column, which DuckDB refuses to compare with a time."""
    return field.kinds != {"number"}


def is_written_one_way(field: Field) -> bool:
    """False for a column of integers and floats, whose integers may be printed as floats."""
    return field.kinds != {"number"} or field.mix == "whole"


def sql_of(literal: object) -> str:
    """Formats a literal as SQL."""
    if isinstance(literal, Quoted):
        return "'" + literal.text.replace("'", "''") + "'"
    return str(literal)
