"""Computes the catalog changes for heartbeats and for requests about nodes. Does no I/O."""

from collections.abc import Sequence
from dataclasses import replace

from alder.catalog.model import (
    Node,
    Snapshot,
)
from alder.common_errors import conflict, invalid, over_limit
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, cluster_pb2
from controller.changes import CatalogState, Change, PutCollection, PutNode, RemoveNode
from controller.collections.requests import TEXT_CHARACTERS_MAX


def announced(snapshot: Snapshot, node: Node, nodes_max: int) -> Sequence[Change]:
    """Returns the catalog change for a node's heartbeat, if the node is new or has changed.

    Raises AlderError(INVALID_ARGUMENT, LIMIT, CONFLICT, ALREADY_EXISTS).
    """
    if not node.node_id or not node.role:
        raise invalid("a node needs an id and a role")
    if max(map(len, (node.node_id, node.address, node.zone))) > TEXT_CHARACTERS_MAX:
        raise over_limit("the id, the address or the zone of the node is too long")
    known = snapshot.nodes.get(node.node_id)
    if known is None:
        if len(snapshot.nodes) >= nodes_max:
            raise over_limit(
                f"the catalog has {len(snapshot.nodes)} nodes, which is the limit; remove nodes "
                "that are no longer used"
            )
        return (PutNode(replace(node, drained=False)),)
    if holder := other_holder(snapshot, node):
        raise conflict(
            f"the process at {holder.address or 'the controller'} has the lease of {node.node_id}; "
            "if it has stopped, this one takes over when that lease ends"
        )
    collections = snapshot.collections.values()
    if node.role != known.role and any(node.node_id in one.shards_by_leaf() for one in collections):
        raise AlderError(
            Reason.ALREADY_EXISTS,
            f"{node.node_id} is a leaf with replicas; give each process its own node_id",
        )
    # The generation never decreases: leaves need it to recognise outdated copies of shards.
    node = replace(node, generation=max(node.generation, known.generation), drained=known.drained)
    return () if node == known else (PutNode(node),)


def other_holder(snapshot: Snapshot, node: Node) -> Node | None:
    """Returns the live node that has the id of ``node`` at another address, if there is one.

    A node in the controller's process has no address, and always gets its id.
    """
    known = snapshot.nodes.get(node.node_id)
    return known if known and known.live and node.address not in ("", known.address) else None


def changed(state: CatalogState, request: cluster_pb2.ChangeNodeRequest) -> Sequence[Change]:
    """Undrains or removes a node. Raises AlderError(INVALID_ARGUMENT, CONFLICT)."""
    name = request.node_id
    for job in state.jobs.values():
        leaves = {one.leaf for operation in job.operations for one in operation.replicas}
        in_the_way = (
            job.drained_leaves if request.change == cluster_pb2.NODE_CHANGE_UNDRAIN else leaves
        )
        if not job.has_ended and name in in_the_way:
            raise conflict(f"job {job.job_id} is working on {name}; wait for it or cancel it first")
    if request.change == cluster_pb2.NODE_CHANGE_UNDRAIN:
        return (PutNode(replace(found_leaf(state.snapshot, name), drained=False)),)
    if request.change != cluster_pb2.NODE_CHANGE_REMOVE:
        raise invalid(f"the request must say whether to undrain or remove {name}")
    return _removed(state.snapshot, name)


def _removed(snapshot: Snapshot, name: str) -> Sequence[Change]:
    if name not in snapshot.nodes:
        raise invalid(f"there is no node {name!r}; see `alder nodes`")
    changes: list[Change] = [RemoveNode(name)]
    for collection in snapshot.collections.values():
        if any(one.leaf == name for one in collection.fed_replicas()):
            raise conflict(
                f"{name} has replicas of {collection.name}; run `alder drain {name}` first"
            )
        others = tuple(one for one in collection.in_transit if one.leaf != name)
        if others != collection.in_transit:
            changes.append(PutCollection(replace(collection, in_transit=others)))
    if snapshot.nodes[name].live:
        raise conflict(f"{name} is running; stop it first")
    return changes


def found_leaf(snapshot: Snapshot, name: str) -> Node:
    """Looks up a leaf. Raises AlderError(INVALID_ARGUMENT) if there is no such leaf."""
    node = snapshot.nodes.get(name)
    if node is None or node.role != catalog_pb2.NODE_ROLE_LEAF:
        raise invalid(f"there is no leaf {name!r}; see `alder nodes`")
    return node


def check_takes_replicas(snapshot: Snapshot, name: str) -> None:
    """Checks that a node can take new replicas: it must be a leaf, live and not drained.

    Raises AlderError(INVALID_ARGUMENT, CONFLICT).
    """
    node = found_leaf(snapshot, name)
    if node.drained or not node.live:
        raise conflict(
            f"{name} is {('drained' if node.live else 'down')}, so it can't take replicas; see "
            "`alder nodes`"
        )
