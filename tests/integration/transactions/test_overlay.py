"""Queries with staged records give the results that they give once these records are in the log.

Each test has two equal tables. Records are staged for ``t``, and really appended to ``r``.
"""

import itertools
import json
import random
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from math import inf
from unittest.mock import patch

import numpy as np
import pyarrow as pa
import pytest
from event_loops import on_a_loop
from log_scenario import stream
from small_server import SETTINGS, Server, patiently, running

from aggregator.execution.log_snapshot import SNAPSHOT, LogSnapshot
from aggregator.gather import change_delivery
from aggregator.gather.own_changes import OWN_CHANGES
from alder.catalog.model import Collection
from alder.conversion import log_records
from alder.conversion.arrow_ipc import to_bytes
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, log_pb2
from alder_common.records.row_deletions import RowDeletion, encode_truncation
from leaf.shard import overlay
from leaf.shard.shard import Shard

PATIENT = replace(SETTINGS, leaf=replace(SETTINGS.leaf, follow_wait_s=2.0, catch_up_wait_s=5.0))
KINDS = {
    "plain": "",
    "sharded": "shard_by = 'g'",
    "key": "key = 'k'",
    "partitions": "key = 'k', partitions = 3",
    "version": "key = 'k', version = 'v'",
    "merge": "key = 'k', merge = true",
    "merge-version": "key = 'k', version = 'v', merge = true",
    "retain": "key = 'k', retain = '1d'",
}
QUERIES = [
    "SELECT * FROM {t} ORDER BY n",
    "SELECT count(*), sum(n), min(k), max(n) FROM {t}",
    "SELECT g, count(*), sum(n) FROM {t} GROUP BY g ORDER BY g",
    "SELECT g, count(*) AS c FROM {t} GROUP BY g ORDER BY c DESC, g LIMIT 2",
    "SELECT count(DISTINCT k), count(DISTINCT g) FROM {t}",
    "SELECT count(DISTINCT s) FROM {t}",
    "SELECT n, s FROM {t} WHERE k = 7 ORDER BY n",
    "SELECT n FROM {t} WHERE g = 'b' ORDER BY n DESC LIMIT 5",
    "SELECT n FROM {t} WHERE match(s, 'red') ORDER BY n",
    "SELECT n, _doc FROM {t} WHERE k < 5 ORDER BY n",
    "SELECT n FROM {t} WHERE s > 5 ORDER BY n",
    "SELECT a.g, count(*) FROM {t} a JOIN {t} b USING (g) WHERE b.k < 9 GROUP BY 1 ORDER BY 1",
    "SELECT sum(a.n + b.n) FROM {t} a JOIN {t} b USING (k)",
    "SELECT * FROM {t}_groups ORDER BY g",
    "SELECT n, extra FROM {t} WHERE extra IS NOT NULL ORDER BY n",
]


@dataclass
class Staged:
    """Implements ``StagedRecords``."""

    versions: list[str] = field(default_factory=list)
    records: list[bytes] = field(default_factory=list)
    batches_read: int = 0

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self.records))

    def batches(self, first: int = 0) -> Iterator[bytes]:
        for batch in self.records[first:]:
            self.batches_read += 1
            yield batch

    def add(self, batch: bytes) -> None:
        self.records.append(batch)
        self.versions.append(secrets.token_hex(8))

    def roll_back(self, count: int) -> None:
        del self.records[count:], self.versions[count:]


