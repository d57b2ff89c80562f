"""Finds the files of a source, registers them, and reports those that have changed or gone.

A file is registered once its size and modification time are the same in two consecutive listings. A
later change of the file is reported as an error. With ``changed_files = "reread"``, the new version
is registered as another partition instead. So the content of an offset never changes.
"""

import asyncio
import time
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Final

from alder.catalog.conventions import Conventions
from alder.catalog.file_blocks import FileBlock, ListedFile, decoded, list_of
from alder.catalog.file_url import FileUrl
from alder.catalog.sources import Source
from alder.errors import AlderError, Reason
from alder.states.source_state import WHOLE_SOURCE
from alder.v1 import catalog_pb2
from alder_common.interfaces.tiers import CatalogClient
from tailer.settings import TailerSettings
from tailer.sources.driver import read_limits
from tailer.sources.files.links import Links
from tailer.sources.files.listing import Lister, Listing
from tailer.sources.files.reader import FileReader
from tailer.sources.files.s3.identity import same_version
from tailer.sources.files.sequence import counted
from tailer.sources.files.storage import fetched_ahead, stored_file
from tailer.sources.files.tables import Table

OWN_PARTITIONS: Final = 16
"""In a source with at most this many files, each is a partition."""
_LARGE_PARTITIONS: Final = 256
"""So is a large text file, because counting would read it twice, up to this many partitions."""
_LARGE_BYTES: Final = 8 << 20
_STATE_COUNTS: Final = (".parquet", ".pq", ".orc")
_COUNTING_S: Final = 1.0
_REST_FACTOR: Final = 20
"""After a search that found nothing, the tailer rests this many times as long as it took."""


