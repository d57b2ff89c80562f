"""Uploads, pins, copies and pruning in every order, with a fault at any request.

Before and after each request of one actor, others may take whole turns, and the request may fail,
be delayed for a long time, or kill its actor. No replica may ever list an object that is missing.
"""

import random
import shutil
from contextlib import closing, suppress
from dataclasses import replace

import pytest
import volume
from leaf_model import collection_of, snapshot_of
from lifecycle_model import content
from shard_model import add, merge_now, seal_now, shard_at

from alder.catalog.shards import Shard as Placed
from alder.errors import AlderError, Reason
from alder_common.backup.objects import DirectoryObjects
from alder_common.backup.pins import Holder, owner_of
from alder_common.backup.pruning import Pruner
from alder_common.backup.store import BackupStore
from leaf.node.tier.checks import lacking
from leaf.node.tier.leaf_pins import LeafPins
from leaf.node.tier.uploader import Uploader
from leaf.remote.reading import ObjectStorage

SNAPSHOT = snapshot_of(replace(collection_of(), shards=(Placed(0, 0, 4096, "a", ("b",)),)))
OWNER = owner_of(SNAPSHOT, SNAPSHOT.collections["c"])


class Killed(AlderError):
    """Every further request of the actor fails too, until it has restarted."""


class Link:
    """An actor's connection to the store."""

    keeps_versions = False

    def __init__(self, world):
        self.world, self.is_dead = world, False
        self.store = BackupStore(str(world.root))
        self.store.objects = self

    def __getattr__(self, method):
        def request(*arguments):
            world, send = self.world, getattr(self.world.objects, method)
            world.interleave()
            fault = world.chance.randrange(60) if world.has_faults else None
            self.is_dead |= fault == 0
            if fault == 1 and method == "put":
                world.delayed.append((arguments[0], bytes(arguments[1])))
            if self.is_dead or fault in (1, 2):
                raise Killed(Reason.UNAVAILABLE, "the request failed")
            result = send(*arguments)
            world.interleave()
            self.is_dead = fault == 3
            if fault in (3, 4):
                raise Killed(Reason.UNAVAILABLE, "the response was lost")
            return result

        return request


class Leaf:
    def __init__(self, world, name):
        self.world, self.holder = world, Holder(OWNER, 0, name)
        self.path = world.root.parent / name
        self.storage = ObjectStorage.at(str(world.root), self.path, 60.0)
        self.start()

    def start(self):
        self.link = Link(self.world)
        self.pins = LeafPins(self.link.store, self.holder.leaf, self.path)
        self.uploader = Uploader(self.link.store, self.pins, self.storage.cache, 600.0)
        self.shard = shard_at(self.path, storage=self.storage, merge_factor=2)

    @property
    def end(self):
        return self.shard.view.positions["log", 0]

    def turn(self):
        with suppress(AlderError):
            self.world.chance.choice([self.upload, self.upload, self.pin, self.merge, self.copy])()
        if self.link.is_dead:
            self.shard.close()
            self.start()

    def upload(self):
        add(self.shard, {n: {"n": n} for n in range(self.end, self.end + 3)}, self.end)
        seal_now(self.shard)
        entry = self.shard.offloading.candidates(0)[0].entry
        self.uploader.offload(self.shard, entry, self.holder, 1, lambda: None)

    def merge(self):
        merge_now(self.shard)
        self.shard.collect()

    def pin(self):
        added = self.pins.added[self.holder]
        names = frozenset(self.pins.held(self.holder) | self.shard.objects())
        assert self.pins.replace(self.holder, 1, names, added)
        self.pins.release(SNAPSHOT, lambda _: True)

    def copy(self):
        """Replaces the replica by one of the other leaf, which may drop its objects meanwhile."""
        (source,) = set(self.world.leaves) - {self}
        shutil.rmtree(staged := self.path / "staged", ignore_errors=True)
        objects = objects_of(source.shard.checkpoint_view(staged))
        with self.pins.holding(self.holder, names := [one.name for one in objects]):
            self.pins.add(self.holder, 1, names)
            if not lacking(self.link.store, objects):
                self.shard.close()
                shutil.rmtree(self.shard.path)
                staged.rename(self.shard.path)
                self.shard = shard_at(self.path, storage=self.storage, merge_factor=2)


class Pruning:
    def __init__(self, world):
        self.link = Link(world)
        self.pruner = Pruner(self.link.store)

    def turn(self):
        with suppress(AlderError):
            self.pruner.delete_all_unused(lambda _: None)
        if self.link.is_dead:
            # The notice of a killed pruner expires.
            shutil.rmtree(self.link.world.root / "deletions", ignore_errors=True)
            self.__init__(self.link.world)


def objects_of(view):
    return [one.blocks.location for one in view.segments if one.blocks.location]


class World:
    def __init__(self, path, seed):
        self.root, self.chance = path / "store", random.Random(seed)
        self.objects = DirectoryObjects(self.root)
        self.has_faults, self.delayed, self.busy = True, [], []
        self.leaves = [Leaf(self, "a"), Leaf(self, "b")]
        self.actors = [*self.leaves, Pruning(self)]

    def interleave(self):
        self.check()
        if self.has_faults and self.chance.random() < 0.15:
            self.step()

    def step(self):
        if self.delayed and self.chance.random() < 0.2:
            self.objects.put(*self.delayed.pop(0))
        if idle := [one for one in self.actors if one not in self.busy]:
            self.busy.append(actor := self.chance.choice(idle))
            actor.turn()
            self.busy.pop()

    def stored(self):
        return {path.name for path in self.root.glob("segments/*")}

    def check(self):
        assert {
            one.name for leaf in self.leaves for one in objects_of(leaf.shard.view)
        } <= self.stored()

    def close(self):
        for leaf in self.leaves:
            leaf.shard.close()
            leaf.storage.close()


@pytest.mark.parametrize("seed", range(volume.size(3, 40)))
def test_no_needed_object_is_lost_and_no_other_stays(tmp_path, monkeypatch, seed):
    # Turns are nested, so the upload must run on the thread of its turn.
    monkeypatch.setattr(
        Uploader,
        "_put",
        lambda self, name, data, _: self.store.objects.put(f"segments/{name}", data),
    )
    with closing(World(tmp_path, seed)) as world:
        for _ in range(50):
            world.step()
            world.check()
        world.has_faults = False
        for one in world.delayed:
            world.objects.put(*one)
        for leaf in world.leaves:
            assert content(leaf.shard.view) == [(0, n) for n in range(leaf.end)]
            leaf.upload()
            leaf.shard.collect()
            leaf.pin()
            leaf.pin()
        world.actors[-1].turn()
        assert world.stored() == world.leaves[0].shard.objects() | world.leaves[1].shard.objects()
        assert len(list(world.root.glob("pins/*/*/*"))) == 2
