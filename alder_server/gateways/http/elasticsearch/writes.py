"""The endpoints that write documents: ``_bulk``, and those for a single document."""

import asyncio
import time
from collections import defaultdict
from functools import cache, partial
from typing import Final

import orjson

from alder.auth.model import Right
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector, vectors_text
from alder.common_errors import invalid, over_limit, unsupported
from alder.conversion.documents import DOCUMENT_BYTES_MAX
from alder.errors import AlderError
from alder.v1.catalog_pb2 import ClaimIndexRequest
from alder_server.gateways.backend import TIMEOUT_S, sized_work
from alder_server.gateways.http.call import EXPANDED_BYTES_MAX, Call
from alder_server.gateways.http.elasticsearch.actions import (
    Action,
    action_of,
    split,
)
from alder_server.gateways.http.elasticsearch.lookups import (
    has_integer_keys,
    read_quarantined,
    read_rows,
)
from alder_server.gateways.http.elasticsearch.outcomes import replay
from alder_server.gateways.http.elasticsearch.records import Records
from alder_server.gateways.http.elasticsearch.responses import item_of, reply
from alder_server.gateways.intake import collections, idempotency
from alder_server.gateways.intake.broken_text import repaired_json
from alder_server.ingest.event_times import SAMPLE_ROWS, choose_time_path

INDEXES_MAX: Final = 256
_NOT_VISIBLE: Final = '299 Alder "the documents are stored, but queries may not see them yet"'
_NOT_CHECKED: Final = (
    '299 Alder "the actions are stored, but a create, update or lower version may have no effect"'
)


async def bulk(call: Call) -> None:
    """Carries out a bulk request, and reports the result of each item."""
    begun_s = time.monotonic()
    body = await call.data(EXPANDED_BYTES_MAX)
    size_bytes, index_name = len(body), call.request.path_params.get("index", "")
    write = _Write(call, size_bytes, *await sized_work(size_bytes, split, body, index_name))
    del body
    headers = await write.run()
    items = orjson.Fragment(await sized_work(size_bytes, write.items))
    took_ms = round((time.monotonic() - begun_s) * 1_000)
    await reply(
        call, {"took": took_ms, "errors": bool(write.errors), "items": items}, 200, **headers
    )


async def single(kind: str, call: Call) -> None:
    """Carries out one action, whose index and id are in the URL."""
    path = call.request.path_params
    if kind == "index" and call.option("op_type", "index", "create") == "create":
        kind = "create"
    action = action_of(kind, path["index"], path.get("id"))
    source = await call.data(DOCUMENT_BYTES_MAX)
    source = await sized_work(len(source), repaired_json, source)
    write = _Write(call, len(source), [action], [source.strip()])
    headers = await write.run()
    if write.errors:
        raise write.errors[0]
    item = item_of(write.actions[0], is_repeat=bool(write.repeats))
    await reply(call, item, item.pop("status"), **headers)


