"""Extracts JSON without rounding the fractions that have more digits than a DOUBLE.

DuckDB's JSON functions parse every number, so such fractions pass through them as marked strings.
"""

from typing import Final

_DIGITS_MIN: Final = 16
_DIGITS: Final = "|".join(rf"\d{{{n},}}\.\d{{{_DIGITS_MIN - n},}}" for n in range(1, _DIGITS_MIN))
LONG_FRACTION: Final = rf"-?(?:{_DIGITS})(?:[eE][-+]?\d+)?"
"""The pattern of a number that keeps the text that it was sent with."""
_LONG_DIGITS: Final = f"[0-9.]{{{_DIGITS_MIN + 1},}}"
_STRING: Final = r'"(?:[^"\\]|\\.)*"'
_MARK: Final = r"\u0000\u0001digits "
_MARKED: Final = '"' + _MARK.replace("\\", "\\\\") + '([^"]*)"'


def extract(document: str, pointer: str, is_list: bool = False) -> str:
    """The SQL of ``json_extract(document, pointer)``. ``is_list``: there are several pointers."""
    # Most long fractions are floats that a program has printed, and need no slow replacement.
    changes = (
        f"regexp_matches({document}, '{_LONG_DIGITS}') AND list_bool_or(list_transform("
        f"regexp_extract_all({document}, '{_LONG_DIGITS}[eE]?'), lambda __lf: "
        "contains(__lf, '.') AND try_cast(__lf AS DOUBLE)::VARCHAR IS DISTINCT FROM __lf))"
    )
    hidden = (
        f"replace(replace(replace(regexp_replace({document}, '({_STRING})|({LONG_FRACTION})', "
        rf"""'\1' || chr(1) || '\2' || chr(2), 'g'), chr(1) || chr(2), ''), chr(1), '"{_MARK}'), """
        """chr(2), '"')"""
    )
    found, shown = (
        f"json_extract({hidden}, {pointer})",
        rf"regexp_replace({{}}, '{_MARKED}', '\1', 'g')::JSON",
    )
    if is_list:
        exact = f"list_transform({found}, lambda __lf: {shown.format('__lf')})"
    else:
        exact = shown.format(found)
    return f"CASE WHEN {changes} THEN {exact} ELSE json_extract({document}, {pointer}) END"
