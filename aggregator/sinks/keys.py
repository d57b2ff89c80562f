"""The keys of a sink's rows, which must be unique in its result.

Otherwise the removal of one row would delete another from the target. A batch has only changes, so
the sink remembers a hash of each key.
"""

import time
from dataclasses import replace
from typing import Final

import numpy as np
import pyarrow as pa
import xxhash
from numpy.typing import NDArray

from aggregator.alerts.keys import key_columns
from aggregator.execution.model import Run
from aggregator.execution.queries import Queries
from aggregator.sinks.target import Changes, as_json, without
from aggregator.subscriptions.position import Position
from alder.common_errors import invalid
from alder.v1.alert_pb2 import AlertDefinition
from alder.v1.query_pb2 import ExecuteRequest
from alder_common.syntax import tree
from alder_common.syntax.nodes import DerivedTable

_TIMEOUT_S: Final = 300.0
Hashes = NDArray[np.uint64]


class UniqueKeys:
    """Follows the batches of one sink. Methods raise AlderError."""

    def __init__(self, queries: Queries) -> None:
        self._queries = queries
        self._hashes: Hashes = np.empty(0, np.uint64)
        self._position: str | None = None
        """That of the result which has these sorted hashes."""

    async def with_keys(
        self, changes: Changes, definition: AlertDefinition, earlier: str, later: str
    ) -> Changes:
        """Adds the keys to the changes between two positions."""
        is_known, self._position = self._position == earlier, None
        places = key_columns(definition.key, changes.added.column_names)
        added = await as_json(self._queries, changes.added.select(places))
        removed = await as_json(self._queries, changes.removed.select(places))
        if changes.replaces:
            self._hashes = _checked(_hashes_of(added))
        elif not is_known and (len(added) or len(removed)):
            names = [changes.added.column_names[place] for place in places]
            self._hashes = _checked(_hashes_of(await self._all_keys(definition, names, later)))
        elif not is_known:
            return changes
        elif len(added) or len(removed):
            self._change(_hashes_of(removed), _checked(_hashes_of(added)))
        self._position = later
        return replace(changes, keys=added, gone=without(removed, added))

    def _change(self, removed: Hashes, added: Hashes) -> None:
        gone, new = np.setdiff1d(removed, added), np.setdiff1d(added, removed)
        if len(gone) or len(new):
            kept = np.delete(self._hashes, self._hashes.searchsorted(gone[self._has(gone)]))
            self._hashes = _checked(np.insert(kept, kept.searchsorted(new), new))

    def _has(self, hashes: Hashes) -> NDArray[np.bool_]:
        return self._hashes.searchsorted(hashes) < self._hashes.searchsorted(hashes, "right")

    async def _all_keys(self, definition: AlertDefinition, names: list[str], at: str) -> pa.Array:
        position, request = Position.from_text(at), ExecuteRequest(time_zone=definition.time_zone)
        for name, cut in position.cut.items():
            request.as_of.add(collection=name, positions=cut.to_proto())
        query = (await self._queries.statement(definition.sql)).statement.node
        run = Run("sink", request, definition.sql, time.monotonic() + _TIMEOUT_S)
        run.node = tree.select(map(tree.column, names), DerivedTable(query, alias="result"))
        run.node, run.now_us = run.node.replace(is_postgres=query.is_postgres), position.now_us
        return await as_json(self._queries, (await self._queries.answer(run)).result)


def _hashes_of(keys: pa.Array) -> Hashes:
    hashes = map(xxhash.xxh3_64_intdigest, keys.cast(pa.large_binary()).to_pylist())
    return np.sort(np.fromiter(hashes, np.uint64, len(keys)))


def _checked(ascending: Hashes) -> Hashes:
    if (ascending[1:] == ascending[:-1]).any():
        raise invalid("several rows of the result have the same KEY; add columns to the key")
    return ascending
