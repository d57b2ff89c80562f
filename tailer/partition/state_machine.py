"""The logic of a lane as a pure state machine: events in, effects out, no I/O and no clock.

A lane is one reader of a partition, together with the replicas that the reader feeds. It reads
ranges of offsets, and pushes to each shard a slice: that shard's rows of the range.

Every row must be applied exactly once (invariant I2), and the leaf enforces that: a shard accepts a
slice only if the slice begins at the shard's position. The positions known here may therefore be
wrong without harm (lost responses, a restarted leaf, another tailer on the same partition); every
response from a leaf corrects them. Ranges are contiguous, and a slice never begins before its
range, so no slice can skip a row.

A round sends the first range to every leaf that has a shard behind the range's end, and waits for
all responses. If the lowest position is then past the range, the next range follows. If that
position is inside the range, the range is sent again to the shards that are behind. If it is before
the range, reading restarts at that position.

If a range has nothing for the shards of a leaf, that leaf gets an advance instead of a push, and
the round does not wait for it. Until the leaf acknowledges the advance, each later slice declares
that the offsets since the acknowledged position are empty, so the order of arrival does not matter.
A replica gets advances only after it has applied a push, and until anything fails.

Between rounds, a replica moves to a separate lane if it has failed, has lost rows or is far behind,
because it would delay the others. The lane itself backs off or rereads only if all of its replicas
need that.
"""

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from alder.v1 import leaf_pb2
from tailer.partition.events import (
    Advance,
    Advanced,
    AdvanceFailed,
    Ask,
    AskFailed,
    AwaitAssignment,
    Effect,
    Event,
    FellBehind,
    MapChanged,
    Observed,
    Offsets,
    Positions,
    Push,
    Pushed,
    PushFailed,
    RangeRead,
    Read,
    Refused,
    Release,
    ReplicaId,
    Replicas,
    ShardMap,
    ShardResult,
    Slice,
    Wait,
    WaitOver,
)
from tailer.settings import RANGES_MAX
from tailer.sources.model import Range


class Phase(enum.Enum):
    """What the state machine is currently waiting for."""

    ASKING = "positions from the leaves"
    WAITING = "a delay, a newer assignment, or a new map"
    RUNNING = "records and answers to pushes"
    STOPPED = "nothing any more"


@dataclass(frozen=True, slots=True)
class PartitionState:
    """The whole state of a lane: one reader of a partition, and the replicas that it feeds.

    ``sequence`` numbers the effects, so that late responses can be detected. ``spread_max`` is the
    largest allowed distance between the positions of the lane's replicas. ``failed`` and
    ``went_back`` have the replicas that failed or lost rows in the current round of pushes. If
    ``trouble`` is set, the whole lane backs off after that round.

    ``acknowledged`` has an entry for each replica that has applied a push: the position that its
    leaf has reported. From there to the replica's entry in ``positions``, the partition has nothing
    for the replica. ``empty_shards`` has the shards for which each of the ``ranges`` has nothing.
    """

    shard_map: ShardMap
    spread_max: int
    phase: Phase = Phase.WAITING
    sequence: int = 0
    waiting_for: int = 0
    positions: Offsets = field(default_factory=dict)
    acknowledged: Offsets = field(default_factory=dict)
    ranges: tuple[Range, ...] = ()
    empty_shards: Mapping[Range, frozenset[int]] = field(default_factory=dict)
    reading: tuple[int, int] | None = None
    pushes: Mapping[int, Push] = field(default_factory=dict)
    failed: Replicas = frozenset()
    went_back: Replicas = frozenset()
    trouble: bool = False
    fenced: bool = False
    failures: int = 0
    error: str = ""

    @property
    def next_offset(self) -> int:
        """The lowest known position among the replicas being fed."""
        return min(self.positions.values(), default=0)

    @property
    def reported(self) -> Offsets:
        """The position of each replica, without the advances that are still on their way."""
        return {**self.positions, **self.acknowledged}

    @property
    def idle(self) -> bool:
        """True if every known record has been applied by every replica."""
        is_acknowledged = self.acknowledged.items() <= self.positions.items()
        is_sent = not self.pushes and not self.ranges
        return self.phase is Phase.RUNNING and is_sent and is_acknowledged