@dataclass
class Twins:
    server: Server
    staged: Staged = field(default_factory=Staged)

    async def create(self, options: str, shards: int = 3) -> None:
        for name in "tr":
            all_options = ", ".join(filter(None, [options, f"shards = {shards}"]))
            await self.server.rows(f"CREATE TABLE {name} WITH ({all_options})")
            truncations = "version" in options
            request = catalog_pb2.AllowDeletionsRequest(collection=name, truncations=truncations)
            await self.server.parts.controller.allow_deletions(request)

    def collection(self, name: str) -> Collection:
        return self.server.parts.controller.snapshot.collections[name]

    @contextmanager
    def in_transaction(self) -> Iterator[None]:
        with OWN_CHANGES.set({self.collection("t").collection_id: self.staged}):
            yield

    async def append(self, name: str, batch: bytes, partition: int = 0) -> None:
        request = log_pb2.AppendRequest(topic=name, partition=partition, records=batch)
        [end] = (await self.server.parts.log.append(stream(request))).token.positions

        async def is_indexed() -> bool:
            [read] = (await self.server.rows(f"SELECT count(*) FROM {name}"))[1].collections
            return end in read.positions.positions

        await patiently(is_indexed)

    async def commit(self, batch: bytes, partition: int = 0) -> None:
        """What another transaction writes to both tables."""
        for name in "tr":
            await self.append(name, batch, partition)

    async def write(self, batch: bytes) -> None:
        self.staged.add(batch)
        await self.append("r", batch)

    async def delete(self, condition: str) -> None:
        sql = "SELECT _source, _partition, list(_offset) FROM {} WHERE {} GROUP BY ALL"
        for *key, offsets in await self.own(sql.format("t", condition)):
            self.staged.add(deletion(key, offsets))
        for *key, offsets in await self.plain(sql.format("r", condition)):
            await self.append("r", deletion(key, offsets))

    async def plain(self, sql: str) -> list:
        return (await self.server.rows(sql))[0]

    async def own(self, sql: str) -> list:
        with self.in_transaction():
            rows, trailer = await self.server.rows(sql)
        assert "uncommitted" not in str(trailer.collections)
        return rows

    async def outcomes(self, name: str) -> list:
        results: list = []
        for sql in QUERIES:
            try:
                results.append(await self.plain(sql.format(t=name)))
            except AlderError as error:
                results.append(error.reason)
        return results


def documents(*rows: dict) -> bytes:
    return log_records.encode([json.dumps(row).encode() for row in rows])


def deletion(key: list, offsets: list[int]) -> bytes:
    return log_records.encode([RowDeletion(tuple(key), np.sort(offsets)).encode()])


def key_deletions(*keys: int) -> bytes:
    columns = {"value": [b""] * len(keys), "key": [str(key).encode() for key in keys]}
    return to_bytes(pa.table(columns))


class Rows:
    """Makes random documents, each with its own number ``n``."""

    def __init__(self, rng: random.Random) -> None:
        self._rng, self._numbers = rng, itertools.count()

    def batch(self, count: int, keys: range, may_be_odd: bool = False) -> bytes:
        rng, rows = self._rng, []
        for number in itertools.islice(self._numbers, count):
            row = {
                "k": rng.choice(keys),
                "n": number,
                "v": rng.randrange(4),
                "g": rng.choice("abc"),
            }
            if not may_be_odd or rng.random() < 0.7:
                row["s"] = " ".join(rng.sample(["red", "green", "blue", "tall", "wide"], 2))
            if may_be_odd and rng.random() < 0.15:
                row[rng.choice(["extra", "s", "more"])] = rng.choice([1, "7", 2.5, None, [1]])
            rows.append(row)
        return documents(*rows)


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("kind", KINDS)
@on_a_loop
async def test_random_changes_read_as_after_their_commit(tmp_path, kind, seed):
    rng, options = random.Random(f"{kind} {seed}"), KINDS[kind]
    async with running(tmp_path, 1 + seed % 2, PATIENT) as server:
        twins, rows, own_keys = Twins(server), Rows(rng), range(60)
        await twins.create(options, rng.choice([1, 3]))
        for number in range(5):
            await twins.commit(
                rows.batch(90, range(150)), number % 3 if kind == "partitions" else 0
            )
        for name in "tr":
            await server.rows(
                f"CREATE MATERIALIZED VIEW {name}_groups AS "
                f"SELECT g, count(*) AS c, sum(n) AS total FROM {name} GROUP BY g"
            )
        committed, is_truncated = await twins.outcomes("t"), False
        assert sum(isinstance(result, Reason) for result in committed) <= 2, committed
        for _ in range(10):
            match rng.choice(
                ["write"] * 3 + ["delete"] * 2 + ["keys", "undo", "other", "truncate"]
            ):
                case "delete":
                    await twins.delete(f"n % 7 = {rng.randrange(7)} AND k < 60")
                case "keys" if "key" in options:
                    await twins.write(key_deletions(*rng.sample(own_keys, 8)))
                case "undo":
                    count = len(twins.staged.versions)
                    twins.staged.add(rows.batch(20, own_keys, may_be_odd=True))
                    twins.staged.add(documents({"k": 1, "v": 9, "undone": "2020-01-01"}))
                    assert await twins.own("SELECT count(undone) FROM t") == [(1,)]
                    twins.staged.roll_back(count)
                case "other" if not is_truncated:
                    await twins.commit(rows.batch(70, range(60, 200)))
                    committed = None
                case "truncate" if "version" in options:
                    await twins.write(log_records.encode([encode_truncation(5)]))
                    await twins.write(rows.batch(15, own_keys))
                    is_truncated = True
                case _:
                    await twins.write(rows.batch(rng.choice([1, 3, 40]), own_keys, may_be_odd=True))
            if rng.random() < 0.2:
                for leaf in server.parts.leaves.values():
                    leaf.own_changes.expire(inf)
            committed = committed or await twins.outcomes("t")
            with twins.in_transaction():
                seen = await twins.outcomes("t")
            for sql, own, real in zip(QUERIES, seen, await twins.outcomes("r"), strict=True):
                assert own == real, sql
            assert await twins.outcomes("t") == committed


