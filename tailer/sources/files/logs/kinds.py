"""Decides the format of each line of a log. Only the line and the log's main format count."""

from collections.abc import Iterator
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.line_pattern import line_pattern
from tailer.sources.files.logs import envelopes, slow_queries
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

_EVENT_KEY: Final = "(?:time|timestamp|ts|t|date|level|lvl|msg)="
_VALUE: Final = r'(?:"(?:[^"\\]|\\.)*"|[^\s"]\S*)'
_CANDIDATE: Final = r"\d[:.]\d|\d{6}|=| \||^(?:[{\[<(#]|[A-Z]{3})"
"""Any line with a format has this. For a few lines, compiling the other patterns is most work."""
_TABLE_KINDS: Final = {"zeek": (Kind.ZEEK_HEADER, Kind.ZEEK), "w3c": (Kind.W3C_HEADER, Kind.W3C)}
_PATTERNS: Final = {
    Kind.ACCESS: (ACCESS[0], UNUSUAL_ACCESS, ACCESS[1]),
    Kind.CRI: (CRI,),
    Kind.SYSLOG: (SYSLOG_WITH_YEAR, *SYSLOG, UNTAGGED_SYSLOG),
}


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
    return _PATTERNS[kind]


def _tests(log: LogFormat) -> Iterator[_Test]:
    if log.options.pattern:
        yield Kind.PATTERN, patterns(log, Kind.PATTERN)
        return
    if not log.keeps_json:
        return
    if log.name == "access" and not log.options.types:
        yield Kind.PLAIN_ACCESS, (PLAIN_ACCESS_LINE,)
    if log.is_table:
        header, row = _TABLE_KINDS[log.name]
        yield from ((header, ("^#",)), (Kind.JSON, (JSON_LINE,)), (row, (".",)))
    elif log.name == "slowlog":  # A statement may have any lines.
        yield Kind.SLOWLOG, (slow_queries.FIRST_LINE,)
        yield from ((Kind.FOREIGN, (slow_queries.BANNER,)), (Kind.APPLICATION, (LEVELED_LINE,)))
    elif log.options.format:
        tests = list(_general_tests(log))
        yield from (one for one in tests if one[0].format == log.name)
        for kind, test in tests:
            if kind is not Kind.DOCKER:  # Its lines are JSON.
                yield kind if kind is Kind.JSON else Kind.FOREIGN, test
    else:
        yield from _general_tests(log)


def _general_tests(log: LogFormat) -> Iterator[_Test]:
    """Most tests apply in any log, but those that may be mistaken only in a log of their format."""
    if not log.is_stream:
        yield from ((Kind.DOCKER, (DOCKER_LINE,)), (Kind.CRI, (CRI,)))
    yield Kind.JSON, (JSON_LINE,)
    if not log.is_stream:
        yield Kind.KUBECTL, (envelopes.prefix_of(log, Kind.KUBECTL),)
        for kind, certain in envelopes.certain_lines(log).items():
            yield kind, (envelopes.prefix_of(log, kind) if log.name == kind.format else certain,)
    yield Kind.APPLICATION, (LEVELED_LINE,)
    if not log.options.types:
        yield Kind.PLAIN_ACCESS, (PLAIN_ACCESS_LINE,)
    yield Kind.ACCESS, _PATTERNS[Kind.ACCESS]
    yield Kind.SYSLOG, (CERTAIN_SYSLOG,)
    # More keys without a value in a row are more likely the words of a sentence.
    pairs = f"(?:{LOGFMT_PAIR}(?:{LOGFMT_FLAG}){{0,2}})"
    event = (
        rf"^(?:{pairs}*{_EVENT_KEY}{_VALUE}[ \t]+(?:{LOGFMT_FLAG}){{0,2}}{pairs}+"
        f"|{pairs}+{_EVENT_KEY}{_VALUE})$"
    )
    yield Kind.LOGFMT, (f"^{pairs}+$", event) if log.name == "logfmt" else (event,)
    if log.name == "syslog":
        yield Kind.SYSLOG, _PATTERNS[Kind.SYSLOG]
    yield Kind.SLOWLOG, (slow_queries.FIRST_LINE,)
    yield Kind.APPLICATION, (TIMED_LINE, UNTIMED_LINE)
