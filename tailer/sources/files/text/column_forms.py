"""Type inference for one column: finds the formats that all its values match, block by block."""

import re
from collections.abc import Iterable
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.sources.files.text.value_forms import FLOAT, INTEGER, NULLS, SYMBOLS, Form, trimmed

_SAMPLE_ROWS: Final = 256
_FLOAT_DIGITS: Final = 15
"""A float keeps every number with this many digits."""
_PRINTED_FLOAT: Final = "|".join(
    [r"-?0[.,]0*[0-9]{10,17}", *(f"-?[0-9]{{{n}}}[.,][0-9]{{10,{17 - n}}}" for n in range(1, 8))]
)
"""Up to 17 digits, of which at least ten are decimals, come from a float and not from an amount."""
_CODE: Final = r"[\w.+/-]*[0-9][\w./-]*"
_NUMBER_OR_TIME: Final = "-?[0-9][-+0-9.,:/'’ \u00a0\u202fTZeE]*"
_DATE: Final = "[0-9]{1,4}[-/.][0-9]{1,2}[-/.][0-9]{1,4}(?:[ T].*)?"
_MOST: Final = 0.8


class ColumnForms:
    """Tracks which of the candidate ``forms`` all values of a column have matched so far."""

    def __init__(self, forms: Iterable[Form], nulls: pa.Array = NULLS) -> None:
        self.first = ""
        """The first value that does not mean NULL."""
        self.example = ""
        """The first value that depends on the decimal sign, or on the order of day and month."""
        self.obstacle = ""
        """Why a column that looks numeric or temporal matches no format."""
        self.has_codes = False
        """True if it is text because of values such as ``08001`` or ``12A``."""
        self.has_long_numbers = False
        """True if a float would round one of its values."""
        self._nulls = nulls
        self._forms = dict.fromkeys(forms, False)
        """The remaining formats, and whether a value has matched the proof of each."""
        self._symbols: set[str] = set()

    def add(self, cells: pa.Array) -> None:
        """Eliminates the formats that these cells don't match."""
        # A small sample usually proves that a column is text, and then the rest is skipped.
        for part in (cells.slice(0, _SAMPLE_ROWS), cells.slice(_SAMPLE_ROWS)):
            if len(part) and (self._forms or not self.first):
                texts = trimmed(part)
                is_null = pc.is_in(texts, self._nulls)
                values = (
                    texts.filter(pc.invert(is_null)) if is_null.true_count else texts
                ).drop_null()
                if len(values):
                    self._add(values)

    @property
    def symbol(self) -> str:
        """The currency or percent sign of a column of numbers; empty if it has none."""
        return max(self._symbols, default="")

    def readings(self) -> list[Form]:
        """The formats that match the column, in order of preference."""
        return [form for form, is_proven in self._forms.items() if is_proven]

    def _add(self, values: pa.Array) -> None:
        forms: dict[Form, bool] = {}
        for form, is_proven in self._forms.items():
            if form.widens in forms:
                forms[form] = True
            elif _all_match(values, form):
                forms[form] = (
                    is_proven or not form.proof or _matches(values, form.proof).true_count > 0
                )
        if numbers := [form for form in forms if form.kind == "number"]:
            if numbers[0] in (INTEGER, FLOAT):
                self._symbols.add("")
            else:
                symbols = pc.replace_substring_regex(values, f"[^{SYMBOLS}]+", "")
                self._symbols.update(symbols.unique().to_pylist())
            self.has_long_numbers = self.has_long_numbers or _float_rounds(values, numbers[0])
            forms = forms if len(self._symbols) == 1 else {}
        if self._forms and not forms:
            self.obstacle = _obstacle(values, bool(self.first))
            codes = pc.and_not(_matches(values, _CODE), _matches(values, FLOAT.pattern))
            self.has_codes = codes.true_count > 0
        self._forms = forms
        self.first = self.first or values[0].as_py()
        if not self.example and INTEGER not in forms:
            self.example = _first_difference(forms, values)


def _matches(values: pa.Array, pattern: str) -> pa.BooleanArray:
    return pc.match_substring_regex(values, f"^(?:{pattern})$")


def _all_match(values: pa.Array, form: Form) -> bool:
    # The first value alone rules out most formats.
    if not re.fullmatch(form.pattern, values[0].as_py()):
        return False
    try:
        if form is INTEGER:  # Casts are faster than the pattern.
            numbers = form.read(values)
            is_short = pc.max(pc.abs_checked(numbers)).as_py() < 10**18
            return is_short and bool(numbers.cast(pa.string()).equals(values))
        # One match of the joined values is several times as fast as one match for each.
        joined = pc.binary_join(pa.ListArray.from_arrays([0, len(values)], values), "\0")
        if np.count_nonzero(np.frombuffer(joined[0].as_buffer(), np.uint8) == 0) >= len(values):
            return False
        if _matches(joined, rf"(?:(?:{form.pattern})(?:\x00|$))*").false_count:
            return False
        if form.kind in ("date", "time"):
            form.read(values)
    except pa.ArrowInvalid:
        return False
    return True


def _float_rounds(values: pa.Array, form: Form) -> bool:
    """True if one of these numbers has other digits as a float."""
    values = values.filter(pc.greater(pc.binary_length(values), _FLOAT_DIGITS))
    if len(values) and form is not INTEGER:
        values = values.filter(pc.invert(_matches(values, f"{_PRINTED_FLOAT}|.*[eE].*")))
    if not len(values):
        return False
    numbers = form.read(values)
    if pa.types.is_integer(numbers.type):
        return bool(pc.max(pc.abs(numbers)).as_py() > 2**53)
    written, kept = (
        pc.ascii_trim(pc.replace_substring_regex(texts, "e.*|[^0-9]", ""), "0")
        for texts in (values, numbers.cast(pa.string()))
    )
    return not written.equals(kept)


def _first_difference(forms: Iterable[Form], values: pa.Array) -> str:
    by_assumption = {form.assumes: form for form in forms if form.assumes}
    if len(by_assumption) < 2:
        return ""
    first, second = (form.read(values) for form in by_assumption.values())
    if not pa.types.is_temporal(first.type):
        first, second = first.cast(pa.float64(), safe=False), second.cast(pa.float64(), safe=False)
    differing = values.filter(pc.not_equal(first, second))
    return differing[0].as_py() if len(differing) else ""


def _obstacle(values: pa.Array, follows_matches: bool) -> str:
    """Explains why values that look like numbers or times match no format; otherwise empty."""
    words = values.filter(pc.invert(_matches(values, _NUMBER_OR_TIME)))
    if len(words) and (follows_matches or len(values) - len(words) >= _MOST * len(values)):
        word = words[0].as_py()[:40]
        return f"{word!r} is not a number or time like most others; correct or remove it"
    if _matches(values, _DATE).false_count:
        return ""
    shapes = pc.replace_substring_regex(values, "[0-9]+", "0")
    other = values.filter(pc.not_equal(shapes, shapes[0]))
    advice = "are written differently; write all in one way"
    return f"{values[0]} and {other[0]} {advice}" if len(other) else ""
