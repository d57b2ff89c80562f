"""Groups the lines of a log into records, such as a message with its stack trace.

The grouping of the lines that a batch leaves over never depends on earlier lines. So the records
are the same wherever the text is cut into batches, if each starts with the lines left by the last.
"""

from dataclasses import dataclass, replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.model import Mask, RowIndices
from tailer.sources.files.logs import containers
from tailer.sources.files.logs.kinds import Kinds, classify
from tailer.sources.files.logs.lines import as_text, joined, matches, sizes_of
from tailer.sources.files.logs.model import Kind, LogFormat
from tailer.sources.files.logs.zeek import headers_of

RECORD_BYTES_MAX: Final = 1 << 20
"""A record takes no further line beyond this size, which bounds the lines that callers hold."""
_TRACE_LINE: Final = (
    r"^(?:\s|$|Traceback \(|During handling of|The above exception|Caused by|goroutine \d"
    r"|[\w.$]*(?:Error|Exception)\b|[A-Z]+: )"
)
_JAVA_HEADER: Final = r"^[A-Z][a-z]{2} \d\d?, \d{4} [\d:]+ [AP]M [\w.$]+(?: [\w<>$]+)?$"
"""java.util.logging writes the level and the message on a second line."""


@dataclass(frozen=True, slots=True)
class Records:
    """The complete records in a batch of lines. Blank lines between records are left out.

    For each record, ``starts`` has the index of its first line, ``heads`` that line, ``kinds`` its
    format, ``tails`` the text that its other lines add to the message, and ``headers`` its header
    if the log is a table. Later lines may continue the lines from index ``consumed`` on, and are to
    be read as ``log``.
    """

    starts: RowIndices
    heads: pa.Array
    kinds: Kinds
    tails: pa.Array
    headers: pa.Array | None
    consumed: int
    log: LogFormat


def group(log: LogFormat, lines: pa.Array, is_final: bool) -> Records:
    """Groups binary lines without line feeds. With ``is_final``, all lines are consumed."""
    raw = as_text(lines)
    trimmed = pc.ascii_rtrim_whitespace(raw)
    # A space at the end of a part of a container's line belongs to the message.
    texts = pc.ascii_rtrim(raw, "\r") if log.name in {"cri", "zeek"} else trimmed
    kinds = classify(log, texts)
    if log.name != "cri" and (is_cri := kinds == Kind.CRI).any():
        texts = pc.if_else(is_cri, pc.ascii_rtrim(raw, "\r"), texts)
    sizes = sizes_of(lines).astype(np.int64) + 1
    is_filled = sizes_of(trimmed) > 0
    kinds[~is_filled] = Kind.OTHER
    firsts, is_open = _messages(log, texts, kinds, sizes)
    held = _first_lines(firsts < np.arange(len(lines)))
    is_wrapped = (kinds == Kind.CRI) | (kinds == Kind.DOCKER)
    if is_wrapped.any():
        _join_parts(log, texts, is_wrapped, sizes, firsts, is_open, held)
    consumed = int(held[-1]) if len(lines) and is_open[-1] and not is_final else len(lines)
    is_first = firsts[:consumed] == np.arange(consumed)
    starts = np.flatnonzero(
        is_first & is_filled[:consumed] & (kinds[:consumed] != Kind.ZEEK_HEADER)
    )
    others = np.flatnonzero(~is_first)
    others = others[np.argsort(firsts[others], kind="stable")]
    added = pc.binary_join_element_wise("\n", texts.take(others), "")
    if is_wrapped[others].any():
        added = pc.if_else(is_wrapped[others], containers.added_texts(texts.take(others)), added)
    tails = joined(added, np.bincount(firsts[others], minlength=consumed)[starts], "")
    if len(others):
        tails = pc.if_else(is_wrapped[starts], tails, pc.ascii_rtrim_whitespace(tails))
    headers = None
    if log.name == "zeek" and len(lines):
        headers = headers_of(log.detail, texts)
        log, headers = replace(log, detail=headers[-1].as_py()), headers.take(starts)
    heads = texts if len(starts) == len(texts) else texts.take(starts)
    is_split = (kinds == Kind.CRI) & (np.bincount(firsts[others], minlength=len(lines)) > 0)
    if is_split.any() and not log.has_first_rules:
        parts = np.flatnonzero(is_split[firsts])
        parts = parts[np.argsort(firsts[parts], kind="stable")]
        counts = np.unique(firsts[parts], return_counts=True)[1]
        whole = containers.whole_cri_lines(texts.filter(is_split), lines.take(parts), counts)
        heads = pc.replace_with_mask(heads, is_split[starts], whole)
    return Records(starts, heads, kinds[starts], tails, headers, consumed, log)


