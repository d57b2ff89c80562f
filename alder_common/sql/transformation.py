"""The transformation of a collection: a SELECT over ``_input`` that turns records into documents.

``_input`` has one row per record: ``_doc`` (JSON), ``_source``, ``_partition``, ``_offset``,
``_log_time``, and for Kafka sources ``_key`` and ``_headers`` (JSON). Each row of the result
becomes a document: the column ``_doc`` if it is the only one, else an object with all columns. A
record may become several documents, by ``unnest`` of a list (in the select list or in FROM) or by
UNION ALL.

The documents of a record must depend on this record alone (invariant I1). So functions must depend
only on their arguments, and nothing may count, sort or join rows of different records. If one
record can't be transformed, the others are not affected.

The SQL runs in worker processes, with limits on CPU time and memory. Two runs may disagree on a
record that is close to a limit, so there are two limits, far apart:

- A record that stays within ``BATCH_LIMITS`` is transformed, and nothing is stored.
- Any other record is tried alone with ``RECORD_LIMITS``. The outcome, good or bad, is proposed as
  its verdict, and every run follows the first verdict that was stored.

Two runs therefore agree, unless one stays within the lower limits and the other exceeds the higher.
"""

import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache, lru_cache
from typing import Final, Protocol

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.common_errors import over_limit
from alder.errors import AlderError, Reason
from alder_common.processes.limited_pool import LimitedPool
from alder_common.processes.limited_process import LimitExceeded, Limits
from alder_common.sql.transformation_engine import (
    DOCUMENT,
    MADE_BYTES_MAX,
    NO_RECORDS,
    Compiled,
    TransformationEngine,
)
from alder_common.sql.transformation_tree import ROW

TEXT_CHARACTERS_MAX: Final = 16_384
ORDINAL_BITS: Final = 10
"""The number of bits for numbering the documents made from one record, if there can be several."""
BATCH_LIMITS: Final = Limits(2.0, 512 << 20)
RECORD_LIMITS: Final = Limits(20.0, 1 << 30)
"""The limits are not settings, because they must be the same on all tailers and at all times."""
TOO_EXPENSIVE: Final = "it needs too much memory or CPU time"
"""The quarantine reason of a rejected record."""
_WORKERS: Final = 2
_SLICE_ROWS_MAX: Final = 32_768
_SLICE_DIVISOR: Final = 32
"""A slice that exceeds the limits costs a new process, so it is divided by much more than two."""


class Verdicts(Protocol):
    """The stored verdicts for one reader of a partition; see :mod:`alder.catalog.verdicts`."""

    cancelled: threading.Event
    """Set when the reader has stopped, which ends its running statement."""

    def known(self, records: pa.Table) -> dict[int, bool]:
        """For the index of each record that has a verdict, whether the record is rejected."""

    def decide(self, record: pa.Table, rejected: bool) -> bool:
        """Proposes a verdict, and returns whether the stored one rejects the record."""


@dataclass(frozen=True, slots=True)
class Transformed:
    """The documents that a transformation produced from a consecutive range of records.

    - ``end``: the index after the last record of the range. The range starts at the previous
      result's ``end``.
    - ``documents``: the documents, as strings.
    - ``rows``: for each document, the index of the record that it came from, ascending.
    - ``failed``: the reason for each record that could not be transformed, by record index.

    A record that is in neither ``rows`` nor ``failed`` produced no document: WHERE filtered it out,
    or the lists to unnest were empty.
    """

    end: int
    rows: NDArray[np.int64]
    documents: pa.Array
    failed: dict[int, str]


@dataclass(frozen=True, slots=True)
class _Run:
    """The outcome of transforming a range of records that ends before the index ``end``.

    The field ``made`` has the documents. The field ``failed`` has the reason for each record that
    could not be transformed.
    """

    end: int
    made: pa.Table
    failed: dict[int, str]


