"""A tailer process that drives the real state machine over the simulated network."""

from collections.abc import Callable
from dataclasses import replace

from sim_network import Network, Schedule
from sim_store import SOURCE, Leaf, Log, Map, PushMessage, Record

from alder.v1 import leaf_pb2
from leaf.rows.push_acceptance import Decision, PushHeader, has_reached_end
from tailer.partition import grouping, state_machine
from tailer.partition.events import Advance, FellBehind, Release, ReplicaId, Replicas

TIMEOUT = 80
AUDIT_EVERY = 60
SPREAD_MAX = 24
ADVANCE_EVERY = 10


class Tailer:
    """One run of a tailer for one partition. It is inert after :meth:`stop`."""

    def __init__(
        self,
        name: str,
        partition: int,
        shard_map: Map,
        schedule: Schedule,
        network: Network,
        log: Log,
        leaves: dict[str, Leaf],
        assignment: int,
    ) -> None:
        self.name = f"{name}/p{partition}"
        self.partition = partition
        self.map = shard_map
        self.schedule = schedule
        self.network = network
        self.log = log
        self.leaves = leaves
        self.assignment = assignment
        self._advances: dict[object, tuple[Advance, PushMessage]] = {}
        self.lanes = [Lane(self, shard_map.serving)]
        self.add_apart(shard_map.joining)

    def stop(self) -> None:
        """Crashes the tailer. Messages that it has sent are still delivered."""
        self.lanes.clear()

    def take_assignment(self, assignment: int) -> None:
        """Confirms that the tailer still owns the partition under this assignment."""
        self.assignment = max(self.assignment, assignment)
        for lane in list(self.lanes):
            lane.check_assignment()

    def take_map(self, shard_map: Map) -> None:
        """Receives a shard map, which may be stale."""
        if self.lanes and shard_map.revision > self.map.revision:
            before, self.map, fed = self.map, shard_map, shard_map.fed.replicas
            self.lanes = [lane for lane in self.lanes if lane.replicas & fed]
            for lane in list(self.lanes):
                lane.feed(lane.replicas & fed)
            self.add_apart(fed - before.fed.replicas)

    def add_apart(self, replicas: Replicas, released: Release | None = None) -> None:
        groups = grouping.apart(replicas, self.map.joining)
        self.lanes += [Lane(self, group, released) for group in groups]

    def merge(self) -> None:
        while places := grouping.next_merge([lane.status for lane in self.lanes]):
            lane, other = self.lanes[places[0]], self.lanes.pop(places[1])
            lane.feed(lane.replicas | other.replicas, other.status.state)

    def advance(self, effect: Advance, message: PushMessage) -> None:
        """Queues an advance, which replaces a waiting one of the same shards."""
        if not self._advances:
            self.schedule.after(self.schedule.random.randint(0, ADVANCE_EVERY), self._send_advances)
        self._advances[effect.replicas] = effect, message

    def _send_advances(self) -> None:
        waiting, self._advances = self._advances, {}
        for effect, message in waiting.values() if self.lanes else ():
            self._send_advance(effect, message)

    def _send_advance(self, effect: Advance, message: PushMessage) -> None:
        leaf, end, replicas = self.leaves[effect.leaf], effect.range.end, effect.replicas
        events: list[state_machine.Event] = []

        def report(event: state_machine.Event) -> None:
            events.append(event)
            for lane in list(self.lanes):
                lane.handle(event)

        def deliver() -> None:
            if (decisions := leaf.apply(message)) is not None:
                leaf.advances += sum(one.accepted for one in decisions.values())
                header = PushHeader(0, 0, SOURCE, self.partition, "", end, end)
                is_applied = all(has_reached_end(one, header) for one in decisions.values())
                event = state_machine.Advanced(replicas, end) if is_applied else failed
                self.network.send(lambda: report(event))

        failed = state_machine.AdvanceFailed(replicas)
        self.schedule.note(f"{self.name} advances {leaf.name} to {end}")
        self.network.send(deliver)
        self.schedule.after(TIMEOUT, lambda: events or report(failed))


