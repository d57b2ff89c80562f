"""Runs the steps on a replica of an earlier release, in place, before its leaf opens it.

The first write records the replica's baseline, and marks it with today's format, which earlier
releases refuse. Each step then ends with a write of its number. A leaf opens only a replica that
has the last number, so it never serves, copies or backs up one that is half migrated.
"""

import logging
from contextlib import closing
from pathlib import Path
from typing import Final

from alder.catalog.model import RULES_NEWEST, Collection
from alder.v1.upgrade_pb2 import ReplicaBaseline
from alder_common.interfaces.tiers import MakeDocumentColumns
from alder_common.logs.repeats import ALWAYS
from alder_common.store.rocksdb import Store, prefix_end
from leaf.format import keyspace
from leaf.remote.reading import ObjectStorage
from leaf.segment.page_cache import PageCache
from leaf.shard.recovery import recover
from upgrade.obstacles import replica_obstacle
from upgrade.steps import Step, steps_after
from upgrade.stored_replica import PROGRESS_PREFIX, StoredReplica

logger = logging.getLogger(__name__)
CACHE_BYTES: Final = 32 << 20
_LAST_UNMARKED_RULES: Final = 8
"""Replicas with rules up to these don't store their version. Their collection's baseline has it."""


def upgrade_replica(
    path: Path,
    collection: Collection,
    storage: ObjectStorage | None,
    documents: MakeDocumentColumns,
) -> None:
    """Takes a closed replica to today's rules. Raises AlderError, and may then be called again."""
    name = f"shard {path.name} of {collection.name}"
    with closing(Store(path, keyspace.FAMILIES)) as store:

        def load() -> StoredReplica:
            state = recover(store, name, PageCache(CACHE_BYTES), storage)
            view = state.view(collection.settings, state.acceptance(collection.collection_id))
            return StoredReplica(name, collection, store, state, view, documents)

        replica = load()
        rules = replica.state.rules
        if rules is None:
            rules = collection.baseline.rules if collection.baseline else _LAST_UNMARKED_RULES
            rules = min(rules, _LAST_UNMARKED_RULES)
        steps = steps_after(rules, name)
        baseline = replica.state.baseline
        if collection.baseline:
            logger.info("upgrading %s from rules %d", name, rules, extra=ALWAYS)
            baseline = _baseline(replica, rules, steps)
        _commit(store, rules, {keyspace.BASELINE_KEY: baseline.SerializeToString()})
        for step in steps:
            if step.migrate_replica:
                step.migrate_replica(load())
                _commit(store, step.rules, {})
        _commit(store, RULES_NEWEST, {})


def _baseline(replica: StoredReplica, rules: int, steps: list[Step]) -> ReplicaBaseline:
    """The replica's positions, and the faults of which it shows signs."""
    faults = set(replica.state.baseline.faults)
    for step in steps:
        faults.update(fault.description for fault in step.faults if fault.affects(replica))
    return ReplicaBaseline(
        positions=replica.view.positions.to_proto(),
        faults=sorted(faults),
        obstacle=replica.state.baseline.obstacle or replica_obstacle(replica, rules),
    )


def _commit(store: Store, rules: int, entries: dict[bytes, bytes]) -> None:
    """Durably notes the rules that a replica has reached, together with other metadata."""
    batch, version = store.batch(), b"%d" % rules
    # After a crash, the first commit is repeated, and must leave the running step's progress.
    if store.get(keyspace.META, keyspace.RULES_KEY) != version:
        batch.delete_range(keyspace.META, PROGRESS_PREFIX, prefix_end(PROGRESS_PREFIX) or b"")
    batch.put_all(keyspace.META, {**keyspace.encode_versions(), keyspace.RULES_KEY: version})
    batch.put_all(keyspace.META, entries)
    store.write(batch, sync=True)
