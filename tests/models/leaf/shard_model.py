"""A replica without a leaf, which tests open, write, seal and merge step by step."""

import atexit
import shutil
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, nullcontext
from functools import cache
from pathlib import Path
from types import MappingProxyType
from typing import Any
from unittest.mock import patch

from leaf_model import Document, rows_bytes

from alder.catalog.model import CollectionSettings
from alder_common.backup.store import BackupStore, mapped
from alder_common.catalog.schema import FirstSeen
from alder_common.interfaces.tiers import DocumentColumns
from leaf.engine.duckdb_pool import Engine
from leaf.kernels.runner import Kernels
from leaf.query.model import FragmentTools
from leaf.remote.reading import ObjectStorage
from leaf.rows.push_acceptance import PushHeader
from leaf.segment import tombstone_runs
from leaf.segment.builder import seal
from leaf.segment.page_cache import PageCache
from leaf.settings import LeafSettings
from leaf.shard import merge_choice
from leaf.shard.shard import Shard
from leaf.snapshot.partial_cache import PartialCache


def shard_at(
    path: Path,
    keyed: bool = False,
    kept: CollectionSettings | None = None,
    documents: Callable[[Iterable[str]], DocumentColumns] | None = None,
    storage: ObjectStorage | None = None,
    **settings: Any,
) -> Shard:
    """Opens or creates a replica in a folder; ``settings`` are leaf settings."""
    return Shard(
        path / "1-c" / "0",
        1,
        keyed,
        LeafSettings(**settings),
        PageCache(1 << 20),
        collection=kept,
        documents=documents,
        storage=storage or shared_storage(),
    )


@contextmanager
def opened(
    path: Path,
    keyed: bool = False,
    kept: CollectionSettings | None = None,
    documents: Callable[[Iterable[str]], DocumentColumns] | None = None,
    **settings: Any,
) -> Iterator[Shard]:
    with closing(shard_at(path, keyed, kept, documents, **settings)) as shard:
        yield shard


def documents(begin: int, end: int) -> dict[int, Document | None]:
    return {n: {"a": n, "s": f"s{n % 3}", "u": f"u{n}", "b": n % 2 == 0} for n in range(begin, end)}


def put(
    shard: Shard,
    documents: dict[int, Document | None],
    begin: int,
    end: int,
    *,
    keys: dict[int, str] | None = None,
    partition: int = 0,
    quarantine: bytes = b"",
    epoch: int = 1,
    identity: str = "t",
    first_seen: Mapping[str, FirstSeen] = MappingProxyType({}),
) -> tuple[int, int]:
    """Pushes documents. Returns the shard's status and its next offset."""
    header = PushHeader(1, epoch, "log", partition, identity, begin, end, first_seen=first_seen)
    decision = shard.apply(header, 1, rows_bytes(documents, keys), quarantine, False)
    return decision.status, decision.next_offset


def add(
    shard: Shard, documents: dict[int, Document | None], begin: int, keyed: bool = False
) -> int:
    """Pushes consecutive documents, with few distinct keys if keyed. Returns the next offset."""
    end = begin + len(documents)
    keys = {offset: f"k{offset % 17}" for offset in documents} if keyed else None
    header = PushHeader(1, 1, "log", 0, "t", begin, end)
    assert shard.apply(header, 1, rows_bytes(documents, keys), b"", False).accepted
    return end


def seal_now(shard: Shard) -> bool:
    """Seals the live tail in this process; False if it is empty."""
    plan = shard.sealing.begin()
    if plan is None:
        return False
    tables = [chunk.table for chunk in plan.tail]
    shard.sealing.publish(plan, seal(tables, plan.cluster_by, plan.indexes))
    shard.sealing.end(plan)
    return True


def seal_in_parallel(shard: Shard) -> None:
    """Seals the live tail, at first with one running seal for each of its oldest chunks.

    For some numbers of rows, one of those seals fails, which abandons the later ones.
    """
    with patch.object(shard._tail, "_limits", lambda is_backlog: (1, 1)):
        plans = [plan for _ in range(3) if (plan := shard.sealing.begin())]
    failing = shard.view.tail_rows % 6
    for at, plan in enumerate(plans):
        if at != failing:
            sealed = seal([chunk.table for chunk in plan.tail], plan.cluster_by, plan.indexes)
            assert shard.sealing.publish(plan, sealed) == (at < failing)
        shard.sealing.end(plan)
    seal_now(shard)


def fragment_tools() -> FragmentTools:
    """The tools for running fragments. The caller must close their engine."""
    engine, partials = Engine(1 << 28), PartialCache(1 << 20)
    return FragmentTools(engine, Kernels(engine, partials, 1 << 20, 1 << 20), partials, 1 << 28)


def archive_now(shard: Shard) -> None:
    """Archives the tombstones of all sealed rows, in small pages."""
    with patch.object(tombstone_runs, "PAGE_TOMBSTONES", 7):
        shard.compaction.archive(shard.view.positions)


def merge_now(shard: Shard) -> bool:
    """Runs the next merge in this process; False if none is due.

    Tombstones are archived before, during or not at all, so that every model meets each case.
    Even a few dead rows get a segment of their own.
    """
    turn = len(shard.view.tombstones) % 3
    if turn == 1:
        archive_now(shard)
    with patch.object(merge_choice, "_SPLIT_SHARE", 1 << 14):
        plan = shard.compaction.begin()
    if turn == 2:
        archive_now(shard)
    if plan is None:
        return False
    shard.compaction.merge(plan, lambda function, *args, **kwargs: function(*args, **kwargs), 2)
    shard.compaction.end(plan)
    return True


@cache
def shared_storage() -> ObjectStorage:
    """Object storage with a tiny cache. Objects are named by content, so all tests can share it."""
    folder = Path(tempfile.mkdtemp(prefix="alder-objects-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    storage = ObjectStorage.at(str(folder), folder, 60.0)
    storage.cache.limit_to(1 << 16)
    return storage


def offload_now(shard: Shard, count: int | None = None) -> None:
    """Moves all local segments, or the first ``count``, to the shard's object storage."""
    for one in shard.offloading.candidates(0)[:count]:
        store = BackupStore(shard.offloading.replica.segments.storage.requests.url)
        with tempfile.TemporaryFile() as file:

            def upload(location, _, store=store, file=file):
                return nullcontext(store.objects.put(f"segments/{location.name}", mapped(file)))

            assert shard.offloading.offload(one.entry.segment, file, upload)
