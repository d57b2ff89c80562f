"""Number formats with padding, units, currency symbols or unusual signs.

These decorations are stripped only if a column's values match no format as they are.
"""

from dataclasses import dataclass
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

type Texts = pa.Array | pa.ChunkedArray
SPACES: Final = " \u00a0\u2009\u202f"
UNIT: Final = (
    "(?:[€$£¥%]|EUR|USD|GBP|CHF|JPY|°C|°F|[kcmµ]?m|[kmµ]?g|[mµ]?s|min|h|[mc]?l|"
    "[km]?V|m?A|[kM]?Wh?|[kMG]?Hz|[kMGT]B|h?Pa|m?bar)"
)
_SPACE: Final = f"[{SPACES}]?"
NUMBER: Final = (
    rf"[{SPACES}]*(?P<open>\()?(?P<sign>[-−+])?(?P<before>{UNIT})?{_SPACE}(?P<inner>[-−])?"
    rf"(?P<number>[.,]?[0-9][0-9.,'’{SPACES}]*?(?:[eE][+-]?[0-9]+)?)"
    rf"(?P<last>-)?{_SPACE}(?P<after>{UNIT})?(?P<close>\))?[{SPACES}]*"
)
"""A pattern with named groups for the parts of a number, valid in Python and in RE2."""
_MINUS: Final = pa.array(["-", "−"])


@dataclass(slots=True)
class StrippedValues:
    """Values from which spaces, units and unusual sign notations were removed.

    The array ``bare`` has the numbers in plain notation, and other values as trimmed text.
    ``units`` has the removed units; it includes an empty string if some number had no unit.
    ``doubtful`` marks the values that might not be meant as numbers, such as "(12)" or "12 kg".
    ``is_sure`` is true if at least one value has no ambiguous sign notation.
    """

    bare: Texts
    units: frozenset[str]
    doubtful: Texts
    is_sure: bool


def bare(texts: Texts) -> Texts:
    """Returns the values as plain numbers, without spaces, units and sign notations."""
    return strip_decoration(texts).bare


def strip_decoration(texts: Texts) -> StrippedValues:
    """Strips spaces, units and sign notations from numbers, and reports what was removed."""
    parts = pc.extract_regex(texts, f"^{NUMBER}$")

    def part(name: str) -> Texts:
        return pc.struct_field(parts, name)

    def has(name: str) -> Texts:
        return pc.not_equal(part(name), "")

    in_brackets = pc.and_(has("open"), has("close"))
    is_whole = pc.equal(has("open"), has("close"))
    is_signed = pc.or_(pc.is_in(part("sign"), _MINUS), has("inner"))
    is_negative = pc.or_(pc.or_(in_brackets, has("last")), is_signed)
    has_plus = pc.equal(part("sign"), "+")
    # Country calling codes also have a plus sign, but no decimals.
    is_code = pc.and_(has_plus, pc.invert(pc.match_substring_regex(part("number"), "[.,]")))
    number = pc.replace_substring_regex(part("number"), r"^([.,])", r"0\1")
    number = pc.replace_substring_regex(number, r"[.,]$", "")
    signed = pc.binary_join_element_wise(pc.if_else(is_negative, "-", ""), number, "")
    is_number = pc.and_(is_whole, pc.invert(is_code))
    trimmed = pc.utf8_trim(texts, SPACES)
    plain = pc.if_else(_is_true(is_number), signed, trimmed)
    is_odd = pc.or_(has("last"), pc.match_substring_regex(part("number"), "[.,]$"))
    is_odd = _is_true(pc.and_(is_number, pc.or_(in_brackets, is_odd)))
    unit = pc.binary_join_element_wise(part("before"), part("after"), "")
    return StrippedValues(
        plain,
        frozenset(unit.unique().drop_null().to_pylist()),
        pc.or_(is_odd, _is_true(pc.not_equal(unit, ""))),
        not pc.all(is_odd).as_py(),
    )


def _is_true(flags: pa.Array) -> pa.Array:
    return pc.fill_null(flags, False)
