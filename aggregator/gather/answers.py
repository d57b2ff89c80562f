"""What leaves answered to one fragment."""

from collections.abc import Sequence
from dataclasses import dataclass

import pyarrow as pa

from aggregator.engine.engine import Pending
from alder.contract.fragment_answer import FragmentAnswer
from alder.v1 import leaf_pb2


@dataclass(frozen=True, slots=True)
class LeafAnswer:
    """One leaf's part in a fragment, with its own time and the time until its answer arrived.

    ``groups_worst``: some groups were left out, and none of them comes before this value in the
    order. ``sealed_...``: see FragmentTrailer in ``leaf.proto``. ``unfinished``: the leaf is in
    this process and handed over the rows that the fragment reads instead of its result.
    ``overtaken_by``: the leaf was late, and this one answered for these shards instead.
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


@dataclass(frozen=True, slots=True)
class Gathered:
    """The answers of all leaves to one fragment.

    ``finished`` has the results, in the order of ``leaves``; ``pending`` has rows over which the
    fragment must still run. ``notes``: sentences for EXPLAIN ANALYZE about further calls.
    ``input_bytes``: what was sent along with the fragment. ``joined``: how the shards of a
    collection were read that leaves joined themselves.
    """

    finished: pa.Table | None
    scans: tuple[leaf_pb2.ShardScan, ...]
    leaves: tuple[LeafAnswer, ...]
    notes: tuple[str, ...] = ()
    input_bytes: int = 0
    pending: tuple[Pending, ...] = ()
    joined: tuple[leaf_pb2.ShardScan, ...] = ()

    @property
    def rows(self) -> pa.Table:
        """The results, if no leaf handed over unfinished rows."""
        if self.finished is None or self.pending:
            raise AssertionError("leaves have left the fragment to the caller")
        return self.finished


Answer = tuple[FragmentAnswer, LeafAnswer]
"""What a leaf sent, and the figures about it."""


def leaf_answer(
    leaf: str, shards: Sequence[int], answer: FragmentAnswer, waited_us: int
) -> LeafAnswer:
    """The figures about an answer."""
    trailer = answer.trailer
    return LeafAnswer(
        leaf,
        tuple(shards),
        trailer.elapsed_us,
        waited_us,
        answer.rows.num_rows,
        answer.size_bytes,
        trailer.groups_worst if trailer.groups_left_out else None,
        bool(answer.projection),
        trailer.sealed_name,
        trailer.sealed_rows,
        trailer.sealed_known,
    )


def gathered(answers: Sequence[Answer], sql: str) -> Gathered:
    """Puts the answers of leaves to the fragment ``sql`` together."""
    finished = _alike([one.rows for one, _ in answers if not one.projection])
    return Gathered(
        pa.concat_tables(finished) if finished else None,
        tuple(scan for answer, _ in answers for scan in answer.trailer.shards),
        tuple(figures for _, figures in answers),
        pending=tuple(
            Pending(one.rows, one.projection, sql, one.fixed)
            for one, _ in answers
            if one.projection
        ),
        joined=tuple(scan for answer, _ in answers for scan in answer.trailer.joined),
    )


def _alike(tables: Sequence[pa.Table]) -> Sequence[pa.Table]:
    """The tables with only those columns that all of them have."""
    names = tables[0].column_names if tables else []
    if all(table.column_names == names for table in tables):
        return tables
    common = [name for name in names if all(name in table.column_names for table in tables)]
    return [table.select(common) for table in tables]
