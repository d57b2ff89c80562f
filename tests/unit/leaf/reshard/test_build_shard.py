"""A shard built by a split or merge equals one that was fed from the start (invariant I1)."""

import json
from dataclasses import replace
from datetime import date
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
from leaf_model import content, rows_bytes
from reshard_model import ALL, HIGH, LOW, STRIDE, Fed, Record, World
from shard_model import put

from alder.catalog.baseline import KeyForm
from alder.catalog.model import DEBEZIUM, Collection, CollectionSettings
from alder.catalog.positions import PositionVector
from alder.errors import AlderError, Reason
from alder_common.catalog.slots import slot_of_key
from alder_common.records.erasures import ERASED, ERASURE, RecordSet
from alder_common.records.row_deletions import MARKER, RowDeletion
from leaf.format import keyspace
from leaf.rows.push_acceptance import PushHeader
from leaf.segment import member_choice
from leaf.shard.quarantine import Page
from leaf.verify.range_digests import Floor

SECOND = 1_000_000
PARTITIONS = 3
ALWAYS_REPEATED = ("versions", "patches", "retained", "history")
"""The scenarios that are always repeated. To save time, the others run once with the first seed."""
KEYS = [f"key {n * n}" for n in range(12)]
LOW_KEY, HIGH_KEY = (next(k for k in KEYS if slot_of_key(k.encode()) in s) for s in (LOW, HIGH))
VALUES = [1, "1", 1.0, 2.5, True, None, 'é"\n', {"b": 1, "a": 2}, [1], 10**20, "2026-01-01"]
TWICE = "SELECT (_doc->>'k') || i AS k, _doc->'n' AS n FROM _input, unnest([1, 2]) AS t(i)"


def collection_of(key: str = "", shard_by: str = "", **kept: Any) -> Collection:
    return Collection("c", 1, key, "t", shard_by, settings=CollectionSettings(**kept))


KINDS = {
    "events": collection_of(),
    "shard by": collection_of(shard_by="by", cluster_by_paths=("k",)),
    "verbatim keys": replace(collection_of(shard_by="by"), key_form=KeyForm.VERBATIM),
    "keys": collection_of("k", deleted_path="gone", cluster_by_paths=("n",)),
    "versions": collection_of("k", version_path="n"),
    "patches": collection_of("k", merge=True),
    "patches with versions": collection_of("k", merge=True, version_path="n"),
    "changes": collection_of("k", envelope=DEBEZIUM),
    "truncated": collection_of("k", envelope=DEBEZIUM, version_path="after.n"),
    "transformed": collection_of(transform_sql=TWICE, ordinal_bits=8),
    "transformed keys": collection_of("k", transform_sql=TWICE, ordinal_bits=8),
    "retained": collection_of(retain_us=3 * SECOND, history_us=2 * SECOND),
    "history": collection_of("k", history_us=2 * SECOND),
}


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "seed" in metafunc.fixturenames:
        chosen, long = (metafunc.config.getoption(name) for name in ("--seed", "--long"))
        metafunc.parametrize("seed", range(20 if long else 1) if chosen is None else [chosen])


@pytest.fixture(autouse=True)
def stored_members(monkeypatch):
    monkeypatch.setattr(member_choice, "TEXT_BYTES_MIN", 0)


def some_record(chance: Random, collection: Collection, now_s: int) -> Record:
    key = chance.choice(KEYS)
    if chance.random() < 0.1:
        return now_s, "", "{broken"
    if chance.random() < 0.04:
        # The rows may be in another partition, which a shard reads earlier or later.
        offsets = np.unique(chance.choices(range(25 * (now_s - 99)), k=4)) * STRIDE
        return now_s, "", RowDeletion(("log", chance.randrange(PARTITIONS)), offsets).encode()
    if collection.keyed and chance.random() < 0.15:
        return now_s, key, ""
    document = {
        "k": key,
        "n": now_s + chance.randrange(4),
        "t": now_s - chance.choice([0, 0, 1, 9]),
        "by": chance.choice(VALUES),
        "items": [{"sku": key, "parts": [[now_s]]}] * (now_s % 3),
        "gone": chance.random() < 0.1,
        chance.choice("abc"): chance.choice([None, 7, "x" * 180, "__debezium_unavailable_value"]),
    }
    change = {"op": "u", "before": None, "after": document, "source": {}}
    if collection.settings.version_path == "after.n" and chance.random() < 0.05:
        change = {"op": "t", "after": {"n": now_s}}
    return now_s, "", json.dumps(change if collection.settings.envelope else document)


