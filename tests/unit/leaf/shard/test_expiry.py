"""Rows are dropped once no permitted query can see them, and no result reveals when.

A simple model defines the rows at each position vector, and which vectors are rejected. Replicas
that are fed, sealed, merged, purged and restarted at different times must match the model and each
other.
"""

import random
from pathlib import Path

import pytest
from lifecycle_model import SETTINGS, Model, Replica, content, rows_of
from shard_model import merge_now, seal_now

from alder.catalog.model import CollectionSettings
from leaf.shard import tombstone_changes
from leaf.shard.shard import Shard
from leaf.snapshot.selection import parts_of
from leaf.snapshot.view import ShardView

ROWS = 300


def floors(view: ShardView) -> dict[tuple[str, int], int]:
    return dict(
        zip(view.streams, view.streams.offsets_of(view.log_time.floor()).tolist(), strict=True)
    )


def rows_stored(shard: Shard) -> int:
    return sum(part.rows for part in parts_of(shard.view))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kept", "keyed"),
    [(SETTINGS[0], True), (SETTINGS[1], False), (SETTINGS[1], True), (SETTINGS[2], True)],
)
def test_replicas_match_the_model_whenever_rows_are_removed(
    tmp_path: Path, kept: CollectionSettings, keyed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tombstone_changes, "TOMBSTONES_PER_BLOCK", 7)
    chance = random.Random(f"{SETTINGS.index(kept)}{keyed}")
    model = Model(rows_of(chance, 2, ROWS, keyed), kept, keyed)
    replicas = [Replica(tmp_path / name, model, chance) for name in "ab"]
    refused = answered = 0
    for _ in range(60):
        for replica in replicas:
            if chance.random() < 0.7:
                replica.step()
        if chance.random() < 0.5:
            cut = tuple(
                chance.randrange(min(ends) + 1)
                if chance.random() < 0.2
                else max(0, min(ends) - chance.randrange(12))
                for ends in zip(*(replica.positions for replica in replicas), strict=True)
            )
            for replica in replicas:
                found = replica.ask(cut)
                refuses = model.refuses(tuple(replica.positions), cut)
                assert (found is None) == refuses, (replica.positions, cut)
                refused, answered = refused + refuses, answered + (not refuses)
                if found is not None:
                    assert found == model.answer(cut)
    for replica in replicas:
        while min(replica.positions) < ROWS:
            replica.push(60)
            replica.shard.compaction.purge()
        assert content(replica.shard.view) == model.answer((ROWS, ROWS))
    first, second = (replica.shard for replica in replicas)
    assert first.view.counters.digest == second.view.counters.digest
    assert first.view.counters.rows_late == second.view.counters.rows_late
    assert floors(first.view) == floors(second.view)
    assert min(refused, answered) >= 5, (refused, answered)
    for replica in replicas:
        seal_now(replica.shard)
        replica.shard.compaction.purge()
        while merge_now(replica.shard):
            replica.shard.compaction.purge()
        if keyed or kept.retain_us:
            assert rows_stored(replica.shard) < 0.8 * replica.shard.view.counters.rows_born
        assert content(replica.shard.view) == model.answer((ROWS, ROWS))
        replica.shard.close()
        replica.shard = replica.opened()
        assert content(replica.shard.view) == model.answer((ROWS, ROWS))
        replica.shard.close()
