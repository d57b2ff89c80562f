"""The rows of a statement, fetched from the aggregator only as fast as the client reads them."""

from collections import deque
from collections.abc import AsyncGenerator, Sequence

import pyarrow as pa

from alder.auth.model import Identity
from alder.conversion.plain_rows import PlainRows, PlainSchema
from alder.errors import AlderError
from alder_common.rpc.caller import Recheck
from alder_server.gateways.postgres.errors import ColumnsChanged
from alder_server.gateways.postgres.types import Oid, oid_of_field


class Result:
    """A streamed query result. ``schema`` is the result schema that is reported to the client.

    ``rechecks`` repeat the query's privilege checks, because a cursor can outlive a privilege.
    """

    def __init__(
        self,
        first: pa.Table | PlainRows,
        rest: AsyncGenerator[pa.Table] | None = None,
        rechecks: Sequence[Recheck] = (),
    ) -> None:
        self.plain_schema: PlainSchema | None = None
        """Set while ``schema`` is that of a plain result."""
        self._batches: deque[pa.RecordBatch | PlainRows]
        if isinstance(first, PlainRows):
            self.plain_schema = first.schema
            self.schema, self._batches = first.schema.arrow, deque([first])
        else:
            self.schema, self._batches = first.schema, deque(first.to_batches())
        self._rest = rest
        self._rechecks = rechecks
        self._cast = False

    def is_readable_by(self, caller: Identity) -> bool:
        """False if the caller, or the publisher of a view, has lost a privilege that it needs."""
        try:
            for recheck in self._rechecks:
                recheck(caller)
        except AlderError:
            return False
        return True

    def conform(self, described: pa.Schema, may_cast: bool) -> None:
        """Adapts the result so that its columns match an earlier Describe response.

        The column names and types must match, unless ``may_cast`` allows renaming and casting. That
        flag is set for statements with parameters, because the parameter values can affect the
        names and types. Raises ColumnsChanged if the result can't be adapted.
        """
        if described is self.schema or described.equals(self.schema, check_metadata=True):
            return
        if len(described) != len(self.schema) or (
            described.names != self.schema.names and not may_cast
        ):
            raise ColumnsChanged
        fields = []
        for old, new in zip(described, self.schema, strict=True):
            oids = {oid_of_field(old), oid_of_field(new)}
            if len(oids) > 1 and (not may_cast or oids & {Oid.JSON, Oid.JSONB}):
                raise ColumnsChanged
            fields.append(old if len(oids) > 1 else new)
        self.schema, self._cast, self.plain_schema = pa.schema(fields), True, None

    async def take(self, rows_max: int | None) -> pa.RecordBatch | PlainRows | None:
        """Returns the next non-empty batch of at most ``rows_max`` rows, or None at the end."""
        while not self._batches or not self._batches[0].num_rows:
            if self._batches:
                self._batches.popleft()
            elif self._rest is None or (table := await anext(self._rest, None)) is None:
                return None
            else:
                self._batches.extend(table.to_batches())
        batch = self._batches.popleft()
        if rows_max is not None and batch.num_rows > rows_max:
            self._batches.appendleft(batch.slice(rows_max))
            batch = batch.slice(0, rows_max)
        if self._cast:
            batch = batch.to_batch() if isinstance(batch, PlainRows) else batch
            columns = list(map(_cast, batch.columns, self.schema.types, strict=True))
            return pa.record_batch(columns, schema=self.schema)
        return batch

    async def close(self) -> None:
        """Ends the query, and frees its rows."""
        self._batches.clear()
        if self._rest is not None:
            await self._rest.aclose()


def _cast(column: pa.Array, kind: pa.DataType) -> pa.Array:
    if column.type == kind:
        return column
    if column.null_count == len(column):
        return pa.nulls(len(column), kind)
    try:
        return column.cast(kind)
    except pa.ArrowException as error:
        raise ColumnsChanged from error
