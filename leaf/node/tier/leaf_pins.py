"""The pins of one leaf's replicas (:mod:`alder_common.backup.pins`).

Methods block, and raise AlderError and OSError. After a failure, the store's pins protect at least
as much as before.
"""

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Container, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from alder.catalog.model import Snapshot
from alder_common.backup.objects import make_directory, sync
from alder_common.backup.pins import (
    OWNERS,
    PINS,
    Holder,
    Owner,
    Pin,
    listed_pins,
    owner_of,
    write_pin,
)
from alder_common.backup.store import BackupStore
from leaf.node.tier.release import is_released


class LeafPins:
    """Writes and deletes the pins of the leaf ``leaf``. Thread-safe."""

    def __init__(self, store: BackupStore, leaf: str, directory: Path) -> None:
        self._store = store
        self._leaf = leaf
        self._directory = directory
        self.copy_name = ""
        """The name of a restored server, which has not written the pins that its original noted."""
        self._lock = threading.Lock()
        self._held: dict[Holder, Counter[str]] = defaultdict(Counter)
        self._holding = threading.Lock()
        self.added: Final = Counter[Holder]()
        """How often :meth:`add` was called for each holder."""
        self._listed: list[Pin] | None = None
        self._stored: dict[Holder, set[str]] = defaultdict(set)
        """The keys of the pins that each holder may have in the store."""
        self._only: dict[Holder, frozenset[str]] = {}
        """The segments of a holder, if the store is known to have just this one pin of it."""

    @contextmanager
    def holding(self, holder: Holder, segments: Collection[str]) -> Iterator[None]:
        """Keeps segments that a replica does not list yet in all its new pins. Never blocks."""
        with self._holding:
            self._held[holder].update(segments)
        try:
            yield
        finally:
            with self._holding:
                self._held[holder] -= Counter(segments)

    def add(self, holder: Holder, revision: int, segments: Collection[str]) -> None:
        """Pins segments, which the caller must be :meth:`holding`, beside the holder's others."""
        with self._lock:
            self._list_once()
            self._only.pop(holder, None)
            self.added[holder] += 1
            self._write(holder, revision, segments)

    def held(self, holder: Holder | None = None) -> set[str]:
        """The segments that are being held for one replica, or for all."""
        with self._holding:
            return set().union(*(own for one, own in self._held.items() if holder in (None, one)))

    def is_current(self, holder: Holder, segments: Collection[str]) -> bool:
        """True if the holder's only pin lists exactly these segments. Never blocks."""
        return self._only.get(holder) == segments

    def replace(self, holder: Holder, revision: int, segments: frozenset[str], added: int) -> bool:
        """Replaces all pins of a holder by one. Returns False, and does nothing, if it is too late.

        Read :attr:`added` first, then :meth:`held`, then the replica's segments, because a segment
        is held until the replica lists it.
        """
        with self._lock:
            self._list_once()
            if added != self.added[holder]:
                return False
            self._only.pop(holder, None)
            older = sorted(self._stored[holder])
            if segments:
                self._write(holder, revision, segments)
            for key in older:
                self._store.objects.delete(key)
                self._stored[holder].discard(key)
            self._only[holder] = segments
        return True

    def release(self, snapshot: Snapshot, has_files: Callable[[Holder], bool]) -> None:
        """Deletes the pins of dropped replicas, and notices own pins that are lost or left over."""

        def is_needed(holder: Holder) -> bool:
            return bool(self.held(holder)) or has_files(holder)

        with self._lock:
            known, left = self._known(), []
            for pin in self._list():
                if is_released(pin, snapshot, self._leaf, known, is_needed):
                    self._store.objects.delete(pin.key)
                    self._stored[pin.holder].discard(pin.key)
                    self._only.pop(pin.holder, None)
                else:
                    left.append(pin)
            self._listed = left
            current = {owner_of(snapshot, one) for one in snapshot.collections.values()}
            for owner in known - current - {pin.holder.owner for pin in left}:
                (self._owners / str(owner)).unlink()

    def others_than(self, placed: Mapping[Owner, Container[tuple[int, str]]]) -> set[str]:
        """The folders with further pins of some collections, as of the last listing.

        They belong to restored copies of the server, to its original, or to former replicas.
        """
        collections = {one[:2] for one in placed}
        return {
            key.rpartition("/")[0] if owner in placed else f"{PINS}/{owner}"
            for key, (owner, shard, leaf), _ in self._listed or ()
            if owner[:2] in collections and (shard, leaf) not in placed.get(owner, ())
        }

    @property
    def _owners(self) -> Path:
        return self._directory / OWNERS / self.copy_name

    def _write(self, holder: Holder, revision: int, segments: Collection[str]) -> None:
        if not (note := self._owners / str(holder.owner)).exists():
            make_directory(self._owners)
            note.touch()
            sync(self._owners)
        key = holder.new_key(revision)
        self._stored[holder].add(key)
        write_pin(self._store, key, segments)

    def _list_once(self) -> None:
        if self._listed is None:
            self._list()

    def _list(self) -> list[Pin]:
        self._listed, stored = listed_pins(self._store), defaultdict(set)
        for pin in self._listed:
            if pin.holder.leaf == self._leaf:
                stored[pin.holder].add(pin.key)
        self._only = {
            one: own for one, own in self._only.items() if stored[one] == self._stored[one]
        }
        self._stored = stored
        return self._listed

    def _known(self) -> set[Owner]:
        found = set()
        for path in self._owners.glob("*_*_*"):
            with suppress(ValueError, TypeError):
                found.add(Owner(*map(int, path.name.split("_"))))
        return found
