"""Lists the data files of an Iceberg snapshot with their deletions, and reads them."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple, cast

import fastavro
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.io import FileIO
from pyiceberg.io.pyarrow import schema_to_pyarrow
from pyiceberg.manifest import (
    DataFile,
    DataFileContent,
    FileFormat,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestFile,
)
from pyiceberg.table.delete_file_index import DeleteFileIndex
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.name_mapping import MappedField
from pyiceberg.transforms import IdentityTransform
from pyiceberg.types import ListType, MapType, NestedField, StructType
from pyiceberg.utils.concurrent import ExecutorFactory

from alder.common_errors import unsupported
from tailer.sources.lake.data_files import Column, read_rows
from tailer.sources.lake.deleted_rows import NO_POSITIONS, Positions, read_vector
from tailer.sources.lake.model import digest

_DELETE_COLUMNS: Final = (
    Column("file_path", pa.string(), (), 2147483546, ["file_path"], is_required=True),
    Column("pos", pa.int64(), (), 2147483545, ["pos"], is_required=True),
)


class Vector(NamedTuple):
    """Where the deletion vector of the data file ``target`` is."""

    target: str
    path: str
    offset: int


class LiveFile(NamedTuple):
    """A data file, with either its deletion vector or the files that may have its deletions."""

    file: DataFile
    vector: Vector | None
    delete_files: Sequence[DataFile]

    @property
    def id(self) -> str:
        """Changes when rows of the file are deleted."""
        deletes = [self.vector.path] if self.vector else [d.file_path for d in self.delete_files]
        return digest(self.file.file_path, self.file.file_size_in_bytes, *sorted(deletes))


def list_files(metadata: TableMetadata, files: FileIO) -> list[LiveFile]:
    """The data files of the current snapshot, oldest first. Raises AlderError(UNSUPPORTED)."""
    snapshot = metadata.current_snapshot()
    manifests = snapshot.manifests(files) if snapshot else []
    data, deletes, vectors = list[ManifestEntry](), DeleteFileIndex(), dict[str, Vector]()
    for entries in ExecutorFactory.get_or_create().map(lambda m: _entries(m, files), manifests):
        for entry, vector in entries:
            content = entry.data_file.content
            if vector:
                vectors[vector.target] = vector
            elif content == DataFileContent.POSITION_DELETES:
                deletes.add_delete_file(entry, entry.data_file.partition)
            elif content != DataFileContent.DATA:
                raise unsupported(
                    "it has equality deletes, which are not supported; compact the table, and have "
                    "its writers use position deletes or copy-on-write"
                )
            elif entry.data_file.record_count:
                data.append(entry)
    live = []
    for entry in reversed(data):  # Writers list their newest manifests first.
        file = entry.data_file
        # A vector includes all earlier deletions of its file.
        if vector := vectors.get(file.file_path):
            live.append(LiveFile(file, vector, ()))
        else:
            own = deletes.for_data_file(entry.sequence_number or 0, file, file.partition)
            live.append(LiveFile(file, None, list(own)))
    return live


def _entries(manifest: ManifestFile, files: FileIO) -> list[tuple[ManifestEntry, Vector | None]]:
    """The current entries of a manifest. The library omits the fields that describe a vector."""
    entries = manifest.fetch_manifest_entry(files, discard_deleted=False)
    vectors: list[Vector | None] = [None] * len(entries)
    if any(entry.data_file.file_format == FileFormat.PUFFIN for entry in entries):
        with files.new_input(manifest.manifest_path).open() as opened:
            for index, record in enumerate(fastavro.reader(pa.BufferReader(opened.read()))):
                if entries[index].data_file.file_format == FileFormat.PUFFIN:
                    file = cast("dict[str, Any]", record)["data_file"]
                    fields = "referenced_data_file", "file_path", "content_offset"
                    vectors[index] = Vector(*(file[name] for name in fields))
    pairs = zip(entries, vectors, strict=True)
    return [pair for pair in pairs if pair[0].status != ManifestEntryStatus.DELETED]


class FileReader:
    """Reads the data files of one version of a table."""

    def __init__(self, metadata: TableMetadata, files: FileIO) -> None:
        self._files = files
        self._specs = metadata.specs()
        mapping = metadata.name_mapping()
        self._stored_names = None if mapping is None else dict(_mapped_names(mapping.root))
        self._by_id: dict[int, Column] = {}
        self._columns = [self._column(field) for field in metadata.schema().fields]

    def read(self, live: LiveFile) -> Iterator[pa.RecordBatch]:
        """Yields the current rows of a file."""
        file = live.file
        partition = {
            self._by_id[field.source_id]: file.partition[index]
            for index, field in enumerate(self._specs[file.spec_id].fields)
            if isinstance(field.transform, IdentityTransform) and field.source_id in self._by_id
        }
        return self._rows(file, self._columns, partition, self._deleted(live))

    def _rows(
        self,
        file: DataFile,
        columns: Sequence[Column],
        partition: Mapping[Column, object],
        deleted: Positions,
    ) -> Iterator[pa.RecordBatch]:
        stored = self._files.new_input(file.file_path)
        return read_rows(stored, file.file_format.name, columns, partition, deleted)

    def _deleted(self, live: LiveFile) -> Positions:
        if live.vector:
            return read_vector(self._files.new_input(live.vector.path), live.vector.offset)
        positions = [
            batch["pos"].filter(pc.equal(batch["file_path"], live.file.file_path)).to_numpy()
            for file in live.delete_files
            for batch in self._rows(file, _DELETE_COLUMNS, {}, NO_POSITIONS)
        ]
        return np.sort(np.concatenate([NO_POSITIONS, *positions]))

    def _column(self, field: NestedField) -> Column:
        kind, names = field.field_type, self._stored_names
        children: Sequence[NestedField] = ()
        if isinstance(kind, StructType):
            children = kind.fields
        elif isinstance(kind, ListType):
            children = [kind.element_field]
        elif isinstance(kind, MapType):
            children = [kind.key_field, kind.value_field]
        self._by_id[field.field_id] = column = Column(
            field.name,
            schema_to_pyarrow(kind),
            [self._column(child) for child in children],
            field.field_id,
            None if names is None else names.get(field.field_id, ()),
            default=field.initial_default,
            is_required=field.required,
        )
        return column


def _mapped_names(fields: Sequence[MappedField]) -> Iterator[tuple[int | None, list[str]]]:
    """For each field id, its names in the files that were written without ids."""
    for field in fields:
        yield field.field_id, field.names
        yield from _mapped_names(field.fields)