@on_a_loop
async def test_own_rows_have_their_location_and_the_past_lacks_them(tmp_path):
    async with running(tmp_path, 1, PATIENT) as server:
        twins = Twins(server)
        await twins.create("partitions = 1")
        twins.staged.add(documents({"n": 1}))
        assert await twins.own("FROM t") == [(1,)]  # The shards have no partition yet.
        await twins.commit(documents({"n": 0}))
        twins.staged.add(documents({"n": 2}, {"n": 3, "empty": None}))
        assert await twins.own("SELECT n, _source, _partition, _offset, _id FROM t ORDER BY n") == [
            (0, "log", 0, 0, "log/0/0"),
            *((n + 1, "uncommitted", 0, n, f"uncommitted/0/{n}") for n in range(3)),
        ]
        assert await twins.own("FROM t WHERE _id = 'uncommitted/0/1'") == [(2, None)]
        past = "t AS OF POSITION 'log/0:1'"
        assert await twins.own(f"SELECT (SELECT count(*) FROM {past}), count(*) FROM t") == [(1, 4)]
        assert await twins.plain("FROM t") == [(0,)]


@on_a_loop
async def test_a_transformation_applies_to_own_rows(tmp_path):
    async with running(tmp_path, 1, PATIENT) as server:
        twins = Twins(server)
        sql = "SELECT unnest(range((_doc->>''n'')::INT)) AS part FROM _input"
        await twins.create(f"transform = '{sql}'")
        await twins.commit(documents({"n": 2}))
        await twins.write(documents({"n": 3}, {"n": 0}, {"n": 1}))
        assert await twins.own("FROM t ORDER BY 1") == await twins.plain("FROM r ORDER BY 1")
        assert await twins.own("SELECT count(*) FROM t") == [(6,)]


@on_a_loop
async def test_change_events_build_on_committed_ones(tmp_path):
    def event(op, lsn, **after):
        return {"op": op, "before": None, "after": after or None, "source": {"lsn": lsn}}

    async with running(tmp_path, 1, PATIENT) as server:
        twins, unsent = Twins(server), "__debezium_unavailable_value"
        await twins.create("key = 'k', envelope = 'debezium', version = 'source.lsn'")
        await twins.commit(documents(event("t", 5), event("c", 6, k=1, a="large", b=1)))
        await twins.write(documents(event("u", 7, k=1, a=unsent, b=2), event("c", 4, k=2, b=3)))
        assert await twins.own("FROM t") == await twins.plain("FROM r") == [(1, "large", 2)]
        twins.staged.add(documents(event("t", 8)))
        with pytest.raises(AlderError, match="uncommitted truncate event of a database"):
            await twins.own("FROM t")


@on_a_loop
async def test_own_rows_advance_the_clock_of_retention(tmp_path):
    async with running(tmp_path, 1, PATIENT) as server:
        twins = Twins(server)
        await twins.create("time = 'at', retain = '1d'", shards=1)
        await twins.write(documents({"n": 1, "at": "2001-01-01"}, {"n": 2, "at": "2999-01-01"}))
        assert await twins.own("SELECT n FROM t") == await twins.plain("SELECT n FROM r") == [(2,)]


@pytest.mark.parametrize("kind", ["key", "version", "merge"])
@on_a_loop
async def test_a_key_with_a_newer_row_than_the_cut(tmp_path, kind):
    async with running(tmp_path, 1, PATIENT) as server:
        twins, sql = Twins(server), "SELECT k, a, b FROM t ORDER BY k"
        await twins.create(KINDS[kind])
        await twins.commit(documents({"k": 1, "v": 1, "a": "old", "b": "old"}))
        snapshot = LogSnapshot()
        with SNAPSHOT.set(snapshot):
            assert await twins.own(sql) == [(1, "old", "old")]
        for version in (5, 6):
            await twins.commit(documents({"k": 1, "v": version, "a": "new", "b": "new"}))
        twins.staged.add(documents({"k": 1, "v": 2, "a": "own"}))
        with SNAPSHOT.set(snapshot):
            if kind == "merge":
                with pytest.raises(AlderError) as refused:
                    await twins.own(sql)
                assert refused.value.reason is Reason.CONFLICT
            else:
                assert await twins.own(sql) == [(1, "own", None)]
        newest = {"key": ("own", None), "version": ("new", "new"), "merge": ("own", "new")}
        assert await twins.own(sql) == [(1, *newest[kind])]
        await twins.commit(documents({"k": 1, "v": 7, "a": "last", "b": "last"}))
        newest |= {"version": ("last", "last"), "merge": ("own", "last")}
        assert await twins.own(sql) == [(1, *newest[kind])]


