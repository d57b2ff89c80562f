"""Type inference for one column: finds the formats that all its values match, block by block."""

import re
from collections.abc import Iterable
from dataclasses import replace
from functools import cache
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from tailer.sources.files.value_forms import (
    COMMA,
    FLOAT,
    GROUPED_FLOATS,
    GROUPED_INTEGERS,
    INTEGER,
    POINT,
    Form,
)
from tailer.sources.files.value_spellings import Texts, bare, strip_decoration

_NO_VALUES: Final = (
    "", "-", ".", "..", "NA", "N/A", "n/a", "NULL", "null", "None", "\\N", "NaN", "nan",
)  # fmt: skip
_SHEET_ERRORS: Final = (
    "#N/A", "#DIV/0!", "#NAME?", "#NULL!", "#NUM!", "#REF!", "#VALUE!",
    "#NV", "#WERT!", "#BEZUG!", "#ZAHL!",
)  # fmt: skip
NULLS: Final = pa.array([*_NO_VALUES, *_SHEET_ERRORS])
"""The strings that mean NULL in columns that are not text."""
SIGNS: Final = {POINT, COMMA}
_SAMPLE_ROWS: Final = 256
_FLOAT_DIGITS: Final = 17
_INTEGER_END: Final = 10**18
_MOST: Final = 0.8
_VALUE: Final = "^-?[0-9][-+0-9.,:/'’ \u00a0\u202fTZeE]*$"
_DATE: Final = "^[0-9]{1,4}[-/.][0-9]{1,2}[-/.][0-9]{1,4}(?:[ T].*)?$"


class ColumnForms:
    """Tracks the formats (:class:`Form`) that all values of a column have matched so far."""

    def __init__(self, forms: Iterable[Form]) -> None:
        """Starts with ``forms`` as the candidate formats.

        If no format matches, the values are matched again after spaces and units are removed.
        """
        self.has_values = False
        self.first = ""
        self.example: str | None = None
        """The first value that the remaining candidate formats would parse differently."""
        self.doubtful = ""
        """The first value from which a unit or an ambiguous sign was removed."""
        self.obstacle = ""
        """Why a column that looks numeric or temporal matches no format."""
        self._forms = dict.fromkeys(forms, False)
        self._is_stripped = False
        self._units: frozenset[str] = frozenset()
        self._is_sure = False

    def add(self, column: pa.ChunkedArray) -> None:
        """Eliminates the candidate formats that these values (a binary column) don't match."""
        # A small sample usually proves that a column is text, and then the rest is skipped.
        for part in (column.slice(0, _SAMPLE_ROWS), column):
            if self._forms or not self.has_values:
                self._add(part)

    def _add(self, column: pa.ChunkedArray) -> None:
        values = self._filled(column.cast(pa.string()))
        forms = self._remaining(values) if len(values) and not self._is_stripped else {}
        if len(values) and not forms and self._forms:
            values, forms = self._strip(values)
        if not len(values):
            return
        if not forms and self._forms:
            self.obstacle = _obstacle(values, self.has_values)
        self.first = self.first or values[0].as_py()
        self.has_values = True
        self._forms = forms
        if self.example is None and INTEGER not in self._forms:
            self.example = _first_difference(self._forms, values)

    def readings(self) -> list[Form]:
        """The formats that match the column, in order of preference."""
        forms = [form for form, is_proven in self._forms.items() if is_proven or not form.proof]
        if not self._is_stripped:
            return forms
        return [_with_stripping(form) for form in forms] if self._is_sure else []

    def _filled(self, texts: Texts) -> pa.Array:
        values = texts.filter(pc.invert(pc.is_in(texts, NULLS))).drop_null()
        return values.combine_chunks() if isinstance(values, pa.ChunkedArray) else values

    def _strip(self, decorated: pa.Array) -> tuple[pa.Array, dict[Form, bool]]:
        """Strips spaces and units. Returns the stripped values and the formats that match."""
        found = strip_decoration(decorated)
        if self.has_values and not self._is_stripped:
            # Earlier values matched a format without stripping.
            self._is_sure, self._units = True, frozenset({""})
        self._is_stripped = True
        self._is_sure |= found.is_sure
        self._units |= found.units
        values = self._filled(found.bare)
        if not len(values) or len(self._units) > 1:
            return values, {}
        if not self.doubtful and pc.any(found.doubtful).as_py():
            self.doubtful = decorated[pc.index(found.doubtful, True).as_py()].as_py()
        return values, self._remaining(values)

    def _remaining(self, values: pa.Array) -> dict[Form, bool]:
        """Returns the candidate formats that also match these values.

        The result maps each format to True if the format is confirmed. Some formats have a second
        pattern (``Form.proof``), and are confirmed only after at least one value has matched that
        pattern.
        """
        known: set[Form] = set()
        if INTEGER in self._forms and _are_integers(values):
            known = {INTEGER, *GROUPED_INTEGERS.values()}
            if pc.max(pc.binary_length(values)).as_py() <= _FLOAT_DIGITS:
                known |= {FLOAT, *GROUPED_FLOATS.values()}
        elif FLOAT in self._forms and _has_pattern(values, FLOAT.pattern):
            known = {FLOAT}
            known |= {form for (_, sign), form in GROUPED_FLOATS.items() if sign == POINT}
        forms: dict[Form, bool] = {}
        for form, is_proven in self._forms.items():
            is_known = form in known or form.widens in forms
            if is_known or _has_form(values, form):
                forms[form] = is_proven or is_known or _is_proven(values, form)
        return forms


