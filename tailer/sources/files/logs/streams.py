"""Reads lines in two stages: first their envelopes, then each stream inside like a plain file.

The streams of a container log are interleaved, so their records may overlap. A batch ends only
where it cuts no record of any stream, and later lines never change the records before that point.
So the records are the same wherever the text is cut into batches.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.headers import sizes_of
from tailer.decode.model import Mask, RowIndices
from tailer.decode.time_grammar import Calendar
from tailer.sources.files.logs import records
from tailer.sources.files.logs.detection import HEAD_BYTES, detect_streams, with_date_order
from tailer.sources.files.logs.documents import documents
from tailer.sources.files.logs.envelopes import Unwrapped, unwrap, wrapped_documents
from tailer.sources.files.logs.lines import first_lines
from tailer.sources.files.logs.model import ENVELOPES, Kind, LogFormat
from tailer.sources.files.logs.records import Lines, Records, link

PAUSE_S: Final = 1.0
"""The lines of one record, such as a stack trace, are written within this time of each other."""
STREAMS_MAX: Final = 1_000
"""Further streams get no format of their own, but each of their lines is still parsed."""


@dataclass(frozen=True, slots=True)
class _Inner:
    """The lines of the streams that have one envelope and one format, sorted by stream.

    ``rows`` are their indices in ``unwrapped``, and ``positions`` those among all whole lines of
    the first stage. ``is_first`` marks the first line of each stream.
    """

    names: list[str]
    log: LogFormat
    unwrapped: Unwrapped
    rows: RowIndices
    positions: RowIndices
    is_first: Mask


@dataclass(frozen=True, slots=True)
class _InnerRecords:
    """The complete records of an :class:`_Inner`. ``starts`` are their lines in the batch."""

    inner: _Inner
    lines: Lines
    records: Records
    starts: RowIndices

    def documents(self, written_us: int) -> tuple[pa.Array, Counter[str]]:
        texts, counts = documents(self.records, written_us)
        is_start = np.zeros(len(self.inner.rows), np.bool_)
        is_start[self.records.starts] = True
        rows = self.inner.rows[is_start[self.lines.firsts]]
        sizes = np.bincount(self.lines.firsts)[self.records.starts]
        return wrapped_documents(self.inner.unwrapped, rows, sizes, texts), counts


@dataclass(frozen=True, slots=True)
class Grouped:
    """The complete records in a batch of lines.

    Later lines may continue the lines from index ``consumed`` on, and are to be read as ``log``.
    ``plain`` has the records that are in no stream.
    """

    consumed: int
    log: LogFormat
    written_us: int
    plain: Records
    wrapped: tuple[_InnerRecords, ...] = ()

    @property
    def continued(self) -> int:
        """The number of records that have several lines."""
        parts = self.plain, *(one.records for one in self.wrapped)
        return sum(pc.not_equal(one.tails, "").true_count for one in parts)

    def documents(self) -> tuple[RowIndices, pa.Array, Counter[str]]:
        """The first line and the document of each record, and how many each format has."""
        texts, counts = documents(self.plain, self.written_us)
        if not self.wrapped:
            return self.plain.starts, texts, counts
        converted = [one.documents(self.written_us) for one in self.wrapped]
        starts = np.concatenate([self.plain.starts, *(one.starts for one in self.wrapped)])
        order = np.argsort(starts, kind="stable")
        texts = pa.concat_arrays([texts, *(one for one, _ in converted)]).take(order)
        return starts[order], texts, sum((one for _, one in converted), counts)

    def with_date_orders(self) -> Grouped:
        """Learns the order of a date's parts from the records, which may settle a guess."""
        plain, wrapped, streams = self._learn(self.plain), [], dict(self.log.streams)
        for one in self.wrapped:
            # Streams that share a format so far may differ in their dates.
            found = self._learn(one.records) if len(one.inner.names) == 1 else one.records
            wrapped.append(replace(one, records=found))
            streams |= {name: found.log.state for name in one.inner.names if name in streams}
        log = replace(plain.log, streams=streams)
        return replace(self, log=log, plain=plain, wrapped=tuple(wrapped))

    def _learn(self, found: Records) -> Records:
        if found.log.name not in {"application", "pattern"}:
            return found
        return replace(found, log=with_date_order(found.log, found.heads, self.written_us))


