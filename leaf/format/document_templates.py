"""Document templates: JSON text in which column references replace a document's values.

Many documents differ only in their values. A segment stores one template for all of them and
rebuilds each document's text from the columns, with the same keys, order and spacing. The rebuilt
text is not always identical to the original text, so the caller must compare both texts before it
relies on a template.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property
from json import JSONDecoder
from typing import Final, NamedTuple

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import arrow_type, split_column_name
from alder.catalog.paths import child
from alder.common_errors import corrupt
from alder_common.arrays.json_tokens import escaped

_SPACE: Final = re.compile(r"[ \t\n\r]*")
_STRING: Final = re.compile(r'"(?:[^"\\]|\\.)*"')
_SCALAR: Final = re.compile(r"[^\s,\]}]+")
_UTC: Final = re.compile(r"(?:Z|\+00)\Z")
_JSON: Final = JSONDecoder()
SHORT_DIGITS_MAX: Final = 15


class Style(StrEnum):
    """How the value of a column is written as JSON."""

    PLAIN = "plain"
    """A string in quotes that contains nothing to escape."""
    ESCAPED = "escaped"
    """A string in quotes that may need escapes."""
    NUMBER = "number"
    """An integer, a boolean or a decimal."""
    FLOAT = "float"
    """A float: the shortest decimal number with the same value, with a point or an exponent."""
    TEXT = "text"
    """A column that contains JSON text, which is inserted unchanged."""
    STRINGS = "strings"
    """A list of strings that contain nothing to escape, written ``["a","b"]``."""
    SPACED_STRINGS = "spaced strings"
    """Like STRINGS, but with spaces: ``["a", "b"]``."""
    NUMBERS = "numbers"
    """A list of values in the style NUMBER, written ``[1,2]``."""
    SPACED_NUMBERS = "spaced numbers"
    """Like NUMBERS, but with spaces: ``[1, 2]``."""
    TIME = "time"
    """A quoted date, time or timestamp in SQL format."""
    ISO_TIME = "iso time"
    """Like TIME, but with a ``T`` between the date and the time."""
    SHORT_DECIMAL = "short decimal"
    """A decimal without trailing zeros, but with at least one digit after the point: 17.0."""


QUOTED: Final = frozenset({Style.PLAIN, Style.ESCAPED, Style.TIME, Style.ISO_TIME})
_TIMES: Final = frozenset({Style.TIME, Style.ISO_TIME})


class Slot(NamedTuple):
    """A placeholder in a template: the column that supplies the value, and how it is formatted."""

    column: str
    style: Style

    def texts(self, values: pa.Array) -> pa.Array:
        """Formats values of the column. Raises pa.ArrowException if their type does not fit."""
        return _FORMATTERS[self.style](values)


@dataclass(frozen=True)
class Template:
    """A document's JSON text as a sequence of literal text and placeholders for column values."""

    parts: tuple[str | Slot, ...]

    def __hash__(self) -> int:
        return self._hash

    @cached_property
    def _hash(self) -> int:
        return hash(self.parts)

    @cached_property
    def columns(self) -> tuple[str, ...]:
        """The names of the columns that the template refers to."""
        return tuple(dict.fromkeys(part.column for part in self.parts if isinstance(part, Slot)))

    @cached_property
    def slots(self) -> tuple[Slot, ...]:
        """The distinct placeholders."""
        return tuple(dict.fromkeys(part for part in self.parts if isinstance(part, Slot)))

    def encode(self) -> str:
        """Serializes the template for storage."""
        parts = [
            part if isinstance(part, str) else [part.column, part.style] for part in self.parts
        ]
        return orjson.dumps(parts).decode()

    @classmethod
    def decode(cls, text: str, what: str) -> Template:
        """Parses a stored template. Raises AlderError(CORRUPT) if the text is malformed."""
        try:
            parts = [
                part if isinstance(part, str) else Slot(str(part[0]), Style(part[1]))
                for part in orjson.loads(text)
            ]
        except (ValueError, TypeError, LookupError) as error:
            raise corrupt(f"{what} can't be read: {error}") from error
        return cls(tuple(parts))

    def render(self, columns: Mapping[str, pa.Array], rows: int) -> pa.Array:
        """Builds the JSON text of ``rows`` documents by filling in the template from columns.

        A document is null if any value that it needs is null. Raises pa.ArrowException if a
        column's type does not fit the format of its placeholder, and KeyError if a column is
        missing.
        """
        return self.filled({slot: slot.texts(columns[slot.column]) for slot in self.slots}, rows)

    def filled(self, texts: Mapping[Slot, pa.Array], rows: int) -> pa.Array:
        """Like :meth:`render`, for values that are formatted already."""
        if not self.slots:
            return pa.array(["".join(map(str, self.parts))] * rows, pa.string())
        parts = [
            texts[part] if isinstance(part, Slot) else pa.scalar(part, pa.string())
            for part in self.parts
        ]
        return pc.binary_join_element_wise(*parts, pa.scalar("", pa.string()))


