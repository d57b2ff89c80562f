"""Finds the records that an ERASE removes.

These are the stored rows that meet the condition, also deleted and replaced ones, and the matching
quarantined records. With a key, so are all other versions of their keys, except for a current row
that does not meet the condition.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import reduce
from typing import Final

import pyarrow as pa

from aggregator.commands.erasure.conditions import named_keys, text_condition
from aggregator.commands.erasure.file_documents import add_hash_column, encode_hashes
from aggregator.commands.erasure.originals import Originals
from aggregator.commands.erasure.repeated_members import report_repeated_members
from aggregator.commands.model import Server
from aggregator.commands.writes.appending import read_end
from aggregator.commands.writes.delete import by_partition, matching_rows, query_of
from aggregator.execution.log_snapshot import LogEnd
from aggregator.execution.model import Run
from aggregator.gather.coverage import leaf_of
from aggregator.gather.leaf_calls import LeafCall, gather
from aggregator.gather.routing import Route
from aggregator.reads.plan import State
from aggregator.transactions import committing
from aggregator.values.coercions import can_repeat
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.common_errors import conflict, over_limit, unavailable, unsupported
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, log_pb2
from alder.v1.erasure_pb2 import (
    EraseRequest,
    FindRecordsRequest,
    FindRecordsResponse,
    WithdrawnRange,
)
from alder_common.catalog.sharding import Sharding
from alder_common.records.erasures import RecordSet, hash_keys
from alder_common.syntax import tree
from alder_common.syntax.nodes import BaseTable, Select

_ANY_TIME_US: Final = 1 << 62
KEYS_MAX: Final = 100_000
"""A shard accepts no rows while it resolves the keys of an erasure."""


@dataclass(eq=False, repr=False)
class Search:
    """The search for one statement. Methods raise AlderError."""

    run: Run
    server: Server
    collection: Collection
    keys: Sequence[str] = ()
    document_hashes: bytes = b""
    read: LogEnd | None = None
    is_repeatable: bool = True
    """The condition means the same rows if it is tested again."""

    async def matching(self, sql: str) -> EraseRequest:
        """Finds the records to erase. ``sql`` selects the locations of the matching rows."""
        collection = self.collection
        query = await self.server.queries.literal_tree(replace(self.run, sql=sql))
        assert isinstance(query, Select)
        condition, alias = query.where or tree.TRUE, query.source.alias
        self.is_repeatable = can_repeat(condition)
        matched, at = await self._stored_rows(sql)
        originals = Originals(self.run, self.server, collection, condition, alias)
        if collection.keyed:
            more = await originals.keys(at, matched, self._ask_leaves)
            named = named_keys(condition, alias, collection)
            # A condition may name a key in any spelling, and so may a row from an earlier release.
            keys = pa.array([*self.keys, *more, *named], pa.string())
            self.keys = sorted(set(Sharding.of(collection).typed_keys(keys).to_pylist()))
        if len(self.keys) > KEYS_MAX:
            raise over_limit(f"ERASE may change at most {KEYS_MAX:,} keys; narrow its condition")
        request = FindRecordsRequest(at=at.to_proto(), quarantined=text_condition(condition))
        answers = await self._ask_leaves(request)
        kept = RecordSet.union(RecordSet.from_proto(one.current) for one in answers) - matched
        if kept and collection.builds_on_earlier:
            raise unsupported(
                f"{len(kept):,} rows of {collection.name} no longer meet the condition, but are "
                "built from versions that do; delete these rows first, or erase them by their key"
            )
        found = [RecordSet.from_proto(one.records) for one in answers]
        found += [await self._forgotten(answers), RecordSet.of(originals.in_earlier_copies)]
        erasing = self._erasing(RecordSet.union([matched, *found]) - kept)
        erasing.quarantined = sum(one.quarantined for one in answers)
        erasing.has_removed_rows = any(one.has_removed_rows for one in answers)
        originals.report(erasing)
        if any(one.kind.is_in_place or one.kind.is_lake for one in collection.sources):
            # Files must go on providing the current rows that stay.
            owners = (
                await self._ask_leaves(FindRecordsRequest(newest=kept.to_proto())) if kept else []
            )
            staying = {key for one in owners for key in one.keys}
            erased = (key.encode() for key in self.keys if key not in staying)
            erasing.key_hashes = hash_keys(erased).tobytes()
        if self.document_hashes:
            erasing.document_hashes = self.document_hashes
            erasing.searched.CopyFrom(at.to_proto())
        await report_repeated_members(
            self.run, self.server, collection, at, request.quarantined, erasing
        )
        return erasing

    async def newer_versions(self, erased_at: PositionVector) -> EraseRequest | None:
        """Finds the versions that the keys got before the erasure took effect, if there are any."""
        answers = await self._ask_leaves(FindRecordsRequest(at=erased_at.to_proto()), newest=True)
        found = RecordSet.union(RecordSet.from_proto(one.records) for one in answers)
        return self._erasing(found) if found else None

    async def hides_rows(self, withdrawn: Sequence[WithdrawnRange]) -> bool:
        """True if some records are all that hides another row of their key."""
        answers = await self._ask_leaves(FindRecordsRequest(withdrawn=withdrawn))
        return any(one.hides_rows for one in answers)

    async def was_alone(self) -> bool:
        """Fails the statements that have read the rows, so that none appends a copy of them.

        Returns False if one has committed since the search began.
        """
        try:
            await self._fail_readers(self.read.time_us if self.read else _ANY_TIME_US)
        except AlderError as error:
            if error.reason is not Reason.CONFLICT:
                raise
            await self._fail_readers(_ANY_TIME_US)
            return False
        return True

    async def _fail_readers(self, unchanged_since_us: int) -> None:
        """Commits no records, but counts as a statement that has changed the collection."""
        request = committing.addressed(log_pb2.AppendRequest(partition=-1), self.collection)
        request.commit.has_read, request.commit.unchanged_since_us = True, unchanged_since_us
        await committing.send_only(self.server.log, request, self.server.queries.left_s(self.run))

    def _erasing(self, records: RecordSet) -> EraseRequest:
        name, number = self.collection.name, self.collection.collection_id
        return EraseRequest(collection=name, collection_id=number, records=records.to_proto())

    async def _stored_rows(self, sql: str) -> tuple[RecordSet, PositionVector]:
        """The matching rows among all acknowledged ones, and the cut that was read."""
        server, collection = self.server, self.collection
        if collection.source(LOG_SOURCE).paused:
            raise conflict(f"the log is paused; run `alder source {collection.name} resume` first")
        # With a run of its own, the query keeps no segments alive, and stays out of the logs.
        run = replace(self.run, may_read_stored=True, writes_to=collection.name)
        query = await query_of(run, server, collection, sql, collection.keyed)
        run.node = await add_hash_column(server, collection, query)
        rows = await matching_rows(run, server, collection, sql)
        self.read, self.document_hashes = read_end(run), encode_hashes(rows)
        if collection.keyed:
            self.keys = rows["_id"].unique()[: KEYS_MAX + 1].to_pylist()
        assert run.prepared is not None
        at = run.prepared.at.positions[tree.find_all(BaseTable, query.source)[0].name]
        return RecordSet.of(
            (key, own["_offset"].to_numpy()) for key, _, own in by_partition(rows)
        ), at

    def _about_keys(self) -> FindRecordsRequest:
        name, number = self.collection.name, self.collection.collection_id
        return FindRecordsRequest(collection=name, collection_id=number, keys=self.keys)

    async def _ask_leaves(
        self, request: FindRecordsRequest, *, newest: bool = False
    ) -> list[FindRecordsResponse]:
        queries = self.server.queries
        request.MergeFrom(self._about_keys())

        async def ask(leaf: str, shards: list[int]) -> FindRecordsResponse:
            own = FindRecordsRequest(shards=shards)
            own.MergeFrom(request)
            async with LeafCall(queries.scatter.circuits, self.collection, leaf, shards, runs=True):
                client = self.server.directory.leaf(leaf_of(leaf))
                return await client.find_records(own, queries.left_s(self.run))

        async def ask_all(route: Route, state: State) -> list[FindRecordsResponse]:
            if newest:
                at = reduce(
                    PositionVector.merged,
                    state.positions.values(),
                    PositionVector.from_proto(request.at),
                )
                request.at.CopyFrom(at.to_proto())
            return await gather([ask(*one) for one in route.collection.shards_by_leaf().items()])

        return await queries.on_replicas(self.collection.name, queries.left_s(self.run), ask_all)

    async def _forgotten(self, answers: Sequence[FindRecordsResponse]) -> RecordSet:
        """The versions of the keys that only the sources still have."""
        at = reduce(
            PositionVector.merged,
            (PositionVector.from_proto(one.forgotten) for one in answers),
            PositionVector({(LOG_SOURCE, 0): self.collection.copy_begin}),
        )
        if not (self.keys and any(at.offsets.values())):
            return RecordSet()
        if not (tailers := self.server.follower.snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)):
            raise unavailable("rows can't be erased because no tailer is running; start one")
        request, tailer = self._about_keys(), self.server.directory.tailer(tailers[0].node_id)
        request.at.CopyFrom(self.collection.still_read(at).to_proto())
        response = await tailer.find_records(request, self.server.queries.left_s(self.run))
        return RecordSet.from_proto(response.records)
