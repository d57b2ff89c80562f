"""Placeholders stand for the values of a WHERE, so that one plan serves many values.

The planner knows only the kind of such a value, and so can't depend on more. A placeholder is
printed as a mark, which each query replaces (:mod:`aggregator.planning.plan_templates`).
"""

import re
import secrets
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from functools import lru_cache
from operator import attrgetter
from typing import Final, NamedTuple

import orjson

from aggregator.functions.text_query import Words
from aggregator.statement import instants
from alder.errors import AlderError, Reason
from alder_common.sql.lookalikes import is_unreadable_date
from alder_common.sql.spellings import in_layout
from alder_common.sql.text_times import key_of
from alder_common.syntax import masking, tree
from alder_common.syntax.nodes import Cast, Constant, Expression, Node, TypeName
from alder_common.syntax.printing import quote_string

COLUMN_TYPES: Final[Mapping[str, frozenset[str]]] = {
    "STRING": frozenset({"VARCHAR"}),
    "INTEGER_STRING": frozenset({"VARCHAR"}),
    "INTEGER": frozenset({"INTEGER", "BIGINT", "DOUBLE"}),
    "NUMERIC": frozenset({"DOUBLE"}),
    "TIMESTAMP": frozenset({"TIMESTAMP"}),
    "DATE": frozenset({"TIMESTAMP"}),
    "TIME_STRING": frozenset({"TIMESTAMP"}),
    "NANOSECOND_STRING": frozenset({"TIMESTAMP"}),
    "DATE_STRING": frozenset({"TIMESTAMP", "DATE"}),
}
"""For each kind, the types of columns that all its values are compared with in the same way.

The SQL of a DATE is its midnight. Beside dates, the binder makes it a DATE_STRING.
A NANOSECOND_STRING lies between two microseconds. Its SQL is the earlier one, so it fits only where
the binder has changed the comparison, and made it a TIME_STRING.
"""
SQL_MARK: Final = rf"TRY_CAST\('{masking.SECRET}\d[^']*' AS \w+\)"
MARK: Final = rf"""{SQL_MARK}|"{masking.SECRET}[^"]+\""""
"""The pattern of a mark in SQL or in an index term."""
ROWS_MAX: Final = 1 << 30
"""The plan for a LIMIT or OFFSET of this size is not shared."""
LIMIT_MARK: Final = (1 << 60) + secrets.randbits(60)
OFFSET_MARK: Final = (1 << 60) + secrets.randbits(60)
"""The numbers that are planned for a shared LIMIT and OFFSET.

They are so long that no user can guess them, and that constant folding never computes them. Their
sum is still a valid LIMIT in DuckDB, and has as many digits, so no mark is a part of another.
"""
PLAIN_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d( \d\d:\d\d:\d\d(\.\d{1,6})?)?", re.ASCII)
_SQL_TYPES: Final = {"INTEGER": "BIGINT", "NUMERIC": "DOUBLE"}
_EXACT_IN_DOUBLE: Final = 1 << 53
_TYPE_ALIASES: Final = {
    "INT2": "SMALLINT", "INT4": "INTEGER", "INT8": "BIGINT", "FLOAT8": "DOUBLE", "TEXT": "VARCHAR",
}  # fmt: skip
_INTEGER_ENDS: Final = {"SMALLINT": 1 << 15, "INTEGER": 1 << 31, "BIGINT": 1 << 63}
_FLOAT: Final = re.compile(r"-?\d{1,15}(\.\d{1,30})?(e-\d\d)?", re.ASCII)
_NUMERAL: Final = re.compile(r"0|-?[1-9]\d{0,14}", re.ASCII)
_SHORT_DECIMAL: Final = re.compile(r"-?(?=[\d.]{3,16}\Z)\d+\.\d+", re.ASCII)


class TextBound(NamedTuple):
    """A bound for strings that parse as times: the start of a time, after adding some ``days``."""

    days: int
    separator: str
    length: int
    suffix: str = ""

    def format_json(self, moment: datetime) -> str:
        """The bound for this time, in an index term."""
        text = (moment + timedelta(self.days)).isoformat(self.separator)
        return orjson.dumps(text[: self.length] + self.suffix).decode()


