"""Which partitions are a tailer's own, and for which collections that has to be decided anew."""

from collections.abc import Sequence

from alder.catalog.model import LOG_SOURCE, Collection, Snapshot
from alder.catalog.sources import Source, SourcePartition
from alder.cluster.rendezvous import owner, owners
from alder.v1 import catalog_pb2


def partitions_of(
    node_id: str, collection_id: int, source: Source, tailers: Sequence[str]
) -> list[SourcePartition]:
    """The partitions of a source that are a tailer's.

    Those of a log are few, and shared out evenly. Of files there are so many that chance does it,
    and more all the time, which must not move those that are there.
    """
    things = {
        f"{collection_id}/{source.name}/{entry.partition}": entry
        for entry in source.current_partitions
    }
    if source.is_topic or source.url == LOG_SOURCE:
        found = owners(things, tailers)
        return [entry for thing, entry in things.items() if found.get(thing) == node_id]
    return [entry for thing, entry in things.items() if owner(thing, tailers) == node_id]


class CatalogChanges:
    """Compares each snapshot with the one before."""

    def __init__(self) -> None:
        self._snapshot = Snapshot()
        self._repeated: set[int] = set()

    def repeat(self, collection_id: int) -> None:
        """Lets a collection count as changed, because work for it has ended or did not begin."""
        self._repeated.add(collection_id)

    def take(self, snapshot: Snapshot) -> dict[int, Collection | None]:
        """The collections that changed, by id, None for one that is gone; all if tailers did."""
        before, self._snapshot = self._snapshot, snapshot
        repeated, self._repeated = self._repeated, set()
        if snapshot is before and not repeated:
            return {}
        old, new = _by_id(before), _by_id(snapshot)
        reassigned = _assignment(before) != _assignment(snapshot)
        return {
            number: new.get(number)
            for number in old | new
            if reassigned or number in repeated or old.get(number) is not new.get(number)
        }


def _by_id(snapshot: Snapshot) -> dict[int, Collection]:
    return {one.collection_id: one for one in snapshot.collections.values()}


def _assignment(snapshot: Snapshot) -> object:
    return snapshot.assignment, snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)
