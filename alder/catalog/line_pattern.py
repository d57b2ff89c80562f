"""Checks the regular expression with which a user describes the lines of a log.

Only Arrow's RE2 runs the expression, so matching takes linear time for every input.
"""

import re
from functools import lru_cache
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.common_errors import invalid

_LENGTH_MAX: Final = 4_096
_GROUPS_MAX: Final = 100
_TOKEN: Final = re.compile(
    r"\\Q.*?\\E|\\.|\[\^?\]?(?:\[:\^?\w+:\]|\\.|[^\]\\])*+\]|\(\?<|\(\??", re.DOTALL
)
# Arrow refuses groups without a name, and older versions know only one way to write a name.
_OPENINGS: Final = {"(": "(?:", "(?<": "(?P<"}


@lru_cache(64)
def line_pattern(text: str) -> str:
    """Returns the pattern as Arrow takes it, anchored at the start of a line.

    Raises AlderError(INVALID_ARGUMENT) if it is too long, invalid or has no named group.
    """
    if len(text) > _LENGTH_MAX:
        raise invalid(f"the pattern has {len(text):,} characters; the limit is {_LENGTH_MAX:,}")
    if r"\C" in _TOKEN.findall(text):
        raise invalid(r"the pattern has \C, which can split a character; use a dot instead")
    inner = _TOKEN.sub(lambda token: _OPENINGS.get(token[0], token[0]), text)
    pattern = f"^(?:{inner})"
    try:
        pc.extract_regex(pa.array([""]), inner)  # With the anchor, "a)(b" would be valid.
        names = [field.name for field in pc.extract_regex(pa.array([""]), pattern).type]
    except ValueError as error:
        raise invalid(
            f"pattern={text} is not valid ({error}); use the syntax of RE2, which has no "
            "lookaround and no backreferences"
        ) from None
    if not 0 < len(names) <= _GROUPS_MAX or len(set(names)) < len(names):
        raise invalid(
            f"pattern={text} must have 1 to {_GROUPS_MAX} groups with different names, as in "
            r"(?P<level>\w+) (?P<message>.*)"
        )
    return pattern
