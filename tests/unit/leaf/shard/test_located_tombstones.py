"""The writer finds the dead rows of the newest cut, and they are those that a query would find."""

import random
from dataclasses import replace

import pytest
import volume
from asked_shard import calls_of
from leaf_model import content
from shard_model import documents, merge_now, opened, put, seal_now

from alder.catalog.model import CollectionSettings
from leaf.following.view_changes import StoredName, change_between, changed
from leaf.query.shard_read import visibility_of
from leaf.rows.tombstones import Tombstones
from leaf.snapshot import visibility


def visible_rows(view):
    at = visibility_of(view, None)
    return [at.of(part).numbers().tolist() for part in (*view.segments, *view.tail)]


@pytest.mark.parametrize("cluster_by", [(), ("s",)])
@pytest.mark.parametrize("seed", range(volume.cases(8)))
def test_a_query_process_gets_the_dead_rows_ready(tmp_path, monkeypatch, seed, cluster_by):
    rng, ends, sent, followed = random.Random(seed), [0, 0], None, None
    searches = calls_of(monkeypatch, visibility.Visibility, "_recent_rows")
    settings = CollectionSettings(cluster_by_paths=cluster_by)
    with opened(tmp_path, keyed=True, kept=settings, merge_factor=2) as shard:
        for _ in range(60):
            step, partition = rng.random(), rng.randrange(2)
            if step < 0.7:
                rows = documents(begin := ends[partition], end := begin + rng.randrange(1, 30))
                rows = {offset: row if rng.random() < 0.9 else None for offset, row in rows.items()}
                keys = {offset: f"k{rng.randrange(200)}" for offset in rows}
                ends[partition] = put(shard, rows, begin, end, keys=keys, partition=partition)[1]
            elif step < 0.85:
                seal_now(shard)
            elif step < 0.93:
                merge_now(shard)
            else:
                shard.compaction.archive(shard.view.positions)
            if rng.random() < 0.5:
                continue
            view, tombstones = shard.view, shard.view.tombstones
            stored = {StoredName.of(one): one for one in (*view.segments, *tombstones.archive.runs)}
            sent, followed = view, changed(followed, change_between(sent, view), stored)
            unlocated = replace(view, tombstones=Tombstones(tombstones.recent, tombstones.archive))
            expected = visible_rows(unlocated)
            searches.clear()
            assert visible_rows(followed) == visible_rows(view) == expected
            assert not (searches and tombstones.recent)
            assert content(followed) == content(unlocated)