class Placeholder(Expression, frozen=True):
    """The value with this number. Its ``kind`` is empty until the values of a query are known.

    With a ``layout``, it is a time that is written like the values that it is compared with.
    """

    number: int
    kind: str = ""
    layout: str = ""

    @property
    def is_string(self) -> bool:
        """True if it stands for a string literal, which takes the type of the value it meets."""
        return self.kind.endswith("STRING")

    @property
    def is_time(self) -> bool:
        """True if it stands for a timestamp, or for a string that parses as a time."""
        return "TIMESTAMP" in COLUMN_TYPES[self.kind]

    @property
    def is_typed_time(self) -> bool:
        """True if it stands for a TIMESTAMP or a DATE, beside which strings are read as times."""
        return self.kind in {"TIMESTAMP", "DATE"}

    @property
    def json_mark(self) -> str:
        """What stands for the value in an index term."""
        return f'"{self._name}{"|integer" if self.kind == "INTEGER" else ""}"'

    @property
    def _name(self) -> str:
        return f"{masking.SECRET}{self.number}{self.layout and '|'}{self.layout}"

    def bound_mark(self, bound: TextBound) -> str:
        """What stands in an index term for a string that is derived from the value, a time."""
        return f'"{self._name}|{"|".join(map(str, bound))}"'

    def lower(self) -> Node:
        # This is valid SQL, so that DuckDB can infer types around it.
        sql_type = "TIMESTAMP" if self.is_time else _SQL_TYPES.get(self.kind, "VARCHAR")
        return tree.cast(tree.string(self._name), sql_type, True)


class Filling(NamedTuple):
    """A value that can fill a placeholder of this kind: in SQL, and in an index term."""

    kind: str
    sql: str
    json: str
    phrases: tuple[Words, ...] = ()
    """Those of a text query."""
    moment: str = ""
    """The sort key of a date, or of a string that parses as a time."""


Fillings = Mapping[int, Filling]
"""The values of one query, by the numbers of their placeholders."""


class ValuesNeeded(AlderError):
    """Asks for the real values of the placeholders among ``nodes``, or of all. No user sees it."""

    def __init__(self, *nodes: Node) -> None:
        super().__init__(Reason.UNSUPPORTED, "the plan of this statement depends on its values")
        self.numbers = frozenset([one.number for one in tree.find_all(Placeholder, *nodes)])


def replacement_of(mark: str) -> Callable[[Fillings], str]:
    """The function that gives the text in place of a mark."""
    number, *parts = re.split(r"""['"]""", mark)[1].removeprefix(masking.SECRET).split("|")
    at = int(number)
    if parts == ["integer"] or mark.endswith(" AS BIGINT)"):
        # The value may be a string, which the binder has read as an integer.
        form = attrgetter("json" if parts else "sql")
        return lambda values: str(form(values[at])).strip("'\"")
    if len(parts) == 1:
        quote = '"' if mark[0] == '"' else "'"
        return lambda values: quote + in_layout(values[at].moment, parts[0]) + quote
    if parts:
        bound = TextBound(int(parts[0]), parts[1], int(parts[2]), parts[3])
        return lambda values: bound.format_json(datetime.fromisoformat(values[at].json[1:-1]))
    return (lambda values: values[at].json) if mark[0] == '"' else lambda values: values[at].sql


def read_row_count(node: Node | None, end: int) -> int | None:
    """Like ``tree.row_count``. It also accepts a mark, whose values are below ``2 * ROWS_MAX``."""
    count = tree.row_count(node, 1 << 62)
    is_mark = end >= 2 * ROWS_MAX and count in {LIMIT_MARK, OFFSET_MARK, LIMIT_MARK + OFFSET_MARK}
    return count if count is not None and (count < end or is_mark) else None