def stored(fed: Fed) -> dict[str, object]:
    """Everything that a shard stores, independent of its segments and stream numbers."""
    view = fed.shard.view
    named = view.streams.format_ids
    tables = [table for segment in view.segments for table in segment.tables()]
    rows = [
        (row_id, {name: v for name, v in row.items() if v is not None and name != "_birth"})
        for table in [*tables, *(chunk.table for chunk in view.tail)]
        for row_id, row in zip(named(table["_birth"].to_numpy()), table.to_pylist(), strict=True)
    ]
    tombstones = [
        one
        for b in view.tombstones.blocks()
        for one in zip(named(b.deleted), named(b.deleted_by), b.times, b.numbers, strict=True)
    ]
    return {
        "rows": sorted(rows),
        "tombstones": sorted(tombstones),
        "counters": replace(view.counters, block_next=0, tombstone_next=0),
    }


def assert_alike(made: Fed, expected: Fed, chance: Random) -> None:
    view, other = made.shard.view, expected.shard.view
    assert not made.shard.missing
    assert (view.positions, view.leader_epochs) == (other.positions, other.leader_epochs)
    assert view.schema.in_order() == other.schema.in_order()
    assert all(types <= view.schema.fields[path] for path, types in other.schema.fields.items())
    page = Page(1_000, 1_000)
    assert made.shard.quarantine.page(page) == expected.shard.quarantine.page(page)
    assert content(view) == content(other)
    if not view.log_time.step_us:
        assert stored(made) == stored(expected)
    elif not view.log_time.retain_us:
        cut = some_cut(chance, made, expected)
        assert content(view, cut) == content(other, cut)


