"""Builds the request that the leaves get for one table of a plan."""

from aggregator.execution.model import (
    Cut,
    Run,
)
from aggregator.gather.change_delivery import name_changes
from aggregator.gather.own_changes import OWN_CHANGES
from aggregator.protection.query_quotas import memory_quota_bytes
from aggregator.reads.fragments import may_depend_on_zone
from aggregator.reads.plan import Read
from aggregator.statement.table_name import STORED, TableName
from alder.catalog.model import Collection
from alder.v1 import leaf_pb2, query_pb2
from alder_common.fragments.switches import copy_switches
from alder_common.logs.queries import TRACEPARENT
from alder_common.rpc.caller import IDENTITY


def is_plain_read(run: Run, at: Cut) -> bool:
    """True if a query reads the rows at a cut, and leaves the way to the leaves."""
    request = run.request
    is_steered = request.no_direct_lookup or request.no_code_kernels or request.no_index_kinds
    reads_others = at.except_at or run.record_ranges or run.may_read_stored or OWN_CHANGES.get()
    return not (is_steered or reads_others or at.has_unfolded_rows)


def address_request(run: Run, collection: Collection, plan_id: int = 0) -> leaf_pb2.FragmentRequest:
    """A request that names only its query and its collection."""
    return leaf_pb2.FragmentRequest(
        collection=collection.name,
        collection_id=collection.collection_id,
        epoch=collection.epoch,
        query_id=run.query_id,
        shape_id=run.shape_id,
        plan_id=plan_id,
    )


def build_request(
    run: Run, at: Cut, read: Read, colocated: Read | None
) -> leaf_pb2.FragmentRequest:
    """Builds the leaf request for one table of a statement, without the list of shards.

    ``colocated`` is an optional second table. Each leaf joins the first table with its local rows
    of the second table.
    """
    request = address_request(run, at.collections[read.collection])
    request.fragment.CopyFrom(read.fragment)
    request.latest, request.all_stored = reads_latest(run, read), _reads_stored(run, read)
    request.user, request.traceparent = IDENTITY.get().user, TRACEPARENT.get()
    request.memory_bytes_max = memory_quota_bytes()
    copy_switches(run.request, request)
    if run.zone and may_depend_on_zone(read.fragment):
        request.fragment.time_zone = run.zone
    if not request.latest:
        request.at.CopyFrom(at.positions[read.collection].to_proto())
    if (except_at := at.except_at.get(read.collection)) is not None:
        request.except_at.CopyFrom(except_at.to_proto())
        request.ignores_expiry = run.ignores_expiry
    if read.collection in run.record_ranges:
        request.record_range.CopyFrom(run.record_ranges[read.collection])
    _name_unfolded_rows(run, read, request)
    if colocated is not None:
        request.joined.CopyFrom(_joined_rows(run, at, colocated))
        _name_unfolded_rows(run, colocated, request.joined)
    if OWN_CHANGES.get():
        _name_own_changes(run, read, request)
        if colocated is not None:
            _name_own_changes(run, colocated, request.joined)
    return request


def _name_unfolded_rows(
    run: Run, read: Read, request: leaf_pb2.FragmentRequest | leaf_pb2.JoinedRows
) -> None:
    if (retain_us := TableName.decode(read.collection).unfolded_for_us) is not None:
        request.unfolded.CopyFrom(leaf_pb2.UnfoldedRows(retain_us=retain_us, folding=run.folding))


def _name_own_changes(
    run: Run, read: Read, request: leaf_pb2.FragmentRequest | leaf_pb2.JoinedRows
) -> None:
    """Makes a table without AS OF include the changes of the statement's transaction."""
    staged = OWN_CHANGES.get().get(request.collection_id)
    is_past = run.request.as_of or TableName.decode(read.collection).as_of is not None
    if staged is not None and staged.versions and not is_past:
        request.own_changes.CopyFrom(name_changes(staged.versions))


def _joined_rows(run: Run, at: Cut, colocated: Read) -> leaf_pb2.JoinedRows:
    collection = at.collections[colocated.collection]
    return leaf_pb2.JoinedRows(
        name=colocated.table,
        collection=collection.name,
        collection_id=collection.collection_id,
        epoch=collection.epoch,
        at=at.positions[colocated.collection].to_proto(),
        columns=colocated.fragment.columns,
        terms=colocated.fragment.terms,
        latest=reads_latest(run, colocated),
        all_stored=_reads_stored(run, colocated),
    )


def _reads_stored(run: Run, read: Read) -> bool:
    as_of = TableName.decode(read.collection).as_of if run.may_read_stored else None
    return as_of is not None and as_of.kind == STORED


def reads_latest(run: Run, read: Read) -> bool:
    """True if a table is read with the consistency `latest`, so shards return their newest rows."""
    pinned = run.request.as_of or TableName.decode(read.collection).as_of is not None
    return run.request.consistency == query_pb2.CONSISTENCY_LATEST and not (
        pinned or run.request.min_lsn
    )
