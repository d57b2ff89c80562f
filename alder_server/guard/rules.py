"""The privileges that each RPC requires.

The nodes of a cluster may call every RPC. Users may not call an RPC that has no rule here.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from alder.auth.model import ADMIN, Identity, Right
from alder.catalog.definitions import unpinned
from alder.common_errors import forbidden
from alder.v1 import alert_pb2, catalog_pb2, cluster_pb2, log_pb2
from alder_common.records.clock_records import CLOCK
from alder_common.records.erasures import ERASURE
from alder_common.records.folds import FOLD
from alder_common.records.row_deletions import MARKER
from alder_common.rpc.caller import note_action
from alder_log.commits.conditions import has_conditions
from alder_server.guard import visible

Check = Callable[[Identity, str, Any], None]
"""A function that authorizes a request, and raises AlderError(FORBIDDEN) to refuse it.

Its arguments are the caller, the name of the request's target, and the request.
"""
QUERY, APPEND, DEFINE, OPERATE = Right.QUERY, Right.APPEND, Right.DEFINE, Right.OPERATE


@dataclass(frozen=True, slots=True)
class Rule:
    """The access rule of one RPC: how its calls are authorized, audited and filtered.

    ``check`` raises an error if the caller lacks a privilege. ``field`` is the request field that
    identifies the target, such as a collection; if ``field`` is empty, the RPC targets all
    collections. If ``is_change`` is true, each call gets its own line in the audit log. ``trim``
    filters a response, so that it contains only what the caller may see.
    """

    check: Check
    field: str = ""
    is_change: bool = False
    trim: Callable[[Any, Identity], None] | None = None


def _needs(*rights: Right) -> Check:
    def check(caller: Identity, name: str, _: object) -> None:
        for right in rights:
            caller.require(right, name)

    return check


def _append(caller: Identity, name: str, request: log_pb2.AppendRequest) -> None:
    commit = request.commit
    if is_conditional := request.HasField("commit") and has_conditions(commit):
        caller.require(QUERY, name)  # A conflict tells that something was written.
    if request.records or request.documents or commit.truncates or not is_conditional:
        caller.require(APPEND, name)
    if request.HasField("connector_state"):
        _node()
    # The log accepts only uncompressed records, so a deletion record can't hide its marker.
    contents = (request.records, *request.documents)
    if any(MARKER in one for one in contents) or commit.truncates:
        note_action("Log.Delete", name, is_change=False)
        caller.require(Right.DELETE, name)
    if any(ERASURE in one for one in contents):
        raise forbidden("only the server may append erasure records; use ERASE")
    if any(CLOCK in one or FOLD in one for one in contents):
        raise forbidden("only the server may append the records at which rows expire")


def _producer(caller: Identity, name: str, request: log_pb2.ProducerRequest) -> None:
    caller.require(APPEND, name)
    if request.connector:
        _node()


def _offsets(caller: Identity, name: str, request: log_pb2.OffsetsRequest) -> None:
    if request.hold_ms:
        caller.require(OPERATE, name)
    elif not caller.sees(name):
        caller.require(QUERY, name)


def _node(*_: object) -> None:
    raise forbidden(
        "only nodes of the cluster may make this call; if the caller is a node, check "
        "secret_file or node_certificate in [auth] on both the caller and this node"
    )


def _require_admin(caller: Identity, what: str) -> None:
    if not caller.is_admin:
        raise forbidden(f"{caller.user} needs the role {ADMIN} to {what}")


def _manage(caller: Identity, *_: object) -> None:
    _require_admin(caller, "manage tokens, roles and users")


def _promote(caller: Identity, *_: object) -> None:
    _require_admin(caller, "promote a restored server")


def _check_sources(caller: Identity, urls: Sequence[str]) -> None:
    """Requires the admin role if a request adds sources to a collection.

    A source makes the server read a file of the user's choice. A user could thereby read the
    server's own data files and its node secret.
    """
    if urls:
        _require_admin(
            caller, "add a source, because the server reads sources with its own privileges"
        )


def _create(caller: Identity, name: str, request: catalog_pb2.CreateCollectionRequest) -> None:
    caller.require(DEFINE, name)
    if request.colocate_with:  # The other collection's jobs then depend on this one.
        caller.require(DEFINE, request.colocate_with)
    _check_sources(caller, request.source_urls)


def _mirror(caller: Identity, name: str, request: catalog_pb2.MirrorRequest) -> None:
    _check_sources(caller, [request.tables.url])


def _change_sources(caller: Identity, name: str, request: catalog_pb2.ChangeSourcesRequest) -> None:
    caller.require(OPERATE, name)
    _check_sources(caller, request.add_urls)
    if request.removed == "delete":
        caller.require(Right.DELETE, name)
    if request.HasField("listed"):
        _node()


def _define(
    caller: Identity, name: str, request: catalog_pb2.DefineRequest | alert_pb2.CreateAlertRequest
) -> None:
    caller.require(DEFINE, name)
    for read in request.definition.reads:
        caller.require(QUERY, unpinned(read)[0])


def _rebuild(caller: Identity, name: str, request: catalog_pb2.RebuildRequest) -> None:
    settings = "transform_sql", "retain_us", "history_us", "time_path", "time_zone"
    changes = any(map(request.HasField, (*settings, "shard_by_path", "colocate_with")))
    if request.colocate_with:
        caller.require(DEFINE, request.colocate_with)
    if changes or request.indexes or request.remove_sources or not caller.may(OPERATE, name):
        caller.require(DEFINE, name)
    if request.remove_sources or request.from_earliest:
        # Without the records that replaced or deleted them, earlier documents are visible again.
        caller.require(OPERATE, name)


def _describe_cluster(
    caller: Identity, name: str, request: cluster_pb2.DescribeClusterRequest
) -> None:
    if not request.only_problems:
        caller.require(OPERATE)


NODES_ONLY: Final = Rule(_node)
ANY_USER: Final = Rule(_needs())
_RECORDS: Final = _needs(QUERY, OPERATE)
"""The privilege check for reading raw records.

