"""Delta tables. ``deltalake`` reads their logs, which list the data files and their deletions."""

import json
import posixpath
from base64 import z85decode
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final
from urllib.parse import quote, unquote
from uuid import UUID

import deltalake
import pyarrow as pa

from alder.common_errors import unsupported
from alder_common.s3.access import profile_options
from tailer.sources.files.storage import StoredFile
from tailer.sources.lake.data_files import PARQUET, Column, read_rows
from tailer.sources.lake.deleted_rows import NO_POSITIONS, Positions, decode_vector, read_vector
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
_UUID_CHARACTERS: Final = 20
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
        if root.startswith("/"):
            table = deltalake.DeltaTable(f"file://{quote(root)}")
        else:
            table = deltalake.DeltaTable(root, storage_options=profile_options())
        self._number = table.version()
        newest = self._name(self._number)
        if unknown := set(table.protocol().reader_features or ()) - _FEATURES:
            raise unsupported(f"it has the reader feature {min(unknown)}, which is not supported")
        fields = json.loads(table.schema().to_json())["fields"]
        columns = [json.dumps([_outline(one["type"]), one["name"], _ids(one)]) for one in fields]
        actions = pa.table(table.get_add_actions()).sort_by("modification_time")
        wanted = "path", "size_bytes", "modification_time", "partition", "deletion_vector"
        added = actions.select([one for one in wanted if one in actions.column_names]).to_pylist()
        reader = _FileReader(self._folder, table, fields)
        files = {digest(*one.values()): partial(reader.read, one) for one in added}
        return TableVersion(newest, columns, files)

    def _name(self, number: int) -> str:
        return f"{number}:{self._commit_identity(number)}"

    def _commit_identity(self, number: int) -> str:
        return self._folder.identity(f"{_LOG}/{number:020}.json")


class _FileReader:
    """Reads the data files of one version of a table."""

    def __init__(self, folder: Folder, table: deltalake.DeltaTable, fields: Sequence[Json]) -> None:
        self._folder = folder
        self._mode = table.metadata().configuration.get("delta.columnMapping.mode", "none")
        partitioned_by = table.metadata().partition_columns
        self._columns = [
            Column(own.name, own.type)
            if own.name in partitioned_by
            else self._field(field, own.type)
            for field, own in zip(fields, pa.schema(table.schema().to_arrow()), strict=True)
        ]

    def read(self, action: Json) -> Iterator[pa.RecordBatch]:
        values = action.get("partition") or {}
        partition = {column: values.get(column.name) for column in self._columns}
        deleted = self._deleted(action.get("deletion_vector"))
        return read_rows(self._file(action["path"]), PARQUET, self._columns, partition, deleted)

    def _file(self, uri: str) -> StoredFile:
        path = plain_path(unquote(uri))
        is_absolute = path.startswith("/") or "://" in path
        return self._folder.file(path if is_absolute else f"{self._folder.root}/{path}")

    def _deleted(self, vector: Json | None) -> Positions:
        """The rows that a descriptor deletes. It has the vector itself, its URI, or its UUID."""
        if not vector:
            return NO_POSITIONS
        storage, text = vector["storageType"], vector["pathOrInlineDv"]
        if storage == "i":
            return decode_vector(z85decode(text)[: vector["sizeInBytes"]])
        if storage == "u":
            subfolder, name = (
                text[:-_UUID_CHARACTERS],
                UUID(bytes=z85decode(text[-_UUID_CHARACTERS:])),
            )
            text = quote(posixpath.join(subfolder, f"deletion_vector_{name}.bin"))
        # The first byte of a file is the version of its format.
        return read_vector(self._file(text), vector.get("offset") or 1)

    def _field(self, field: Json, declared: pa.DataType) -> Column:
        name, number = _ids(field) if self._mode != "none" else (field["name"], None)
        children = self._children(field["type"], declared)
        if self._mode == "id":
            return Column(field["name"], declared, children, field_id=number, stored_names=None)
        return Column(field["name"], declared, children, stored_names=[name], ignores_case=True)

    def _children(self, kind: Json | str, declared: pa.DataType) -> list[Column]:
        if isinstance(kind, str):
            return []
        if kind["type"] == "struct":
            fields = zip(kind["fields"], declared, strict=True)
            return [self._field(field, own.type) for field, own in fields]
        if kind["type"] == "array":
            inner = [(kind["elementType"], declared.value_type)]
        else:
            inner = [(kind["keyType"], declared.key_type), (kind["valueType"], declared.item_type)]
        return [Column("", own, self._children(child, own)) for child, own in inner]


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