def some_cut(chance: Random, *shards: Fed) -> PositionVector:
    """A random cut that is in the history of all the shards."""
    floors = [Floor.of(one.shard.view).positions for one in shards]
    ends = shards[0].shard.view.positions.offsets
    return PositionVector({k: chance.randint(max(f[k] for f in floors), ends[k]) for k in ends})


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_split_and_merged_shards_equal_shards_fed_from_the_start(
    tmp_path: Path, kind: str, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("leaf.reshard.parent.CHUNK_ENTRIES_MAX", 5)
    monkeypatch.setattr("leaf.reshard.writer.TOMBSTONES_PER_BLOCK", 50)
    chance, clock = Random(f"{kind} {seed}"), iter(range(100, 200))

    def go_on(*shards: Fed, lagging: bool = False) -> None:
        now_s = next(clock)
        for partition in range(PARTITIONS):
            world.append(partition, [some_record(chance, KINDS[kind], now_s) for _ in range(25)])
        for one in shards:
            world.feed(one, chance.sample(range(PARTITIONS), PARTITIONS - lagging))
            if chance.random() < 0.4:
                one.compact()

    with World(tmp_path, KINDS[kind]) as world:
        shards = [world.empty(LOW), world.empty(HIGH)]
        for _ in range(2 if seed or kind in ALWAYS_REPEATED else 1):
            go_on(*shards)
            go_on(*shards, lagging=True)
            merged = world.child(ALL, *shards)
            go_on(merged)
            middle = chance.randrange(1800, 2300)
            shards = [world.child(slots, merged) for slots in (ALL[:middle], ALL[middle:])]
            for cut in (None, some_cut(chance, merged)):
                halves = [row for one in shards for row in content(one.shard.view, cut)]
                assert sorted(halves) == content(merged.shard.view, cut)
        go_on(merged, *shards)
        for one in (merged, *shards):
            assert content(one.shard.view)
            assert_alike(one, world.from_start(one.slots), chance)


@pytest.mark.slow
@pytest.mark.parametrize("kind", [name for name in KINDS if name not in {"retained", "history"}])
def test_after_an_erasure_shards_equal_one_that_never_got_the_records(tmp_path, kind, seed):
    chance, collection = Random(f"{kind} {seed}"), KINDS[kind]
    keys, erased, log = chance.sample(KEYS, 4), [], []
    for step in range(4):
        for partition in range(PARTITIONS):
            records = [some_record(chance, collection, 100 + step) for _ in range(25)]
            rest = list(records)
            for at, (now_s, key, value) in enumerate(records if step < 2 else ()):
                if (
                    key in keys
                    or any(f'"{one}"' in str(value) for one in keys)
                    or (value == "{broken" and at % 2)
                ):
                    erased.append((("log", partition), np.array([25 * step + at]) * STRIDE))
                    rest[at] = now_s, "", ERASED
            if step == 2 and (partition == 0 or collection.keyed):
                records[0] = 102, "", ERASURE + RecordSet.of(erased).encode()
                rest[0] = 102, "", ERASED
            log.append((partition, records, rest))
    with World(tmp_path / "a", collection) as world, World(tmp_path / "b", collection) as other:
        whole, low, high = shards = [world.empty(slots) for slots in (ALL, LOW, HIGH)]
        for partition, records, rest in log:
            world.append(partition, records)
            other.append(partition, rest)
            for one in shards:
                world.feed(one, [number for number in world.log if chance.random() < 0.3])
                if chance.random() < 0.3:
                    one.compact()
        late = world.feed(world.empty(ALL), [2, 1, 0])
        untouched = {slots: other.from_start(slots) for slots in (ALL, LOW)}
        for one in (
            world.child(ALL, low, high),
            world.child(LOW, late),
            whole,
            late,
            world.from_start(ALL),
        ):
            expected, cut = untouched[one.slots], some_cut(chance, world.feed(one))
            assert content(one.shard.view, cut) == content(expected.shard.view, cut)
            for _ in one.shard.purging.steps(tuple):
                one.compact()
            assert stored(one) == stored(expected)
            assert (
                dict(one.shard.store.scan(keyspace.KEYS)).keys()
                == dict(expected.shard.store.scan(keyspace.KEYS)).keys()
            )


def put_at(now_s: int, key: str, **fields: object) -> Record:
    return now_s, "", json.dumps({"k": key, **fields})


def refusal(world: World, slots: range, *parents: Fed) -> AlderError:
    with pytest.raises(AlderError) as raised:
        world.child(slots, *parents)
    return raised.value


@pytest.mark.slow
def test_typed_values_keep_their_types_and_slots_across_zones(tmp_path: Path) -> None:
    numbers = range(9_000)
    days = [date(2026, 1, 1 + n % 28) for n in numbers]
    prices = [Decimal(n) / 100 if n > 8_500 else None for n in numbers]
    with World(tmp_path, collection_of(shard_by="day")) as world:
        world.append(0, pa.table({"day": days, "price": prices}))
        parent = world.from_start(ALL)
        parent.compact()
        assert_alike(world.child(LOW, parent), world.from_start(LOW), Random(0))


def test_a_deletion_before_its_row_survives_a_split(tmp_path: Path) -> None:
    with World(tmp_path, KINDS["events"]) as world:
        world.append(0, [put_at(1, key) for key in "abc"])
        values = (
            RowDeletion(("log", 0), np.array([0, 2 * STRIDE])).encode(),
            MARKER + b'["log",0,[1,0]]',
        )
        world.append(1, [(2, "", value) for value in values])
        world.feed(parent := world.empty(ALL), [1])
        halves = [world.child(slots, parent) for slots in (LOW, HIGH)]
        for one in (parent, *halves):
            world.feed(one)
        assert len(content(parent.shard.view)) == parent.shard.view.counters.quarantined == 1
        assert [row for one in halves for row in content(one.shard.view)] == content(
            parent.shard.view
        )


def test_a_merged_shard_starts_at_the_lower_positions_and_serves_from_the_higher_ones(
    tmp_path: Path,
) -> None:
    with World(tmp_path, KINDS["keys"]) as world:
        low = world.child(LOW, world.empty(ALL))
        world.append(0, [put_at(1, LOW_KEY), put_at(1, HIGH_KEY)])
        world.feed(low)
        for partition in (0, 1):
            world.append(partition, [put_at(2, HIGH_KEY)])
        merged = world.child(ALL, low, world.from_start(HIGH))
        assert str(merged.shard.view.positions) == f"log/0:{2 * STRIDE}, log/1:0"
        assert merged.shard.view.leader_epochs == {("log", 0): 0, ("log", 1): -1}
        assert set(merged.shard.identities.values()) == {"t"}
        assert merged.shard.missing
        assert_alike(world.feed(merged), world.from_start(ALL), Random(0))


def test_a_log_time_that_goes_back_after_a_split_does_not_reorder_versions(tmp_path: Path) -> None:
    with World(tmp_path, KINDS["keys"]) as world:
        world.append(0, [put_at(9, LOW_KEY)])
        world.append(1, [put_at(5, LOW_KEY)])
        child = world.child(LOW, world.from_start(ALL))
        world.append(0, [put_at(1, LOW_KEY)])
        assert_alike(world.feed(child), world.from_start(LOW), Random(0))


def test_expired_rows_stay_expired_in_a_child_without_new_rows(tmp_path: Path) -> None:
    with World(tmp_path, collection_of("k", retain_us=10 * SECOND)) as world:
        world.append(0, [put_at(1, LOW_KEY), put_at(50, HIGH_KEY, t=2), put_at(60, HIGH_KEY)])
        parent = world.from_start(ALL)
        low, high = (world.child(slots, parent).shard.view for slots in (LOW, HIGH))
        assert (low.rows_stored, content(low)) == (1, [])
        assert (low.counters.rows_late, high.counters.rows_late) == (0, 1)


def test_a_merge_refuses_cuts_of_which_a_parent_has_removed_rows(tmp_path: Path) -> None:
    with World(tmp_path, KINDS["history"]) as world:
        world.append(0, [put_at(99, LOW_KEY), *(put_at(n, HIGH_KEY) for n in range(20))])
        low, high = world.from_start(LOW), world.from_start(HIGH)
        high.compact()
        assert high.shard.view.rows_stored < 20
        merged = world.child(ALL, low, world.child(HIGH, high))
        assert Floor.of(merged.shard.view) == Floor.of(high.shard.view)


def test_a_parent_is_not_rolled_back_beyond_its_history(tmp_path: Path) -> None:
    with World(tmp_path, KINDS["history"]) as world:
        world.append(0, [put_at(0, HIGH_KEY)])
        low = world.from_start(LOW)
        world.append(0, [put_at(n, HIGH_KEY) for n in range(20)])
        error = refusal(world, ALL, low, world.from_start(HIGH))
        assert (error.reason, "be rolled back" in error.message) == (Reason.UNAVAILABLE, True)


def test_a_change_still_wins_over_a_snapshot_to_which_a_merge_rolls_back(tmp_path: Path) -> None:
    def change(op, lsn):
        after = {"k": HIGH_KEY, "t": 1, "by": op}
        return 1, "", json.dumps({"op": op, "after": after, "source": {"lsn": lsn}})

    with World(tmp_path, collection_of("k", envelope=DEBEZIUM, version_path="source.lsn")) as world:
        world.append(0, [change("r", 50)])
        low = world.from_start(LOW)
        world.append(0, [change("u", 42)])
        merged = world.feed(world.child(ALL, low, world.from_start(HIGH)))
        assert [json.loads(row[2])["by"] for row in content(merged.shard.view)] == ["u"]


def test_an_expired_document_is_not_mistaken_for_a_deleted_one(tmp_path: Path) -> None:
    with World(tmp_path, collection_of("k", merge=True, retain_us=10 * SECOND)) as world:
        other = next(k for k in KEYS if k != HIGH_KEY and slot_of_key(k.encode()) in HIGH)
        world.append(0, [put_at(1, HIGH_KEY, a=1), *(put_at(n, other) for n in (2, 3, 50, 60))])
        low, high = world.from_start(LOW), world.from_start(HIGH)
        high.compact()
        world.append(0, [put_at(60, HIGH_KEY, b=2)])
        assert "may have expired" in refusal(world, ALL, low, world.feed(high)).message
        merged = world.child(ALL, world.feed(low), high)
        assert json.loads(content(merged.shard.view)[-1][2]) == {"k": HIGH_KEY, "a": 1, "b": 2}


def test_dropped_records_stay_dropped_and_redriven_ones_are_not_applied_again(
    tmp_path: Path,
) -> None:
    deletion = PushHeader(1, 1, "log", 0, "t", 0, 1), 1, rows_bytes({0: None}, {0: LOW_KEY}), [0]
    with World(tmp_path, KINDS["keys"]) as world:
        world.append(0, [(1, "", "{")] * 30)
        parent = world.from_start(ALL)
        parent.shard.redrive(*deletion, b"", False)
        parent.shard.drop_quarantined([("log", 0, n * STRIDE) for n in range(1, 30, 2)])
        low, high = (world.child(slots, parent) for slots in (LOW, HIGH))
        assert "dropped or redriven" in refusal(world, ALL, low, world.empty(HIGH)).message
        merged = world.child(ALL, low, high)
        merged.shard.redrive(*deletion, b"", False)
        assert len(merged.shard.quarantine.page(Page(99, 9, dropped=True))) == 15
        assert_alike(merged, parent, Random(0))


def test_mismatched_checkpoints_are_rejected(tmp_path: Path) -> None:
    with World(tmp_path, KINDS["keys"]) as world:
        world.append(0, [put_at(1, LOW_KEY)])
        low, high = world.from_start(LOW), world.empty(HIGH)
        put(high.shard, {}, 0, 1, identity="another")
        assert refusal(world, ALL, low).reason is Reason.INVALID_ARGUMENT
        assert refusal(world, ALL, low, high).reason is Reason.IDENTITY_CHANGED
        assert "other slots" in refusal(world, HIGH[:9], Fed(HIGH, low.shard)).message
