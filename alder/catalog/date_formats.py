"""Translates strptime formats to regular expressions that mean the same to Python and RE2."""

import re
from typing import Final

MONTHS: Final = "jan feb mar apr may jun jul aug sep oct nov dec".split(" ")  # noqa: SIM905
_MONTH_NAME: Final = f"(?P<b>(?i:{'|'.join(MONTHS)}))[a-z]*"
DIRECTIVES: Final = {
    "d": "(?P<d>[0-9]{1,2})",
    "m": "(?P<m>[0-9]{1,2})",
    "b": _MONTH_NAME,
    "B": _MONTH_NAME,
    "Y": "(?P<Y>[0-9]{4})",
    "y": "(?P<y>[0-9]{2})",
    "H": "(?P<H>[0-9]{1,2})",
    "I": "(?P<H>[0-9]{1,2})",
    "M": "(?P<M>[0-9]{2})",
    "S": "(?P<S>[0-9]{2})",
    "f": "(?P<f>[0-9]{1,6})",
    "p": "(?P<p>[AaPp])[.]?[Mm][.]?",
    "%": "%",
}


def date_pattern(date_format: str) -> str:
    """Translates a strptime format to a regular expression with a named group per directive.

    Raises ValueError if a directive is not supported, or the day, month or year is missing.
    """
    pattern = ""
    for text, directive in re.findall(r"([^%]+)|%(.?)", date_format):
        if directive not in DIRECTIVES and not text:
            raise ValueError(f"%{directive} is not supported")
        pattern += re.escape(text) if text else DIRECTIVES[directive]
    if not ("<d>" in pattern and ("<m>" in pattern or "<b>" in pattern)):
        raise ValueError("the format has no day or no month")
    if "<Y>" not in pattern and "<y>" not in pattern:
        raise ValueError("the format has no year")
    return pattern
