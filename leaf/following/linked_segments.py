"""Opens a replica's segments in a query process, through hard links to its files.

The links keep the files readable even if the writer process deletes the originals or exits.

A *link set* has the files from some segment on, and is opened as a read-only store. A change links
only the new segments, together with the last sets if these are small. So a seal costs what is new,
and a shard has a logarithmic number of sets. A large set is also renewed once enough of its
segments are gone, to free their disk space. A set is removed when its last query has ended.
"""

import shutil
import tempfile
import weakref
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from alder.common_errors import unavailable
from alder.errors import AlderError
from alder_common.store.links import StoreFiles
from alder_common.store.options import StoreMemory
from alder_common.store.rocksdb import Store
from leaf.following.updates import StoreFacts
from leaf.following.view_changes import Stored, StoredName
from leaf.format import keyspace
from leaf.format.segment_object import RESIDENT_SHARE
from leaf.node.replica_directory import LINKS, links_prefix, note_objects
from leaf.remote.reading import ObjectStorage
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.page_cache import PageCache
from leaf.segment.reader import Segment
from leaf.segment.tombstone_runs import StoredRun

_FAMILIES: Final = {
    name: keyspace.FAMILIES[name] for name in (*keyspace.SEGMENT_FAMILIES, keyspace.PARTIALS)
}
SMALL_SET: Final = 8
"""A last set with up to this many members is linked again with every change."""
_GONE_SHARE: Final = 32
"""A set is linked again when it keeps deleted segments with 1/N of its rows on disk."""


@dataclass(frozen=True, slots=True)
class _LinkSet:
    """The segments and runs that read from one store, by number.

    The store also has the files of all others in ``numbers``. ``rows_left`` counts down as any of
    them is deleted by the writer process. Until then, a new set would link its files again.
    """

    members: Mapping[int, Stored]
    numbers: range
    rows_left: int


@dataclass(frozen=True, slots=True)
class ShardLinks:
    """The link sets of a replica. ``newest`` is the last store, which has the stored partials.

    ``retired`` has the weight of each former member that the writer process has yet to delete.
    """

    files: StoreFiles
    sets: tuple[_LinkSet, ...] = ()
    newest: Store | None = None
    retired: Mapping[int, int] = field(default_factory=dict)


class LinkedSegments:
    """Opens segments for one query process. Calls block, and raise AlderError or OSError."""

    def __init__(
        self,
        process: str,
        cache: PageCache,
        memory: StoreMemory | None = None,
        storage: Callable[[Path], ObjectStorage] | None = None,
    ) -> None:
        """``process`` is the name of the folder for this query process's hard links.

        ``storage`` returns the object storage of the leaf in a directory.
        """
        self._storage = storage
        self._process = process
        self._cache = cache
        self._memory = memory

    def update(
        self,
        links: ShardLinks,
        facts: StoreFacts,
        added: Collection[StoredName],
        gone: Sequence[Stored],
        renews_all: bool,
    ) -> tuple[ShardLinks, dict[StoredName, Stored]]:
        """Links the replica's newest files. Returns the new links, and what it has opened.

        Segments that are open already keep their cached pages.
        """
        self._keep_pinned(facts, gone)
        sets, moved = [], list[Stored]()
        retired = {**links.retired, **{one.number: _weight(one) for one in gone}}
        deleted = {number: retired.pop(number) for number in retired.keys() - facts.retired}
        for one in (_without(one, gone, deleted) for one in links.sets):
            if renews_all or one.rows_left < 0:
                moved += one.members.values()
            else:
                sets.append(one)
        while sets and len(sets[-1].members) <= max(SMALL_SET, len(moved) + len(added)):
            moved += sets.pop().members.values()
        numbers = [*(one.number for one in moved), *(name.number for name in added)]
        if not (numbers or sets):
            return ShardLinks(links.files), {}
        end = max([*numbers, *(one.numbers.stop - 1 for one in links.sets)]) + 1
        store = self._store(links.files, facts, begin := min(numbers, default=end))
        opened = self._opened(store, facts, added, moved)
        members = {one.number: one for one in (*moved, *opened.values())}
        rows = sum(map(_weight, members.values()))
        sets.append(_LinkSet(members, range(begin, end), rows // _GONE_SHARE))
        return ShardLinks(links.files, tuple(sets), store, retired), opened

    def _keep_pinned(self, facts: StoreFacts, gone: Sequence[Stored]) -> None:
        """Links keep files for running queries, and these notes do the same for objects."""
        folder = facts.path.parents[1] / LINKS / self._process
        for one in gone:
            if location := one.blocks.location:
                note = note_objects(folder, facts.path, [location.name])
                weakref.finalize(one, note.unlink, missing_ok=True)

    def _store(self, files: StoreFiles, facts: StoreFacts, begin: int) -> Store:
        """Links and opens the files from the segment ``begin`` on, until the store is unused."""
        folder = facts.path.parents[1] / LINKS / self._process
        folder.mkdir(parents=True, exist_ok=True)
        path = Path(tempfile.mkdtemp(prefix=links_prefix(facts.path), dir=folder))
        starts = dict.fromkeys(keyspace.SEGMENT_FAMILIES, keyspace.number_key(begin))
        try:
            files.link(path, {**starts, keyspace.PARTIALS: b""})
            store = Store(path, _FAMILIES, memory=self._memory, read_only=True)
        except AlderError, OSError:
            shutil.rmtree(path, ignore_errors=True)
            raise
        weakref.finalize(store, shutil.rmtree, path, ignore_errors=True)
        return store

    def _opened(
        self, store: Store, facts: StoreFacts, added: Collection[StoredName], moved: list[Stored]
    ) -> dict[StoredName, Stored]:
        shard = f"{facts.path.parent.name}/{facts.path.name}"
        storage = self._storage(facts.path.parents[1]) if self._storage else None
        opened = {
            name: (StoredRun if name.is_run else Segment)(
                SegmentBlocks(store, shard, name.number, self._cache, storage)
            )
            for name in sorted(added)
        }
        # After a crash or a repair, the files may now belong to another replica.
        if any(one.checksum != name.checksum for name, one in opened.items()) or any(
            SegmentBlocks(store, shard, one.number, self._cache).head()[1] != one.checksum
            for one in moved
        ):
            raise unavailable(f"the replica {shard} was replaced; try again")
        for one in moved:
            one.blocks.move_to(store)
        return opened


def _weight(stored: Stored) -> int:
    """The rows of a segment or run, by the share of its data that is on the disk."""
    return stored.rows // RESIDENT_SHARE if stored.blocks.location else stored.rows


def _without(links: _LinkSet, gone: Sequence[Stored], deleted: Mapping[int, int]) -> _LinkSet:
    members = links.members
    if left := {one.number for one in gone if one.number in members}:
        members = {number: one for number, one in members.items() if number not in left}
    rows = sum(weight for number, weight in deleted.items() if number in links.numbers)
    return replace(links, members=members, rows_left=links.rows_left - rows)
