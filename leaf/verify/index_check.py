"""CHECK INDEX: compares what the indexes of a shard find with what a scan finds.

For each field of each sealed segment:

- Every entry of every index and zone map is compared with the stored column.
- Predicates built from values in the column run once through the index filter of queries, and once
  as a scan in DuckDB.

All rows of the segment are compared, including deleted ones, because indexes ignore deletions.
Everything is read from disk, never from the caches of queries.

An index that misses a matching row violates invariant I3. A false positive is allowed, unless the
index reports its result as exact.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.field_types import column_name, sql_type
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from alder_common.catalog.members import field_path, is_member, shown
from leaf.engine.duckdb_pool import Cancellation
from leaf.engine.projection import engine_names, projection
from leaf.format.segment_meta import Index
from leaf.format.shredding import path_of
from leaf.indexes import zones
from leaf.query.index_filter import IndexScope, filter_by_indexes
from leaf.query.model import FragmentTools
from leaf.scan.conditions import conditions
from leaf.segment.page_cache import PageCache
from leaf.segment.reader import Segment
from leaf.snapshot.selection import SelectedRows, selected_table
from leaf.snapshot.view import ShardView
from leaf.verify.predicates import PREDICATE_COLUMN, Predicate, sample_predicates

PAGES: Final = "pages"
LIVE_TAIL: Final = "live tail"
CACHE_BYTES: Final = 64 << 20
PREDICATES_PER_SCAN: Final = 32
_DAMAGE: Final = frozenset({Reason.CORRUPT, Reason.UNSUPPORTED})
_RANK: Final = (
    leaf_pb2.INDEX_VERDICT_EQUAL,
    leaf_pb2.INDEX_VERDICT_UNFINISHED,
    leaf_pb2.INDEX_VERDICT_DAMAGED,
    leaf_pb2.INDEX_VERDICT_DIFFERENT,
)
Rows = NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class CheckContext:
    """The parameters of an index check.

    The callback ``stop`` returns True when the time limit is reached.

    Test predicates are built from at most ``values_max`` stored values per field and segment.
    ``seed`` decides which values are sampled.
    """

    tools: FragmentTools
    cancellation: Cancellation
    stop: Callable[[], bool]
    values_max: int
    seed: int


@dataclass(frozen=True, slots=True)
class _Field:
    """A field to check.

    ``binding`` maps the field to a SQL column, as in a query. ``columns`` contains the names of the
    stored columns that hold its values.
    """

    binding: leaf_pb2.ColumnBinding
    columns: tuple[str, ...]


@dataclass(slots=True)
class _Tally:
    predicates: int = 0
    rows_compared: int = 0
    verdict: leaf_pb2.IndexVerdict = leaf_pb2.INDEX_VERDICT_EQUAL
    faults: int = 0
    detail: str = ""

    def note(self, verdict: leaf_pb2.IndexVerdict, detail: str) -> None:
        if _RANK.index(verdict) > _RANK.index(self.verdict):
            self.verdict, self.detail = verdict, detail
        self.faults += verdict == leaf_pb2.INDEX_VERDICT_DIFFERENT

    def description(self) -> str:
        return f"{self.detail}, and {self.faults - 1} more" if self.faults > 1 else self.detail


@dataclass(slots=True)
class _Report:
    tallies: dict[str, _Tally] = field(default_factory=dict)

    def of(self, path: str) -> _Tally:
        return self.tallies.setdefault(path, _Tally())

    def messages(self, shard: int) -> list[leaf_pb2.IndexCheck]:
        return [
            leaf_pb2.IndexCheck(
                shard=shard,
                path=path,
                predicates=tally.predicates,
                rows_compared=tally.rows_compared,
                verdict=tally.verdict,
                detail=tally.description(),
            )
            for path, tally in sorted(self.tallies.items())
        ]


def check_shards(
    views: Mapping[int, ShardView], keyed: bool, context: CheckContext
) -> list[leaf_pb2.IndexCheck]:
    """Checks the indexes of several shards.

    Returns one result for each shard and each access path (such as a kind of index) that was
    checked.
    """
    return [
        check
        for number, view in sorted(views.items())
        for check in check_shard(number, view, keyed, context)
    ]


def check_shard(
    number: int, view: ShardView, keyed: bool, context: CheckContext
) -> list[leaf_pb2.IndexCheck]:
    """Checks the indexes of one shard.

    Returns one result for each access path (such as a kind of index) that was checked; the list is
    never empty.

    Raises AlderError: DEADLINE if cancelled, LIMIT if a column exceeds DuckDB's memory limit.
    """
    report = _Report()
    if not view.segments:
        report.of(LIVE_TAIL).detail = "nothing is sealed; every query scans the live tail"
    targets = _fields(view, keyed)
    first = context.seed % len(targets)
    work = [
        (segment, target)
        for segment in view.segments
        for target in targets[first:] + targets[:first]
    ]
    fresh: dict[int, Segment] = {}
    for done, (segment, target) in enumerate(work):
        context.cancellation.check()
        if context.stop():
            _stopped(report, done, len(work))
            break
        try:
            opened = fresh.get(id(segment))
            if opened is None:
                fresh = {id(segment): segment.reopened(PageCache(CACHE_BYTES))}
                opened = fresh[id(segment)]
            _Comparison(opened, target, view, keyed, context, report).run()
        except AlderError as error:
            if error.reason not in _DAMAGE:
                raise
            report.of(PAGES).note(leaf_pb2.INDEX_VERDICT_DAMAGED, error.message)
    return report.messages(number)


def _stopped(report: _Report, done: int, count: int) -> None:
    report.of(PAGES)
    for tally in report.tallies.values():
        tally.note(
            leaf_pb2.INDEX_VERDICT_UNFINISHED,
            f"the time ran out after checking {done} of {count} (segment, field) pairs; allow a "
            "longer timeout",
        )


def _fields(view: ShardView, keyed: bool) -> list[_Field]:
    """The fields to check: all fields of the schema, plus ``_id`` and ``_time``."""
    found = [
        _Field(
            leaf_pb2.ColumnBinding(
                name=PREDICATE_COLUMN, path=path, sql_type=sql_type(tags), types=sorted(tags)
            ),
            tuple(column_name(tag, path) for tag in sorted(tags)),
        )
        for path, tags in sorted(view.schema.fields.items())
        if tags
    ]
    for path, kind, column in (
        ("_id", "VARCHAR", "_key" if keyed else "_birth"),
        ("_time", "TIMESTAMP", "_time"),
    ):
        binding = leaf_pb2.ColumnBinding(name=PREDICATE_COLUMN, path=path, sql_type=kind)
        found.append(_Field(binding, (column,)))
    return found


@dataclass(frozen=True, slots=True)
class _Comparison:
    """Compares the indexes of one field in one segment with a scan."""

    segment: Segment
    target: _Field
    view: ShardView
    keyed: bool
    context: CheckContext
    report: _Report

    def run(self) -> None:
        """Checks the field's indexes in the segment, and reports them. Raises AlderError."""
        stored = [name for name in self.target.columns if self.segment.has(name)]
        columns = {name: self.segment.column(name, None) for name in stored}
        usable = [self._check_entries(name, values) for name, values in columns.items()]
        members = self.segment.members(self.target.binding.path)
        for name, meta in members.stored.items():
            self.context.cancellation.check()
            self._check_entries(name, pa.chunked_array([members.column(name, range(meta.rows))]))
        if not all(usable):
            return
        limit, seed = self.context.values_max, self.context.seed
        has = self.segment.has_index
        indexes = {kind for kind in Index for name in stored if has(name, kind)}
        found = sample_predicates(
            self.target.binding, columns, self.view.streams, limit, seed, indexes
        )
        self._check_predicates(found, columns)

    def _check_entries(self, name: str, values: pa.ChunkedArray) -> bool:
        """Verifies each index of a column entry by entry. False if any index is unusable."""
        column = values.combine_chunks()
        usable = True
        for index in self.segment.indexes(name):
            tally = self.report.of(index.path)
            try:
                checked = index.check(column)
            except AlderError as error:
                if error.reason not in _DAMAGE:
                    raise
                tally.note(leaf_pb2.INDEX_VERDICT_DAMAGED, error.message)
                usable = False
                continue
            tally.predicates += checked.entries
            tally.rows_compared += len(values)
            if checked.fault:
                row = "" if checked.row is None else self._owner(name, checked.row)
                tally.note(*self._differs(checked.fault.replace("{row}", row)))
                usable = usable and index.path == zones.PATH
        return usable

    def _check_predicates(
        self, found: Sequence[Predicate], columns: dict[str, pa.ChunkedArray]
    ) -> None:
        scope = IndexScope(self.view.schema.fields, self.keyed, self.view.streams)
        read_by_rows = False
        for predicate, matches in self._scan(found):
            fragment = leaf_pb2.Fragment(columns=[self.target.binding], terms=[predicate.term])
            by_index = filter_by_indexes(self.segment, conditions(fragment), scope)
            for path in by_index.paths:
                tally = self.report.of(path.removesuffix(f"({self.target.binding.path})"))
                tally.predicates += 1
                tally.rows_compared += self.segment.rows
                if by_index.exact and by_index.count != len(matches):
                    text = f"{predicate.description} counts {by_index.count} rows, "
                    tally.note(*self._differs(f"{text}but a scan finds {len(matches)}"))
                if by_index.rows is not None:
                    missing = matches[~np.isin(matches, by_index.rows, assume_unique=True)]
                    if len(missing):
                        row = self._row(int(missing[0]))
                        tally.note(*self._differs(f"{predicate.description} leaves out {row}"))
            if by_index.rows is not None and not read_by_rows:
                read_by_rows = True
                self._check_picked_rows(by_index.rows, columns)

    def _scan(self, found: Sequence[Predicate]) -> Iterator[tuple[Predicate, Rows]]:
        """Yields each predicate and its matching rows, as found by DuckDB without indexes."""
        if not found:
            return
        fields = self.view.schema.fields
        plan = projection([self.target.binding], fields, self.keyed)
        table = selected_table(SelectedRows(self.segment, None), self.view.streams, plan.needs)
        physical = table.rename_columns(engine_names(table.num_columns))
        for begin in range(0, len(found), PREDICATES_PER_SCAN):
            some = found[begin : begin + PREDICATES_PER_SCAN]
            items = [
                f"coalesce({predicate.sql}, false) AS m{n}" for n, predicate in enumerate(some)
            ]
            masks = self.context.tools.engine.map_rows(
                physical, plan.sql, ", ".join(items), self.context.cancellation
            )
            for predicate, mask in zip(some, masks.columns, strict=True):
                yield predicate, np.flatnonzero(mask.to_numpy())

    def _check_picked_rows(self, rows: Rows, columns: dict[str, pa.ChunkedArray]) -> None:
        tally = self.report.of(PAGES)
        tally.predicates += 1
        tally.rows_compared += len(rows)
        for name, values in columns.items():
            chosen, scanned = self.segment.column(name, rows), values.take(pa.array(rows))
            if not _same(chosen, scanned):
                tally.note(
                    *self._differs("reading individual rows gives different values than a scan")
                )

    def _owner(self, name: str, row: int) -> str:
        """Describes a row of a column, which for a member is an element of a list."""
        if not is_member(path := path_of(name)):
            return self._row(row)
        (owner,) = self.segment.members(field_path(path)).rows_of(path, np.array([row]))
        return f"{shown(path)} of {self._row(min(int(owner), self.segment.rows - 1))}"

    def _row(self, row: int) -> str:
        return self.view.streams.format_ids(self.segment.row_ids()[row : row + 1])[0]

    def _differs(self, what: str) -> tuple[leaf_pb2.IndexVerdict, str]:
        where = f"{self.target.binding.path} in segment {self.segment.number}"
        return leaf_pb2.INDEX_VERDICT_DIFFERENT, f"{where}: {what}"


def _same(some: pa.ChunkedArray, others: pa.ChunkedArray) -> bool:
    """True if the arrays are equal, treating all NaNs as equal."""
    if some.equals(others):
        return True
    if not pa.types.is_floating(some.type) or some.null_count != others.null_count:
        return False
    return bool(np.array_equal(some.to_numpy(), others.to_numpy(), equal_nan=True))