class Transformation:
    """A validated SELECT that turns records into documents. Use from one thread at a time."""

    def __init__(
        self,
        sql: str,
        ordinal_bits: int = ORDINAL_BITS,
        verdicts: Verdicts | None = None,
        workers: int = _WORKERS,
        replay_factor: int = 1,
    ) -> None:
        """Checks the statement. A record may become at most ``2 ** ordinal_bits`` documents.

        Without ``verdicts``, a record that needs one is an error. ``replay_factor`` multiplies
        ``RECORD_LIMITS`` for what has passed before: a stored statement, and accepted records.

        Raises AlderError: SYNTAX, FORBIDDEN, UNSUPPORTED, WRONG_TYPE, LIMIT.
        """
        if len(sql) > TEXT_CHARACTERS_MAX:
            raise over_limit(f"a transformation may have at most {TEXT_CHARACTERS_MAX} characters")
        self._documents_max = 1 << ordinal_bits
        self._verdicts = verdicts
        self._cancelled = verdicts.cancelled if verdicts else threading.Event()
        self._pool = _pool(workers)
        self._replay_limits = Limits(
            RECORD_LIMITS.cpu_s * replay_factor, RECORD_LIMITS.memory_bytes * replay_factor
        )
        self._compiled = _compiled(self._pool, sql, self._replay_limits)
        self.explodes = self._compiled.explodes
        """True if one record may become several documents."""
        self._slice_rows = _SLICE_ROWS_MAX
        self._good_slices = 0

    def check_constants(self) -> None:
        """Raises AlderError(LIMIT) if the statement exceeds its limits even without records."""
        try:
            self._call(NO_RECORDS, RECORD_LIMITS)
        except LimitExceeded as error:
            raise _too_expensive(error) from error

    def apply(self, records: pa.Table) -> Iterator[Transformed]:
        """Converts records to documents, and yields the documents in batches of limited size.

        If the SQL uses a Kafka column, the table ``records`` must have that column. Raises
        AlderError if a record can be neither transformed nor rejected now, after yielding the
        documents of the records before it.
        """
        numbered = records.append_column(ROW, pa.array(np.arange(records.num_rows)))
        runs: list[_Run] = []
        size_bytes = 0
        try:
            for run in self._all_runs(numbered):
                runs.append(run)
                size_bytes += run.made.nbytes
                if size_bytes > MADE_BYTES_MAX:
                    yield self._joined(runs)
                    runs, size_bytes = [], 0
        except AlderError:
            if runs:
                yield self._joined(runs)
            raise
        if runs:
            yield self._joined(runs)

    def _joined(self, runs: Sequence[_Run]) -> Transformed:
        made = pa.concat_tables([run.made for run in runs])
        by = self._compiled.order if self.explodes else [ROW]
        # The sort is stable, so elements of a list in the select list keep their order.
        made = made.sort_by([(name, "ascending") for name in by])
        failed = {row: reason for run in runs for row, reason in run.failed.items()}
        rows = made.column(ROW).to_numpy()
        documents = made.column(DOCUMENT).combine_chunks()
        failed.update(
            dict.fromkeys(
                rows[documents.is_null().to_numpy(zero_copy_only=False)].tolist(),
                "the transformation gives NULL in the place of a document",
            )
        )
        found, counts = np.unique(rows, return_counts=True)
        failed.update(
            (row, f"it becomes {count:,} documents, more than {self._documents_max:,}")
            for row, count in zip(found.tolist(), counts.tolist(), strict=True)
            if count > self._documents_max
        )
        if failed:
            kept = ~np.isin(rows, list(failed))
            rows, documents = rows[kept], documents.filter(pa.array(kept))
        return Transformed(runs[-1].end, rows, documents, failed)

    def _all_runs(self, records: pa.Table) -> Iterator[_Run]:
        known = self._verdicts.known(records) if self._verdicts else {}
        begin = 0
        for row, rejected in sorted(known.items()):
            yield from self._runs(records[begin:row])
            record, begin = records.slice(row, 1), row + 1
            yield self._run_of(record, TOO_EXPENSIVE if rejected else self._replayed(record))
        yield from self._runs(records[begin:])

    def _runs(self, records: pa.Table) -> Iterator[_Run]:
        """Transforms records in slices. A slice that fails is divided, down to single records."""
        while records.num_rows:
            part = records.slice(0, self._slice_rows)
            try:
                outcome = self._call(part, BATCH_LIMITS)
            except LimitExceeded:
                if part.num_rows > 1:
                    self._slice_rows = -(-part.num_rows // _SLICE_DIVISOR)
                    self._good_slices = 0
                    continue
                outcome = self._by_verdict(part)
            self._good_slices += part.num_rows == self._slice_rows
            if self._good_slices == _SLICE_DIVISOR:
                self._slice_rows = min(2 * self._slice_rows, _SLICE_ROWS_MAX)
                self._good_slices = 0
            if isinstance(outcome, str) and part.num_rows > 1:
                yield from self._runs(part[: part.num_rows // 2])
                yield from self._runs(part[part.num_rows // 2 :])
            else:
                yield self._run_of(part, outcome)
            records = records.slice(part.num_rows)

    def _by_verdict(self, record: pa.Table) -> pa.Table | str:
        """Transforms or rejects a record that exceeds ``BATCH_LIMITS`` by itself."""
        if self._verdicts is None:
            raise LimitExceeded(f"transforming a record needs more than {BATCH_LIMITS}")
        try:
            outcome = self._call(record, RECORD_LIMITS)
        except LimitExceeded:
            outcome = None
        if self._verdicts.decide(record, rejected=outcome is None):
            return TOO_EXPENSIVE
        return self._replayed(record) if outcome is None else outcome

    def _replayed(self, record: pa.Table) -> pa.Table | str:
        try:
            return self._call(record, self._replay_limits)
        except LimitExceeded as error:
            raise LimitExceeded(
                f"the record at offset {record.column('_offset')[0]} was transformed before, but "
                f"now {error.message}; raise the tailer setting transform_replay_factor, or run "
                "`alder rebuild` to quarantine the record"
            ) from error

    def _call(self, records: pa.Table, limits: Limits) -> pa.Table | str:
        # Pickling a slice would send the buffers of the whole batch.
        copy = records.take(np.arange(records.num_rows))
        return self._pool.call(limits, self._cancelled, "run", self._compiled, copy)

    def _run_of(self, records: pa.Table, outcome: pa.Table | str) -> _Run:
        last = records.column(ROW)[-1].as_py()
        if isinstance(outcome, str):
            return _Run(last + 1, self._compiled.schema.empty_table(), {last: outcome})
        return _Run(last + 1, outcome, {})


def ordinal_bits_of(sql: str) -> int:
    """Returns the number of bits to reserve for numbering the documents made from one record.

    ``sql`` is the collection's transformation, or empty. The result is 0 if a record yields at most
    one document. Raises AlderError if the transformation is invalid.
    """
    # Compiling cuts strings at a NUL. Only new transformations pass through here; a stored one
    # must keep making the same documents, or replays would differ.
    if "\0" in sql:
        raise AlderError(
            Reason.SYNTAX, "the transformation contains a NUL character; write it as chr(0)"
        )
    if not sql:
        return 0
    transformation = Transformation(sql)
    transformation.check_constants()
    return ORDINAL_BITS if transformation.explodes else 0


@cache
def _pool(workers: int) -> LimitedPool:
    return LimitedPool(TransformationEngine, workers)


@lru_cache(maxsize=256)
def _compiled(pool: LimitedPool, sql: str, limits: Limits) -> Compiled:
    try:
        compiled: Compiled = pool.call(limits, threading.Event(), "compile", sql)
    except LimitExceeded as error:
        raise _too_expensive(error) from error
    return compiled


def _too_expensive(error: LimitExceeded) -> LimitExceeded:
    return LimitExceeded(
        f"the transformation {error.message} before it reads any record; simplify its constant "
        "expressions"
    )
