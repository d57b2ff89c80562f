"""Chooses the format of each column of a text table, among those that all its values match.

The decimal sign, or the order of day and month, may remain open. An option settles it, or else the
file's other columns, or else the collection's earlier files. Otherwise the column is ambiguous.
"""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final

import pyarrow as pa

from alder.catalog.conventions import COMMA, DAY, MONTH, POINT, TIME_KEYS, Conventions
from alder.catalog.read_options import ReadOptions
from tailer.sources.files.text import value_forms as forms
from tailer.sources.files.text.column_forms import ColumnForms
from tailer.sources.files.text.value_forms import INTEGER, TEXT, Form

_DATE_NAME: Final = re.compile(r"(?i:date|datum|time|zeit|fecha|\bday|\btag)|(?:_|\b)(?:at|on)$")


@dataclass(slots=True)
class Readings:
    """The format of each column, notes for the user, and the decisions for later files.

    ``ambiguous`` has the columns whose format is only a guess, with the options that settle it.
    """

    forms: dict[str, Form] = field(default_factory=dict)
    ambiguous: dict[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    decisions: set[str] = field(default_factory=set)


@dataclass(frozen=True, slots=True)
class Rules:
    """What decides the formats of a file's columns, apart from their values.

    For a spreadsheet that has typed cells, ``texts`` has the columns with text cells. These stay
    text unless an option gives them a type. ``may_guess`` is for the files of earlier releases,
    whose ambiguous values are already stored.
    """

    options: ReadOptions = field(default_factory=ReadOptions)
    conventions: Conventions = field(default_factory=Conventions)
    texts: Collection[str] | None = None
    may_guess: bool = False

    def new_column(self, name: str) -> ColumnForms:
        """Starts the inference of a column, with the formats that it may have."""
        dates = self.options.dates or ""
        candidates = [forms.dated(dates), *forms.FORMS] if "%" in dates else [*forms.FORMS]
        if self._is_typed(name):
            candidates = [*forms.PLAIN_FORMS]
        if kind := self.options.types.get(name):
            candidates += forms.SERIAL_DATES
            return ColumnForms(form for form in candidates if form.kind == kind != "text")
        if f"text={name}" in self.conventions.decisions:
            candidates = [form for form in candidates if form.kind != "number"]
        if not self.conventions.is_key(name):
            # A version or a flag must be an integer, also if pandas has written it as a float.
            is_named = name.lower() in map(str.lower, self.conventions.names)
            is_whole = is_named and INTEGER in candidates
            return ColumnForms([forms.WHOLE_FLOAT, *candidates] if is_whole else candidates)
        # Only an integer has one notation: 1.1 and 1.10 are two keys, and NA is a key too.
        kinds = ("date", "time", "text")
        exact = [form for form in candidates if form is INTEGER or form.kind in kinds]
        if TIME_KEYS not in self.conventions.decisions and not self._is_typed(name):
            # The same text in JSON must be the same key.
            exact = [forms.KEY_TIME, *(one for one in exact if one.name not in forms.ISO_TIMES)]
        if INTEGER in exact and f"integer={name}" in self.conventions.decisions:
            exact.append(forms.WHOLE_FLOAT)
        return ColumnForms((form for form in exact if not form.proof), nulls=pa.array([""]))

    def choose(self, columns: Mapping[str, ColumnForms], delimiter: str) -> Readings:
        """Chooses the format of each column."""
        readings = Readings()
        for name, column in columns.items():
            assumed = {form.assumes for form in column.readings()}
            is_parsed = self.texts is None or (name in self.texts and name in self.options.types)
            if len(assumed) == 1 and is_parsed:
                readings.decisions |= assumed - {""}
        shown = set(readings.decisions)
        for name, column in columns.items():
            form = self._text_form(name, column)
            if self.texts and name in self.texts and name not in self.options.types:
                note = _note_on_text(name, column)
            else:
                if column.first and column.readings():
                    form = self._settle(name, column, delimiter, shown, readings)
                note = _note_on_values(name, column, form, self.options.types.get(name, "text"))
            if form.kind == "number" and column.symbol and name not in self.options.types:
                form = self._with_one_symbol(name, column.symbol, form, readings)
            readings.forms[name] = form
            if note:
                readings.notes.append(f"column {name!r}: {note}")
            is_code = column.has_codes or (column.first and self.conventions.is_key(name))
            if form is TEXT and (is_code or self.options.types.get(name) == "text"):
                readings.decisions.add(f"text={name}")
            elif form is INTEGER:
                readings.decisions.add(f"integer={name}")
        return readings

    def _with_one_symbol(self, name: str, symbol: str, form: Form, readings: Readings) -> Form:
        """Amounts keep a currency sign that differs from the one that earlier files have lost."""
        others = (f"sign={one}{name}" for one in forms.SYMBOLS if one != symbol)
        if not self.conventions.decisions.isdisjoint(others):
            readings.notes.append(
                f"column {name!r}: read as text, since earlier files lack {symbol}"
            )
            return TEXT
        readings.decisions.add(f"sign={symbol}{name}")
        return form

    def _is_typed(self, name: str) -> bool:
        return self.texts is not None and name not in self.texts

    def _text_form(self, name: str, column: ColumnForms) -> Form:
        """The format of a column that matches no other. Earlier files may have had integers."""
        decisions = self.conventions.decisions
        is_text = name in self.options.types or f"text={name}" in decisions
        if is_text or f"integer={name}" not in decisions:
            return TEXT
        return forms.INTEGER_OR_TEXT if column.first else INTEGER

    def _settle(
        self, name: str, column: ColumnForms, delimiter: str, shown: set[str], readings: Readings
    ) -> Form:
        """Chooses among a column's formats. ``shown`` has the evidence of the other columns."""
        matching = column.readings()
        form, possible = matching[0], {form.assumes for form in matching}
        if column.example and form.assumes and len(possible) > 1:
            sign = COMMA if "," in column.example else POINT
            declared = possible & self._declared(sign)
            readings.decisions |= declared
            earlier = possible & self.conventions.decisions
            # Files with decimal commas rarely have a comma as their delimiter.
            if delimiter == "," and sign == POINT:
                earlier |= possible & {POINT}
            settled = declared or possible & shown or earlier
            if len(settled) != 1:
                readings.ambiguous[name] = " or ".join(sorted(possible))
                settled = {DAY, sign} if delimiter == ";" else {MONTH, POINT}
            form = next(form for form in matching if form.assumes in settled)
        is_float = pa.types.is_floating(form.read(pa.array([column.first])).type)
        return forms.EXACT_NUMBERS[form.assumes] if is_float and column.has_long_numbers else form

    def _declared(self, sign: str) -> set[str]:
        """What the options say about dates, and about numbers that have only this sign."""
        options = self.options
        declared = {f"dates={options.dates}"}
        if options.decimal is not None:
            declared.add(COMMA if options.decimal == "," else POINT)
        elif options.thousands is not None:
            declared.add({".": COMMA, ",": POINT}.get(options.thousands, sign))
        return declared


def _note_on_values(name: str, column: ColumnForms, form: Form, declared: str) -> str:
    """A note about a column that may have another type than the user expects; otherwise empty."""
    if form.kind == "text" and declared != "text":
        return f"read as text, since some of its values are not a {declared}"
    if form.kind == "text":
        return column.obstacle and f"read as text, since {column.obstacle}"
    for days in forms.SERIAL_DATES if form.kind == "number" and _DATE_NAME.search(name) else ():
        if re.fullmatch(days.pattern, column.first):
            day = days.read(pa.array([column.first]))[0]
            return (
                f"{column.first} is a number; if it stands for {day}, use types={name}:{days.kind}"
            )
    return ""


def _note_on_text(name: str, column: ColumnForms) -> str:
    """Says how to convert text cells of a spreadsheet, if queries would not coerce them rightly."""
    form = next(iter(column.readings()), TEXT)
    if form.kind == "text" or (form in forms.PLAIN_FORMS and not column.example):
        return _note_on_values(name, column, TEXT, "text")
    advice = f"to read it as a {form.kind}, use types={name}:{form.kind}"
    return f"{column.first} is text in the file; {advice}"