def template_of(document: str, columns: Mapping[str, Sequence[str]]) -> Template | None:
    """Builds the template of a document; None if the document is not a JSON object.

    ``columns`` maps each path to the columns in which this document has a value. A value that has
    no column, such as null or an unusual number, stays in the template as literal text.
    """
    try:
        parts = _Reader(document, columns).parts()
    except ValueError, IndexError, RecursionError:
        return None
    return Template(tuple(parts))


class _Reader:
    """Parses one JSON document and splits it into literal text and placeholders for a template."""

    def __init__(self, text: str, columns: Mapping[str, Sequence[str]]) -> None:
        self._text = text
        self._columns = columns
        self._quoted = Style.ESCAPED if "\\" in text else Style.PLAIN
        self._at = 0
        self._literal_from = 0
        self._parts: list[str | Slot] = []
        self._decimals_are_short = False

    def parts(self) -> list[str | Slot]:
        self._skip_space()
        self._object("")
        self._parts.append(self._text[self._literal_from :])
        if self._decimals_are_short:
            # A decimal that has no trailing zeros fits both styles, so use the style of the other
            # decimals in the document.
            return [_shortened(part) if isinstance(part, Slot) else part for part in self._parts]
        return self._parts

    def _object(self, path: str) -> None:
        self._expect("{")
        self._skip_space()
        while self._text[self._at] != "}":
            key = orjson.loads(self._take(_STRING))
            self._skip_space()
            self._expect(":")
            self._skip_space()
            self._value(child(path, key))
            self._skip_space()
            if self._text[self._at] == ",":
                self._at += 1
                self._skip_space()
        self._at += 1

    def _value(self, path: str) -> None:
        text, begin = self._text, self._at
        first = text[begin]
        if first == "{" and text[_end(_SPACE, text, begin + 1)] != "}":
            self._object(path)
            return
        if first in "{[":
            _, self._at = _JSON.raw_decode(text, begin)
        else:
            self._take(_STRING if first == '"' else _SCALAR)
        value = text[begin : self._at]
        for column in self._columns.get(path, ()):
            tag = split_column_name(column)[0]
            style = _style(tag, value, self._quoted)
            self._decimals_are_short |= style is Style.NUMBER and _is_short(tag, value)
            if style is not None:
                inner = int(style in QUOTED)
                self._parts.append(text[self._literal_from : begin + inner])
                self._parts.append(Slot(column, style))
                self._literal_from = self._at - inner
                if style in _TIMES and (zone := _UTC.search(value[:-1])):
                    self._literal_from -= len(zone[0])
                return

    def _take(self, pattern: re.Pattern[str]) -> str:
        found = pattern.match(self._text, self._at)
        if found is None:
            raise ValueError("the document is not valid JSON")
        self._at = found.end()
        return found[0]

    def _expect(self, character: str) -> None:
        if self._text[self._at] != character:
            raise ValueError("the document is not valid JSON")
        self._at += 1

    def _skip_space(self) -> None:
        self._at = _end(_SPACE, self._text, self._at)


def _end(pattern: re.Pattern[str], text: str, begin: int) -> int:
    found = pattern.match(text, begin)
    return found.end() if found else begin


