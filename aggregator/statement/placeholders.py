"""Placeholders stand for the values of a WHERE, so that one plan serves many values.

The planner knows only the kind of such a value, and so can't depend on more. A placeholder is
printed as a mark, which each query replaces (:mod:`aggregator.planning.plan_templates`).
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

import orjson

from aggregator.statement import instants
from alder.common_errors import unsupported
from alder.errors import AlderError
from alder_common.sql.text_times import key_of
from alder_common.syntax import masking, tree
from alder_common.syntax.nodes import Cast, Constant, Expression, Node, TypeName
from alder_common.syntax.printing import quote_string

COLUMN_TYPES: Final[Mapping[str, frozenset[str]]] = {
    "STRING": frozenset({"VARCHAR"}),
    "INTEGER": frozenset({"INTEGER", "BIGINT", "DOUBLE"}),
    "NUMERIC": frozenset({"DOUBLE"}),
    "TIMESTAMP": frozenset({"TIMESTAMP"}),
    "TIME_STRING": frozenset({"TIMESTAMP"}),
    "DATE_STRING": frozenset({"TIMESTAMP", "DATE"}),
}
"""For each kind, the types of columns that all its values are compared with in the same way."""
SQL_MARK: Final = re.compile(rf"TRY_CAST\('{masking.SECRET}(\d+)' AS \w+\)")
JSON_MARK: Final = re.compile(rf'"{masking.SECRET}(\d+)"')
PLAIN_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d( \d\d:\d\d:\d\d(\.\d{1,6})?)?", re.ASCII)
_SQL_TYPES: Final = {"INTEGER": "BIGINT", "NUMERIC": "DOUBLE", "TIMESTAMP": "TIMESTAMP"}
_EXACT_IN_DOUBLE: Final = 1 << 53
_SHORT_DECIMAL: Final = re.compile(r"-?(?=[\d.]{3,16}\Z)\d+\.\d+", re.ASCII)


class Placeholder(Expression, frozen=True):
    """The value with this number. Its ``kind`` is empty until the values of a query are known."""

    number: int
    kind: str = ""

    @property
    def is_string(self) -> bool:
        """True if it stands for a string literal, which takes the type of the value it meets."""
        return self.kind.endswith("STRING")

    @property
    def json_mark(self) -> str:
        """What stands for the value in an index term."""
        return f'"{masking.SECRET}{self.number}"'

    def lower(self) -> Node:
        # This is valid SQL, so that DuckDB can infer types around it.
        mark = tree.string(f"{masking.SECRET}{self.number}")
        is_time = "TIMESTAMP" in COLUMN_TYPES[self.kind]
        return tree.cast(
            mark, "TIMESTAMP" if is_time else _SQL_TYPES.get(self.kind, "VARCHAR"), True
        )


class Filling(NamedTuple):
    """A value that can fill a placeholder of this kind: in SQL, and in an index term."""

    kind: str
    sql: str
    json: str


def value_needed() -> AlderError:
    """The error with which the binder asks for the real values. No user sees it."""
    return unsupported("the meaning of this comparison depends on its values")


def describe_value(value: Expression) -> Filling | None:
    """None for a value that no placeholder can stand for, because a plan may depend on it."""
    match value:
        case Constant("INTEGER", text) if len(text) < 18 and abs(int(text)) < _EXACT_IN_DOUBLE:
            return Filling("INTEGER", text, str(int(text)))
        case Constant("NUMERIC", text) if _SHORT_DECIMAL.fullmatch(text):
            return Filling("NUMERIC", text, repr(float(text)))
        case Constant("STRING", text) if text.isprintable():
            if moment := key_of(text):
                return _describe_time(instants.time_literal(text, moment), "TIME_STRING")
            return _describe_string("STRING", text)
    return _describe_time(value, "TIMESTAMP") if isinstance(value, Cast) else None


def _describe_time(value: Expression, kind: str) -> Filling | None:
    match value:
        case Constant(_, day):
            return _describe_string("DATE_STRING", day)
        case Cast(Constant("STRING", text), TypeName("TIMESTAMP", (), ()), False):
            if PLAIN_TIME.fullmatch(text) and key_of(text):
                return Filling(kind, f"CAST('{text}' AS TIMESTAMP)", f'"{text}"')
    return None


def _describe_string(kind: str, text: str) -> Filling:
    return Filling(kind, quote_string(text), orjson.dumps(text).decode())
