"""Encodes a stored partial as an Arrow IPC file, of which a query decodes only what it needs.

Sketches can be a hundred times as large as all other columns. Each record batch is a *level*: the
first has all groups, and an optional second one has them merged over the time buckets.
"""

from collections.abc import Collection, Sequence
from typing import Final

import pyarrow as pa

from alder.common_errors import corrupt

_LABEL_KEY: Final = b"label"


def encoded(levels: Sequence[pa.Table], label: bytes) -> bytes:
    """Encodes the levels of a partial. Columns that a later level lacks are NULL there."""
    schema, sink = levels[0].schema.with_metadata({_LABEL_KEY: label}), pa.BufferOutputStream()
    options = pa.ipc.IpcWriteOptions(compression="zstd", use_threads=False)
    with pa.ipc.new_file(sink, schema, options=options) as writer:
        for level in levels:
            own = {name: level[name].combine_chunks() for name in level.column_names}
            columns = [own.get(one.name, pa.nulls(len(level), one.type)) for one in schema]
            writer.write(pa.RecordBatch.from_arrays(columns, schema=schema))
    return bytes(sink.getvalue())


def decoded(
    data: bytes, label: bytes, wanted: Collection[str], is_coarse: bool
) -> pa.RecordBatch | None:
    """Decodes the ``wanted`` columns and all small ones, of the last level or else of the first.

    Returns None if the partial has another label. Raises AlderError(CORRUPT).
    """
    try:
        schema = pa.ipc.open_file(data).schema
        if schema.metadata != {_LABEL_KEY: label}:
            return None
        fields = [at for at, one in enumerate(schema) if one.name in wanted or _is_small(one.type)]
        options = pa.ipc.IpcReadOptions(included_fields=fields, use_threads=False)
        reader = pa.ipc.open_file(data, options=options)
        batch = reader.get_batch(reader.num_record_batches - 1 if is_coarse else 0)
        batch.validate(full=True)
    except (pa.ArrowException, OSError) as error:
        raise corrupt(f"the stored groups of an accelerated view can't be read: {error}") from error
    return batch.replace_schema_metadata()


def _is_small(kind: pa.DataType) -> bool:
    if pa.types.is_struct(kind):
        return all(_is_small(one.type) for one in kind)
    return not pa.types.is_nested(kind)
