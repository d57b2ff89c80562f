"""Costs that must not grow with a shard's history: its segments, and its replaced rows."""

import shutil
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import numpy as np
import psutil
import pyarrow as pa
from numpy.typing import NDArray

from alder.conversion.arrow_ipc import to_bytes
from bench import figures
from bench.harness.alder import SEAL_ROWS, Alder, await_settled
from bench.harness.old_segments import add_old_segments
from bench.harness.versions import OURS, labelled, versions
from bench.report import Row, at_most
from bench.world import COLLECTION, World
from leaf.following.followed_shards import FollowedShards
from leaf.following.linked_segments import LinkedSegments
from leaf.following.updates import Published, SnapshotVersion, UpdateRequest, update_for
from leaf.rows.push_acceptance import PushHeader
from leaf.segment.builder import seal
from leaf.segment.page_cache import PageCache
from leaf.settings import LeafSettings
from leaf.shard.shard import Shard

Numbers = NDArray[np.int64]

APPEND_S_MAX: Final = 900
SETTLED_S: Final = 15.0
"""A shard merges and archives for the last time when it has been idle for ten seconds."""
RUNS: Final = 101
SEALS: Final = 48
VERSIONS: Final = 15
_NEWEST_SHARE: Final = 100
_ON_NEWEST: Final = {
    "groups of the newest 1 %": f"SELECT commit.collection, count(*) FROM {COLLECTION} "
    "WHERE time_us >= $1 GROUP BY 1 ORDER BY 2 DESC, 1",
    "the newest 20": f"SELECT time_us, did FROM {COLLECTION} WHERE time_us <> $1 "
    "ORDER BY time_us DESC LIMIT 20",
}
_ON_KEYS: Final = {
    "a lookup by key": "SELECT id, amount FROM {} WHERE id = $1",
    "a count": "SELECT count(*) FROM {} WHERE amount < $1 % 1000",
    "groups": "SELECT kind, count(*), sum(amount) FROM {} WHERE id <> $1 GROUP BY 1 ORDER BY 1",
    "the top 10": "SELECT id FROM {} WHERE id <> $1 ORDER BY amount DESC, id LIMIT 10",
}


