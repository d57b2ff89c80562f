"""Groups the lines of a log into records, such as a message with its stack trace.

The grouping from a record's first line on never depends on earlier lines. So the records are the
same wherever the text is cut into batches, if each batch starts with the lines left by the last.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.model import Mask, RowIndices
from tailer.sources.files.logs.lines import as_text, joined, matches
from tailer.sources.files.logs.model import LogFormat
from tailer.sources.files.logs.patterns import CONTAINER_PREFIX, JSON_LINE

RECORD_BYTES_MAX: Final = 1 << 20
"""A record takes no further line beyond this size, which bounds the lines that callers hold."""


@dataclass(frozen=True, slots=True)
class Records:
    """The complete records in a batch of lines. Blank lines between records are left out.

    For each record, ``starts`` has the index of its first line, ``heads`` that line, and ``tails``
    the text that its other lines add to the message. The lines from index ``consumed`` on are a
    record that later lines may continue.
    """

    starts: RowIndices
    heads: pa.Array
    tails: pa.Array
    consumed: int


def group(log: LogFormat, lines: pa.Array, is_final: bool) -> Records:
    """Groups binary lines without line feeds. With ``is_final``, all lines are consumed."""
    texts = as_text(lines)
    if is_cri := log.name == "cri":
        texts = pc.ascii_rtrim(texts, "\r")  # A space at the end of a part belongs to the message.
    trimmed = pc.ascii_rtrim_whitespace(texts)
    continues, is_open = _partial_lines(texts) if is_cri else _continuations(log, trimmed)
    if continues.any():
        _limit_records(continues, is_open, np.asarray(pc.binary_length(lines)) + 1, is_cri)
    starts = np.flatnonzero(~continues)
    consumed = len(lines)
    if consumed and is_open[-1] and not is_final:
        starts, consumed = starts[:-1], int(starts[-1])
    others = np.flatnonzero(continues[:consumed])
    counts = np.diff(starts, append=consumed) - 1
    if is_cri:
        added = pc.replace_substring_regex(texts.take(others), f"{CONTAINER_PREFIX} ?", "")
        heads, tails = texts, joined(added, counts, "")
    else:
        added = pc.binary_join_element_wise("\n", trimmed.take(others), "")
        heads, tails = trimmed, pc.ascii_rtrim_whitespace(joined(added, counts, ""))
    is_filled = np.asarray(pc.binary_length(trimmed))[starts] > 0
    starts = starts[is_filled]
    heads = heads if len(starts) == len(heads) else heads.take(starts)
    return Records(starts, heads, tails.filter(is_filled), consumed)


def _continuations(log: LogFormat, texts: pa.Array) -> tuple[Mask, Mask]:
    """Which lines continue the line before them, and which lines may be continued."""
    if not any("<message>" in pattern for pattern in log.patterns):
        return np.zeros(len(texts), np.bool_), np.zeros(len(texts), np.bool_)
    is_head = matches(texts, *log.patterns) & (np.asarray(pc.binary_length(texts)) > 0)
    may_continue = matches(texts, r"^\s") if log.name == "syslog" else ~is_head
    if log.keeps_json:
        may_continue &= ~matches(texts, JSON_LINE)
    is_open = is_head[_first_lines(may_continue)]
    return may_continue & is_open, is_open


def _partial_lines(texts: pa.Array) -> tuple[Mask, Mask]:
    """The same for a container log, which splits a long line and marks all but its end with P."""
    is_line = matches(texts, f"{CONTAINER_PREFIX}(?: |$)")
    is_open = is_line & matches(texts, "^[^ ]+ [^ ]+ P")
    is_error = matches(texts, "^[^ ]+ stderr")
    continues = np.zeros(len(texts), np.bool_)
    continues[1:] = is_open[:-1] & is_line[1:] & (is_error[1:] == is_error[:-1])
    return continues, is_open


def _limit_records(continues: Mask, is_open: Mask, sizes: RowIndices, is_cri: bool) -> None:
    """Changes the masks so that a line that does not fit into its record begins another one."""
    ends = np.cumsum(sizes, dtype=np.int64)
    while True:
        is_over = continues & (ends - (ends - sizes)[_first_lines(continues)] > RECORD_BYTES_MAX)
        if not is_over.any():
            return
        if is_cri:  # Each part has a prefix, so the first excess part can head the others.
            is_over[1:] &= ~is_over[:-1]
        else:
            is_open[is_over] = False
        continues[is_over] = False


def _first_lines(continues: Mask) -> RowIndices:
    """For each line, the index of the last line up to it that is no continuation, or else 0."""
    return np.maximum.accumulate(np.where(continues, 0, np.arange(len(continues))))