@on_a_loop
async def test_a_statement_with_its_own_cut_is_repeated_if_a_patched_key_changes(tmp_path):
    async with running(tmp_path, 1, PATIENT) as server:
        twins, [leaf] = Twins(server), server.parts.leaves.values()
        await twins.create(KINDS["merge"], shards=1)
        twins.staged.add(documents({"k": 1, "a": "own", "b": "own"}))
        twins.staged.add(documents({"k": 2, "a": "own"}))
        answer, late_writes = leaf.answer, ["first", "second"]

        async def answer_late(request, *others):
            if request.HasField("own_changes") and late_writes:
                leaf.own_changes.expire(inf)
                with OWN_CHANGES.set({}):
                    await twins.commit(documents({"k": 2, "b": late_writes.pop(0)}))
            return await answer(request, *others)

        with patch.object(leaf, "answer", answer_late):
            assert await twins.own("SELECT a, b FROM t WHERE k = 2") == [("own", "second")]


@on_a_loop
async def test_each_small_write_is_decoded_and_applied_once(tmp_path):
    async with running(tmp_path, 2, PATIENT) as server:
        twins, applied, looked_up = Twins(server), [], []
        await twins.create(KINDS["key"], shards=4)
        await twins.commit(documents(*({"k": k, "n": 0} for k in range(300))))
        write_set_of, key_entries = overlay.write_set_of, Shard.key_entries

        def counted_write_set(view, record, header, rows, *others):
            applied.append(len(rows.places))
            return write_set_of(view, record, header, rows, *others)

        def counted_lookup(shard, keys):
            looked_up.extend(keys)
            return key_entries(shard, keys)

        with (
            patch.object(overlay, "write_set_of", counted_write_set),
            patch.object(Shard, "key_entries", counted_lookup),
        ):
            for k in range(50):
                twins.staged.add(documents({"k": k, "n": 1}))
                assert await twins.own("SELECT count(*), sum(n) FROM t") == [(300, k + 1)]
                twins.staged.add(documents({"k": k, "n": 7}, {"k": 300, "n": 7}))
                assert await twins.own("SELECT count(*), sum(n) FROM t") == [(301, k + 14)]
                twins.staged.roll_back(k + 1)
        assert (twins.staged.batches_read, sum(applied), len(looked_up)) == (100, 150, 100)


@on_a_loop
async def test_changes_arrive_in_pieces_and_have_limits(tmp_path):
    settings = replace(PATIENT, leaf=replace(PATIENT.leaf, scan_bytes_max=4 << 20))
    async with running(tmp_path, 1, settings) as server:
        twins, [leaf] = Twins(server), server.parts.leaves.values()
        await twins.create(KINDS["key"])
        for k in range(0, 1_000, 100):
            twins.staged.add(documents(*({"k": k + n} for n in range(100))))
        with patch.object(change_delivery, "PIECE_BYTES", 5_000):
            assert await twins.own("SELECT count(*), sum(k) FROM t") == [(1_000, 499_500)]
        assert leaf.own_changes.size_bytes > 0
        twins.staged.add(documents(*({"k": k, "s": "x" * 100} for k in range(30_000))))
        with pytest.raises(AlderError, match="4 MiB of memory on a leaf; commit first"):
            await twins.own("FROM t")
        assert leaf.own_changes.size_bytes <= 4 << 20
        read_before = twins.staged.batches_read
        with (
            patch.object(change_delivery, "READ_BYTES_MAX", 1 << 20),
            pytest.raises(AlderError, match="the limit is 1 MiB; commit first") as refused,
        ):
            await twins.own("FROM t")
        assert (refused.value.reason, twins.staged.batches_read) == (Reason.LIMIT, read_before)
        twins.staged.roll_back(3)
        assert await twins.own("SELECT count(*) FROM t") == [(300,)]
        leaf.own_changes.expire(inf)
        assert leaf.own_changes.size_bytes == 0
