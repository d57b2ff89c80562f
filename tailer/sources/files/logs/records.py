"""Groups the lines of a log into records, such as a message with its stack trace.

The grouping of the lines that a batch leaves over never depends on earlier lines. So the records
are the same wherever the text is cut into batches, if each starts with the lines left by the last.
"""

from dataclasses import dataclass, replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.headers import sizes_of
from tailer.decode.model import Mask, RowIndices
from tailer.sources.files.logs import containers, envelopes, slow_queries, traces
from tailer.sources.files.logs.kinds import Kinds, classify
from tailer.sources.files.logs.lines import as_text, first_lines, joined, matches
from tailer.sources.files.logs.model import Kind, LogFormat
from tailer.sources.files.logs.tables import headers_of

RECORD_BYTES_MAX: Final = 1 << 20
"""A record takes no further line beyond this size, which bounds the lines that callers hold."""
_JAVA_HEADER: Final = r"^[A-Z][a-z]{2} \d\d?, \d{4} [\d:]+[ \x{202f}][AP]M [\w.$]+(?: [\w<>$]+)?$"
"""java.util.logging writes the level and the message on a second line."""


@dataclass(frozen=True, slots=True)
class Records:
    """Complete records. Blank lines between records are left out.

    For each record, ``starts`` has the index of its first line, ``heads`` that line, ``kinds`` its
    format, ``tails`` the text that its other lines add to the message, and ``headers`` its header
    if the log is a table. Later lines are to be read as ``log``.
    """

    starts: RowIndices
    heads: pa.Array
    kinds: Kinds
    tails: pa.Array
    headers: pa.Array | None
    log: LogFormat


@dataclass(frozen=True, slots=True)
class Lines:
    """Lines, and the records that they belong to.

    For each line, ``raw`` has its bytes, ``texts`` its text, ``kinds`` its format, and ``firsts``
    the index of the first line of its record. ``is_open`` is true if that record may continue after
    the line. ``held`` has the last line up to it before which the text can be cut.
    """

    log: LogFormat
    raw: pa.Array
    texts: pa.Array
    kinds: Kinds
    is_filled: Mask
    firsts: RowIndices
    is_open: Mask
    held: RowIndices

    def complete(self, is_final: bool) -> int:
        """How many lines no later line can add to. With ``is_final``, none follows."""
        is_open = len(self.raw) and self.is_open[-1] and not is_final
        return int(self.held[-1]) if is_open else len(self.raw)

    def records(self, is_taken: Mask) -> Records:
        """The records of some lines, which must include all lines of those records."""
        log, texts, kinds, firsts = self.log, self.texts, self.kinds, self.firsts
        is_first = firsts == np.arange(len(texts))
        is_header = (kinds == Kind.ZEEK_HEADER) | (kinds == Kind.W3C_HEADER)
        starts = np.flatnonzero(is_taken & is_first & self.is_filled & ~is_header)
        others = np.flatnonzero(is_taken & ~is_first)
        others = others[np.argsort(firsts[others], kind="stable")]
        counts = np.bincount(firsts[others], minlength=len(texts))
        added = pc.binary_join_element_wise("\n", texts.take(others), "")
        is_wrapped = (kinds == Kind.CRI) | (kinds == Kind.DOCKER)
        if is_wrapped[others].any():
            parts = containers.added_texts(texts.take(others))
            added = pc.if_else(is_wrapped[others], parts, added)
        tails = joined(added, counts[starts], "")
        if len(others):
            tails = pc.if_else(is_wrapped[starts], tails, pc.ascii_rtrim_whitespace(tails))
        headers = None
        if log.is_table and is_taken.any():
            headers = headers_of(log, texts.filter(is_taken))
            log = replace(log, detail=headers[-1].as_py())
            headers = headers.take(np.cumsum(is_taken)[starts] - 1)
        heads = texts if len(starts) == len(texts) else texts.take(starts)
        is_split = (kinds == Kind.CRI) & (counts > 0)
        if is_split.any():
            rows = np.flatnonzero(is_split[firsts])
            parts = self.raw.take(rows[np.argsort(firsts[rows], kind="stable")])
            whole = containers.whole_cri_lines(texts.filter(is_split), parts, counts[is_split] + 1)
            heads = pc.replace_with_mask(heads, is_split[starts], whole)
        return Records(starts, heads, kinds[starts], tails, headers, log)


def link(log: LogFormat, lines: pa.Array, is_apart: Mask | None = None) -> Lines:
    """Finds the records of binary lines. Those that ``is_apart`` marks continue no record."""
    has_envelopes = log.keeps_json and not (log.is_stream or log.is_strict)
    raw = as_text(envelopes.without_repeated_times(lines) if has_envelopes else lines)
    trimmed = pc.ascii_rtrim_whitespace(raw)
    # A space at the end of a part of a container's line belongs to the message.
    texts = pc.ascii_rtrim(raw, "\r") if log.name in {"cri", "zeek"} else trimmed
    kinds = classify(log, texts)
    if log.name != "cri" and (is_cri := kinds == Kind.CRI).any():
        texts = pc.if_else(is_cri, pc.ascii_rtrim(raw, "\r"), texts)
    sizes = sizes_of(lines).astype(np.int64) + 1
    is_filled = sizes_of(trimmed) > 0
    kinds[~is_filled] = Kind.OTHER
    is_near = np.ones(len(lines), np.bool_) if is_apart is None else ~is_apart
    firsts, is_open = _messages(log, texts, kinds, sizes, is_near)
    if log.finds_traces:
        _join_traces(texts, (kinds == Kind.OTHER) & ~is_open, sizes, is_near, firsts, is_open)
    held = first_lines(firsts < np.arange(len(lines)))
    is_wrapped = (kinds == Kind.CRI) | (kinds == Kind.DOCKER)
    if is_wrapped.any():
        _join_parts(texts, is_wrapped, sizes, firsts, is_open, held)
    return Lines(log, lines, texts, kinds, is_filled, firsts, is_open, held)


