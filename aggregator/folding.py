"""Folds expired rows into the totals of views, in the background.

:mod:`alder_common.records.folds` explains the protocol. Every aggregator may try. A commit is
refused if another fold has reached one of its views since it read the rows, so no row counts twice.
A fold that fails changes nothing: the leaves keep the rows, and the views stay exact.
"""

import logging
import random
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from aggregator.commands import totals
from aggregator.commands.model import Server
from aggregator.commands.writes import columns, documents
from aggregator.commands.writes.appending import Records, log_messages
from aggregator.commands.writes.insert import converted, declared_types
from aggregator.execution.log_snapshot import LogSnapshot
from aggregator.execution.model import Run
from aggregator.transactions import committing
from alder.auth.model import UNRESTRICTED, Identity
from alder.catalog.definitions import Definition
from alder.catalog.model import Collection
from alder.catalog.totals import TIME_FIELD
from alder.common_errors import conflict, over_limit
from alder.conversion import log_records
from alder.conversion.documents import DOCUMENT_BYTES_MAX
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, common_pb2
from alder.v1.log_pb2 import AppendRequest
from alder.v1.query_pb2 import ExecuteRequest
from alder_common.cluster.work_states import WorkState
from alder_common.records.clock_records import CLOCK_PARTITION
from alder_common.records.folds import FOLDS_PER_RETENTION, Fold, next_fold

logger = logging.getLogger(__name__)
TIMEOUT_S: Final = 600.0
_TRIES_PER_FOLD: Final = 4
_PAUSE_S_MAX: Final = 60.0
_PASSING: Final = frozenset(
    {Reason.CONFLICT, Reason.UNAVAILABLE, Reason.IDENTITY_CHANGED, Reason.UNKNOWN_COLLECTION}
)
"""Another fold or a change of the catalog came first, or the status has the cause already."""