def group(
    log: LogFormat, lines: pa.Array, written_us: int, is_final: bool, settled: int = 0
) -> Grouped:
    """Groups binary lines without line feeds. With ``is_final``, all lines are consumed.

    ``written_us`` is a time at or shortly after the last line. The first ``settled`` lines were
    written a pause ago, so a stream that has no later line has ended its record.
    """
    outer = link(log, lines)
    consumed = outer.complete(is_final)
    is_taken = np.arange(len(lines)) < consumed
    is_wrapped = np.isin(outer.kinds[outer.firsts], ENVELOPES)
    if not (is_wrapped & is_taken).any():
        plain = outer.records(is_taken)
        return Grouped(consumed, plain.log, written_us, plain)
    stage = _SecondStage(outer, consumed, written_us, len(lines) if is_final else settled)
    consumed, streams, wrapped = stage.complete()
    plain = outer.records(~is_wrapped & (np.arange(len(lines)) < consumed))
    return Grouped(consumed, replace(plain.log, streams=streams), written_us, plain, wrapped)


class _SecondStage:
    """Groups the *whole lines* that the first stage has made from the first ``end`` lines.

    A whole line is the joined parts of a container's line, or a record that has no envelope.
    """

    def __init__(self, outer: Lines, end: int, written_us: int, settled: int) -> None:
        self._log, self._written_us, self._end = outer.log, written_us, end
        self._whole = whole = outer.records(np.arange(len(outer.raw)) < end)
        ends = np.cumsum(sizes_of(outer.raw)[:end].astype(np.int64) + 1)
        self._begins, self._size = np.append(0, ends)[whole.starts], int(ends[-1])
        self._is_cut = outer.held[whole.starts] == whole.starts
        self._is_settled = whole.starts < settled
        self._states = dict(outer.log.streams)
        self._new: dict[str, int] = {}
        self._is_undecided = np.zeros(len(whole.starts), np.bool_)
        kinds = (kind for kind in ENVELOPES if (whole.kinds == kind).any())
        self._inners = [one for kind in kinds for one in self._unwrap(kind)]

    def complete(self) -> tuple[int, Mapping[str, str], tuple[_InnerRecords, ...]]:
        """The number of complete lines, the formats of the streams after them, and the records."""
        linked, count = self._link()
        starts, wrapped = self._whole.starts, []
        streams = {
            one: state for one, state in self._states.items() if self._new.get(one, -1) < count
        }
        for inner, lines in zip(self._inners, linked, strict=True):
            found = lines.records(inner.positions < count)
            if inner.log.is_table and inner.names[0] in streams:
                streams[inner.names[0]] = found.log.state
            if len(found.starts):
                firsts = starts[inner.positions[found.starts]]
                wrapped.append(_InnerRecords(inner, lines, found, firsts))
        return int(starts[count]) if count < len(starts) else self._end, streams, tuple(wrapped)

    def _unwrap(self, kind: Kind) -> Iterator[_Inner]:
        whole, positions = self._whole, np.flatnonzero(self._whole.kinds == kind)
        heads, tails = whole.heads.take(positions), whole.tails.take(positions)
        unwrapped = unwrap(self._log, kind, heads, tails, Calendar(self._written_us))
        encoded = unwrapped.streams.dictionary_encode()
        names = [f"{kind.format}/{name}" for name in encoded.dictionary.to_pylist()]
        codes = np.asarray(encoded.indices)
        self._detect(unwrapped, positions, names, codes)
        by_format: dict[tuple[str, str], list[int]] = {}
        for code, name in enumerate(names):
            state = self._states.get(name, "text")
            has_header = state != "text" and self._log.of_stream(state).is_table
            by_format.setdefault((state, name if has_header else ""), []).append(code)
        for (state, _), own in by_format.items():
            rows = np.flatnonzero(np.isin(codes, own))
            rows = rows[np.argsort(codes[rows], kind="stable")]
            is_first = np.append(True, np.diff(codes[rows]) != 0)
            log, own_names = self._log.of_stream(state), [names[code] for code in own]
            yield _Inner(own_names, log, unwrapped, rows, positions[rows], is_first)

    def _detect(
        self, unwrapped: Unwrapped, positions: RowIndices, names: list[str], codes: RowIndices
    ) -> None:
        """A new stream gets the format of its lines within a file's head from its first one."""
        prefix = f"{unwrapped.kind.format}/"
        free = STREAMS_MAX - sum(name.startswith(prefix) for name in self._states)
        new = [code for code, name in enumerate(names) if name not in self._states][: max(free, 0)]
        if not new:
            return
        firsts = positions[np.unique(codes, return_index=True)[1]]
        limits = self._begins[firsts] + HEAD_BYTES
        self._is_undecided[firsts[new]] = limits[new] > self._size
        rows = np.flatnonzero(np.isin(codes, new) & (self._begins[positions] < limits[codes]))
        rows = rows[np.argsort(codes[rows], kind="stable")]
        sizes = np.bincount(codes[rows])[new].tolist()
        states = detect_streams(self._log, unwrapped.lines().take(rows), sizes, self._written_us)
        for code, state in zip(new, states, strict=True):
            self._states[names[code]], self._new[names[code]] = state, int(firsts[code])

    def _link(self) -> tuple[list[Lines], int]:
        """The records of each :class:`_Inner`, and the number of whole lines that are complete."""
        count = len(self._begins)
        is_inside, is_break = ~self._is_cut, np.zeros(count, np.bool_)
        while True:
            firsts, is_open = np.arange(count), self._is_undecided.copy()
            linked = [
                self._link_inner(one, np.cumsum(is_break), firsts, is_open) for one in self._inners
            ]
            is_spanned = np.minimum.accumulate(firsts[::-1])[::-1] < np.arange(count)
            cuts = first_lines(is_inside | is_spanned)
            is_over = self._is_cut & (self._begins - self._begins[cuts] > records.RECORD_BYTES_MAX)
            if not is_over.any():
                break
            # Overlapping records would hold back any number of lines, so all of them end here.
            at = int(is_over.argmax())
            is_inside[cuts[at] + 1 : at], is_break[at] = True, True
        is_open &= ~self._is_settled
        return linked, int(cuts[is_open.argmax()]) if is_open.any() else count

    def _link_inner(
        self, inner: _Inner, breaks: RowIndices, firsts: RowIndices, is_open: Mask
    ) -> Lines:
        """Also updates the last two arguments. ``breaks`` counts the forced ends of all records."""
        positions, gap_max = inner.positions, records.RECORD_BYTES_MAX // 4
        begins, own_breaks = self._begins[positions], breaks[positions]
        is_apart = inner.is_first.copy()
        is_apart[1:] |= (np.diff(begins) > gap_max) | (np.diff(own_breaks) > 0)
        is_apart[1:] |= np.diff(inner.unwrapped.seconds(inner.rows)) > PAUSE_S
        texts = inner.unwrapped.lines().take(inner.rows).view(pa.binary())
        lines = link(inner.log, texts, is_apart)
        firsts[positions] = positions[lines.firsts]
        is_last = np.append(inner.is_first[1:], True)
        may_continue = (self._size - begins <= gap_max) & (own_breaks == breaks[-1])
        is_open[positions] |= is_last & lines.is_open & may_continue
        return lines