It is stricter than the check for queries, because raw records still contain deleted rows and the
fields that a transformation drops.
"""

RULES: Final[Mapping[str, Rule]] = {
    # The aggregator authorizes these: only it knows what a statement reads and who owns a query.
    "Query.Execute": ANY_USER,
    "Query.Subscribe": ANY_USER,
    "Query.DescribeStatement": ANY_USER,
    "Query.DescribeCollection": Rule(_needs(), "name", trim=visible.collection),
    "Query.ListQueries": ANY_USER,
    "Query.CancelQuery": ANY_USER,
    "Query.OpenSession": ANY_USER,
    "Query.ControlTransaction": ANY_USER,
    "Query.StageRecords": ANY_USER,
    "Query.Status": Rule(_needs(), trim=visible.status),
    "Query.ListQuarantine": Rule(_RECORDS, "collection"),
    "Query.RedriveQuarantine": Rule(_RECORDS, "collection", is_change=True),
    "Query.DropQuarantined": Rule(_needs(OPERATE), "collection", is_change=True),
    "Log.Append": Rule(_append, "topic"),
    "Log.Producer": Rule(_producer, "topic"),
    "Log.Offsets": Rule(_offsets, "topic"),
    "Log.Read": Rule(_RECORDS, "topic"),
    "Log.CreateTopic": NODES_ONLY,
    "Log.DeleteTopic": NODES_ONLY,
    "Log.RoundCut": NODES_ONLY,
    "Log.AwaitAnnouncement": NODES_ONLY,
    "Catalog.Watch": Rule(_needs(), trim=visible.snapshot),
    "Catalog.CreateCollection": Rule(_create, "name", is_change=True),
    "Catalog.DropCollection": Rule(_needs(DEFINE), "name", is_change=True),
    "Catalog.AddColumns": Rule(_needs(DEFINE), "collection", is_change=True),
    "Catalog.AlterCollection": Rule(_needs(DEFINE), "collection", is_change=True),
    "Catalog.EditCatalog": ANY_USER,  # The controller checks the privileges for each edit.
    "Catalog.KeepPrivate": ANY_USER,
    "Catalog.Define": Rule(_define, "name", is_change=True),
    "Catalog.Undefine": Rule(_needs(DEFINE), "name", is_change=True),
    "Catalog.Accelerate": Rule(_needs(DEFINE), "name", is_change=True),
    "Catalog.Rebuild": Rule(_rebuild, "name", is_change=True, trim=visible.collection),
    "Catalog.NewGeneration": Rule(_needs(OPERATE), "collection", is_change=True),
    "Catalog.AllowDeletions": Rule(_needs(Right.DELETE), "collection", is_change=True),
    "Catalog.Erase": Rule(_needs(Right.DELETE, OPERATE), "collection", is_change=True),
    "Catalog.ClaimIndex": Rule(_needs(APPEND), "collection", is_change=True),
    "Catalog.SettleFiles": NODES_ONLY,
    "Catalog.AddConventions": Rule(_needs(APPEND), "collection", is_change=True),
    "Catalog.SetLogTrimming": Rule(_needs(OPERATE), "collection", is_change=True),
    "Catalog.RecordBackup": Rule(_RECORDS, is_change=True),
    "Catalog.ChangeSources": Rule(
        _change_sources, "collection", is_change=True, trim=visible.collection
    ),
    "Catalog.Mirror": Rule(_mirror, is_change=True),
    "Catalog.DeclareTable": NODES_ONLY,
    "Catalog.CreateAlert": Rule(_define, "name", is_change=True),
    "Catalog.DropAlert": Rule(_needs(DEFINE), "name", is_change=True),
    "Catalog.ListAlerts": ANY_USER,  # The controller lists only what the caller may see.
    "Catalog.ClaimAlerts": NODES_ONLY,
    "Catalog.UpdateAlert": NODES_ONLY,
    "Catalog.RegisterPartitions": NODES_ONLY,
    "Catalog.StoreVerdict": NODES_ONLY,
    "Catalog.Heartbeat": NODES_ONLY,
    "Cluster.DescribeCluster": Rule(_describe_cluster, trim=visible.cluster),
    "Cluster.PlanJob": Rule(_needs(OPERATE)),
    "Cluster.ListJobs": Rule(_needs(OPERATE)),
    "Cluster.SubmitJob": Rule(_needs(OPERATE), is_change=True),
    "Cluster.ChangeJob": Rule(_needs(OPERATE), is_change=True),
    "Cluster.ChangeNode": Rule(_needs(OPERATE), is_change=True),
    "Cluster.SetAutoBalance": Rule(_needs(OPERATE), is_change=True),
    "Cluster.SetReplicas": Rule(_needs(OPERATE), "collection", is_change=True),
    "Cluster.GiveUpObjects": Rule(_needs(OPERATE), is_change=True),
    "Cluster.DiscardReplicas": Rule(_needs(OPERATE), "collection", is_change=True),
    "Cluster.Promote": Rule(_promote, is_change=True),
    "Proof.Digest": Rule(_RECORDS, "collection"),
    "Proof.Probe": Rule(_RECORDS, "collection"),
    "Proof.CheckStored": Rule(_RECORDS, "collection"),
    "Checkpoints.Hold": Rule(_RECORDS),
    "Checkpoints.ReadChunk": Rule(_RECORDS),
    "Access.WhoAmI": ANY_USER,
    "Access.DescribeAccess": Rule(_manage),
    "Access.CreateToken": Rule(_manage, is_change=True),
    "Access.RevokeToken": Rule(_manage, is_change=True),
    "Access.ChangeRole": Rule(_manage, is_change=True),
    "Access.ChangeUser": Rule(_manage, is_change=True),
    "Leaf.Apply": NODES_ONLY,
    "Leaf.Advance": NODES_ONLY,
    "Leaf.Positions": NODES_ONLY,
    "Leaf.Openings": NODES_ONLY,
    "Leaf.Execute": NODES_ONLY,
    "Leaf.ListQuarantine": NODES_ONLY,
    "Leaf.Redrive": NODES_ONLY,
    "Leaf.DropQuarantined": NODES_ONLY,
    "Leaf.Describe": NODES_ONLY,
    "Leaf.CheckIndex": NODES_ONLY,
    "Leaf.KeepPartials": NODES_ONLY,
    "Leaf.Replicas": NODES_ONLY,
    "Leaf.FindRecords": NODES_ONLY,
    "Tailer.Describe": NODES_ONLY,
    "Tailer.Redrive": NODES_ONLY,
    "Tailer.Reach": NODES_ONLY,
    "Tailer.FindRecords": NODES_ONLY,
    "Tailer.CheckRecords": NODES_ONLY,
    "Tailer.FindCommit": NODES_ONLY,
    "Tailer.ReleaseSource": NODES_ONLY,
    "Tailer.ListTables": NODES_ONLY,
}
