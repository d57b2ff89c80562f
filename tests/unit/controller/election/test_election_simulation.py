"""Three controllers in simulated time, with a store that loses and delays messages."""

import asyncio
import hashlib
import itertools
import random
import selectors
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace

import pytest

from alder.catalog.model import Node
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from alder.v1.election_pb2 import LeaderRecord
from controller.changes import PutNode
from controller.election.candidate import Candidate
from controller.election.shared_catalog import SharedCatalog
from controller.election.shared_store import Versioned
from controller.election.term import LEADER_KEY, Term

LEASE_S = 3.0
TIMEOUT_S = 1.0


class SimulatedTime(asyncio.SelectorEventLoop):
    """An event loop without threads that jumps to the next timer instead of waiting."""

    def __init__(self):
        self._now_s = 0.0
        selector = selectors.SelectSelector()
        selector.select = self._jump
        super().__init__(selector)

    def _jump(self, timeout_s):
        self._now_s += timeout_s
        return []

    def time(self):
        return self._now_s

    async def run_in_executor(self, executor, work):
        return work()


class Link:
    """A controller's connection to the store. As in S3, a version is a hash of the value."""

    url = "s3://simulated"

    def __init__(self, world):
        self.world, self.values = world, world.values
        self.is_cut = False

    async def get(self, key):
        return await self._call(lambda: self.values.get(key))

    async def swap(self, key, version, value):
        def swap():
            found = self.values.get(key)
            if version != (found and found.version):
                return None
            self.values[key] = Versioned(value, hashlib.sha256(value).hexdigest())
            return self.values[key].version

        written = await self._call(swap)
        if written and self.world.loses_answers_to_writes:
            raise AlderError(Reason.UNAVAILABLE, "the connection broke")
        return written

    async def wait_until_writable(self, key):
        pass

    async def keys(self, folder):
        return await self._call(lambda: [key for key in self.values if key.startswith(folder)])

    async def delete(self, key):
        await self._call(lambda: self.values.pop(key, None))

    async def _call(self, work):
        there_s, back_s, answers = self.world.delay_s(), self.world.delay_s(), []
        if not self.is_cut:
            self.world.loop.call_later(there_s, lambda: answers.append(work()))
        await asyncio.sleep(min(there_s + back_s, TIMEOUT_S))
        if not answers or there_s + back_s > TIMEOUT_S:
            raise AlderError(Reason.UNAVAILABLE, "no answer")
        return answers[0]


class World:
    """The simulation. Each leader adds nodes to the catalog; clocks drift within ``speeds``."""

    def __init__(self, seed, speeds=(0.96, 1.04)):
        self.loop = asyncio.get_running_loop()
        self.random, self.speeds = random.Random(seed), speeds
        self.values, self.acknowledged = {}, {}
        self.terms, self.wrong = [], []
        self.overlaps, self.slow_share = 0, 0.0
        self.loses_answers_to_writes = False
        self.numbers = itertools.count()
        self.controllers = [self.started() for _ in range(3)]

    def delay_s(self):
        slow = self.random.random() < self.slow_share
        return self.random.uniform(0.001, self.random.choice([1, 8]) if slow else 0.02)

    def started(self):
        link = Link(self)
        offset_s, speed = self.random.uniform(-1e4, 1e4), self.random.uniform(*self.speeds)
        candidate = Candidate(link, "same-id", LEASE_S, lambda: offset_s + speed * self.loop.time())
        return link, asyncio.create_task(candidate.run_forever(self._lead))

    def disturb(self):
        self.slow_share = self.random.choice([0, 0.05, 0.3])
        number = self.random.randrange(3)
        link, task = self.controllers[number]
        fault = self.random.choice(["cut", "heal", "kill", "stop"])
        link.is_cut = fault in ("cut", "kill")
        if fault in ("kill", "stop"):
            task.cancel()
            self.controllers[number] = self.started()

    async def commits_within(self, seconds):
        before = len(self.acknowledged)
        await asyncio.sleep(seconds)
        return len(self.acknowledged) > before

    @asynccontextmanager
    async def _lead(self, term):
        self.overlaps += term.holds() and any(one.holds() for one in self.terms)
        self.terms.append(term)
        catalog = SharedCatalog(term)
        try:
            state = await catalog.load()
        except AlderError as error:
            self.wrong += [error] * (error.reason is not Reason.UNAVAILABLE)
            raise
        writing = asyncio.create_task(self._write(catalog, state))
        try:
            yield
        finally:
            writing.cancel()
            await catalog.close()

    async def _write(self, catalog, state):
        while True:
            node = Node(str(next(self.numbers)), catalog_pb2.NODE_ROLE_LEAF, "")
            with suppress(AlderError):
                state = await catalog.commit(state, [PutNode(node)])
                revision = state.snapshot.revision
                self.wrong += [f"revision {revision} twice"] * (revision in self.acknowledged)
                self.acknowledged[revision] = set(state.snapshot.nodes)
            await asyncio.sleep(self.random.uniform(0.01, 1))