def _messages(
    log: LogFormat, texts: pa.Array, kinds: Kinds, sizes: RowIndices, is_near: Mask
) -> tuple[RowIndices, Mask]:
    """For each line, the first line of its record, and whether the record may continue."""
    if not (log.options.pattern or (kinds == Kind.PLAIN_ACCESS).all()):
        _mark_second_lines(texts, kinds, is_near, _JAVA_HEADER, "^[A-Z]+: ")
    if (kinds == Kind.SLOWLOG).any():
        _mark_second_lines(texts, kinds, is_near, *slow_queries.TWO_LINES)
    is_head = np.isin(kinds, (Kind.APPLICATION, Kind.SYSLOG, Kind.SLOWLOG))
    if "<message>" in (log.options.pattern or ""):
        is_head = kinds == Kind.PATTERN
    may_continue = (kinds == Kind.OTHER) & is_near
    if not (is_head.any() and may_continue.any()):
        return np.arange(len(texts)), is_head
    head_kinds = kinds[first_lines(may_continue)]
    is_syslog = head_kinds == Kind.SYSLOG
    if is_syslog.any():
        may_continue &= ~is_syslog | matches(texts, r"^\s")
    # Where such records are the exception, the lines after them are more likely unrelated.
    if log.name not in {"application", "pattern"}:
        is_traced = matches(texts, traces.LIKELY_LINE)
        may_continue &= is_syslog | is_traced | (head_kinds == Kind.SLOWLOG)
    is_open = is_head[first_lines(may_continue)]
    continues = may_continue & is_open
    is_over = continues & (_record_sizes(first_lines(continues), sizes) > RECORD_BYTES_MAX)
    return first_lines(continues & ~is_over), is_open & ~is_over


def _mark_second_lines(
    texts: pa.Array, kinds: Kinds, is_near: Mask, first: str, second: str
) -> None:
    """The second line of a header would begin a record if it stood alone."""
    if (is_first := matches(texts[:-1], first)).any():
        kinds[1:][is_first & is_near[1:] & matches(texts[1:], second)] = Kind.OTHER


def _join_traces(
    texts: pa.Array,
    is_free: Mask,
    sizes: RowIndices,
    is_near: Mask,
    firsts: RowIndices,
    is_open: Mask,
) -> None:
    """Updates the last two arguments for stack traces among the lines that are in no record."""
    if not is_free.any() or not (is_head := is_free & matches(texts, traces.FIRST_LINE)).any():
        return
    may_continue = is_free & is_near & traces.continuations(texts)
    while True:
        # A trace continues from the first head among consecutive lines that may continue one.
        last_head = np.maximum.accumulate(np.where(is_head, np.arange(len(texts)), -1))
        is_in_trace = last_head >= first_lines(may_continue)
        continues = may_continue & np.append(False, is_in_trace[:-1])
        is_over = continues & (_record_sizes(first_lines(continues), sizes) > RECORD_BYTES_MAX)
        if not is_over.any():
            break
        may_continue[1:] &= ~is_over[1:] | is_over[:-1]
    firsts[continues] = first_lines(continues)[continues]
    is_open |= is_in_trace


def _join_parts(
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
    while True:
        since, waits = first_lines(~is_break), np.zeros(len(texts), np.bool_)
        for is_own in (is_wrapped & is_error, is_wrapped & ~is_error):
            last = np.maximum.accumulate(np.where(is_own, rows, -1))
            waits |= (last >= since) & is_partial[last]
            own = np.flatnonzero(is_own)
            continues = np.zeros(len(own), np.bool_)
            continues[1:] = is_partial[own[:-1]] & (own[:-1] >= since[own[1:]])
            firsts[own] = own[first_lines(continues)]
        is_held = np.append(False, waits[:-1]) & ~is_break
        is_over = is_held & (_record_sizes(first_lines(is_held), sizes) > RECORD_BYTES_MAX)
        if not is_over.any():
            break
        # Each part has a prefix, so the first excess part can head the others.
        is_break[1:] |= is_over[1:] & ~is_over[:-1]
    is_open |= waits
    held[is_wrapped] = first_lines(is_held)[is_wrapped]


def _record_sizes(firsts: RowIndices, sizes: RowIndices) -> RowIndices:
    """For each line, the bytes from the start of the line in ``firsts`` to its own end."""
    ends = np.cumsum(sizes)
    total: RowIndices = ends - (ends - sizes)[firsts]
    return total