def _messages(
    log: LogFormat, texts: pa.Array, kinds: Kinds, sizes: RowIndices
) -> tuple[RowIndices, Mask]:
    """For each line, the first line of its record, and whether the record may continue."""
    is_general = not (log.has_first_rules or log.options.pattern)
    if is_general and (is_first := matches(texts[:-1], _JAVA_HEADER)).any():
        kinds[1:][is_first & matches(texts[1:], "^[A-Z]+: ")] = Kind.OTHER
    is_head = (kinds == Kind.APPLICATION) | (kinds == Kind.SYSLOG)
    if "<message>" in (log.options.pattern or ""):
        is_head = kinds == Kind.PATTERN
    may_continue = kinds == Kind.OTHER
    if not (is_head.any() and may_continue.any()):
        return np.arange(len(texts)), is_head
    is_syslog = kinds[_first_lines(may_continue)] == Kind.SYSLOG
    if is_syslog.any():
        may_continue &= ~is_syslog | matches(texts, r"^\s")
    # Where such records are the exception, the lines after them are more likely unrelated.
    if log.name not in {"application", "pattern"}:
        may_continue &= is_syslog | matches(texts, _TRACE_LINE)
    is_open = is_head[_first_lines(may_continue)]
    continues = may_continue & is_open
    is_over = continues & (_record_sizes(_first_lines(continues), sizes) > RECORD_BYTES_MAX)
    return _first_lines(continues & ~is_over), is_open & ~is_over


def _join_parts(
    log: LogFormat,
    texts: pa.Array,
    is_wrapped: Mask,
    sizes: RowIndices,
    firsts: RowIndices,
    is_open: Mask,
    held: RowIndices,
) -> None:
    """Updates the last three arguments for the split lines of containers.

    The parts of stdout and stderr can alternate. ``held`` gets the last line up to each line at
    which no earlier part was waiting for its end.
    """
    is_partial = is_wrapped & containers.are_partial(texts)
    if not is_partial.any():
        return
    is_error, rows = containers.are_errors(texts), np.arange(len(texts))
    is_break = ~is_wrapped
    if log.has_first_rules:
        is_break[1:] |= is_error[1:] != is_error[:-1]
    while True:
        since, waits = _first_lines(~is_break), np.zeros(len(texts), np.bool_)
        for is_own in (is_wrapped & is_error, is_wrapped & ~is_error):
            last = np.maximum.accumulate(np.where(is_own, rows, -1))
            waits |= (last >= since) & is_partial[last]
            own = np.flatnonzero(is_own)
            continues = np.zeros(len(own), np.bool_)
            continues[1:] = is_partial[own[:-1]] & (own[:-1] >= since[own[1:]])
            firsts[own] = own[_first_lines(continues)]
        is_held = np.append(False, waits[:-1]) & ~is_break
        is_over = is_held & (_record_sizes(_first_lines(is_held), sizes) > RECORD_BYTES_MAX)
        if not is_over.any():
            break
        # Each part has a prefix, so the first excess part can head the others.
        is_break[1:] |= is_over[1:] & ~is_over[:-1]
    is_open |= waits
    held[is_wrapped] = _first_lines(is_held)[is_wrapped]


def _record_sizes(firsts: RowIndices, sizes: RowIndices) -> RowIndices:
    """For each line, the bytes from the start of the line in ``firsts`` to its own end."""
    ends = np.cumsum(sizes)
    total: RowIndices = ends - (ends - sizes)[firsts]
    return total


def _first_lines(continues: Mask) -> RowIndices:
    """For each line, the index of the last line up to it that is no continuation, or else 0."""
    return np.maximum.accumulate(np.where(continues, 0, np.arange(len(continues))))