@cache
def _with_stripping(form: Form) -> Form:
    return replace(form, clean=bare)


def _are_integers(values: pa.Array) -> bool:
    """Whether all values match :data:`INTEGER`. This is faster than its regular expression."""
    if re.fullmatch(INTEGER.pattern, values[0].as_py()) is None:
        return False
    try:
        numbers = values.cast(pa.int64())
    except pa.ArrowInvalid:
        return False
    ends = pc.min_max(numbers).as_py()
    in_range = ends["min"] > -_INTEGER_END and ends["max"] < _INTEGER_END
    return in_range and bool(numbers.cast(pa.string()).equals(values))


def _has_form(values: pa.Array, form: Form) -> bool:
    if not _has_pattern(values, form.pattern):
        return False
    return not form.is_checked or _read(values, form) is not None


def _has_pattern(values: pa.Array, pattern: str) -> bool:
    """Whether all values match a regular expression.

    The first value is tried alone, because that already rules out most patterns.
    """
    if re.fullmatch(pattern, values[0].as_py()) is None:
        return False
    return bool(pc.all(pc.match_substring_regex(values, f"^(?:{pattern})$")).as_py())


def _is_proven(values: pa.Array, form: Form) -> bool:
    matches = pc.match_substring_regex(values, f"^(?:{form.proof})$") if form.proof else None
    return matches is None or bool(pc.any(matches).as_py())


def _read(values: pa.Array, form: Form) -> Texts | None:
    try:
        return form.read(values)
    except pa.ArrowInvalid:
        return None


def _first_difference(forms: Iterable[Form], values: pa.Array) -> str | None:
    """The first value that parses differently depending on the decimal sign or date order."""
    by_assumption = {form.assumes: form for form in forms if form.assumes}
    if len(by_assumption) < 2:
        return None
    one, other = list(by_assumption.values())[:2]
    common = pa.float64() if one.assumes in SIGNS else one.kind
    differ = pc.not_equal(one.read(values).cast(common), other.read(values).cast(common))
    index = pc.index(differ, True).as_py()
    return str(values[index].as_py()) if index >= 0 else None


def _obstacle(values: pa.Array, are_most_known: bool) -> str:
    """Explains why values that look like numbers or times match no format; otherwise empty."""
    is_value = pc.match_substring_regex(values, _VALUE)
    if not pc.all(is_value).as_py():
        if not are_most_known and pc.mean(is_value).as_py() < _MOST:
            return ""
        other = values[pc.index(is_value, False).as_py()].as_py()
        return f"{other[:40]!r} is not a number or time like most others; correct or remove it"
    if not pc.all(pc.match_substring_regex(values, _DATE)).as_py():
        return ""
    shapes = pc.replace_substring_regex(values, "[0-9]+", "0")
    differ = pc.index(pc.equal(shapes, shapes[0]), False).as_py()
    if differ < 0:
        return ""
    return f"{values[0]} and {values[differ]} are written differently; write all in one way"
