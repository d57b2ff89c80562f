"""Detects and matches the logs that were registered under version 4 of :data:`formats.RULES`.

Their rows must never change. Under these rules, all lines of a file have one format.
"""

import re
from typing import Final

import pyarrow as pa

from alder_common.sql.time_names import MONTH
from tailer.decode.time_grammar import CLOCK
from tailer.sources.files.logs.lines import matches
from tailer.sources.files.logs.model import Kind
from tailer.sources.files.logs.patterns import ACCESS, CRI, SYSLOG, library_layouts, logfmt_pair

_DATE: Final = rf"(?:\d{{4}}[-/]\d\d[-/]\d\d[T ]|\d\d[-/]{MONTH}[-/]\d{{4}} )"
_TIME: Final = rf"\[?(?P<timestamp>{_DATE}?{CLOCK}(?:Z| UTC| ?[+-]\d\d:?\d\d)?)\]?"
_LEVELED: Final = library_layouts(_TIME, "(?P<message>.*)$")
_TIMED: Final = f"^{_TIME}(?: +[-|] +|:? +)(?P<message>.*)$"
_PAIR: Final = logfmt_pair(r"[\pL_@]")
PATTERNS: Final = {
    Kind.ACCESS: ACCESS,
    Kind.CRI: (CRI,),
    Kind.APPLICATION: (*_LEVELED, _TIMED),
    Kind.SYSLOG: SYSLOG,
    Kind.LOGFMT: (f"^(?:{_PAIR})+$",),
}
_EVIDENCE: Final = PATTERNS | {
    Kind.APPLICATION: _LEVELED,
    Kind.LOGFMT: (f"^(?:{_PAIR}){{2,}}$",),
}
LOG_NAME: Final = re.compile(r"\.log(?:[-.]\d+)*(?:\.gz|\.zst)?$", re.IGNORECASE)


def first_log_name(lines: pa.Array, json_lines: int, is_even: bool) -> str | None:
    """The format of a log that begins with these lines, or None if they are no log."""
    evidence = {kind.format: matches(lines, *patterns) for kind, patterns in _EVIDENCE.items()}
    timed = int(matches(lines, _TIMED).sum())
    unindented = int(matches(lines, r"^\S").sum())
    best = max(evidence, key=lambda name: int(evidence[name].sum()))
    count = int(evidence[best].sum())
    has_header = is_even and not evidence[best][0]
    is_common = count * (20 if best == "application" else 2) >= unindented
    if count > json_lines and is_common and not has_header:
        return best
    return "application" if not is_even and timed > json_lines and 4 * timed >= unindented else None