Transition = tuple[PartitionState, list[Effect]]
"""The next state of the state machine, and the effects to perform."""


def start(shard_map: ShardMap, spread_max: int, released: Release | None = None) -> Transition:
    """Returns the initial state and effects of a lane (a reader that feeds some replicas).

    The argument ``released`` is set if the replicas were removed from another lane because they
    delayed that lane. The new lane then starts with their known positions, and with a failure count
    of 1.
    """
    state = PartitionState(shard_map, spread_max)
    if released is not None:
        state = replace(state, positions=_of(released.positions, shard_map.replicas), failures=1)
    return _ask(state)


def step(state: PartitionState, event: Event) -> Transition:
    """Returns the state after an event, and the effects to perform. Stale events are ignored."""
    if state.phase is Phase.STOPPED:
        return state, []
    match event:
        case MapChanged():
            return _with_map(state, event)
        case FellBehind(replicas):
            rest = replace(state.shard_map, replicas=state.shard_map.replicas - replicas)
            after, effects = _with_map(state, MapChanged(rest))
            return after, [Release(replicas, _of(state.reported, replicas)), *effects]
        case WaitOver(number) if state.phase is Phase.WAITING and number == state.waiting_for:
            return _ask(state)
        case Positions(number, positions) if _is_asked(state, number):
            return _start_running(state, positions)
        case AskFailed(number, error) if _is_asked(state, number):
            return _wait(replace(state, error=error))
        case RangeRead(number, read, empty) if state.reading == (number, read.begin):
            ranges = *state.ranges, read
            shards = {**state.empty_shards, read: empty} if state.ranges else {read: empty}
            return _advance(replace(state, reading=None, ranges=ranges, empty_shards=shards))
        case Pushed(number, results) if number in state.pushes:
            return _advance(_with_results(state, number, results))
        case PushFailed(number, error) if number in state.pushes:
            failed = _with_failed(state, _pushed_to(state.pushes[number]))
            return _advance(replace(failed, pushes=_without(state.pushes, number), error=error))
        case Advanced(replicas, offset):
            known = _of(state.acknowledged, replicas).items()
            reached = {one: max(at, min(offset, state.positions[one])) for one, at in known}
            return replace(state, acknowledged={**state.acknowledged, **reached}), []
        case AdvanceFailed(replicas):
            known = _of(state.acknowledged, replicas).items()
            behind = frozenset(one for one, at in known if at < state.positions[one])
            return _advance(_with_failed(state, behind))
        case Observed(sequence, positions) if state.idle and sequence == state.sequence:
            return _start_running(state, positions)
        case Refused(error):
            return replace(state, phase=Phase.STOPPED, error=error), []
    return state, []


def _with_map(state: PartitionState, event: MapChanged) -> Transition:
    replicas = event.shard_map.replicas
    goes_on = event.keeps_ranges and event.shard_map.epoch == state.shard_map.epoch
    state = replace(
        state,
        shard_map=event.shard_map,
        sequence=state.sequence + 1,
        positions=_of({**state.positions, **event.positions}, replicas),
        acknowledged=_of({**state.acknowledged, **event.acknowledged}, replicas),
        ranges=state.ranges if event.keeps_ranges else (),
        reading=state.reading if event.keeps_ranges else None,
        # A leaf may block a push for a replica that was removed. Sending it again is harmless.
        pushes={
            n: one for n, one in state.pushes.items() if goes_on and _pushed_to(one) <= replicas
        },
        failed=state.failed & replicas,
        trouble=state.trouble and (goes_on or state.fenced),
    )
    if state.phase is Phase.RUNNING and state.positions.keys() == replicas:
        return _advance(state)
    return _ask(replace(state, pushes={}))


def _of(positions: Offsets, replicas: Replicas) -> Offsets:
    return {one: offset for one, offset in positions.items() if one in replicas}


def _pushed_to(push: Push) -> Replicas:
    return frozenset(ReplicaId(piece.shard, push.leaf) for piece in push.slices)


