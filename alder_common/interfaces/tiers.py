"""The interfaces between controller, tailers, leaves and aggregators.

Each interface has two implementations: the service itself, called directly within one process, and
a gRPC client in ``alder_common.rpc.clients``. Callers use both in the same way. Requests and
responses are protobuf messages. Every method raises only AlderError. ``timeout_s`` is the time
limit of a call in seconds; None for no limit.
"""

from collections.abc import AsyncIterator, Hashable, Iterable, Sequence
from typing import Final, Protocol

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.v1 import (
    catalog_pb2,
    common_pb2,
    erasure_pb2,
    leaf_pb2,
    log_pb2,
    proof_pb2,
    quarantine_pb2,
    query_pb2,
    tailer_pb2,
)
from alder_common.fragments.fragment_answer import FragmentAnswer, Take
from alder_common.fragments.lookup_call import LookupCall
from alder_common.interfaces.alerts import AlertCatalog
from alder_common.messages.log_read import ReadFields
from alder_common.messages.push import PushFields

QUARANTINE_RECORDS_MAX: Final = 1_000
"""The maximum number of quarantined records that one call lists, redrives or drops.

Callers repeat the call for more.
"""


class DocumentColumns(Protocol):
    """Converts JSON documents to columns on a leaf.

    Normally tailers do this conversion. A leaf needs the conversion for documents that result from
    merge patches. Leaves and tailers use the same limits.
    """

    @property
    def size_bytes_max(self) -> int:
        """The maximum size of a document."""
        ...

    @property
    def fields_max(self) -> int:
        """The maximum number of keys in a document, counting all nesting levels."""
        ...

    def columns(
        self, documents: pa.Array, arrivals_us: NDArray[np.int64], types: pa.Array | None = None
    ) -> tuple[pa.Table, bool]:
        """Converts JSON documents to a table with one row per document, including ``_time``.

        ``documents`` is an array of strings without nulls. ``types`` has their declared types
        (:mod:`alder.conversion.sent_types`), if any. Returns the table and a flag. The flag is True
        if some fields got no column, because the limit on columns was reached.
        """
        ...

    def forget_fields(self) -> None:
        """Makes the fields of earlier documents no longer count towards the limit on columns."""
        ...

    def slot_texts(self, rows: pa.Table) -> pa.Array:
        """Returns one string per row. The hash of that string determines the row's slot.

        That string is the row's key or its ``shard_by`` value, and null for a row that lacks the
        value. ``rows`` has ``_doc`` and the stored columns.
        """
        ...


class MakeDocumentColumns(Protocol):
    """Makes :class:`DocumentColumns` for a shard."""

    def __call__(self, collection: Collection, known_paths: Iterable[str], /) -> DocumentColumns:
        """Creates the converter. ``known_paths`` are the fields that have columns in the shard."""
        ...


