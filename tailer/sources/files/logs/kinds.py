"""Decides the format of each line of a log. Only the line and the log's main format count."""

from collections.abc import Iterator
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.line_pattern import line_pattern
from tailer.sources.files.logs import first_rules
from tailer.sources.files.logs.application import LEVELED_LINE, TIMED_LINE, UNTIMED_LINE
from tailer.sources.files.logs.containers import DOCKER_LINE
from tailer.sources.files.logs.lines import matches
from tailer.sources.files.logs.model import Kind, LogFormat
from tailer.sources.files.logs.patterns import (
    ACCESS,
    CERTAIN_SYSLOG,
    CRI,
    JSON_LINE,
    LOGFMT_FLAG,
    LOGFMT_PAIR,
    SYSLOG,
    SYSLOG_WITH_YEAR,
    UNTAGGED_SYSLOG,
    UNUSUAL_ACCESS,
)
from tailer.sources.files.logs.plain_access import PLAIN_ACCESS_LINE

_Test = tuple[Kind, tuple[str, ...]]
Kinds = NDArray[np.int8]
"""The :class:`Kind` of each line."""

_PAIRS: Final = f"(?:{LOGFMT_PAIR}(?:{LOGFMT_FLAG}){{0,2}})"
"""More keys without a value in a row are more likely the words of a sentence."""
_EVENT_KEY: Final = "(?:time|timestamp|ts|t|date|level|lvl|msg)="
_LOGFMT_EVENT: Final = (
    f'^(?:{_PAIRS}*{_EVENT_KEY}(?:"(?:[^"\\\\]|\\\\.)*"|[^\\s"]\\S*)[ \\t]+'
    f"(?:{LOGFMT_FLAG}){{0,2}}{_PAIRS}+|{_PAIRS}+{_EVENT_KEY}\\S+)$"
)
_CANDIDATE: Final = r"\d[:.]\d|\d{6}|=|^(?:[{\[<(]|[A-Z]{3})"
"""Any line with a format has this. For a few lines, compiling the other patterns is most work."""
_PATTERNS: Final = {
    Kind.ACCESS: (ACCESS[0], UNUSUAL_ACCESS, ACCESS[1]),
    Kind.CRI: (CRI,),
    Kind.SYSLOG: (SYSLOG_WITH_YEAR, *SYSLOG, UNTAGGED_SYSLOG),
}
_CERTAIN: Final[tuple[_Test, ...]] = (
    (Kind.DOCKER, (DOCKER_LINE,)),
    (Kind.JSON, (JSON_LINE,)),
    (Kind.CRI, (CRI,)),
    (Kind.APPLICATION, (LEVELED_LINE,)),
    (Kind.PLAIN_ACCESS, (PLAIN_ACCESS_LINE,)),
    (Kind.ACCESS, _PATTERNS[Kind.ACCESS]),
    (Kind.SYSLOG, (CERTAIN_SYSLOG,)),
    (Kind.LOGFMT, (_LOGFMT_EVENT,)),
)
"""The tests for the lines that have the same format in any log, in order."""
_DOUBTFUL: Final = {
    "syslog": (Kind.SYSLOG, _PATTERNS[Kind.SYSLOG]),
    "logfmt": (Kind.LOGFMT, (f"^{_PAIRS}+$",)),
}
"""The tests that apply only in a log of the same format."""


def classify(log: LogFormat, lines: pa.Array) -> Kinds:
    """The kind of each line. Lines must not end in whitespace, except those of containers."""
    kinds, left = np.zeros(len(lines), np.int8), np.arange(len(lines))
    if log.name == "text" and not (is_candidate := matches(lines, _CANDIDATE)).all():
        lines, left = lines.filter(is_candidate), left[is_candidate]
    for kind, tests in _tests(log):
        if not len(left):
            break
        if (is_found := matches(lines, *tests)).any():
            kinds[left[is_found]] = kind
            lines, left = lines.filter(~is_found), left[~is_found]
    return kinds


def patterns(log: LogFormat, kind: Kind) -> tuple[str, ...]:
    """The patterns whose groups are the fields of such lines. The first that matches is used."""
    if log.options.pattern:
        return (line_pattern(log.options.pattern),)
    return (first_rules.PATTERNS if log.has_first_rules else _PATTERNS)[kind]


def _tests(log: LogFormat) -> Iterator[_Test]:
    if log.options.pattern:
        yield Kind.PATTERN, patterns(log, Kind.PATTERN)
        return
    if not log.keeps_json:
        return
    if log.name == "access" and not log.options.types:
        yield Kind.PLAIN_ACCESS, (PLAIN_ACCESS_LINE,)
    if log.has_first_rules:
        yield from (one for one in first_rules.PATTERNS.items() if one[0].format == log.name)
        yield Kind.JSON, (JSON_LINE,)
    elif log.name == "zeek":
        yield from ((Kind.ZEEK_HEADER, ("^#",)), (Kind.JSON, (JSON_LINE,)), (Kind.ZEEK, (".",)))
    else:
        tests = [
            one for one in _CERTAIN if one[0] is not Kind.PLAIN_ACCESS or not log.options.types
        ]
        tests += [_DOUBTFUL[log.name]] if log.name in _DOUBTFUL else []
        tests += [(Kind.APPLICATION, (TIMED_LINE, UNTIMED_LINE))]
        if log.options.format:
            yield from (one for one in tests if one[0].format == log.name)
            tests = [(kind if kind is Kind.JSON else Kind.FOREIGN, test) for kind, test in tests]
            tests = tests[1:]  # Docker's lines are JSON.
        yield from tests
