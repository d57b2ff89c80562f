"""Queries that skip shards and send their fragments at once, by the aggregator's own rules."""

from functools import reduce
from types import SimpleNamespace

from sim_store import Violation

from aggregator.gather.assumed_cut import AssumedCut
from aggregator.gather.served import Served
from aggregator.reads.shard_keys import with_slots
from alder.catalog.model import Collection, Shard
from alder.catalog.positions import PositionVector, cut
from alder.v1 import leaf_pb2


class KeyedQueries:
    """One aggregator. ``asks_again`` and ``remembers`` are switched off to show that runs fail."""

    def __init__(self, world, asks_again=True, remembers=True):
        self._world, self._asks_again, self._remembers = world, asks_again, remembers
        self._served, self._results = Served(), []
        self.answered = 0

    def start(self, chosen):
        """Queries the slots of some records, or all slots. ``chosen``: the shards, by leaf."""
        log, random = self._world.log, self._world.schedule.random
        shards = [
            Shard(n, log.slots[n].start, log.slots[n].stop, leaf)
            for leaf in chosen
            for n in chosen[leaf]
        ]
        whole = Collection("c", 1, shards=tuple(sorted(shards, key=lambda one: one.slot_begin)))
        every = [one.slot for records in log.partitions for one in records]
        count = random.randint(0, 3) if every else 0
        slots = set(random.choices(every, k=count)) if count else None
        needed, earlier = with_slots(whole, slots), list(self._results)
        least = reduce(PositionVector.merged, self._served.owed(needed).values())

        def confirm(at, _):
            if self._remembers:
                self._served = self._served.with_cut(needed, at)

        assumed = AssumedCut({}, least, True, confirm)

        def close(found):
            ahead = assumed.close({leaf: [one] for leaf, one in found.items()})
            again = ahead if self._asks_again else []
            self._ask(needed, again, assumed, lambda more: finish(found | more))

        def finish(found):
            rows = [row for one, _ in found.values() for row in one.rows]
            self._check(slots, assumed.at, rows, earlier)

        self._ask(needed, [*needed.shards_by_leaf()], assumed, close)

    def _ask(self, collection, names, assumed, done):
        by_leaf, found, is_open = collection.shards_by_leaf(), {}, assumed.is_open

        def arrive(name, answer):
            if name not in found:
                found[name] = answer, None
                if len(found) == len(names):
                    done(found)

        def serve(leaf, least):
            positions, shards = leaf.positions() or {}, by_leaf[leaf.name]
            if all(n in positions and positions[n].reaches(least) for n in shards):
                rows = leaf.execute(shards, cut(map(positions.get, shards)) if is_open else least)
                scans = [
                    leaf_pb2.ShardScan(shard=n, positions=positions[n].to_proto()) for n in shards
                ]
                trailer = leaf_pb2.FragmentTrailer(shards=scans)
                answer = SimpleNamespace(rows=rows, trailer=trailer)
                if rows is not None:
                    self._world.network.send(lambda: arrive(leaf.name, answer))

        for name in names:
            self._world.network.send(lambda at=assumed.at, n=name: serve(self._world.leaves[n], at))
        if not names:
            done(found)

    def _check(self, slots, at, rows, earlier):
        """Checks I4 and I8: the result is that of one cut, and has all rows of earlier results."""

        def matching(records):
            return {one for one in records if slots is None or one.slot in slots}

        found = matching(rows)
        if found != matching(self._world.log.at(at)) or len(rows) != len(set(rows)):
            raise Violation(f"a query in one round at {dict(at.offsets)} is not the log's prefix")
        if not all(matching(one) <= found for one in earlier):
            raise Violation(
                f"a query in one round at {dict(at.offsets)} lacks rows of an earlier one"
            )
        self._results.append(found)
        self.answered += 1
