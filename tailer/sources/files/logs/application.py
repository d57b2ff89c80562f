"""Reads the lines of any application: a time near the start, then a level, then the message.

The time is found first, and replaced by a line feed, which no line contains. The layouts then
describe only the rest of the header, so that each layout works with each format of a time.
"""

from collections.abc import Iterator
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.sql.time_names import MONTH
from tailer.decode.headers import split_header
from tailer.decode.model import Mask, RowIndices
from tailer.decode.time_grammar import (
    CLOCK,
    DATED_TIME,
    KLOG_TIME,
    UNDATED_TIME,
    Calendar,
    iso_times,
)
from tailer.sources.files.logs.lines import matches
from tailer.sources.files.logs.patterns import (
    DOTTED_LOGGER,
    LEVEL_NAMES,
    LIBRARY_LAYOUTS,
)

_COMMON: Final = f"{LEVEL_NAMES}|VERBOSE|CRIT|ERR|PANIC|DPANIC|EMERG|TRC|DBG|INF|WRN|FTL"
_POSTGRES: Final = "LOG|DETAIL|HINT|STATEMENT|CONTEXT|QUERY|LOCATION|DEBUG[1-5]"
_BRACKETED: Final = (
    rf"[\[<(] *(?:(?P<logger>\w*):)?(?P<level>(?i:{_COMMON}|alert|note|system|trace[1-8])) *[\]>)]"
)
_LEVEL: Final = (
    rf"(?:{_BRACKETED}:?|(?P<level>{_COMMON})(?:[:,;|]|\s|$)|(?P<level>{_POSTGRES}):"
    rf"|(?P<level>(?i:{_COMMON}))(?::|\t|  | ?\|))"
)
"""A level, with the character that ends it. In mixed case, it could be the message's first word."""
_SEPARATOR: Final = r"(?:\s*[|;]\s*|[,:]?\s+(?:[-:]\s+)?)"
_TOKEN: Final = r"(?:\[[^\]\n]*\]|\([^)\n]*\)|[^\s|;]*[^\s|;a-zA-Z:,\[\]][^\s|;]*)"
"""Part of a header. A plain word is more likely part of the message."""
_PID: Final = r"(?:\[(?P<pid>\d+)\]|#?(?P<pid>\d+)\]?)"

_LEAD: Final = (
    rf"(?:(?:\[[^\]]*\]|{_COMMON}):? *|[DIWEFA], |\d+:[A-Z] |<\d+>|[\w.-]+ +\| +|#+){{0,3}}?[\[(<]?"
)
_LOOSE_LEAD: Final = r"[^\s{]*[^\s:,{]\s+\[?|[^\s{]\S*(?: \S+){1,3}? \["
"""Any first word, or the first few if the time is in brackets, as in the logs of proxies."""
_END: Final = r"(?P<end>[\s\[\])>|;]|[:,](?:\D|$)|:\d+\.\d+\.|$)"


def _timed(dated_lead: str) -> str:
    return (
        rf"^(?:(?P<lead>[IWEF])(?P<time>{KLOG_TIME})|(?P<lead>\[?)(?P<time>{UNDATED_TIME})"
        rf"|(?P<lead>{dated_lead})(?P<time>{DATED_TIME})|(?P<lead>{_LEAD})(?P<time>{CLOCK}))"
        f"{_END}"
    )


TIMED_LINE: Final = _timed(f"{_LEAD}|{_LOOSE_LEAD}")
"""A line with a time, which access logs, syslog and some tables match too."""
_USUAL_TIME: Final = (
    rf"^(?P<lead>\[?)(?P<time>(?P<date>\d{{4}}-\d\d-\d\d)[T ](?P<clock>{CLOCK})"
    r"(?P<zone>Z|[+-]\d\d:?\d\d|))(?P<end>[\s\]])"
)
_USUAL_LINE: Final = rf"{_USUAL_TIME}[ |]*(?:\[|- |(?:{LEVEL_NAMES})\b)"
"""The pattern of all times finds the same in such a line, but each batch compiles it for 5 ms."""
LEVELED_LINE: Final = (
    rf"^\s*\[?(?:\d{{4}}-\d\d-\d\d[T ]|{MONTH} +\d\d? ){CLOCK}(?:Z|[+-]\d\d:?\d\d)?\]?"
    rf"{_SEPARATOR}{_LEVEL}"
)
"""The most usual lines, which have their level where those of syslog have a host."""
UNTIMED_LINE: Final = rf"^(?:(?P<level>{LEVEL_NAMES})(?::|\s)|{_BRACKETED}:?(?:\s|$))\s*"

