"""Delta tables. ``deltalake`` reads their logs and deletion vectors.

That library applies column mapping and deletion vectors only in a scan of a whole table. So this
module reads a single data file by itself, and gives it the table's columns.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from functools import cache, partial
from typing import Any, Final
from urllib.parse import quote, unquote

import deltalake
import pyarrow as pa
import pyarrow.parquet as pq

from alder.common_errors import unsupported
from tailer.sources.lake.folder import Folder, plain_path
from tailer.sources.lake.model import TableVersion, digest

_LOG: Final = "_delta_log"
_FEATURES: Final = {
    "columnMapping", "deletionVectors", "timestampNtz", "typeWidening", "typeWidening-preview",
    "v2Checkpoint", "vacuumProtocolCheck", "variantType", "variantType-preview",
}  # fmt: skip
"""The reader features that this module handles. A column of the type variant is still refused."""
_PHYSICAL_NAME: Final = "delta.columnMapping.physicalName"
_COLUMN_ID: Final = "delta.columnMapping.id"
_BATCH_BYTES: Final = 8 << 20
_BATCH_ROWS_MAX: Final = 32_768
Json = Mapping[str, Any]


class DeltaTable:
    """The :class:`tailer.sources.lake.model.LakeTable` in a folder with a Delta log."""

    def __init__(self, folder: Folder) -> None:
        self._folder = folder
        self._number = 0

    def newer_than(self, name: str) -> TableVersion | None:
        """The newest version; None if it has this name."""
        # Two file lookups are much cheaper than opening the table.
        if name == self._name(self._number) and not self._commit_identity(self._number + 1):
            return None
        self._folder.check_links(_LOG)
        root = self._folder.root
        table = deltalake.DeltaTable(f"file://{quote(root)}" if root.startswith("/") else root)
        self._number = table.version()
        newest = self._name(self._number)
        if unknown := set(table.protocol().reader_features or ()) - _FEATURES:
            raise unsupported(f"it has the reader feature {min(unknown)}, which is not supported")
        fields = json.loads(table.schema().to_json())["fields"]
        columns = [json.dumps([_outline(one["type"]), one["name"], _ids(one)]) for one in fields]
        actions = pa.table(table.get_add_actions()).sort_by("modification_time")
        wanted = "path", "size_bytes", "modification_time", "partition", "deletion_vector"
        added = actions.select([one for one in wanted if one in actions.column_names]).to_pylist()
        reader = _FileReader(self._folder, table, fields, added)
        files = {digest(*one.values()): partial(reader.read, one) for one in added}
        return TableVersion(newest, columns, files)

    def _name(self, number: int) -> str:
        return f"{number}:{self._commit_identity(number)}"

    def _commit_identity(self, number: int) -> str:
        return self._folder.identity(f"{_LOG}/{number:020}.json")


class _FileReader:
    """Reads the data files of one version of a table."""

    def __init__(
        self,
        folder: Folder,
        table: deltalake.DeltaTable,
        fields: Sequence[Json],
        added: Sequence[Json],
    ) -> None:
        self._folder = folder
        self._fields = fields
        self._schema = pa.schema(table.schema().to_arrow())
        self._mode = table.metadata().configuration.get("delta.columnMapping.mode", "none")
        self._masks = cache(partial(self._read_masks, table, added))

    def read(self, action: Json) -> Iterator[pa.RecordBatch]:
        path, begin = self._path(action["path"]), 0
        mask = self._masks()[path] if action.get("deletion_vector") else pa.array([], pa.bool_())
        with self._folder.open(path) as file:
            parquet = pq.ParquetFile(
                file,
                buffer_size=1 << 20,
                pre_buffer=False,
                coerce_int96_timestamp_unit="us",
                page_checksum_verification=True,
            )
            for index in range(parquet.num_row_groups):
                group = parquet.metadata.row_group(index)
                rows = _BATCH_BYTES * group.num_rows // max(1, group.total_byte_size)
                size = max(1, min(rows, _BATCH_ROWS_MAX))
                for batch in parquet.iter_batches(size, [index], use_threads=False):
                    kept, begin = mask[begin : begin + len(batch)], begin + len(batch)
                    # A deletion vector may end with its last deleted row.
                    kept = pa.concat_arrays([kept, pa.repeat(True, len(batch) - len(kept))])
                    yield self._with_table_columns(batch, action.get("partition") or {}).filter(
                        kept
                    )

    def _path(self, uri: str) -> str:
        path = plain_path(unquote(uri))
        is_absolute = path.startswith("/") or "://" in path
        return self._folder.checked(path if is_absolute else f"{self._folder.root}/{path}")

    def _read_masks(
        self, table: deltalake.DeltaTable, added: Sequence[Json]
    ) -> dict[str, pa.Array]:
        """The rows that each file with a deletion vector still has, at one bit per row."""
        for vector in filter(None, (one.get("deletion_vector") for one in added)):
            if vector["storageType"] == "p":
                self._path(vector["pathOrInlineDv"])
            elif vector["storageType"] == "u":
                self._path(vector["pathOrInlineDv"][:-20] or "vector")  # The rest is a UUID.
        return {
            plain_path(unquote(path.as_py())): mask.values
            for batch in pa.RecordBatchReader.from_stream(table.deletion_vectors())
            for path, mask in zip(*batch.columns, strict=True)
        }

    def _with_table_columns(self, batch: pa.RecordBatch, partition: Json) -> pa.RecordBatch:
        stored, columns = batch.to_struct_array(), []
        for field, wanted in zip(self._fields, self._schema, strict=True):
            if wanted.name in partition:
                value = pa.scalar(partition[wanted.name], wanted.type)
                columns.append(pa.repeat(value, len(batch)))
            else:
                columns.append(self._member(stored, field, wanted.type))
        return pa.RecordBatch.from_arrays(columns, self._schema.names)

    def _member(self, stored: pa.StructArray, field: Json, wanted: pa.DataType) -> pa.Array:
        """Finds a column or a struct's field in a file, which lacks those that were added later."""
        name, number = _ids(field) if self._mode != "none" else (field["name"], None)
        keys: list[object] = [one.name.lower() for one in stored.type]
        key: object = name.lower()
        if self._mode == "id":
            keys = [(one.metadata or {}).get(b"PARQUET:field_id") for one in stored.type]
            key = str(number).encode()
            if not any(keys):
                raise unsupported("it maps columns by id, but a data file has no field ids")
        if key not in keys:
            return pa.nulls(len(stored), wanted)
        return self._converted(stored.field(keys.index(key)), field["type"], wanted)

    def _converted(self, values: pa.Array, kind: Json | str, wanted: pa.DataType) -> pa.Array:
        if isinstance(kind, str):
            return values.cast(wanted)
        nulls = values.is_null()
        if kind["type"] == "struct":
            fields = zip(kind["fields"], wanted, strict=True)
            members = [self._member(values, field, own.type) for field, own in fields]
            return pa.StructArray.from_arrays(members, wanted.names, mask=nulls)
        offsets = pa.array(values.offsets.to_numpy(), pa.int32())
        if kind["type"] == "array":
            elements = self._converted(values.values, kind["elementType"], wanted.value_type)
            return pa.ListArray.from_arrays(offsets, elements, mask=nulls)
        keys = self._converted(values.keys, kind["keyType"], wanted.key_type)
        items = self._converted(values.items, kind["valueType"], wanted.item_type)
        return pa.MapArray.from_arrays(offsets, keys, items, mask=nulls)


def _ids(field: Json) -> tuple[str, int | None]:
    """The name and the id that a field has in data files, if the table maps columns."""
    return field["metadata"].get(_PHYSICAL_NAME, field["name"]), field["metadata"].get(_COLUMN_ID)


def _outline(kind: Json | str) -> object:
    """A type without the comments and constraints, which change no value."""
    if kind == "variant":
        raise unsupported("it has a column of the type variant, which is not supported")
    if isinstance(kind, str):
        return kind
    if kind["type"] == "struct":
        return [(one["name"], _ids(one), _outline(one["type"])) for one in kind["fields"]]
    return {name: _outline(one) for name, one in kind.items() if name.endswith("Type")}