class Lane:
    """One lane's state machine. It is inert once its tailer has removed it."""

    def __init__(self, tailer: Tailer, replicas: Replicas, released: Release | None = None) -> None:
        self._tailer = tailer
        self._partition, self._log, self._leaves = tailer.partition, tailer.log, tailer.leaves
        self._schedule, self._network = tailer.schedule, tailer.network
        self._refused_assignment = 0
        self._reads_at_end = 0
        self._waiting: Callable[[], None] | None = None
        self._held: dict[state_machine.Range, list[Record]] = {}
        shard_map = replace(tailer.map.fed, replicas=replicas)
        self._state, effects = state_machine.start(shard_map, SPREAD_MAX, released)
        self._perform(effects)
        self._schedule.after(AUDIT_EVERY, self._audit)

    @property
    def replicas(self) -> Replicas:
        return self._state.shard_map.replicas

    @property
    def status(self) -> grouping.LaneStatus:
        return grouping.LaneStatus(self._state, self._reads_at_end)

    @property
    def _alive(self) -> bool:
        return self in self._tailer.lanes

    def check_assignment(self) -> None:
        if self._waiting is not None and self._tailer.assignment > self._refused_assignment:
            self._schedule.after(0, self._waiting)
            self._waiting = None

    def feed(self, replicas: Replicas, merged: state_machine.PartitionState | None = None) -> None:
        shard_map = replace(self._tailer.map.fed, replicas=replicas)
        keeps = self._schedule.random.random() < 0.8
        positions, acknowledged = (merged.positions, merged.acknowledged) if merged else ({}, {})
        self._step(state_machine.MapChanged(shard_map, positions, keeps, acknowledged))

    def handle(self, event: state_machine.Event) -> None:
        if self._alive:
            self._step(event)
            self._tailer.merge()

    def _step(self, event: state_machine.Event) -> None:
        self._state, effects = state_machine.step(self._state, event)
        self._perform(effects)
        self._held = {r: rows for r, rows in self._held.items() if r in self._state.ranges}

    def _perform(self, effects: list[state_machine.Effect]) -> None:
        for effect in effects:
            match effect:
                case state_machine.Ask(number):
                    self._ask(
                        lambda found, n=number: self.handle(state_machine.Positions(n, found))
                    )
                case Release():
                    self._tailer.add_apart(effect.replicas, effect)
                case state_machine.Read():
                    self._read(effect)
                case state_machine.Push():
                    self._push(effect)
                case Advance():
                    self._tailer.advance(effect, self._message(effect, []))
                case state_machine.Wait(number, failures):
                    over = state_machine.WaitOver(number)
                    self._schedule.after(min(2**failures, 32), lambda e=over: self.handle(e))
                case state_machine.AwaitAssignment(number):
                    over = state_machine.WaitOver(number)
                    self._waiting = lambda e=over: self.handle(e)
                    self.check_assignment()

    def _ask(self, answer: Callable[[dict[ReplicaId, int]], None]) -> None:
        found: dict[ReplicaId, int] = {}
        waiting = dict.fromkeys(sorted(one.leaf for one in self.replicas))
        self._schedule.after(TIMEOUT, lambda: waiting and answer(dict(found)))

        def arrive(leaf: str, positions: dict[ReplicaId, int]) -> None:
            found.update(positions)
            if waiting.pop(leaf, leaf) is None and not waiting:
                answer(dict(found))

        def ask(leaf: Leaf) -> None:
            vectors = leaf.positions()
            if vectors is not None:
                known = {
                    ReplicaId(s, leaf.name): v[SOURCE, self._partition] for s, v in vectors.items()
                }
                self._network.send(lambda: arrive(leaf.name, known))

        for name in list(waiting):
            self._network.send(lambda leaf=self._leaves[name]: ask(leaf))

    def _read(self, effect: state_machine.Read) -> None:
        random = self._schedule.random

        def look() -> None:
            end = effect.offset + random.randint(1, 12)
            records = self._log.partitions[self._partition][effect.offset : end]
            if records:
                read = state_machine.Range(effect.offset, records[-1].offset + 1)
                self._schedule.after(random.randint(1, 6), lambda: self._take(effect, read))
            elif self._alive and self._state.reading == (effect.number, effect.offset):
                self._schedule.after(5, look)

        self._schedule.after(random.randint(1, 6), look)

    def _take(self, effect: state_machine.Read, read: state_machine.Range) -> None:
        """Delivers the result of a read, which may have been superseded."""
        self._held[read] = self._log.partitions[self._partition][read.begin : read.end]
        is_at_end = read.end == len(self._log.partitions[self._partition])
        self._reads_at_end = self._reads_at_end + 1 if is_at_end else 0
        shards = enumerate(self._log.slots)
        empty = frozenset(
            n for n, own in shards if all(r.slot not in own for r in self._held[read])
        )
        self.handle(state_machine.RangeRead(effect.number, read, empty))

    def _message(self, effect: state_machine.Push | Advance, rows: list[Record]) -> PushMessage:
        return PushMessage(
            self._state.shard_map.epoch,
            self._tailer.assignment,
            self._partition,
            effect.range.end,
            tuple(
                (
                    piece,
                    tuple(
                        r
                        for r in rows
                        if r.slot in self._log.slots[piece.shard] and r.offset >= piece.begin
                    ),
                )
                for piece in effect.slices
            ),
        )

    def _push(self, effect: state_machine.Push) -> None:
        message, leaf = self._message(effect, self._held[effect.range]), self._leaves[effect.leaf]
        self._schedule.note(f"{self._tailer.name} #{effect.number} -> {leaf.name} {effect.range}")

        def deliver() -> None:
            decisions = leaf.apply(message)
            if decisions is not None:
                self._network.send(lambda: self._answered(effect, message, decisions))

        self._network.send(deliver)
        failed = state_machine.PushFailed(effect.number, "timeout")
        self._schedule.after(TIMEOUT, lambda: self.handle(failed))

    def _answered(
        self, push: state_machine.Push, message: PushMessage, decisions: dict[int, Decision]
    ) -> None:
        statuses = {decision.status for decision in decisions.values()}
        if leaf_pb2.APPLY_STATUS_STALE_ASSIGNMENT in statuses:
            self._refused_assignment = max(self._refused_assignment, message.assignment)
        self.handle(_pushed(push.number, decisions))

    def _audit(self) -> None:
        if not self._alive:
            return
        if self._state.idle:
            sequence = self._state.sequence
            self._ask(lambda found: self.handle(state_machine.Observed(sequence, found)))
        elif self._network.faulty:
            silent_s = {push.leaf: 2.0 for push in self._state.pushes.values()}
            if slow := grouping.falling_behind(self._state.shard_map, silent_s, 1.0):
                self.handle(FellBehind(slow))
        self._schedule.after(AUDIT_EVERY, self._audit)


def _pushed(number: int, decisions: dict[int, Decision]) -> state_machine.Pushed:
    return state_machine.Pushed(
        number,
        {s: state_machine.ShardResult(d.status, d.next_offset) for s, d in decisions.items()},
    )