def many_segments(world: World) -> Row:
    """Memory, start-up, queries on the newest rows and seals, with few and with many segments."""
    most = world.options.segments
    row = Row("many-segments", f"a shard of JSONBench events with up to {most:,} segments")
    world.release_all()
    folder = world.scratch / "segments"
    with _stopping(world.new_alder(folder / "1")) as first:
        first.load_file(world.file, world.options.events, COLLECTION)
    counts = 1, max(1, most // 1000), most // 10, most
    for count in counts[1:]:
        shutil.copytree(folder / "1", folder / f"more-{count}", dirs_exist_ok=True)
        add_old_segments(_replica(folder / f"more-{count}"), count)
    with ExitStack() as running:
        places = {1: folder / "1", **{one: folder / f"more-{one}" for one in counts[2:]}}
        servers = {
            count: running.enter_context(_stopping(world.new_alder(path)))
            for count, path in places.items()
        }
        _compare_starts(row, servers[1], servers[most], most, world.options.cold_runs)
        _compare_newest(row, servers)
    few, many = _seals_ms([_replica(folder / f"more-{count}") for count in counts[1:3]])
    verdict = at_most("<= 1.5 x", many, few, 1.5)
    what = f"a seal, for a query process with {counts[2]:,} segments"
    row.compare(what, "ms", many, {f"{counts[1]:,} segments": few}, [verdict])
    row.notes.append("one segment is real; the others have only its metadata, with earlier times")
    row.notes.append(f"a seal: the mean CPU time of the updates of {SEALS} seals, in one process")
    shutil.rmtree(folder)
    return row


@contextmanager
def _stopping(alder: Alder) -> Iterator[Alder]:
    try:
        yield alder
    finally:
        alder.stop()


def _replica(folder: Path) -> Path:
    return next(folder.glob(f"alder/leaf-*/*-{COLLECTION}/*/CURRENT")).parent


def _compare_starts(row: Row, one: Alder, many: Alder, count: int, runs: int) -> None:
    added_s = figures.median([_start_s(many) - _start_s(one) for _ in range(runs)])
    row.compare("added start-up", "s", added_s, verdicts=[at_most("<= 5 s", added_s, 5.0, 1.0)])
    pairs = zip(_largest_rss(many), _largest_rss(one), strict=True)
    each = max(more - less for more, less in pairs) / count / 1e3
    verdict = at_most("<= 20 KB", each, 20.0, 1.0)
    row.compare("memory for each segment, in one process", "KB", each, verdicts=[verdict])


def _start_s(alder: Alder) -> float:
    """Restarts a server. Returns the time from its start to its first result."""
    sql = f"SELECT max(time_us) FROM (FROM {COLLECTION} ORDER BY time_us DESC LIMIT 1)"
    started_s = alder.restart()
    with alder.connection(memoised=False) as fresh:
        return started_s + figures.timed_s(lambda: fresh.execute(sql).fetchall())[0]


def _largest_rss(alder: Alder) -> list[int]:
    """The memory of the two largest processes: the writer and a query process."""
    children = psutil.Process(alder.pid).children(recursive=True)
    return sorted(child.memory_info().rss for child in children)[-2:]


def _compare_newest(row: Row, servers: Mapping[int, Alder]) -> None:
    sql = f"SELECT min(time_us), max(time_us) FROM {COLLECTION}"
    [(low, high)] = servers[1].plain.execute(sql).fetchall()
    values = [high - (high - low) // _NEWEST_SHARE - number for number in range(RUNS)]
    for what, sql in _ON_NEWEST.items():
        systems = {str(n): partial(_fetch, one, sql) for n, one in servers.items()}
        ms = _medians_ms(row, what, systems, values)
        for count in list(systems)[1:]:
            is_target = count == list(systems)[1]
            verdicts = [at_most("<= 1.3 x", ms[count], ms["1"], 1.3)] if is_target else []
            name = f"{what}, with {int(count):,} segments"
            row.compare(name, "ms", ms[count], {"1 segment": ms["1"]}, verdicts)


def _fetch(alder: Alder, sql: str, value: int) -> list[Any]:
    return alder.plain.execute(sql, [value]).fetchall()


def _medians_ms(
    row: Row, what: str, systems: Mapping[str, Callable[[int], list[Any]]], values: Sequence[int]
) -> dict[str, float]:
    """Runs a statement with each value on all systems in turn, and compares their results."""
    runs = figures.interleaved(systems, values, float("inf"), warm_up=True)
    expected = next(iter(runs.values())).results
    for name, run in runs.items():
        if run.results != expected:
            row.differ(name, what, run.results, expected)
    return {name: figures.median(run.samples_s) * 1e3 for name, run in runs.items()}


def _seals_ms(replicas: Sequence[Path]) -> list[float]:
    """The CPU time that a query process needs to follow a seal, for each replica."""
    with ExitStack() as opened:
        each = [opened.enter_context(closing(_followed_seals(path))) for path in replicas]
        return [float(np.mean(own)) * 1e3 for own in zip(*zip(*each, strict=True), strict=True)]


def _followed_seals(replica: Path) -> Generator[float, None, None]:
    collection = int(replica.parent.name.partition("-")[0])
    shards, sent = FollowedShards(LinkedSegments("q", PageCache(1 << 28))), SnapshotVersion()
    with closing(Shard(replica, collection, False, LeafSettings(), PageCache(1 << 28))) as shard:
        for number in range(-1, SEALS):
            _seal_rows(shard, collection)
            before, sent = sent, SnapshotVersion(number + 2, 1, {(1, 0): Published.of(shard)})
            update = update_for(UpdateRequest(before.version), before, sent)
            begun_s = time.process_time()
            shards.take(update)
            # The next query needs the summaries of the new segment.
            view = shards.all()[1, 0].view
            view.segments.bounds("int:time_us")
            view.segments.may_have(view.segments[-1].last_row_ids)
            if number > 0:
                yield time.process_time() - begun_s


def _seal_rows(shard: Shard, collection: int) -> None:
    begin = shard.view.positions["bench", 0]
    offsets = np.arange(begin, begin + LeafSettings().seal_rows_min)
    times = pa.array(offsets, pa.timestamp("us", "UTC"))
    rows = pa.table(
        {"_offset": offsets, "_time": times, "_log_time": times, "_doc": ["{}"] * len(offsets)}
    )
    push = PushHeader(collection, 1, "bench", 0, "bench", begin, begin + len(offsets))
    shard.apply(push, 1, to_bytes(rows), b"", False)
    if plan := shard.sealing.begin():
        shard.sealing.publish(plan, seal([chunk.table for chunk in plan.tail]))


def replaced_rows(world: World) -> Row:
    """Queries over keys that were written many times, and over the same rows written once."""
    keys = world.options.replaced_keys
    row = Row("replaced-rows", f"{keys:,} keys that were written {VERSIONS} times")
    chance = np.random.default_rng(1)
    rounds = np.concatenate([chance.permutation(keys) for _ in range(VERSIONS)])
    values = chance.integers(keys, size=RUNS).tolist()
    with versions(world) as servers:
        for version, alder in servers.items():
            for order, ids in (("in rounds", rounds), ("at random", chance.permutation(rounds))):
                often, once = (f"{name}_{order.split()[1]}" for name in ("often", "once"))
                last = np.sort(len(ids) - 1 - np.unique(ids[::-1], return_index=True)[1])
                _write(alder, often, ids, np.arange(len(ids)))
                _write(alder, once, ids[last], last)
                for what, sql in _ON_KEYS.items():
                    systems = {n: partial(_fetch, alder, sql.format(n)) for n in (often, once)}
                    ms = _medians_ms(row, what, systems, values)
                    verdicts = [at_most("<= 1.5 x", ms[often], ms[once], 1.5)]
                    name, peers = labelled(version, f"{order}: {what}"), {"written once": ms[once]}
                    row.compare(name, "ms", ms[often], peers, verdicts if version == OURS else [])
    row.notes.append("default settings, so the history is kept; a new value for each run")
    return row


def _write(alder: Alder, collection: str, ids: Numbers, numbers: Numbers) -> None:
    alder.plain.create_collection(collection, key_path="id")
    documents = (
        b'{"id":%d,"kind":"kind-%d","amount":%d}' % (key, number % 7, number * 7919 % 1000)
        for key, number in zip(ids.tolist(), numbers.tolist(), strict=True)
    )
    token = alder.plain.append(collection, documents, timeout_s=APPEND_S_MAX)
    alder.plain.execute(f"SELECT count(*) FROM {collection}", min_positions=token).fetchall()
    await_settled(alder.plain, collection, SEAL_ROWS, SETTLED_S)