def _style(tag: str, value: str, quoted: Style) -> Style | None:
    """Chooses how a template formats a JSON value; None if the value is not of the type ``tag``."""
    first = value[0]
    if tag == "string":
        return quoted if first == '"' else None
    if tag == "bool":
        return Style.NUMBER if first in "tf" else None
    if tag == "int" or tag.startswith("decimal"):
        return Style.NUMBER if first in "-0123456789" else None
    if tag == "float":
        return Style.FLOAT if first in "-0123456789" else None
    if tag in {"json", "list<null>"}:
        return Style.TEXT
    if tag in {"date", "time", "timestamp", "timestamp_ns"} and first == '"':
        return Style.ISO_TIME if "T" in value else Style.TIME
    if first != "[":
        return None
    spaced = ", " in value
    if tag == "list<string>":
        return Style.SPACED_STRINGS if spaced else Style.STRINGS
    if tag in {"list<int>", "list<bool>"}:
        return Style.SPACED_NUMBERS if spaced else Style.NUMBERS
    return None


def _is_short(tag: str, value: str) -> bool:
    """True if a decimal has fractional digits, and their count differs from the column's scale."""
    if not tag.startswith("decimal"):
        return False
    _, point, fraction = value.partition(".")
    scale = int(tag[:-1].partition(",")[2])
    return bool(point) and len(fraction) != scale


def _shortened(slot: Slot) -> Slot:
    """Switches a placeholder to the SHORT_DECIMAL style if its column has up to 15 digits.

    Only decimal columns are affected. DuckDB writes decimals of up to 15 digits like doubles,
    without trailing zeros. It writes wider decimals with all their digits.
    """
    kind = arrow_type(split_column_name(slot.column)[0])
    is_short = pa.types.is_decimal(kind) and kind.precision <= SHORT_DIGITS_MAX
    return Slot(slot.column, Style.SHORT_DECIMAL) if is_short else slot


def _number(values: pa.Array) -> pa.Array:
    return values.cast(pa.string())


def float_texts(values: pa.Array) -> pa.Array:
    """Floats with the fewest digits, and with a point or an exponent."""
    text = values.cast(pa.string())
    return pc.if_else(
        pc.match_substring_regex(text, "[.e]"), text, pc.binary_join_element_wise(text, ".0", "")
    )


def _short_decimal(values: pa.Array) -> pa.Array:
    text = values.cast(pa.string())
    if not values.type.scale:
        return pc.binary_join_element_wise(text, ".0", "")
    short = pc.ascii_rtrim(text, "0")
    return pc.if_else(pc.ends_with(short, "."), pc.binary_join_element_wise(short, "0", ""), short)


def time_texts(values: pa.Array) -> pa.Array:
    """Dates or times in SQL format, without trailing zeros in the fraction."""
    text = values.cast(pa.string())
    if pa.types.is_date(values.type):
        return text
    return pc.ascii_rtrim(pc.ascii_rtrim(text, "0"), ".")


def _iso_time(values: pa.Array) -> pa.Array:
    return pc.replace_substring(time_texts(values), " ", "T")


def _text(values: pa.Array) -> pa.Array:
    if values.type != pa.string():
        raise pa.ArrowTypeError(
            "the template expects a string column, but the column has another type"
        )
    return values


def _strings(values: pa.Array, between: str) -> pa.Array:
    joined = pc.binary_join(values, between)
    listed = pc.binary_join_element_wise('["', joined, '"]', "")
    return pc.if_else(pc.equal(pc.list_value_length(values), 0), "[]", listed)


def _numbers(values: pa.Array, between: str) -> pa.Array:
    texts = values.cast(pa.list_(pa.string()))
    return pc.binary_join_element_wise("[", pc.binary_join(texts, between), "]", "")


_FORMATTERS: Final[Mapping[Style, Callable[[pa.Array], pa.Array]]] = {
    Style.PLAIN: _text,
    Style.ESCAPED: lambda values: escaped(_text(values)),
    Style.NUMBER: _number,
    Style.FLOAT: float_texts,
    Style.TEXT: _text,
    Style.STRINGS: lambda values: _strings(values, '","'),
    Style.SPACED_STRINGS: lambda values: _strings(values, '", "'),
    Style.NUMBERS: lambda values: _numbers(values, ","),
    Style.SPACED_NUMBERS: lambda values: _numbers(values, ", "),
    Style.SHORT_DECIMAL: _short_decimal,
    Style.TIME: time_texts,
    Style.ISO_TIME: _iso_time,
}
