"""Keeps ``numeric`` exact in decimals of 38 digits. Does no I/O.

A column without a declared scale gets one that holds all its values, and the table is copied again
if a later value needs another. Values that no scale holds, such as NaN, are *misfits*. They are
stored as floats, and a query that needs one of them as a decimal fails.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from tailer.sources.postgres.tables import Column, Table

DIGITS_MAX: Final = 38
UNSENT_TEXT: Final = "\0"
_USUAL_SCALES: Final = (9, 20)
"""PostgreSQL gives a quotient up to 20 digits after the point, unless it is very small."""
_WORDS: Final = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}


def is_unbounded(column: Column) -> bool:
    """True for a ``numeric`` whose scale depends on its values."""
    return column.value_type == "numeric" and column.value_modifier < 0 and not column.is_array


def first_scale(column: Column) -> Column:
    """The column with the scale that its type implies."""
    if column.value_type == "money":
        return replace(column, scale=column.value_modifier)
    if column.value_type != "numeric":
        return column
    if column.value_modifier < 0:
        return replace(column, scale=_USUAL_SCALES[0])
    scale = ((column.value_modifier - 4) & 0x7FF ^ 0x400) - 0x400  # Eleven bits with a sign.
    scale = min(max(scale, 0), DIGITS_MAX - 1)
    return replace(column, scale=scale, digits=(0, scale))


def with_digits(column: Column, *seen: Sequence[int]) -> Column:
    """The column with a scale for numbers with so many digits before and after the point."""
    whole, fraction = (max(one) for one in zip(column.digits, *seen, strict=True))
    spare = DIGITS_MAX - whole - fraction
    scale = fraction + spare // 2 if spare >= 0 else max(DIGITS_MAX - whole, _USUAL_SCALES[0])
    usual = (one for one in _USUAL_SCALES if fraction <= one <= DIGITS_MAX - whole)
    return replace(column, scale=next(usual, scale), digits=(whole, fraction))


def fits(column: Column, texts: pa.Array) -> pa.Array:
    """Whether each number has an exact decimal of the column's scale."""
    return pc.match_substring_regex(texts, f"^{_pattern(column)}$")


def misfit_masks(table: Table, texts: Sequence[pa.Array]) -> dict[str, pa.Array]:
    """For each column that has misfits among these texts, where they are."""
    found = {}
    for column, values in zip(table.columns, texts, strict=False):
        if column.value_type == "numeric" and table.is_typed:
            pattern = _pattern(column)
            if column.is_array:
                pattern = rf"(\[[^=]*=)?\{{(({pattern}|NULL),?)*\}}"
            is_exact = pc.match_substring_regex(values, rf"^({pattern}|\x00)$")
            if is_exact.false_count:
                found[column.name] = pc.invert(is_exact.fill_null(True))
    return found


def as_floats(texts: pa.Array, mask: pa.Array) -> pa.Array:
    """Writes the misfits among numbers as floats, so that JSON has no huge integers."""
    floats = [repr(float(one)) for one in texts.filter(mask).to_pylist()]
    return pc.replace_with_mask(texts, mask, pa.array([_WORDS.get(one, one) for one in floats]))


def rescaled(table: Table, texts: Sequence[pa.Array], masks: Mapping[str, pa.Array]) -> Table:
    """The table with other scales, where these would hold new misfits and all earlier values."""
    columns = list(table.columns)
    for at, column in enumerate(columns):
        if column.name in masks and is_unbounded(column):
            for text in texts[at].filter(masks[column.name]).unique().to_pylist():
                whole, _, fraction = text.lstrip("-").partition(".")
                other = with_digits(columns[at], (len(whole), len(fraction.rstrip("0"))))
                if whole.isdigit() and sum(other.digits) <= DIGITS_MAX:
                    columns[at] = other
    return replace(table, columns=tuple(columns))


def _pattern(column: Column) -> str:
    return rf"-?\d{{1,{DIGITS_MAX - column.scale}}}(\.\d{{0,{column.scale}}}0*)?"