_AT: Final = r"[\[(<]?\n[\])>]?"
_BRACKETS: Final = r"\[[^\]\n]*\]"
_BEFORE: Final = rf"^(?P<context>[^\n]*?)\s*{_AT}"
_AFTER: Final = (
    rf"\s*(?:(?:-- (?P<logger>[^\s:]*):|(?P<logger>[\w./@-]+\.\w+:\d+)|{DOTTED_LOGGER}:)"
    r"(?:\s+|$)|[-|]\s+)?"
)
_LEVELED: Final = (
    # Serilog.
    rf"^\[\n +(?P<level>{_COMMON}|VRB)(?: +(?P<context>[^\]\n]*?))? *\]:?\s*",
    *LIBRARY_LAYOUTS,
    # klog, Redis and Android have a single character for the level.
    r"^(?P<letter>[IWEF])\n +(?P<pid>\d+) (?P<logger>[^ \]]+)\] ?",
    r"^(?P<pid>\d+):(?P<context>[A-Z]) \n (?P<letter>[-.*#])(?: |$)",
    r"^\n +(?P<pid>\d+) +(?P<thread>\d+) (?P<letter>[VDIWEF]) (?P<logger>.*?) *:(?: |$)",
    r"^\n (?P<letter>[VDIWEF])/(?P<logger>.*?) *\( *(?P<pid>\d+)\): ?",
    # The level comes before the time, or after it and a few other parts.
    rf"^(?:(?P<context>[^\n]*?)\s+)??(?:{_LEVEL}\s*(?P<context>[^\n]*?)\s*|(?P<level>{_COMMON}))"
    rf"{_AT}{_SEPARATOR}?",
    rf"^(?:[DIWEFA], |(?P<context>[^\n]*?)\s*){_AT}(?:{_SEPARATOR}{_PID})?"
    rf"(?:{_SEPARATOR}(?P<context>{_TOKEN}(?:{_SEPARATOR}{_TOKEN}){{0,3}}?)|(?P<context>{_BRACKETS}))??"
    rf"(?:(?:{_SEPARATOR}|,){_LEVEL}|{_BRACKETED}){_AFTER}",
    rf"{_BEFORE}{_SEPARATOR}(?P<logger>[\w.-]+)(?:{_SEPARATOR}|\.)"
    rf"(?:{_BRACKETED}|(?P<level>{_COMMON}):)\s*",
    rf"^\n:(?P<context>\S*):\[(?P<pid>\d+)\]:(?P<level>{_COMMON}|{_POSTGRES}):\s*",
    UNTIMED_LINE,
)
_WITHOUT_LEVEL: Final = (
    # These may also be the first words of a sentence, so the message keeps them.
    rf"{_BEFORE}{_SEPARATOR}(?P<words>(?P<level>(?i:debug|info|warn|warning|error|fatal))[ /]"
    rf"|[\w.-]+ +(?P<level>{LEVEL_NAMES}) )",
    rf"{_BEFORE}(?: +[-|] +|[:,]?\s+|[:,;|])?",
)
_LETTERS: Final = {
    "V": "VERBOSE", "D": "DEBUG", "I": "INFO", "W": "WARNING", "E": "ERROR", "F": "FATAL",
    ".": "debug", "-": "verbose", "*": "notice", "#": "warning",
}  # fmt: skip
_WORDLIKE_ZONE: Final = r"^ (?:[+-]1\d|CAT|EAT|WET|WEST|WIT)$"
"""Before a word in lower case, these more likely begin the message, as in "-10 degrees"."""
_FIELDS: Final = ("timestamp", "level", "pid", "app", "thread", "logger", "context", "message")


def application_fields(
    lines: pa.Array, calendar: Calendar
) -> Iterator[tuple[RowIndices, dict[str, pa.Array]]]:
    """Yields the lines of each layout: their indices, and their fields as strings."""
    lines, is_timed, parts = _without_times(lines)
    times = pc.coalesce(iso_times(parts, calendar), parts["time"])
    times = pc.replace_with_mask(pa.nulls(len(lines), pa.string()), is_timed, times)
    left = np.arange(len(lines))
    for layout in (*_LEVELED, *_WITHOUT_LEVEL):
        if not (is_found := matches(lines, layout)).any():
            continue
        _, fields, message = split_header(lines.filter(is_found), layout)
        if "letter" in fields:
            letters = pc.index_in(fields["letter"], pa.array(_LETTERS))
            fields["level"] = pa.array(_LETTERS.values()).take(letters)
        if "words" in fields:
            message = pc.binary_join_element_wise(fields["words"], message, "")
        fields |= {"timestamp": times.take(left[is_found]), "message": message}
        yield left[is_found], {name: fields[name] for name in _FIELDS if name in fields}
        lines, left = lines.filter(~is_found), left[~is_found]
        if not len(left):
            return


def leveled_lines(lines: pa.Array) -> Mask:
    """Which lines have a level."""
    return matches(_without_times(lines)[0], *_LEVELED)


def written_dates(lines: pa.Array) -> list[str]:
    """The distinct dates of the lines, as they are written."""
    dates: list[str] = _without_times(lines)[2]["date"].unique().to_pylist()
    return dates


def _without_times(lines: pa.Array) -> tuple[pa.Array, Mask, dict[str, pa.Array]]:
    """The lines with a line feed for the time, which of them have one, and the times' parts."""
    if matches(lines, _USUAL_LINE).all():
        is_timed, parts, rest = split_header(lines, _USUAL_TIME)
    else:
        is_basic = matches(lines, rf"^(?:{LEVEL_NAMES}):[\w.$-]+:")  # Python's default has no time.
        searched = pc.if_else(is_basic, "", lines) if is_basic.any() else lines
        pattern = _timed(rf"{_LEAD}|{_LOOSE_LEAD}|\s+\[?")
        is_timed, parts, rest = split_header(searched, pattern)
    rest = pc.binary_join_element_wise(parts["end"], rest, "")
    if (is_word := matches(parts["zone"], _WORDLIKE_ZONE)).any():
        is_word &= matches(rest, "^ [a-z]")
        rest = pc.binary_join_element_wise(pc.if_else(is_word, parts["zone"], ""), rest, "")
        parts["zone"] = pc.if_else(is_word, "", parts["zone"])
    changed = pc.binary_join_element_wise(parts["lead"], rest, "\n")
    return pc.replace_with_mask(lines, is_timed, changed), is_timed, parts