class CatalogClient(AlertCatalog, Protocol):
    """The controller's catalog: collections, views and nodes."""

    async def create_collection(
        self, request: catalog_pb2.CreateCollectionRequest, timeout_s: float | None = None
    ) -> catalog_pb2.CreateCollectionResponse: ...

    async def drop_collection(
        self, request: catalog_pb2.DropCollectionRequest, timeout_s: float | None = None
    ) -> catalog_pb2.DropCollectionResponse: ...

    async def define(
        self, request: catalog_pb2.DefineRequest, timeout_s: float | None = None
    ) -> catalog_pb2.DefineResponse: ...

    async def undefine(
        self, request: catalog_pb2.UndefineRequest, timeout_s: float | None = None
    ) -> catalog_pb2.UndefineResponse: ...

    async def edit_catalog(
        self, request: catalog_pb2.EditCatalogRequest, timeout_s: float | None = None
    ) -> catalog_pb2.EditCatalogResponse: ...

    async def keep_private(
        self, request: catalog_pb2.KeepPrivateRequest, timeout_s: float | None = None
    ) -> catalog_pb2.KeepPrivateResponse: ...

    async def accelerate(
        self, request: catalog_pb2.AccelerateRequest, timeout_s: float | None = None
    ) -> catalog_pb2.AccelerateResponse: ...

    async def rebuild(
        self, request: catalog_pb2.RebuildRequest, timeout_s: float | None = None
    ) -> catalog_pb2.RebuildResponse: ...

    async def add_columns(
        self, request: catalog_pb2.AddColumnsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.AddColumnsResponse: ...

    async def allow_deletions(
        self, request: catalog_pb2.AllowDeletionsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.AllowDeletionsResponse: ...

    async def erase(
        self, request: erasure_pb2.EraseRequest, timeout_s: float | None = None
    ) -> erasure_pb2.EraseResponse: ...

    async def alter_collection(
        self, request: catalog_pb2.AlterCollectionRequest, timeout_s: float | None = None
    ) -> catalog_pb2.AlterCollectionResponse: ...

    async def claim_index(
        self, request: catalog_pb2.ClaimIndexRequest, timeout_s: float | None = None
    ) -> catalog_pb2.ClaimIndexResponse: ...

    async def settle_files(
        self, request: catalog_pb2.SettleFilesRequest, timeout_s: float | None = None
    ) -> catalog_pb2.RegisterPartitionsResponse: ...

    async def add_conventions(
        self, request: catalog_pb2.AddConventionsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.Conventions: ...

    async def set_log_trimming(
        self, request: catalog_pb2.SetLogTrimmingRequest, timeout_s: float | None = None
    ) -> catalog_pb2.SetLogTrimmingResponse: ...

    async def record_backup(
        self, request: catalog_pb2.RecordBackupRequest, timeout_s: float | None = None
    ) -> catalog_pb2.RecordBackupResponse: ...

    async def new_generation(
        self, request: catalog_pb2.NewGenerationRequest, timeout_s: float | None = None
    ) -> catalog_pb2.NewGenerationResponse: ...

    async def register_partitions(
        self, request: catalog_pb2.RegisterPartitionsRequest, timeout_s: float | None = None
    ) -> catalog_pb2.RegisterPartitionsResponse: ...

    async def store_verdict(
        self, request: catalog_pb2.StoreVerdictRequest, timeout_s: float | None = None
    ) -> catalog_pb2.StoreVerdictResponse: ...

    async def change_sources(
        self, request: catalog_pb2.ChangeSourcesRequest, timeout_s: float | None = None
    ) -> catalog_pb2.ChangeSourcesResponse: ...

    async def mirror(
        self, request: catalog_pb2.MirrorRequest, timeout_s: float | None = None
    ) -> catalog_pb2.MirrorResponse: ...

    async def declare_table(
        self, request: catalog_pb2.DeclareTableRequest, timeout_s: float | None = None
    ) -> catalog_pb2.DeclareTableResponse: ...

    async def heartbeat(
        self, request: catalog_pb2.HeartbeatRequest, timeout_s: float | None = None
    ) -> catalog_pb2.HeartbeatResponse: ...

    def watch(
        self, request: catalog_pb2.WatchRequest, timeout_s: float | None = None
    ) -> AsyncIterator[catalog_pb2.CatalogSnapshot]: ...


class LogReader(Protocol):
    """The methods for reading a log."""

    async def read(
        self, request: log_pb2.ReadRequest, timeout_s: float | None = None
    ) -> ReadFields: ...


class LogClient(LogReader, Protocol):
    """The interface for calls to the embedded log."""

    async def create_topic(
        self, request: log_pb2.CreateTopicRequest, timeout_s: float | None = None
    ) -> log_pb2.CreateTopicResponse: ...

    async def delete_topic(
        self, request: log_pb2.DeleteTopicRequest, timeout_s: float | None = None
    ) -> log_pb2.DeleteTopicResponse: ...

    async def append(
        self, requests: AsyncIterator[log_pb2.AppendRequest], timeout_s: float | None = None
    ) -> log_pb2.AppendResponse: ...

    async def offsets(
        self, request: log_pb2.OffsetsRequest, timeout_s: float | None = None
    ) -> log_pb2.OffsetsResponse: ...

    async def round_cut(
        self, request: log_pb2.RoundCutRequest, timeout_s: float | None = None
    ) -> log_pb2.RoundCutResponse: ...

    async def await_announcement(
        self, request: log_pb2.AwaitAnnouncementRequest, timeout_s: float | None = None
    ) -> log_pb2.AwaitAnnouncementResponse: ...

    async def producer(
        self, request: log_pb2.ProducerRequest, timeout_s: float | None = None
    ) -> log_pb2.ProducerResponse: ...


class PushClient(Protocol):
    """The methods of a leaf that tailers use to send it rows."""

    async def apply(
        self, request: PushFields, timeout_s: float | None = None
    ) -> leaf_pb2.ApplyResponse: ...

    def advance(
        self, requests: AsyncIterator[leaf_pb2.AdvanceRequest], timeout_s: float | None = None
    ) -> AsyncIterator[leaf_pb2.AdvanceResponse]: ...

    async def positions(
        self, request: leaf_pb2.PositionsRequest, timeout_s: float | None = None
    ) -> leaf_pb2.PositionsResponse: ...

    async def openings(
        self, request: leaf_pb2.OpeningsRequest, timeout_s: float | None = None
    ) -> leaf_pb2.OpeningsResponse: ...

    async def redrive(
        self, request: quarantine_pb2.LeafRedriveRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.LeafRedriveResponse: ...


class LeafClient(PushClient, Protocol):
    """The calls that a leaf serves."""

    @property
    def shares_memory(self) -> bool:
        """True for a leaf in this process, which passes tables without copying them."""
        ...

    def stamp(self, collection_id: int, shards: Sequence[int]) -> Hashable | None:
        """A value that changes whenever :meth:`positions` might; None if only a call can tell."""
        ...

    def look_up(self, call: LookupCall) -> FragmentAnswer | None:
        """Runs a plan's fragment at once, if a leaf in this process can. Otherwise returns None."""
        ...

    def execute(
        self, request: leaf_pb2.FragmentRequest, timeout_s: float | None = None
    ) -> AsyncIterator[leaf_pb2.FragmentResponse]: ...

    async def answer(
        self,
        request: leaf_pb2.FragmentRequest,
        take: Take,
        timeout_s: float | None = None,
        unfinished: bool = False,
    ) -> FragmentAnswer:
        """Runs a fragment like ``execute``, but returns the whole result instead of a stream.

        If the argument ``unfinished`` is True, the leaf may return the fragment's input rows
        instead. The caller must then run the fragment's SQL itself.
        """
        ...

    def list_quarantine(
        self, request: quarantine_pb2.ShardQuarantineRequest, timeout_s: float | None = None
    ) -> AsyncIterator[common_pb2.QuarantinedRecord]: ...

    async def drop_quarantined(
        self, request: quarantine_pb2.LeafDropRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.LeafDropResponse: ...

    async def describe(
        self, request: leaf_pb2.DescribeLeafRequest, timeout_s: float | None = None
    ) -> leaf_pb2.DescribeLeafResponse: ...

    async def check_index(
        self, request: leaf_pb2.CheckIndexRequest, timeout_s: float | None = None
    ) -> leaf_pb2.CheckIndexResponse: ...

    async def keep_partials(
        self, request: leaf_pb2.KeepPartialsRequest, timeout_s: float | None = None
    ) -> leaf_pb2.KeepPartialsResponse: ...

    async def find_records(
        self, request: erasure_pb2.FindRecordsRequest, timeout_s: float | None = None
    ) -> erasure_pb2.FindRecordsResponse: ...

    async def replicas(
        self, request: leaf_pb2.ReplicasRequest, timeout_s: float | None = None
    ) -> leaf_pb2.ReplicasResponse: ...


class TailerClient(Protocol):
    """The calls that a tailer serves."""

    async def describe(
        self, request: tailer_pb2.DescribeTailerRequest, timeout_s: float | None = None
    ) -> tailer_pb2.DescribeTailerResponse: ...

    async def redrive(
        self, request: quarantine_pb2.TailerRedriveRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.RedriveResponse: ...

    async def reach(
        self, request: tailer_pb2.ReachRequest, timeout_s: float | None = None
    ) -> tailer_pb2.ReachResponse: ...

    async def find_records(
        self, request: erasure_pb2.FindRecordsRequest, timeout_s: float | None = None
    ) -> erasure_pb2.FindRecordsResponse: ...

    async def check_records(
        self, request: tailer_pb2.CheckRecordsRequest, timeout_s: float | None = None
    ) -> tailer_pb2.CheckRecordsResponse: ...

    async def find_commit(
        self, request: tailer_pb2.FindCommitRequest, timeout_s: float | None = None
    ) -> tailer_pb2.FindCommitResponse: ...

    async def release_source(
        self, request: tailer_pb2.ReleaseSourceRequest, timeout_s: float | None = None
    ) -> tailer_pb2.ReleaseSourceResponse: ...

    async def list_tables(
        self, request: catalog_pb2.TableSelection, timeout_s: float | None = None
    ) -> catalog_pb2.MirrorResponse: ...


class SourceReach(Protocol):
    """Finds out which records a collection's topics and files still have."""

    async def missing(
        self, collection: Collection, timeout_s: float | None, since: PositionVector | None = None
    ) -> str:
        """Describes the records that the sources no longer have; empty if there are none.

        If the positions ``since`` are given, only the Kafka records after those positions are
        checked. A replica at those positions still has to read these records. Raises AlderError if
        the sources can't be checked.
        """
        ...

    async def begins(self, collection: Collection, timeout_s: float | None) -> PositionVector:
        """The first offset of each topic partition that has removed records of the collection."""
        ...

    async def ends(self, collection: Collection, timeout_s: float) -> PositionVector:
        """The end offset of each partition whose end is known now."""
        ...

    async def release(self, collection: Collection, source: str, timeout_s: float) -> None:
        """Frees what a database holds for a source that is being removed. Raises AlderError."""
        ...

    async def tables(
        self, selection: catalog_pb2.TableSelection, timeout_s: float | None
    ) -> catalog_pb2.MirrorResponse:
        """Lists tables of a database. Raises AlderError."""
        ...


class QueryService(Protocol):
    """The calls that an aggregator serves."""

    def execute(
        self, request: query_pb2.ExecuteRequest, timeout_s: float | None = None
    ) -> AsyncIterator[query_pb2.ExecuteResponse]: ...

    def subscribe(
        self, request: query_pb2.SubscribeRequest, timeout_s: float | None = None
    ) -> AsyncIterator[query_pb2.SubscribeResponse]: ...

    async def describe_statement(
        self, request: query_pb2.DescribeStatementRequest, timeout_s: float | None = None
    ) -> query_pb2.DescribeStatementResponse: ...

    async def describe_collection(
        self, request: query_pb2.DescribeCollectionRequest, timeout_s: float | None = None
    ) -> query_pb2.DescribeCollectionResponse: ...

    def list_quarantine(
        self, request: quarantine_pb2.QuarantineRequest, timeout_s: float | None = None
    ) -> AsyncIterator[common_pb2.QuarantinedRecord]: ...

    async def redrive_quarantine(
        self, request: quarantine_pb2.QuarantineRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.RedriveResponse: ...

    async def drop_quarantined(
        self, request: quarantine_pb2.QuarantineRequest, timeout_s: float | None = None
    ) -> quarantine_pb2.DropQuarantinedResponse: ...

    async def status(
        self, request: query_pb2.StatusRequest, timeout_s: float | None = None
    ) -> query_pb2.StatusResponse: ...

    async def list_queries(
        self, request: query_pb2.ListQueriesRequest, timeout_s: float | None = None
    ) -> query_pb2.ListQueriesResponse: ...

    async def cancel_query(
        self, request: query_pb2.CancelQueryRequest, timeout_s: float | None = None
    ) -> query_pb2.CancelQueryResponse: ...

    def open_session(
        self, request: query_pb2.OpenSessionRequest, timeout_s: float | None = None
    ) -> AsyncIterator[query_pb2.OpenSessionResponse]: ...

    async def control_transaction(
        self, request: query_pb2.TransactionRequest, timeout_s: float | None = None
    ) -> query_pb2.TransactionResponse: ...

    async def stage_records(
        self, request: query_pb2.StageRequest, timeout_s: float | None = None
    ) -> query_pb2.StageResponse: ...


class VerifyClient(Protocol):
    """The calls that return checksums and rows of shards, for verifying stored data.

    A leaf responds for its own shards. An aggregator responds for the shards of all leaves.
    """

    async def digest(
        self, request: proof_pb2.DigestRequest, timeout_s: float | None = None
    ) -> proof_pb2.DigestResponse: ...

    async def probe(
        self, request: proof_pb2.ProbeRequest, timeout_s: float | None = None
    ) -> proof_pb2.ProbeResponse: ...

    async def check_stored(
        self, request: proof_pb2.CheckStoredRequest, timeout_s: float | None = None
    ) -> proof_pb2.CheckStoredResponse: ...


class PushDirectory(Protocol):
    """Finds the clients of the leaves to which a tailer pushes rows."""

    def leaf(self, node_id: str) -> PushClient:
        """Returns a leaf's client. Raises AlderError(UNAVAILABLE) for an unknown leaf."""
        ...


class NodeDirectory(Protocol):
    """Finds the client for a node: a direct reference within this process, else a gRPC client."""

    def leaf(self, node_id: str) -> LeafClient:
        """Returns a leaf's client. Raises AlderError(UNAVAILABLE) for an unknown leaf."""
        ...

    def prover(self, node_id: str) -> VerifyClient:
        """Returns a leaf's verification client. Raises AlderError(UNAVAILABLE) if no such leaf."""
        ...

    def tailer(self, node_id: str) -> TailerClient:
        """Returns a tailer's client. Raises AlderError(UNAVAILABLE) for an unknown tailer."""
        ...
