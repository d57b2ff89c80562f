"""Fetches the top-N groups by an aggregate from the leaves, in as many rounds as needed.

:mod:`aggregator.gather.threshold` decides what each round requests. All rounds must read one cut.
In two cases a single round fetches all groups instead: if the query reads the newest rows, which
could change between rounds, and if the search would save nothing.
"""

from collections.abc import Awaitable, Callable, Container, Mapping
from dataclasses import replace
from typing import Final

from aggregator.gather.answers import Gathered, LeafAnswer
from aggregator.gather.threshold import LeafGroups, NextRound, ThresholdSearch, TooManyCandidates
from aggregator.reads.distribution import TopSearch
from alder.conversion.arrow_ipc import to_bytes
from alder.v1 import leaf_pb2
from alder_common.engine.spill_files import is_in_file

_ALL: Final = leaf_pb2.WantedGroups(all=True)
_FIRST: Final = leaf_pb2.WantedGroups()
Call = Callable[[leaf_pb2.WantedGroups, Container[str] | None], Awaitable[Gathered]]
"""A function that fetches the local top-N groups and further specified groups from leaves.

The second argument selects the leaves; None means all leaves.
"""


async def first_groups(call: Call, search: TopSearch, one_cut: bool) -> Gathered:
    """Gathers the partial aggregates of all top-N candidates from all leaves. Raises AlderError."""
    if not one_cut:
        return await call(_ALL, None)
    rounds = ThresholdSearch(search)
    first = answers = await call(_FIRST, None)
    notes: list[str] = []
    leaves = {leaf.leaf: leaf for leaf in first.leaves}
    while True:
        try:
            if is_in_file(answers.rows):
                raise TooManyCandidates  # The search would compare them in memory.
            rounds.take(_parts(answers))
            next_round = rounds.next_round()
        except TooManyCandidates:
            whole = await call(_ALL, None)
            return replace(
                whole, notes=(*notes, "then all groups, since there are too many top-N candidates")
            )
        if next_round is None:
            break
        answers = await call(_wanted(next_round), next_round.leaves)
        notes.append(_sentence(next_round, answers))
        leaves |= {one.leaf: _together(leaves[one.leaf], one) for one in answers.leaves}
    return Gathered(rounds.groups(), first.scans, tuple(leaves.values()), tuple(notes))


def _parts(answers: Gathered) -> Mapping[str, LeafGroups]:
    parts = {}
    begin = 0
    for leaf in answers.leaves:
        groups = answers.rows.slice(begin, leaf.rows)
        parts[leaf.leaf] = LeafGroups(groups, leaf.groups_worst is not None, leaf.groups_worst or 0)
        begin += leaf.rows
    return parts


def _wanted(next_round: NextRound) -> leaf_pb2.WantedGroups:
    keys = b"" if next_round.keys is None else to_bytes(next_round.keys)
    return leaf_pb2.WantedGroups(threshold=next_round.threshold, keys=keys)


def _together(before: LeafAnswer, after: LeafAnswer) -> LeafAnswer:
    """Adds up one leaf's statistics from two rounds."""
    return replace(
        after,
        elapsed_us=before.elapsed_us + after.elapsed_us,
        waited_us=before.waited_us + after.waited_us,
        rows=before.rows + after.rows,
        size_bytes=before.size_bytes + after.size_bytes,
        overtaken_by=after.overtaken_by or before.overtaken_by,
    )


def _sentence(next_round: NextRound, answers: Gathered) -> str:
    leaves = "1 leaf" if len(next_round.leaves) == 1 else f"{len(next_round.leaves)} leaves"
    what = f"groups from {next_round.threshold} on"
    if next_round.keys is not None:
        what = f"the {next_round.keys.num_rows} top-N candidate groups"
    return f"then {leaves} for {what}: {answers.rows.num_rows} groups"