@lru_cache(256)
def describe_row_count(value: Expression, least: int) -> Filling | None:
    """Like :func:`describe_value`, for a LIMIT or OFFSET."""
    value = _without_needless_cast(value)
    is_short = isinstance(value, Constant) and len(value.text) < 18
    count = tree.row_count(value, ROWS_MAX) if is_short else None
    return None if count is None or count < least else Filling("ROWS", str(count), "")


def describe_moment(moment: datetime) -> Filling:
    """Like :func:`describe_value`, for a time in UTC."""
    text = moment.isoformat(" ")
    return Filling("TIMESTAMP", f"CAST('{text}' AS TIMESTAMP)", f'"{text}"')


def describe_value(value: Expression) -> Filling | None:
    """None for a value that no placeholder can stand for, because a plan may depend on it."""
    match value := _without_needless_cast(value):
        case Constant("INTEGER", text) if len(text) < 18 and abs(int(text)) < _EXACT_IN_DOUBLE:
            return Filling("INTEGER", text, str(int(text)))
        case Constant("NUMERIC", text) if _SHORT_DECIMAL.fullmatch(text):
            return Filling("NUMERIC", text, repr(float(text)))
        case Constant("STRING", text) if text.isprintable() and not is_unreadable_date(text):
            if moment := key_of(text):
                return _describe_time_string(text, moment)
            return _describe_string(
                "INTEGER_STRING" if _NUMERAL.fullmatch(text) else "STRING", text
            )
        case Cast(Constant("STRING", text)):
            return _describe_cast(text, _cast_type(value))
    return None


def _cast_type(value: Expression) -> str:
    """The type of a plain cast, by DuckDB's main name for it; "" for any other expression."""
    match value:
        case Cast(_, TypeName(name, (), ()), False):
            return _TYPE_ALIASES.get(name.upper(), name.upper())
    return ""


def _without_needless_cast(value: Expression) -> Expression:
    """Drivers cast parameters to the types that these have anyway, as in ``id = $1::INTEGER``."""
    match value:
        case Cast(Constant("INTEGER" | "STRING", text)) if _NUMERAL.fullmatch(text):
            if abs(int(text)) < _INTEGER_ENDS.get(_cast_type(value), 0):
                return tree.integer(int(text))
        case Cast(Cast() as child) if _cast_type(value) == _cast_type(child):
            return child
    return value


def _describe_cast(text: str, sql_type: str) -> Filling | None:
    sql = f"CAST({quote_string(text)} AS {sql_type})"
    if sql_type == "DOUBLE" and _FLOAT.fullmatch(text):
        return Filling("NUMERIC", sql, repr(float(text)))
    if sql_type == "VARCHAR" and (filling := describe_value(tree.string(text))):
        # Unlike a literal, it is no number beside numbers, and no time beside times.
        return None if filling.moment else filling._replace(kind="STRING")
    if sql_type == "DATE" and (filling := _describe_cast(f"{text} 00:00:00", "TIMESTAMP")):
        return filling._replace(kind="DATE", moment=key_of(text) or "")
    if sql_type == "TIMESTAMP":
        # Text bounds are computed in Python, which has no hour 24, and may be a day away.
        is_usual = "0002" < text < "9999" and text[11:13] < "24"
        if is_usual and PLAIN_TIME.fullmatch(text) and key_of(text):
            return Filling(sql_type, sql, f'"{text}"')
    return None


def _describe_time_string(text: str, moment: str) -> Filling | None:
    if not text[0].isdecimal():  # Among words, such a time has a place of its own.
        return None
    floor = instants.without_nanoseconds(moment)
    if isinstance(literal := instants.time_literal(text, floor), Constant):
        return _describe_string("DATE_STRING", text)._replace(moment=moment)
    kind = "TIME_STRING" if floor == moment else "NANOSECOND_STRING"
    filling = describe_value(literal)
    return filling and filling._replace(kind=kind, moment=moment)


def _describe_string(kind: str, text: str) -> Filling:
    return Filling(kind, quote_string(text), orjson.dumps(text).decode())