@dataclass(slots=True)
class _Search:
    """How a listing differs from the catalog, and the messages for the status."""

    new: dict[str, str] = field(default_factory=dict)
    errors: dict[int, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    table: Table | None = None
    """The table that the source should read instead of files."""


class Discovery:
    """Periodically lists the files that match a source's URL, and registers new ones."""

    def __init__(
        self, catalog: CatalogClient, collection: str, source: Source, settings: TailerSettings
    ) -> None:
        self.collection = collection
        self.errors: dict[int, str] = {}
        self.warning = ""
        self._catalog = catalog
        self.source = source
        self._settings = settings
        self._options = {k: v.lower() for k, v in FileUrl.parse(source.url).options.items()}
        self._rereads = settings.changed_files == "reread"
        self._lister = Lister(source.url, settings.files_listed_max, Links.of(source))
        self._blocks: set[FileBlock] = set()
        self._known: dict[str, str] = {}
        """The identity of the newest registered version of each file."""
        self._table_warning: str | None = None

    async def run(self) -> None:
        """Looks for new files until cancelled. An exception from this method means a bug."""
        before: dict[str, str] = {}
        failures, settings = 0, self._settings
        while True:
            source, begun_s = self.source, time.monotonic()
            try:
                search = await asyncio.to_thread(self._search, source)
            except OSError as error:
                why = error.strerror or error
                self.errors[WHOLE_SOURCE] = f"{source.url} can't be listed now: {why}"
                failures += 1
                await asyncio.sleep(settings.listing_delay_s(failures))
                continue
            rest_s = min(_REST_FACTOR * (time.monotonic() - begun_s), settings.listing_delay_s(99))
            settled = dict(search.new.items() & before.items())
            failures, before = 0, search.new
            try:
                await self._register(source, settled, search)
            except AlderError as error:
                # A conflict means that the next search will see a newer catalog.
                if error.reason is not Reason.CONFLICT:
                    what = f"the table {search.table.url}" if search.table else "new files"
                    search.errors[WHOLE_SOURCE] = f"{what} can't be registered: {error.message}"
            self.errors, self.warning = search.errors, "; ".join(filter(None, search.warnings))
            await asyncio.sleep(
                settings.discovery_settle_s
                if len(search.new) > len(settled)
                else max(settings.discovery_interval_s, rest_s)
            )

    def _search(self, source: Source) -> _Search:
        """Lists the files, and compares them with the catalog. Blocks, and raises OSError."""
        listing, known = self._lister.list(), self._registered(source)
        search = _Search(warnings=[listing.warning, listing.failure])
        differing = dict(listing.files.items() - known.items())
        search.new = {name: differing.pop(name) for name in differing.keys() - known.keys()}
        # An object store may report another time for the same bytes.
        changed = {
            name: now for name, now in differing.items() if not same_version(now, known[name])
        }
        if listing.is_cut:
            search.errors[WHOLE_SOURCE] = (
                f"{source.url} has more than {self._settings.files_listed_max} files to list, and "
                "the rest are not read; use a more specific folder in the URL"
            )
        elif not listing.files and not source.partitions:
            search.errors[WHOLE_SOURCE] = (
                f"no file matches {source.url} yet, or none is accessible; "
                "matching files are read as soon as they appear"
            )
        elif self._options.get("removed") != "keep":
            search.warnings.append(_gone_warning(known.keys() - listing.files.keys()))
        self._note_changed(source, changed, search)
        if self._options.get("tables") != "ignore":
            self._leave_out_tables(source, listing, search)
        return search

    def _registered(self, source: Source) -> dict[str, str]:
        if source.file_count < len(self._known):  # The catalog may have been restored.
            self._blocks, self._known = set(), {}
        blocks = {block for entry in source.partitions for block in entry.blocks}
        for block in blocks - self._blocks:
            self._known.update(file[:2] for file in decoded(block))
        self._blocks = blocks
        self._known.update((one.name, one.identity) for one in source.partitions if not one.blocks)
        return self._known

    def _note_changed(self, source: Source, changed: dict[str, str], search: _Search) -> None:
        if self._rereads:
            search.new |= changed.items() - {(one.name, one.identity) for one in source.partitions}
        unread = changed.keys() - search.new.keys()
        advice = "and is not read again; write further records to a new file"
        for entry in source.current_partitions if unread else ():
            if not entry.blocks and entry.name in unread:
                unread.remove(entry.name)
                message = f"file {entry.name} changed after it was registered {advice}"
                search.errors[entry.partition] = message
        if unread:  # Their partitions go on with other files, so they are not stalled.
            search.warnings.append(f"{_first_of(unread)} changed after it was registered {advice}")

    def _leave_out_tables(self, source: Source, listing: Listing, search: _Search) -> None:
        if (finder := listing.tables()) is None:
            return
        if self._table_warning is None or listing.markers:
            read = next(filter(None, map(finder.of, _one_per_folder(self._known))), None)
            self._table_warning = _read_table_warning(read) if read else ""
        search.warnings.append(self._table_warning)
        tables = {name: finder.of(name) for name in search.new}
        if not listing.files and not source.partitions and listing.pattern:
            tables[""] = finder.of(listing.pattern.folder)
        if (table := min(filter(None, tables.values()), default=None)) is None:
            return
        search.new = {name: now for name, now in search.new.items() if not tables[name]}
        search.errors[WHOLE_SOURCE] = table.refusal()
        if not source.partitions and set(tables.values()) == {table} and listing.means(table):
            search.table = table

    async def _register(self, source: Source, settled: dict[str, str], search: _Search) -> None:
        """Registers files in steps, so that the first are read while others are counted."""
        request = partial(
            catalog_pb2.RegisterPartitionsRequest,
            collection=self.collection,
            source=source.name,
            reread=self._rereads,
        )
        if table := search.table:
            sent = request(table_format=table.format.lower(), table_folder=table.url)
            await self._catalog.register_partitions(sent, timeout_s=10)
            del search.errors[WHOLE_SOURCE]
        count, files_max = source.file_count, self._settings.files_per_source_max
        if count + len(settled) > files_max:
            search.errors[WHOLE_SOURCE] = (
                f"the source has more than {files_max} files, and the rest are not read; use "
                "fewer, larger files"
            )
        names = sorted(settled)[: max(files_max - count, 0)]
        are_few = count + len(names) <= OWN_PARTITIONS
        alone = [ListedFile(one, settled[one]) for one in names if are_few or one in self._known]
        if names:
            lookup = catalog_pb2.AddConventionsRequest(collection=self.collection)
            stored = await self._catalog.add_conventions(lookup, timeout_s=10)
            self._reader.conventions = Conventions.from_proto(stored)
        found = await asyncio.to_thread(self._detect, alone, search) if alone else []
        shared = (name for name in names if not are_few and name not in self._known)
        waiting = [ListedFile(name, settled[name]) for name in shared]
        waiting.sort(key=lambda file: file.time_us)
        while found or waiting:
            files = [] if found else await asyncio.to_thread(self._count, source, waiting, search)
            if unsaved := self._reader.conventions.take_unsaved(self.collection):
                await self._catalog.add_conventions(unsaved, timeout_s=10)
            sent = request(found=found, files=list_of(files), known_files=count)
            response = await self._catalog.register_partitions(sent, timeout_s=10)
            self.source = source = Source.from_proto(response.source)
            count, found = count + len(found) + len(files), []

    @cached_property
    def _reader(self) -> FileReader:
        return FileReader.of(self.source, read_limits(self._settings))

    def _detect(
        self, files: list[ListedFile], search: _Search
    ) -> list[catalog_pb2.SourcePartition]:
        """The entries of files that each get a partition."""
        detected = []
        for _, get in fetched_ahead(partial(_with_format, self._reader), iter(files)):
            try:
                detected.append(get())
            except AlderError as error:
                search.errors.setdefault(WHOLE_SOURCE, error.message)
        return [
            catalog_pb2.SourcePartition(name=file.name, identity=file.identity, format=file.format)
            for file in detected
        ]

    def _count(
        self, source: Source, waiting: list[ListedFile], search: _Search
    ) -> list[ListedFile]:
        """Takes the first files off the list, and counts their records for about a second."""
        reader = self._reader
        until_s, files, taken = time.monotonic() + _COUNTING_S, list[ListedFile](), 0
        large = (file for file in waiting if _is_large_text(file))
        room = range(_LARGE_PARTITIONS - len(source.partitions))
        uncounted = {file for _, file in zip(room, large, strict=False)}

        def prepare(file: ListedFile) -> ListedFile:
            return _with_format(reader, file) if file in uncounted else counted(reader, file)

        for _, prepared in fetched_ahead(prepare, iter(waiting)):
            taken += 1
            try:
                files.append(prepared())
            except AlderError as error:
                search.errors.setdefault(WHOLE_SOURCE, error.message)
            if time.monotonic() > until_s:
                break
        del waiting[:taken]
        return files


def _with_format(reader: FileReader, file: ListedFile) -> ListedFile:
    """An unreadable file is registered without a format, so that its partition shows the error."""
    try:
        return reader.detect(file)
    except AlderError as error:
        if error.reason is Reason.INVALID_ARGUMENT:  # It is ambiguous, and a later file may help.
            raise
        return file


def _is_large_text(file: ListedFile) -> bool:
    return file.size_bytes > _LARGE_BYTES and not file.name.endswith(_STATE_COUNTS)


def _one_per_folder(names: Iterable[str]) -> Iterable[str]:
    return {name.rpartition("/")[0]: name for name in names}.values()


def _first_of(names: Collection[str]) -> str:
    more = f" (like {len(names) - 1:,} more)" if len(names) > 1 else ""
    return f"file {min(names)}{more}"


def _gone_warning(unlisted: Collection[str]) -> str:
    if not unlisted:
        return ""
    try:
        # Earlier releases registered files that are hidden now.
        stored_file(min(unlisted)).identity()
    except OSError:
        return (
            f"{_first_of(unlisted)} is gone, and its rows are kept. If they were rewritten into "
            "other files, they now count twice; add the source again with the option "
            "removed=delete. If files just expire, use removed=keep"
        )
    return (
        f"{_first_of(unlisted)} was loaded, but is hidden or unfinished, so its rows may count "
        "twice; to leave it out, remove the source and add it again"
    )


def _read_table_warning(table: Table) -> str:
    return (
        f"files of the {table.format} table {table.url} were loaded one by one, so deleted and "
        "rewritten rows are counted too; remove the source"
    )
