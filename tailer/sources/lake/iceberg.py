"""Iceberg tables, in a folder or in a catalog. ``pyiceberg`` reads their metadata."""

import re
from collections.abc import Callable
from functools import cached_property, partial
from typing import Any, Final, NoReturn

import pyarrow as pa
from pyiceberg.catalog import Catalog, load_catalog
from pyiceberg.io import FileIO, InputFile
from pyiceberg.serializers import FromInputFile
from pyiceberg.table.metadata import TableMetadata

from alder.catalog.file_blocks import time_us_of
from alder.catalog.lake_url import LakeUrl
from alder.common_errors import unavailable, unsupported
from tailer.sources.files.links import Links
from tailer.sources.lake.folder import Folder, plain_path
from tailer.sources.lake.iceberg_files import FileReader, list_files
from tailer.sources.lake.model import TableVersion, digest

_SUFFIX: Final = ".metadata.json"
_NUMBERED: Final = re.compile(r"v?(\d+)[-.][^/]*")
_USE_CATALOG: Final = "name the table by its catalog, as iceberg://catalog/namespace.table"


class FolderTable:
    """The :class:`tailer.sources.lake.model.LakeTable` whose newest metadata file is current."""

    def __init__(self, folder: Folder) -> None:
        self._folder = folder

    def newer_than(self, name: str) -> TableVersion | None:
        """The newest version; None if it has this name."""
        listed = dict(self._folder.listed("metadata", _SUFFIX))
        numbers = {one: int(found[1]) for one in listed if (found := _NUMBERED.fullmatch(one))}
        if not numbers:
            raise unavailable(f"its folder has no file metadata/*{_SUFFIX}")
        highest = max(numbers.values())
        current, *rivals = sorted(one for one in numbers if numbers[one] == highest)
        if rivals:
            raise unavailable(
                f"only its catalog knows whether {current} or {rivals[0]} was committed; wait for "
                f"the next commit, or {_USE_CATALOG}"
            )
        youngest = max(numbers, key=lambda one: (time_us_of(listed[one]), numbers[one]))
        if name == (newest := digest(current, listed[current], youngest)):
            return None
        metadata = self._metadata(current)
        if youngest != current and self._metadata(youngest).table_uuid != metadata.table_uuid:
            raise unavailable(f"its folder has the metadata of several tables; {_USE_CATALOG}")
        return _version(newest, metadata, _Files(partial(self._open, metadata.location)))

    def _metadata(self, name: str) -> TableMetadata:
        path = f"{self._folder.root}/metadata/{name}"
        return FromInputFile.table_metadata(_File(path, self._folder.open))

    def _open(self, first_root: str, location: str) -> pa.NativeFile:
        """The paths of a table that was moved or copied still begin with its first root."""
        path, prefix = plain_path(location), plain_path(first_root).rstrip("/") + "/"
        if path.startswith(prefix):
            path = f"{self._folder.root}/{path.removeprefix(prefix)}"
        return self._folder.open(path)


class CatalogTable:
    """The :class:`tailer.sources.lake.model.LakeTable` that a catalog names."""

    def __init__(self, url: LakeUrl) -> None:
        self._url = url

    @cached_property
    def _catalog(self) -> Catalog:
        return load_catalog(self._url.catalog)

    def newer_than(self, name: str) -> TableVersion | None:
        """The newest version; None if it has this name."""
        try:
            table = self._catalog.load_table(self._url.location)
        except Exception as error:  # noqa: BLE001 - its message may repeat a password
            package = f" of {error.name}" if isinstance(error, ImportError) and error.name else ""
            raise unavailable(
                f"the catalog {self._url.catalog} does not return it ({type(error).__name__}"
                f"{package}); check the name, the tailer's .pyiceberg.yaml or PYICEBERG_CATALOG "
                "variables, and that pyiceberg's extra for this kind of catalog is installed"
            ) from None
        if name == (newest := digest(table.metadata_location)):
            return None
        root = plain_path(table.metadata_location).rsplit("/", 2)[0]
        files = _Files(
            partial(_open_with, table.io, Folder(root, self._url.links, Links(is_enforced=True)))
        )
        return _version(newest, table.metadata, files)


def _open_with(remote: FileIO, folder: Folder, location: str) -> Any:
    """A remote file needs the credentials that the catalog has or hands out."""
    path = folder.checked(plain_path(location))
    return folder.open(path) if path.startswith("/") else remote.new_input(location).open()


def _version(name: str, metadata: TableMetadata, files: FileIO) -> TableVersion:
    live, reader = list_files(metadata, files), FileReader(metadata, files)
    readers = {file.id: partial(reader.read, file) for file in live}
    if len(readers) < len(live):
        raise unsupported("it lists a data file twice; remove one of the entries")
    fields = metadata.schema().fields
    columns = [f"{one.field_id} {one.name} {one.field_type}" for one in fields]
    has_defaults = any(one.initial_default is not None for one in fields)
    return TableVersion(name, columns, readers, has_defaults)


class _File(InputFile):
    def __init__(self, location: str, opener: Callable[[str], Any]) -> None:
        super().__init__(location)
        self._opener = opener

    def open(self, seekable: bool = True) -> Any:
        return self._opener(self.location)

    def exists(self) -> bool:
        return len(self) >= 0

    def __len__(self) -> int:
        with self.open() as file:
            return int(file.seek(0, 2))


class _Files(FileIO):
    """Replaces the library's file access, which a table's properties could configure."""

    def __init__(self, opener: Callable[[str], Any]) -> None:
        super().__init__()
        self._opener = opener

    def new_input(self, location: str) -> InputFile:
        return _File(location, self._opener)

    def new_output(self, location: object) -> NoReturn:
        raise PermissionError("a source never writes to its table")

    delete = new_output
