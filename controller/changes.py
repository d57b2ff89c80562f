"""Defines the changes that a catalog commit can contain, and applies them. Does no I/O."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from alder.auth.access_list import AccessList
from alder.catalog.definitions import Definition
from alder.catalog.identity import ServerIdentity
from alder.catalog.model import Collection, Node, Snapshot
from alder.states.jobs import Job
from alder.v1 import alert_pb2, catalog_pb2, cluster_pb2


@dataclass(frozen=True, slots=True)
class PutCollection:
    """Adds a collection, or replaces the one with the same name."""

    collection: Collection


@dataclass(frozen=True, slots=True)
class RemoveCollection:
    """Removes a collection."""

    name: str


@dataclass(frozen=True, slots=True)
class PutNode:
    """Adds a node, or replaces the one with the same id."""

    node: Node


@dataclass(frozen=True, slots=True)
class RemoveNode:
    """Removes a node."""

    node_id: str


@dataclass(frozen=True, slots=True)
class PutJob:
    """Adds a job, or replaces the one with the same id."""

    job: Job


@dataclass(frozen=True, slots=True)
class RemoveJob:
    """Removes a job."""

    job_id: int


@dataclass(frozen=True, slots=True)
class PutAutoBalance:
    """Replaces the settings for automatic rebalancing."""

    auto_balance: cluster_pb2.AutoBalance


@dataclass(frozen=True, slots=True)
class PutDefinition:
    """Adds a view or saved query, or replaces the one with the same name."""

    definition: Definition


@dataclass(frozen=True, slots=True)
class RemoveDefinition:
    """Removes a view or saved query."""

    name: str


@dataclass(frozen=True, slots=True)
class NewOrigin:
    """Sets the origin, a random number that identifies the catalog that assigns collection ids.

    See :mod:`alder.catalog.origins`.
    """

    origin: int


@dataclass(frozen=True, slots=True)
class PutAccess:
    """Replaces all users, roles and tokens."""

    access: AccessList


@dataclass(frozen=True, slots=True)
class PutIdentity:
    """Sets the name of the server in stores."""

    identity: ServerIdentity


@dataclass(frozen=True, slots=True)
class PutAlert:
    """Adds an alert, or replaces the one with the same name."""

    alert: alert_pb2.Alert = field(repr=False)


@dataclass(frozen=True, slots=True)
class PutAlertProgress(PutAlert):
    """Replaces an alert without a new revision, which every node would have to process."""


@dataclass(frozen=True, slots=True)
class RemoveAlert:
    """Removes an alert."""

    name: str


@dataclass(frozen=True, slots=True)
class PurgeJournal:
    """Removes the earlier contents of the catalog from SQLite's journal, for an erasure."""


Change = (
    PutCollection
    | RemoveCollection
    | PutNode
    | RemoveNode
    | PutJob
    | RemoveJob
    | PutAutoBalance
    | PutDefinition
    | RemoveDefinition
    | NewOrigin
    | PutAccess
    | PutIdentity
    | PutAlert
    | RemoveAlert
    | PurgeJournal
)


@dataclass(frozen=True, slots=True)
class CatalogState:
    """A catalog snapshot plus the state that only controllers need, such as jobs."""

    snapshot: Snapshot
    next_collection_id: int = 1
    jobs: Mapping[int, Job] = field(default_factory=dict)
    auto_balance: cluster_pb2.AutoBalance = field(default_factory=cluster_pb2.AutoBalance)
    alerts: Mapping[str, alert_pb2.Alert] = field(default_factory=dict, repr=False)

    def applied(self, changes: Sequence[Change]) -> CatalogState:
        """Returns the state after a commit of these changes.

        The revision increases by one, unless the changes are only the progress of alerts.
        """
        alerts = dict(self.alerts)
        collections = dict(self.snapshot.collections)
        nodes = dict(self.snapshot.nodes)
        definitions = dict(self.snapshot.definitions)
        next_collection_id = self.next_collection_id
        origins, access = self.snapshot.origins, self.snapshot.access
        jobs, auto_balance, identity = dict(self.jobs), self.auto_balance, self.snapshot.identity
        for change in changes:
            match change:
                case PutCollection(collection):
                    collections[collection.name] = collection
                    next_collection_id = max(next_collection_id, collection.collection_id + 1)
                case RemoveCollection(name):
                    collections.pop(name, None)
                case PutNode(node):
                    nodes[node.node_id] = node
                case RemoveNode(node_id):
                    nodes.pop(node_id, None)
                case PutJob(job):
                    jobs[job.job_id] = job
                case RemoveJob(job_id):
                    jobs.pop(job_id, None)
                case PutAutoBalance():
                    auto_balance = change.auto_balance
                case PutDefinition(definition):
                    definitions[definition.name] = definition
                case RemoveDefinition(name):
                    definitions.pop(name, None)
                case NewOrigin(origin):
                    origins = origins.with_next(next_collection_id, origin)
                case PutAccess():
                    access = change.access
                case PutIdentity():
                    identity = change.identity
                case PutAlert(alert):
                    alerts[alert.name] = alert
                case RemoveAlert(name):
                    alerts.pop(name, None)
        if changes and all(isinstance(one, PutAlertProgress) for one in changes):
            return replace(self, alerts=alerts)
        snapshot = Snapshot(
            self.snapshot.revision + 1,
            collections,
            nodes,
            definitions,
            origins=origins,
            access=access,
            identity=identity,
        )
        assignment = self.snapshot.assignment
        if _tailers(snapshot) != _tailers(self.snapshot):
            assignment = max(assignment + 1, snapshot.revision)
        snapshot = replace(snapshot, assignment=assignment)
        return CatalogState(snapshot, next_collection_id, jobs, auto_balance, alerts)

    def with_liveness(self, live: Callable[[str], bool]) -> CatalogState:
        """Returns a copy of a newly loaded state, with each node's liveness set by ``live(id)``.

        Also sets the field ``assignment``, which is not stored. This field is the version of the
        mapping from partitions to tailers. It is set to the stored revision plus one. That value is
        higher than every earlier version, because a version never exceeds the catalog's revision.
        """
        nodes = {
            node_id: replace(node, live=live(node_id))
            for node_id, node in self.snapshot.nodes.items()
        }
        assignment = self.snapshot.revision + 1
        return replace(self, snapshot=replace(self.snapshot, nodes=nodes, assignment=assignment))


def _tailers(snapshot: Snapshot) -> list[Node]:
    return snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)