class _Write:
    """The actions of one request. After :meth:`run`, each is in the log or in ``errors``."""

    def __init__(
        self, call: Call, size_bytes: int, actions: list[Action], sources: list[bytes]
    ) -> None:
        self._call = call
        self._producer = idempotency.producer_of(call.identity, call.headers)
        self._size_bytes = size_bytes
        self._sources = sources
        self._positions: dict[str, PositionVector] = {}
        self._warning = ""
        self._waits = False
        self.actions = actions
        self.repeats: set[int] = set()
        self.errors: dict[int, AlderError] = {}

    async def run(self) -> dict[str, str]:
        """Stores the items, and returns the headers of the response."""
        if self._call.option("require_alias", "false", "true", "") != "false":
            raise unsupported("Alder has no aliases; leave require_alias out")
        self._waits = self._call.option("refresh", "false", "wait_for", "true", "") != "false"
        for name, items in (await sized_work(self._size_bytes, self._by_collection)).items():
            await self._store(name, items)
        try:
            for name, positions in self._positions.items() if self._waits else ():
                await collections.wait_until_visible(self._call.backend, name, positions)
        except AlderError:
            # An error would make the client repeat a request that has succeeded.
            self._warning = self._warning or _NOT_VISIBLE
        headers = {"alder-positions": vectors_text(self._positions)}
        return headers | {"warning": self._warning} if self._warning else headers

    def items(self) -> bytes:
        """The JSON array with the result of each item."""
        items, previous = [], None
        for action in self.actions:
            if action is not previous:
                result, previous = {action.kind: item_of(action)}, action
            items.append(result)
        for item in self.errors.keys() | self.repeats:
            action = self.actions[item]
            items[item] = {action.kind: item_of(action, self.errors.get(item), is_repeat=True)}
        return orjson.dumps(items)

    def _by_collection(self) -> dict[str, list[int]]:
        groups, name_of = defaultdict(list), cache(self._call.backend.index_rules.collection_of)
        for item, action in enumerate(self.actions):
            if action.problem:
                self.errors[item] = invalid(action.problem)
            else:
                groups[name_of(action.index_name)].append(item)
        if len(groups) > INDEXES_MAX:
            raise over_limit(f"the request names more than {INDEXES_MAX} indexes; split it")
        return groups

    async def _store(self, name: str, items: list[int]) -> None:
        backend, actions, unstored = self._call.backend, self.actions, items
        has_ids = any(actions[item].id is not None for item in items)
        sample = [
            self._sources[one] for one in items[:SAMPLE_ROWS] if actions[one].kind != "update"
        ]
        caller, find = self._call.identity, partial(asyncio.to_thread, choose_time_path, sample)
        creates = any(actions[item].kind != "delete" for item in items)
        try:
            collection = await collections.opened(
                backend,
                caller,
                name,
                self._call.time,
                find,
                has_ids=has_ids,
                creates=creates,
                index_name=actions[items[0]].index_name,
            )
            items = await self._without_other_indexes(collection, items)
            records, size_bytes = Records(collection, self._producer), self._size_bytes
            if records.may_change_key_type(actions[item] for item in items):
                records.has_integer_keys = await has_integer_keys(backend, collection)
            self.errors |= await sized_work(size_bytes, records.add, items, actions, self._sources)
            unstored = records.items
            messages = await sized_work(
                size_bytes, collections.messages, collection, records.values, records.keys
            )
            repeated = await idempotency.number_messages(backend, self._producer, messages)
            has_patches = any(actions[item].kind == "update" for item in unstored)
            for message, count in messages:
                end = await collections.append(backend, message)
                self._positions[name] = end.merged(self._positions.get(name, end))
                first = len(records.items) - len(unstored)
                if (records.conditional or has_patches) and self._warning != _NOT_CHECKED:
                    if first + count < repeated:
                        self._warning = _NOT_CHECKED  # The log tells only where the last one is.
                    else:
                        offsets = range(end[LOG_SOURCE, 0] - count, end[LOG_SOURCE, 0])
                        await self._check(collection, records, first, offsets)
                if self._waits and collection.settings.transform_sql and first + count >= repeated:
                    await self._check_transformed(name, unstored[:count], end)
                unstored = unstored[count:]
        except AlderError as error:
            # More clients retry a request than an item, and nothing is stored twice yet.
            if collections.is_temporary(error) and not self._positions:
                raise
            self.errors |= dict.fromkeys(unstored, error)

    async def _without_other_indexes(self, collection: Collection, items: list[int]) -> list[int]:
        """Fails the items of an index that only has the same collection name as the first one."""
        owner, rules = collection.settings.index_name, self._call.backend.index_rules
        first = self.actions[items[0]].index_name
        if not owner and collection.key_path and not rules.is_shared(first):
            claim = ClaimIndexRequest(collection=collection.name, index_name=first)
            catalog = self._call.backend.catalog
            owner = (await catalog.claim_index(claim, TIMEOUT_S)).index_name
        names = {self.actions[item].index_name for item in items} - {owner} if owner else set()
        errors = {
            name: invalid(
                f"the index {name} would share the collection {collection.name} with the index "
                f"{owner}; rename it, or give it a collection in the setting index_rules"
            )
            for name in names
            if not rules.is_shared(name)
        }
        if not errors:
            return items
        for item in items:
            if error := errors.get(self.actions[item].index_name):
                self.errors[item] = error
        return [item for item in items if item not in self.errors]

    async def _check_transformed(self, name: str, items: list[int], end: PositionVector) -> None:
        """Reports the items of one message on which the transformation has failed."""
        [((_, partition), stop)] = end.offsets.items()
        offsets = range(stop - len(items), stop)
        try:
            quarantined = await read_quarantined(self._call.backend, name, offsets, partition)
        except AlderError:
            self._warning = _NOT_CHECKED
            return
        error = invalid(f"the transformation failed on it; see `alder quarantine {name} list`")
        self.errors |= {items[offset - offsets.start]: error for offset in quarantined}

    async def _check(
        self, collection: Collection, records: Records, first: int, offsets: range
    ) -> None:
        """Reports the records without effect, among those from number ``first`` on."""
        backend, settings, size_bytes = self._call.backend, collection.settings, self._size_bytes
        changes = await sized_work(size_bytes, records.changes, self.actions, first, offsets)
        ids = {one.id for one in changes if one.item in records.conditional}
        # Otherwise a caller who may only append could test guesses of a document's content.
        compares = self._call.identity.may(Right.QUERY, collection.name) and any(
            self.actions[one].kind == "create" for one in records.conditional
        )
        after, quarantined = None, set[int]()
        try:
            before = await read_rows(backend, collection, ids, offsets.start, compares)
            if settings.version_path or settings.expires_rows:
                after = await read_rows(backend, collection, ids, offsets.stop, False)
            if any(self.actions[one.item].kind == "update" for one in changes):
                quarantined = await read_quarantined(backend, collection.name, offsets)
        except AlderError:
            self._warning = _NOT_CHECKED  # The records are in the log, so they must not be retried.
            return
        changes = [one for one in changes if one.id in ids or one.offset in quarantined]
        outcome = await sized_work(size_bytes, replay, changes, before, after, quarantined)
        self.errors |= outcome.errors
        self.repeats |= outcome.repeats