class Folder:
    """Folds the rows of all collections with totals. Use it from one event loop.

    The catalog of ``server`` must have the node's own privileges.
    """

    def __init__(self, server: Server) -> None:
        self._server = server
        self._failures: dict[str, str] = {}
        """By collection, why its last fold failed."""

    async def run_forever(self) -> None:
        """Tries each collection a few times in every interval between two folds."""
        follower, due_s = self._server.follower, dict[tuple[str, int], float]()
        while True:
            snapshot = follower.snapshot
            keys = [
                (one.name, one.settings.retain_us)
                for one in snapshot.collections.values()
                if one.settings.kept_rows and one.settings.expires_rows and not one.topic
            ]
            due_s = {key: due_s.get(key) or _next_try_s(0) for key in keys}
            self._failures = {
                name: self._failures[name] for name, _ in keys if name in self._failures
            }
            for name, retain_us in keys:
                if due_s[name, retain_us] <= time.monotonic():
                    await self._try_fold(name)
                    due_s[name, retain_us] = _next_try_s(retain_us or 1 << 62)
            wait_s = min(due_s.values(), default=time.monotonic() + _PAUSE_S_MAX) - time.monotonic()
            await follower.wait_until(lambda now: now is not snapshot, max(0.0, wait_s))  # noqa: B023

    def problems(self, caller: Identity) -> list[common_pb2.Problem]:
        """The collections whose rows stay on disk because their folds fail."""
        return [
            common_pb2.Problem(
                collection=name,
                part="totals",
                state=WorkState.FAILED,
                message="its expired rows stay on disk, because their groups can't be stored"
                + (f": {failure}" if caller.is_admin else ""),  # It may quote a row.
            )
            for name, failure in self._failures.items()
            if caller.sees(name)
        ]

    async def fold(self, name: str) -> bool:
        """Folds a collection's expired rows. False if no fold is due. Raises AlderError."""
        server, snapshot = self._server, self._server.follower.snapshot
        source = snapshot.collections.get(name)
        views = [v for v in snapshot.definitions.values() if v.totals and v.totals.source == name]
        if (
            not (source and views)
            or source.changing_sources
            or any(s.paused for s in source.sources)
        ):
            return False
        moment, deadline_s = LogSnapshot(), time.monotonic() + TIMEOUT_S
        run = Run("fold", ExecuteRequest(), "", deadline_s, rights=UNRESTRICTED, snapshot=moment)
        at = await totals.newest_cut(run, server, source)
        fold = next_fold(source, await totals.fold_state(server, source, at, TIMEOUT_S))
        if fold is None:
            return False
        if len(record := fold.encode()) > DOCUMENT_BYTES_MAX // 2:
            raise over_limit(f"{len(fold.repeats):,} recent records repeat folded keys")
        stored = []
        for view in views:
            try:
                stored.append(await self._groups(run, view, fold))
            except AlderError as error:
                message = f"in the view {view.name}, {error.message}"
                raise AlderError(error.reason, message) from error
        if server.follower.snapshot.collection_of_id(source.collection_id, name) is None:
            raise conflict(f"{name} was rebuilt during the fold")
        messages = _messages(source, record, stored, moment.time_us)
        await committing.send_commit(server.log, messages, server.queries.left_s(run))
        return True

    async def _try_fold(self, name: str) -> None:
        try:
            await self.fold(name)
            self._failures.pop(name, None)
        except AlderError as error:
            if error.reason not in _PASSING:
                if name not in self._failures:
                    logger.warning("the expired rows of %s can't be folded: %s", name, error.reason)
                self._failures[name] = error.message

    async def _groups(self, run: Run, view: Definition, fold: Fold) -> _NewGroups:
        assert view.totals is not None
        server = self._server
        collection = await server.queries.collection(view.totals.collection)
        groups = await totals.groups_of(server, view)
        run = totals.own_run(run, groups.to_store(collection.settings.retain_us))
        run.folding = fold.encode()
        rows = (await server.queries.answer(run)).result
        totals.check_storable(groups, rows.schema)
        names = [*groups.columns, TIME_FIELD]
        types = [columns.plain_type(columns.sql_type(field)) for field in rows.schema]
        if rows.num_rows or all(types):  # Conditions reach the leaves only with equal types.
            await self._declare(run, collection, dict(zip(names, types, strict=True)))
        rows = await converted(run, server, rows, names, [columns.Target()] * len(names))
        records = Records.of_rows(collection, documents.with_nan_as_text(rows))
        await records.check(replace(run, prepared=None), server, collection)
        return _NewGroups(collection, records)

    async def _declare(self, run: Run, collection: Collection, types: Mapping[str, str]) -> None:
        """Gives the stored groups the types of the unfolded ones, which widen with the rows."""
        request = catalog_pb2.AddColumnsRequest(
            collection=collection.name, collection_id=collection.collection_id
        )
        declared = declared_types(collection)
        for name, sql_type in types.items():
            if declared.get(name) != sql_type:
                request.altered.add(name=name, sql_type=sql_type)
        if request.altered:
            await self._server.catalog.add_columns(request, self._server.queries.left_s(run))


@dataclass(frozen=True, slots=True)
class _NewGroups:
    """The documents that a fold adds to the collection of one view."""

    collection: Collection
    records: Records


async def _messages(
    source: Collection, record: bytes, stored: Sequence[_NewGroups], read_us: int
) -> AsyncIterator[AppendRequest]:
    def message_to(collection: Collection, value: bytes) -> AppendRequest:
        message = AppendRequest(partition=CLOCK_PARTITION[1], records=log_records.encode([value]))
        return committing.addressed(message, collection)

    for groups in stored:
        # Other folds notice this one by a record, and it may have no group for this view.
        fence = message_to(groups.collection, Fold(since_us=0).encode())
        fence.commit.has_read, fence.commit.unchanged_since_us = True, read_us
        yield fence
        async for message in log_messages(groups.collection, groups.records):
            yield message
    yield message_to(source, record)


def _next_try_s(retain_us: int) -> float:
    """The random part keeps several aggregators from doing the same work."""
    pause_s = retain_us / 1e6 / FOLDS_PER_RETENTION / _TRIES_PER_FOLD
    return time.monotonic() + min(max(pause_s, 1.0), _PAUSE_S_MAX) * random.uniform(0.5, 1.5)
