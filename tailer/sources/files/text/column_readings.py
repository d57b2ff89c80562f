"""Chooses the format of each column of a text table, based on all of the column's values.

Each column has a set of formats that all its values match (:mod:`column_forms`). The decimal sign,
or the order of day and month, may remain ambiguous. The convention of the file's other columns is
then used. If those columns are ambiguous too, a default is used, with a warning.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import pyarrow as pa

from alder.catalog.read_options import DAY_FIRST, MONTH_FIRST, ReadOptions
from tailer.sources.files.text.column_forms import SIGNS, ColumnForms
from tailer.sources.files.value_forms import (
    COMMA,
    DAY,
    EXACT_FORMS,
    FORMS,
    MONTH,
    POINT,
    SHEET_DAYS,
    SHEET_TIMES,
    Form,
    dated,
)

_ORDERS: Final = {DAY, MONTH}
_DATE_NAME: Final = re.compile(r"(?i:date|datum|time|zeit|fecha|\bday|\btag)|(?:_|\b)(?:at|on)$")
_KINDS: Final = {
    "number": (pa.int64(), pa.float64()),
    "boolean": (pa.bool_(),),
    "date": (pa.date32(),),
    "time": (pa.timestamp("us"), pa.timestamp("us", "UTC")),
    "text": (),
}


def forms_for(column: str, options: ReadOptions) -> list[Form]:
    """The candidate formats for a column, given the read options."""
    told = [dated(options.dates)] if options.dates is not None and "%" in options.dates else []
    kinds = _KINDS.get(options.types.get(column, ""))
    if kinds is None:
        return [*told, *FORMS]
    return [form for form in (*told, *FORMS, SHEET_DAYS, SHEET_TIMES) if form.kind in kinds]


@dataclass(frozen=True, slots=True)
class Readings:
    """The format of each column (None for text), and notes about defaults that were applied.

    ``ambiguous`` has the columns whose date order or decimal sign is such a default.
    """

    forms: Mapping[str, Form | None]
    notes: tuple[str, ...]
    ambiguous: tuple[str, ...]


def choose(
    columns: Mapping[str, ColumnForms],
    delimiter: str,
    options: ReadOptions,
    texts: Collection[str] = (),
) -> Readings:
    """Chooses the format of each column of a file.

    ``delimiter`` is empty if the file was a spreadsheet. ``texts`` has the names of the columns
    that the file itself marks as text. These columns stay text unless the read options specify a
    type.
    """
    readings = {name: column.readings() for name, column in columns.items() if column.has_values}
    facts = {
        is_text: _Facts.of(
            [forms for name, forms in readings.items() if (name in texts) is is_text],
            delimiter,
            options,
        )
        for is_text in (False, True)
    }
    chosen: dict[str, Form | None] = dict.fromkeys(columns)
    notes, ambiguous = [], []
    for name, forms in readings.items():
        column = columns[name]
        form, note = facts[name in texts].choose(forms, column.example) if forms else (None, "")
        if name in texts and name not in options.types:
            note = _note_on_text(name, column, form, bool(note))
        else:
            chosen[name] = form
            ambiguous += [name] if note else []
            note = note or _note_on_values(name, column, form, options.types.get(name, "text"))
        if note:
            notes.append(f"column {name!r}: {note}")
    return Readings(chosen, tuple(notes), tuple(ambiguous))


@dataclass(frozen=True, slots=True)
class _Facts:
    """The evidence in a file for its decimal sign and for the order of day and month.

    The set ``shown`` has each decimal sign or date order that is the only possible one for some
    column.
    """

    delimiter: str
    options: ReadOptions
    shown: set[str]

    @classmethod
    def of(cls, readings: Iterable[Sequence[Form]], delimiter: str, options: ReadOptions) -> _Facts:
        """Collects the evidence from the candidate formats of each column."""
        assumptions = [{form.assumes for form in forms} for forms in readings]
        shown = {assumed for group in assumptions if len(group) == 1 for assumed in group}
        return cls(delimiter, options, shown)

    def choose(self, forms: Sequence[Form], example: str | None) -> tuple[Form, str]:
        """Chooses one of the formats. Also returns a warning, if the choice was only a default.

        ``example`` is a value that the formats parse differently, or None if there is no such
        value.
        """
        if example is None or len({form.assumes for form in forms}) == 1:
            return forms[0], ""
        is_date = forms[0].assumes in _ORDERS
        told = self.order() if is_date else self.decimal(example)
        assumed = told or self.default(is_date, example)
        form = next(form for form in forms if form.assumes == assumed)
        return form, "" if told else _note_on_default(example, form)

    def decimal(self, example: str) -> str:
        """The decimal sign according to the options or other columns; empty if unknown."""
        if self.options.decimal is not None:
            return self.options.decimal
        if self.options.thousands in SIGNS:
            return COMMA if self.options.thousands == POINT else POINT
        if self.options.thousands is not None:
            return _sign_in(example)
        if len(self.shown & SIGNS) == 1:
            return POINT if POINT in self.shown else COMMA
        # A file with decimal commas would not use the comma as its delimiter.
        return POINT if self.delimiter == COMMA and _sign_in(example) == POINT else ""

    def order(self) -> str:
        """Whether day or month comes first, according to the options or other columns.

        Returns an empty string if that is unknown.
        """
        if self.options.dates in {DAY_FIRST, MONTH_FIRST}:
            return DAY if self.options.dates == DAY_FIRST else MONTH
        if len(self.shown & _ORDERS) == 1:
            return DAY if DAY in self.shown else MONTH
        return ""

    def default(self, is_date: bool, example: str) -> str:
        """The default date order or decimal sign. Semicolons suggest a decimal-comma locale."""
        if self.delimiter == ";":
            return DAY if is_date else _sign_in(example)
        return MONTH if is_date else POINT


def _sign_in(number: str) -> str:
    return COMMA if COMMA in number else POINT


def _note_on_default(example: str, form: Form) -> str:
    said = {
        POINT: "with a point as the decimal sign; if it is a comma, use decimal=comma",
        COMMA: "with a comma as the decimal sign; if it is a point, use decimal=point",
        DAY: "with the day first; if the month comes first, use dates=month-first",
        MONTH: "with the month first; if the day comes first, use dates=day-first",
    }[form.assumes]
    return f"{example.strip()} was read as {_value(form, example)}, {said}"


def _note_on_values(name: str, column: ColumnForms, form: Form | None, told: str) -> str:
    """A note about a doubtful interpretation of a column; empty if there is no doubt."""
    if form is None:
        if told != "text":
            return f"read as text, since some of its values are not a {told}"
        return f"read as text, since {column.obstacle}" if column.obstacle else ""
    if form.kind in _KINDS["number"] and _DATE_NAME.search(name):
        for kind, days in (("date", SHEET_DAYS), ("time", SHEET_TIMES)):
            if re.fullmatch(days.pattern, column.first):
                day = _value(days, column.first)
                return (
                    f"{column.first} is a number; if it stands for {day}, use types={name}:{kind}"
                )
    if not column.doubtful:
        return ""
    value = _value(form, column.doubtful)
    return f"{column.doubtful} was read as {value}; if it is text, use types={name}:text"


def _note_on_text(name: str, column: ColumnForms, form: Form | None, is_ambiguous: bool) -> str:
    """Returns a hint for a spreadsheet column whose text cells look like numbers or times.

    The hint says how to convert the column. The hint is empty if none is needed, for example
    because queries coerce such text implicitly.
    """
    if form is None:
        return _note_on_values(name, column, None, "text")
    if form.kind == pa.string() or (form in EXACT_FORMS and not is_ambiguous):
        return ""
    kind = next(kind for kind, types in _KINDS.items() if form.kind in types)
    return f"{column.first} is text in the file; to read it as a {kind}, use types={name}:{kind}"


def _value(form: Form, text: str) -> object:
    texts = pa.array([text])
    return form.read(texts if form.clean is None else form.clean(texts))[0].as_py()
