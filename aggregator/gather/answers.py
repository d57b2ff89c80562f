"""The responses of leaves to one fragment, and statistics about them."""

from collections.abc import Sequence
from dataclasses import dataclass
from operator import itemgetter

import pyarrow as pa

from aggregator.engine.engine import Pending
from alder.v1 import leaf_pb2
from alder_common.fragments.fragment_answer import FragmentAnswer


@dataclass(frozen=True, slots=True)
class LeafAnswer:
    """Statistics about one leaf's response to a fragment.

    ``elapsed_us``: the time spent on the leaf. ``waited_us``: the time until the response arrived.
    ``groups_worst``: if set, the leaf sent only its top groups, and no omitted group has a worse
    sort value than this. ``sealed_...``: see FragmentTrailer in ``leaf.proto``. ``unfinished``: the
    leaf is in this process and returned the fragment's input rows instead of its result.
    ``streamed``: it did so as a stream. ``overtaken_by``: the leaf that won a hedged request for
    these shards. ``is_lookup``: the leaf keeps the fragment's lookup for other values.
    """

    leaf: str
    shards: tuple[int, ...]
    elapsed_us: int
    waited_us: int
    rows: int
    size_bytes: int
    groups_worst: int | None = None
    unfinished: bool = False
    sealed_name: bytes = b""
    sealed_rows: int = 0
    sealed_known: bool = False
    overtaken_by: str = ""
    streamed: bool = False
    is_lookup: bool = False


@dataclass(frozen=True, slots=True)
class Gathered:
    """The combined responses of all leaves to one fragment.

    ``finished``: the rows from the leaves that ran the fragment, in the order of ``leaves``.
    ``pending``: input rows over which the fragment must still run. ``notes``: lines for EXPLAIN
    ANALYZE about additional requests. ``input_bytes``: the size of the data sent with the fragment.
    ``joined``: scan statistics of a second collection that the leaves joined locally.
    ``stepped``: the results of the fragment's local step, if any leaf has run it.
    """

    finished: pa.Table | None
    scans: tuple[leaf_pb2.ShardScan, ...]
    leaves: tuple[LeafAnswer, ...]
    notes: tuple[str, ...] = ()
    input_bytes: int = 0
    pending: tuple[Pending, ...] = ()
    joined: tuple[leaf_pb2.ShardScan, ...] = ()
    stepped: pa.Table | None = None

    @property
    def rows(self) -> pa.Table:
        """The result rows. Valid only if every leaf ran the fragment itself."""
        if self.finished is None or self.pending:
            raise AssertionError(
                "some leaves returned input rows, so the caller must still run the fragment"
            )
        return self.finished


Answer = tuple[FragmentAnswer, LeafAnswer]
"""A leaf's response, and the statistics about it."""


def leaf_answer(
    leaf: str, shards: Sequence[int], answer: FragmentAnswer, waited_us: int
) -> LeafAnswer:
    """Extracts the statistics from a leaf's response."""
    trailer = answer.trailer
    return LeafAnswer(
        leaf,
        tuple(shards),
        trailer.elapsed_us,
        waited_us,
        answer.rows.num_rows + (0 if answer.stepped is None else answer.stepped.num_rows),
        answer.size_bytes,
        trailer.groups_worst if trailer.groups_left_out else None,
        bool(answer.projection),
        trailer.sealed_name,
        trailer.sealed_rows,
        trailer.sealed_known,
        streamed=answer.stream is not None,
        is_lookup=trailer.is_lookup,
    )


def gathered(answers: Sequence[Answer], sql: str) -> Gathered:
    """Combines the responses of leaves to the fragment ``sql``."""
    finished, pending, stepped = [], [], []
    scans: list[leaf_pb2.ShardScan] = []
    joined: list[leaf_pb2.ShardScan] = []
    for one, _ in answers:
        if one.projection:
            pending.append(Pending(one.rows, one.projection, sql, one.fixed, one.stream))
        else:
            finished.append(one.rows)
        if one.stepped is not None:
            stepped.append(one.stepped)
        scans += one.trailer.shards
        joined += one.trailer.joined
    if len(finished) > 1:
        finished = [pa.concat_tables(_alike(finished))]
    return Gathered(
        finished[0] if finished else None,
        tuple(scans),
        tuple(map(itemgetter(1), answers)),
        pending=tuple(pending),
        joined=tuple(joined),
        stepped=pa.concat_tables(stepped) if stepped else None,
    )


def _alike(tables: Sequence[pa.Table]) -> Sequence[pa.Table]:
    """Drops each column that is missing from at least one of the tables."""
    names = tables[0].column_names
    if all(table.column_names == names for table in tables):
        return tables
    common = [name for name in names if all(name in table.column_names for table in tables)]
    return [table.select(common) for table in tables]
