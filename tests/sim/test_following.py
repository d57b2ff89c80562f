"""Query processes follow a real shard over a channel that drops, delays, repeats and reorders.

A follower always holds exactly one of the published snapshot versions, never goes back to an
earlier one, and reaches the newest once the channel is reliable.
"""

import gc
import pickle
import random
from collections import Counter

import pytest
from lifecycle_model import SETTINGS, Model, Replica, content, rows_of
from shard_model import shared_storage

from leaf.following.followed_shards import FollowedShards
from leaf.following.linked_segments import LINKS, LinkedSegments
from leaf.following.updates import Published, SnapshotVersion, UpdateRequest, update_for
from leaf.segment.page_cache import PageCache

KEY = (1, 0)
STEPS = 30


class Way:
    """A follower, its publisher's state for it, and the updates in flight between them."""

    def __init__(self, name):
        self.shards = FollowedShards(
            LinkedSegments(name, PageCache(1 << 16), storage=lambda _: shared_storage())
        )
        self.sent = SnapshotVersion()
        self.under_way = []

    def ask(self, newest):
        request = UpdateRequest(self.shards.version, self.shards.lacking)
        self.under_way.append(pickle.dumps(update_for(request, self.sent, newest)))
        self.sent = newest

    def deliver(self, place, again=False):
        """Delivers an update, and returns its kind."""
        update = pickle.loads(self.under_way[place] if again else self.under_way.pop(place))
        before = self.shards.version
        self.shards.take(update)
        assert self.shards.version >= before
        if update.version <= before:
            return "late" if update.version < before else "twice"
        return {before: "next", 0: "anew"}.get(update.base, "gap")


def simulate(path, seed):
    chance, seen = random.Random(seed), Counter()
    keyed = bool(seed % 2)
    model = Model(rows_of(chance, 2, 400, keyed), SETTINGS[seed % 3], keyed)
    replica, ways, answers = Replica(path, model, chance), [Way("a"), Way("b")], {}
    for version in range(1, STEPS + 1):
        replica.step()
        replica.shard.collect()
        newest = SnapshotVersion(version, 1, {KEY: Published.of(replica.shard)})
        answers[version] = model.answer(tuple(replica.positions))
        for way in ways:
            if chance.random() < 0.8:
                way.ask(newest)
            if way.under_way and chance.random() < 0.1:
                way.under_way.pop()
            while way.under_way and chance.random() < 0.75:
                place = chance.randrange(len(way.under_way))
                seen[way.deliver(place, again=chance.random() < 0.25)] += 1
            if shard := way.shards.get(KEY):
                assert content(shard.view) == answers[way.shards.version], f"seed {seed}"
                seen["compared"] += 1
    for way in ways:
        way.ask(newest)
        way.deliver(-1)
    replica.shard.close()
    for way in ways:
        assert content(way.shards.get(KEY).view) == answers[STEPS], f"seed {seed}"
    return seen


@pytest.mark.slow
def test_updates_that_come_late_twice_or_out_of_order(tmp_path, pytestconfig: pytest.Config):
    seen = Counter()
    for seed in range(200 if pytestconfig.getoption("--long") else 6):
        seen += simulate(tmp_path / str(seed), seed)
    assert all(seen[kind] > 10 for kind in ("next", "anew", "late", "twice")), seen
    assert seen["compared"] > 250
    gc.collect()
    assert list(tmp_path.glob(f"*/{LINKS}/*/*")) == []
