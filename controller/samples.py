"""Prometheus samples that describe the catalog."""

from collections.abc import Iterator

from alder.v1 import catalog_pb2
from alder_common.cluster.work_states import ALERT_STATES, alert_state, is_sink, sink_state
from alder_common.telemetry import metrics
from controller.changes import CatalogState


def catalog_samples(state: CatalogState) -> Iterator[metrics.Sample]:
    """Yields the catalog's metrics.

    The liveness metric is omitted for a drained leaf that has no replicas, because an operator may
    have stopped that leaf on purpose.
    """
    snapshot = state.snapshot
    yield metrics.REVISION.of(snapshot.revision)
    for name, collection in snapshot.collections.items():
        yield metrics.SHARDS.of(len(collection.shards), name)
        if not collection.topic:
            yield metrics.ERASURES.of(sum(not one.finished_us for one in collection.erasures), name)
            yield metrics.BACKUP_TIME.of(collection.backed_up_us / 1e6, name)
    yield from (metrics.ALERTS.of(0, label) for label in ALERT_STATES)
    yield from (
        metrics.ALERTS.of(1, alert_state(one)) for one in state.alerts.values() if not is_sink(one)
    )
    yield from (
        metrics.SINKS.of(1, sink_state(one)) for one in state.alerts.values() if is_sink(one)
    )
    yield metrics.NOTIFICATIONS.of(sum(len(one.pending) for one in state.alerts.values()))
    for job in state.jobs.values():
        yield metrics.JOBS.of(1, job.state.name.lower())
    owners = {leaf for one in snapshot.collections.values() for leaf in one.shards_by_leaf()}
    for node in snapshot.nodes.values():
        if not node.drained or node.node_id in owners:
            role = catalog_pb2.NodeRole.Name(node.role).removeprefix("NODE_ROLE_").lower()
            yield metrics.NODE_LIVE.of(node.live, node.node_id, role)