def _is_asked(state: PartitionState, number: int) -> bool:
    return state.phase is Phase.ASKING and number == state.waiting_for


def _ask(state: PartitionState) -> Transition:
    number = state.sequence + 1
    asking = replace(state, phase=Phase.ASKING, sequence=number, waiting_for=number)
    return asking, [Ask(number)]


def _wait(state: PartitionState) -> Transition:
    number, failures = state.sequence + 1, state.failures + 1
    effect = AwaitAssignment(number) if state.fenced else Wait(number, failures)
    waiting = replace(
        state,
        phase=Phase.WAITING,
        sequence=number,
        waiting_for=number,
        failures=failures,
        failed=frozenset(),
        trouble=False,
        fenced=False,
    )
    return waiting, [effect]


def _start_running(state: PartitionState, positions: Offsets) -> Transition:
    told = _of(positions, state.shard_map.replicas)
    missing = state.shard_map.replicas.difference(told)
    if not told:
        shard = min((one.shard for one in missing), default=0)
        error = f"no leaf serves shard {shard} (yet); is its leaf running?"
        return _wait(replace(state, error=error))
    return _advance(replace(_with_positions(state, told), phase=Phase.RUNNING, failed=missing))


def _with_positions(state: PartitionState, told: Offsets) -> PartitionState:
    reported = state.reported
    back = (one for one, offset in told.items() if offset < reported.get(one, 0))
    return replace(
        state,
        positions={**state.positions, **told},
        acknowledged={one: at for one, at in state.acknowledged.items() if one not in told},
        went_back=state.went_back.union(back),
    )


def _with_failed(state: PartitionState, replicas: Replicas) -> PartitionState:
    """Marks replicas as failed, and takes back the advances that they have not acknowledged."""
    if not replicas:
        return state
    state = _with_positions(state, _of(state.acknowledged, replicas))
    return replace(state, failed=state.failed | replicas)


def _with_results(
    state: PartitionState, number: int, results: Mapping[int, ShardResult]
) -> PartitionState:
    push = state.pushes[number]
    failed: set[ReplicaId] = set()
    told: dict[ReplicaId, int] = {}
    acknowledged: dict[ReplicaId, int] = {}
    trouble, error, phase, failures = state.trouble, state.error, state.phase, state.failures
    fenced = state.fenced
    for piece in push.slices:
        replica, result = ReplicaId(piece.shard, push.leaf), results.get(piece.shard)
        if result is None:
            failed |= {replica}
            error = f"the leaf's response has no result for shard {piece.shard}"
        elif result.status == leaf_pb2.APPLY_STATUS_APPLIED:
            told[replica] = result.next_offset
            failures = 0
            acknowledged[replica] = result.next_offset
        elif (
            result.status == leaf_pb2.APPLY_STATUS_POSITION_MISMATCH
            and result.next_offset != piece.begin
        ):
            told[replica] = result.next_offset
        elif result.status == leaf_pb2.APPLY_STATUS_IDENTITY_CHANGED:
            phase = Phase.STOPPED
            error = (
                f"shard {piece.shard} was filled from a different topic or file of this name; "
                "to read the new topic or file, remove the source with `alder source NAME remove "
                "SOURCE` and add it again"
            )
        elif result.status == leaf_pb2.APPLY_STATUS_STALE_ASSIGNMENT:
            fenced = trouble = True
            error = (
                "a leaf has a newer assignment of partitions than this tailer, which waits for "
                "the catalog update; check that the tailer can reach the controller"
            )
        else:
            name = leaf_pb2.ApplyStatus.Name(result.status)
            error = f"the leaf of shard {piece.shard} refused a push: {name}"
            # Nodes learn of a new epoch at slightly different times, so wait briefly once.
            if result.status == leaf_pb2.APPLY_STATUS_STALE_EPOCH and not state.failures:
                trouble = True
            else:
                failed |= {replica}
    state = _with_positions(_with_failed(state, frozenset(failed)) if failed else state, told)
    return replace(
        state,
        acknowledged={**state.acknowledged, **acknowledged},
        pushes=_without(state.pushes, number),
        trouble=trouble,
        fenced=fenced,
        failures=failures,
        phase=phase,
        error=error,
    )