def simulate(scenario):
    with asyncio.Runner(loop_factory=SimulatedTime) as runner:
        return runner.run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("clocks", ["sound", "wild"])
def test_nothing_acknowledged_is_lost(request, monkeypatch, caplog, clocks):
    async def scenario(seed):
        world = World(seed) if clocks == "sound" else World(seed, (0.1, 8))
        for _ in range(30):
            await asyncio.sleep(world.random.uniform(0, 4))
            world.disturb()
        for _, task in world.controllers:
            task.cancel()
        world.slow_share, world.speeds = 0, (1, 1)
        world.controllers = [world.started()]
        await asyncio.sleep(15)
        assert await world.commits_within(2), seed
        assert world.wrong == [], seed
        states = [nodes for _, nodes in sorted(world.acknowledged.items())]
        assert all(before < after for before, after in itertools.pairwise(states)), seed
        return world.overlaps

    caplog.set_level("CRITICAL", "controller.election")
    monkeypatch.setattr("controller.election.shared_catalog.VALUE_BYTES_MAX", 100)
    chosen = request.config.getoption("--seed")
    seeds = range(300 if request.config.getoption("--long") else 15)
    overlaps = sum(simulate(scenario(seed)) for seed in (seeds if chosen is None else [chosen]))
    if clocks == "sound":
        assert overlaps == 0
    elif chosen is None:
        assert overlaps > 0, "two leaders at once are what this case is for"


def test_a_lost_response_to_a_write_costs_neither_the_commit_nor_the_term():
    async def scenario():
        world = World(1)
        world.loses_answers_to_writes = True
        await asyncio.sleep(20)
        assert await world.commits_within(2)
        assert len(world.terms) == 1
        assert next(world.numbers) - len(world.acknowledged) <= 1

    simulate(scenario())


def test_a_late_response_does_not_extend_the_lease():
    async def scenario():
        store = SimpleNamespace(
            swap=lambda *_: asyncio.sleep(1, "version"),
            wait_until_writable=lambda _: asyncio.sleep(0),
        )
        term = Term(store, LeaderRecord(lease_ms=3_000), None, asyncio.get_running_loop().time)
        await term.renew()
        assert term.holds()
        await asyncio.sleep(2)
        assert not term.holds()

    simulate(scenario())


@pytest.mark.parametrize(("killed", "takeover_s"), [(True, LEASE_S + 1), (False, 0.6)])
def test_a_leader_that_stops_is_replaced_sooner_than_one_that_is_killed(killed, takeover_s):
    async def scenario():
        world = World(1)
        await asyncio.sleep(10)
        (term,) = world.terms
        term.store.is_cut = killed
        dict(world.controllers)[term.store].cancel()
        await asyncio.sleep(takeover_s)
        assert [one.holds() for one in world.terms] == [False, True]

    simulate(scenario())


@pytest.mark.parametrize("fate", ["emptied", "put back"])
def test_no_controller_leads_after_the_store_was_rolled_back(fate, caplog):
    async def scenario():
        world = World(1)
        await asyncio.sleep(5)
        earlier = dict(world.values)
        await asyncio.sleep(5)
        del world.values[LEADER_KEY]
        world.values.update(earlier if fate == "put back" else {})
        await asyncio.sleep(1)
        assert not await world.commits_within(10)

    simulate(scenario())
    assert "it is gone, or older than it was" in caplog.text
