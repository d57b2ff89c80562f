"""Accelerated views, whose partial aggregates are computed in advance and stored by the leaves.

This module sends the view's fragments to the leaves. The fragments depend on the schemas of its
collections, so the view is planned here like a query. The fragments are sent again after each
catalog change, and periodically in case a schema has changed or a leaf is new. Sending a fragment
twice is harmless.
"""

import logging
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from aggregator.execution.model import Prepared, Run
from aggregator.execution.queries import Queries
from aggregator.gather.coverage import leaf_of
from aggregator.gather.leaf_calls import gather
from aggregator.statement.table_name import TableName
from alder.auth.model import UNRESTRICTED, Grant, Right
from alder.catalog import sql_types
from alder.catalog.definitions import Definition
from alder.catalog.field_types import quote
from alder.catalog.model import Collection, Snapshot
from alder.common_errors import unsupported
from alder.errors import AlderError
from alder.rpc.plan_classes import PlanClass
from alder.v1 import leaf_pb2, query_pb2
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.tiers import NodeDirectory

logger = logging.getLogger(__name__)
RESEND_EVERY_S: Final = 10.0
TIMEOUT_S: Final = 10.0
SPARE_S_MAX: Final = 1.0


@dataclass(frozen=True, slots=True)
class Progress:
    """The number of a view's partials that leaves have stored, and the total number needed.

    There is one partial for each combination of a sealed segment and a fragment of the view.
    """

    segments_ready: int = 0
    segments_total: int = 0


@dataclass(eq=False, repr=False)
class Accelerator:
    """Plans accelerated views and sends their fragments to leaves. Use from one event loop only."""

    queries: Queries
    directory: NodeDirectory
    follower: CatalogFollower

    async def run_forever(self) -> None:
        """Periodically sends the fragments of all accelerated views to leaves, until cancelled."""
        while True:
            for view in list(self.follower.snapshot.definitions.values()):
                if view.is_view and view.accelerate:
                    try:
                        await self.keep(view, TIMEOUT_S)
                    except AlderError as error:
                        logger.warning("the view %s is not accelerated: %s", view.name, error)
            await self.follower.wait_until(_newer_than(self.follower.snapshot), RESEND_EVERY_S)

    async def check(self, view: Definition, left_s: float) -> None:
        """Raises AlderError(UNSUPPORTED) if the view has no partial aggregates to store."""
        prepared = await self._prepared(view, left_s)
        # Fields without values have no partials yet, but the view is planned again and again.
        types = {sql_type for read in prepared.plan.reads for _, sql_type in read.columns}
        if not (any(_fragments(prepared).values()) or sql_types.NULL in types):
            raise unsupported(
                f"the view {view.name} can't be accelerated: acceleration stores partial "
                "aggregates over a single collection, but the leaves compute none for this view; "
                "to see the plan, use EXPLAIN on a SELECT from the view"
            )

    async def keep(self, view: Definition, left_s: float) -> Progress:
        """Sends the leaves a request to store the partials of a view's newest version.

        Returns how many of these partials are already stored.
        """
        revision, number = self.follower.snapshot.revision, view.newest.number
        prepared = await self._prepared(view, left_s)
        calls = []
        for routed, fragments in _collections(prepared):
            request = leaf_pb2.KeepPartialsRequest(
                collection=routed.name, collection_id=routed.collection_id, view=view.name
            )
            for fragment in fragments:
                request.kept.add(
                    view=view.name, version=number, revision=revision, fragment=fragment
                )
            # Any replica may serve a later query, so all get the request. Progress is counted for
            # only one replica of each shard.
            counted = routed.shards_by_leaf()
            whole = self.follower.collection(routed.name, routed.collection_id)
            others = {one.leaf for one in whole.fed_replicas()} - counted.keys()
            calls += [self._ask(request, *one, left_s) for one in counted.items()]
            calls += [
                self._send_best_effort(request, leaf, min(left_s / 2, SPARE_S_MAX))
                for leaf in others
            ]
        answers = await gather(calls)
        return Progress(
            sum(answer.segments_ready for answer in answers),
            sum(answer.segments_total for answer in answers),
        )

    async def _ask(
        self, request: leaf_pb2.KeepPartialsRequest, leaf: str, shards: list[int], left_s: float
    ) -> Progress:
        own = leaf_pb2.KeepPartialsRequest(shards=shards)
        own.MergeFrom(request)
        answer = await self.directory.leaf(leaf_of(leaf)).keep_partials(own, timeout_s=left_s)
        return Progress(answer.segments_ready, answer.segments_total)

    async def _send_best_effort(
        self, request: leaf_pb2.KeepPartialsRequest, leaf: str, left_s: float
    ) -> Progress:
        """Sends the request to a leaf, and ignores errors.

        A leaf that is down gets the request later, because requests are resent periodically.
        """
        with suppress(AlderError):
            await self._ask(request, leaf, [], left_s)
        return Progress()

    async def _prepared(self, view: Definition, left_s: float) -> Prepared:
        sql = f"SELECT * FROM {quote(TableName(view.name, view.newest.number).encode())}"
        request = query_pb2.ExecuteRequest()
        run = Run("accelerate", request, sql, time.monotonic() + left_s, rights=UNRESTRICTED)
        if view.newest.publisher is not None:
            # Use the publisher's privileges: planning a PIVOT reads rows, and a user with the
            # define privilege can store any SQL text.
            publisher = self.follower.snapshot.access.privileges_of(view.newest.publisher)
            grants = publisher.grants | {Grant(Right.QUERY, view.name)}
            run.rights = replace(publisher, grants=grants)
            run.borrow_from(view.name)
        prepared = await self.queries.prepare(run)
        if run.depends_on_reader:
            raise unsupported(
                f"the view {view.name} can't be accelerated, because it depends on its reader "
                "through current_user or a claim; accelerate only views without them"
            )
        return prepared


def _newer_than(seen: Snapshot) -> Callable[[Snapshot], bool]:
    return lambda snapshot: snapshot.revision > seen.revision


def _fragments(prepared: Prepared) -> dict[str, list[leaf_pb2.Fragment]]:
    """Returns the fragments of a plan that can be accelerated, grouped by collection."""
    found: dict[str, list[leaf_pb2.Fragment]] = {}
    for read in prepared.plan.reads:
        kept = found.setdefault(read.collection, [])
        now = TableName.decode(read.collection).as_of is None
        if read.read_class is PlanClass.PARTIALS and read.fragment.partial_aggregate and now:
            kept.append(read.fragment)
    return found


def _collections(prepared: Prepared) -> list[tuple[Collection, list[leaf_pb2.Fragment]]]:
    by_id: dict[int, tuple[Collection, list[leaf_pb2.Fragment]]] = {}
    for name, fragments in _fragments(prepared).items():
        collection = prepared.at.collections[name]
        by_id.setdefault(collection.collection_id, (collection, []))[1].extend(fragments)
    return list(by_id.values())