def _without(pushes: Mapping[int, Push], number: int) -> Mapping[int, Push]:
    return {key: push for key, push in pushes.items() if key != number}


def _advance(state: PartitionState) -> Transition:
    """Starts the next round of pushes if none is running. Reads ahead if the buffer has room."""
    if state.phase is not Phase.RUNNING:
        return state, []
    effects: list[Effect] = []
    if not state.pushes:
        if state.failed or state.went_back or len(set(state.positions.values())) > 1:
            state, effects = _release(state)
        if state.trouble or state.failed:
            state, waits = _wait(state)
            return state, effects + waits
        state = replace(_without_done_ranges(state), error="")
        while state.ranges and not state.pushes:
            state, pushes = _push(state)
            effects += pushes
    state, reads = _read_ahead(state)
    return state, effects + reads


def _release(state: PartitionState) -> Transition:
    replicas, staying = state.shard_map.replicas, _staying(state)
    state = replace(state, went_back=frozenset())
    if staying == replicas:
        return state, []
    rest = replace(
        state,
        shard_map=replace(state.shard_map, replicas=staying),
        positions=_of(state.positions, staying),
        acknowledged=_of(state.acknowledged, staying),
        failed=state.failed & staying,
    )
    return rest, [Release(replicas - staying, _of(state.reported, replicas - staying))]


def _staying(state: PartitionState) -> Replicas:
    """Returns the replicas that stay in this lane (reader). At least one replica always stays."""
    replicas = state.shard_map.replicas
    if state.fenced:
        return replicas
    working = replicas - state.failed
    if not working:
        # A push fails as a whole, and a joining replica may be the only cause.
        return replicas - state.shard_map.joining or replicas
    steady = working - state.went_back or working
    lowest = max(state.positions[one] for one in steady) - state.spread_max
    return frozenset(one for one in steady if state.positions[one] >= lowest)


def _without_done_ranges(state: PartitionState) -> PartitionState:
    low = state.next_offset
    ranges = tuple(held for held in state.ranges if held.end > low)
    if ranges and ranges[0].begin > low:
        ranges = ()
    empty_shards = {one: state.empty_shards[one] for one in ranges} if ranges else {}
    return replace(state, ranges=ranges, empty_shards=empty_shards)


def _push(state: PartitionState) -> Transition:
    """Sends the first range. The round is over at once if it has only advances."""
    first = state.ranges[0]
    by_leaf: dict[str, list[Slice]] = {}
    needs_push: set[str] = set()
    for replica, offset in sorted(state.positions.items()):
        if offset < first.end:
            piece = Slice(replica.shard, offset, offset - state.acknowledged.get(replica, offset))
            by_leaf.setdefault(replica.leaf, []).append(piece)
            if replica not in state.acknowledged or replica.shard not in state.empty_shards[first]:
                needs_push.add(replica.leaf)
    pushes: dict[int, Push] = {}
    advances: list[Effect] = []
    positions = dict(state.positions)
    for number, (leaf, slices) in enumerate(by_leaf.items(), state.sequence + 1):
        if leaf in needs_push:
            pushes[number] = Push(number, leaf, first, tuple(slices))
        else:
            advances.append(Advance(leaf, first, tuple(slices)))
            positions |= {ReplicaId(piece.shard, leaf): first.end for piece in slices}
    sequence = state.sequence + len(by_leaf)
    state = replace(state, sequence=sequence, pushes=pushes, positions=positions)
    return state if pushes else _without_done_ranges(state), [*pushes.values(), *advances]


def _read_ahead(state: PartitionState) -> Transition:
    offset = state.ranges[-1].end if state.ranges else state.next_offset
    wanted = len(state.ranges) < RANGES_MAX
    if not wanted or (state.reading is not None and state.reading[1] == offset):
        return state, []
    number = state.sequence + 1
    return replace(state, sequence=number, reading=(number, offset)), [Read(number, offset)]
