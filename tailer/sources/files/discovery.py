"""Lists the files of a source again and again, and registers what has changed.

A file is registered once its size and modification time are the same in two consecutive listings,
and it is gone once two have lacked it. See :mod:`alder.catalog.file_changes` for what follows.
"""

import asyncio
import os
import time
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Final

from alder.catalog.conventions import Conventions
from alder.catalog.file_blocks import list_of
from alder.catalog.file_changes import DELETE, ranges_to_proto
from alder.catalog.file_url import FileUrl
from alder.catalog.model import Collection
from alder.catalog.sources import Source
from alder.errors import AlderError, Reason
from alder.states.source_state import WHOLE_SOURCE
from alder.v1 import catalog_pb2
from alder_common.interfaces.tiers import CatalogClient
from tailer.settings import TailerSettings
from tailer.sources.driver import read_limits
from tailer.sources.files.contents import Intake
from tailer.sources.files.differences import KnownFiles, folder_of, name_order
from tailer.sources.files.links import Links
from tailer.sources.files.listing import Lister, Listing
from tailer.sources.files.reader import FileReader
from tailer.sources.files.registration import Registration
from tailer.sources.files.s3.identity import same_version
from tailer.sources.files.tables import Table

_REST_FACTOR: Final = 20
"""After a search, the tailer rests this many times as long as it took to find what was known."""
_LISTINGS_MAX: Final = 10
"""A job adds and removes its files one by one. Its end is awaited for this many listings."""
_TIMEOUT_S: Final = 10.0


@dataclass(slots=True)
class _Search:
    """How a listing differs from the catalog, and the messages for the status."""

    begun_us: int = 0
    differing: dict[str, str] = field(default_factory=dict)
    """The identities of the new and changed files."""
    missing: set[str] = field(default_factory=set)
    touched_us: dict[str, int] = field(default_factory=dict)
    error: str = ""
    warnings: list[str] = field(default_factory=list)
    table: Table | None = None
    """The table that the source should read instead of files."""


class Discovery:
    """Keeps the catalog's list of a source's files equal to the files that its URL matches."""

    def __init__(
        self,
        catalog: CatalogClient,
        collection: Collection,
        source: Source,
        settings: TailerSettings,
    ) -> None:
        self.collection = collection.name
        self._collection_id = collection.collection_id
        self.errors: dict[int, str] = {}
        self.warning = ""
        self.follow(collection, source)
        self._catalog = catalog
        self._serving_name = collection.log_topic
        self._is_one_sequence = collection.builds_on_earlier
        self._settings = settings
        self._lister = Lister(source.url, settings.files_listed_max, Links.of(source))
        self._known = KnownFiles()
        self._redated: dict[str, str] = {}
        self._checked_us: dict[str, int] = {}
        """For files whose bytes turned out to be the same, the change that was checked."""
        self._since_s: dict[str, float] = {}
        self._table_warning: str | None = None

    def follow(self, collection: Collection, source: Source) -> None:
        """Takes note of a change in the catalog."""
        self.source = source
        self._erases_offsets = bool(collection.erasures) and not collection.keyed

    async def run(self) -> None:
        """Looks for changes until cancelled. An exception from this method means a bug."""
        before, failures, listings, settings = _Search(), 0, 0, self._settings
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
            failures, rest_s = 0, _REST_FACTOR * (time.monotonic() - begun_s)
            settled = {name for name, _ in search.differing.items() & before.differing.items()}
            self._since_s = {
                name: self._since_s[name] if name in settled else begun_s
                for name in search.differing
            }
            is_stable = len(settled) == len(search.differing) and search.missing == before.missing
            listings = 0 if is_stable or listings >= _LISTINGS_MAX else listings + 1
            has_changed = not self._known.identities.keys().isdisjoint(search.differing)
            if not (listings and (search.missing or has_changed)):
                # Only a file that has kept growing for all these listings is read in parts.
                names = settled if listings else search.differing.keys()
                listed = {name: search.differing[name] for name in names}
                await self._try_register(source, search, listed, settled, before.missing)
                if has_changed:  # A large file that keeps growing gets half of a thread at most.
                    rest_s = max(rest_s, time.monotonic() - begun_s)
            self.errors = {WHOLE_SOURCE: search.error} if search.error else {}
            self.warning, before = "; ".join(filter(None, search.warnings)), search
            rest_s = min(rest_s, settings.listing_delay_s(99))
            await asyncio.sleep(
                settings.discovery_settle_s
                if listings
                else max(settings.discovery_interval_s, rest_s)
            )

    def _search(self, source: Source) -> _Search:
        """Lists the files, and compares them with the catalog. Blocks, and raises OSError."""
        search = _Search(time.time_ns() // 1_000)
        listing = self._lister.list()
        self._known.follow(source)
        known = self._known.identities
        search.warnings = [listing.warning, listing.failure]
        search.differing = {
            name: now
            for name, now in listing.files.items() - known.items()
            # An object store may report another time for the same bytes.
            if name not in known
            or not (
                source.paused or same_version(now, known[name]) or now == self._redated.get(name)
            )
        }
        # Tools such as `cp -p` can replace a file without changing its size or its date.
        for name, touched_us in () if source.paused else listing.touched_us.items():
            if touched_us > self._known.found_us.get(name, touched_us):
                search.touched_us[name] = touched_us
                if touched_us != self._checked_us.get(name) and name in listing.files:
                    search.differing[name] = listing.files[name]
        if listing.is_cut:
            search.error = (
                f"{source.url} has more than {self._settings.files_listed_max} files to list, and "
                "the rest are not read; use a more specific folder in the URL"
            )
        elif not listing.files and not source.partitions:
            search.error = (
                f"no file matches {source.url} yet, or none is accessible; "
                "matching files are read as soon as they appear"
            )
        elif source.removed == DELETE and not listing.files and _lacks_folder(listing):
            search.error = f"the folder of {source.url} is missing; no row is deleted meanwhile"
        elif not listing.failure:
            search.missing = known.keys() - listing.files.keys()
        if source.paused and search.missing:  # New files may replace them, in the same step.
            search.differing, search.missing = {}, set()
        if FileUrl.parse(source.url).options.get("tables", "").lower() != "ignore":
            self._leave_out_tables(source, listing, search)
        return search

    def _leave_out_tables(self, source: Source, listing: Listing, search: _Search) -> None:
        if (finder := listing.tables()) is None:
            return
        if self._table_warning is None or listing.markers:
            read = next(filter(None, map(finder.of, _one_per_folder(self._known.identities))), None)
            self._table_warning = _read_table_warning(read) if read else ""
        search.warnings.append(self._table_warning)
        tables = {name: finder.of(name) for name in search.differing}
        if not listing.files and not source.partitions and listing.pattern:
            tables[""] = finder.of(listing.pattern.folder)
        if (table := min(filter(None, tables.values()), default=None)) is None:
            return
        search.differing = {name: now for name, now in search.differing.items() if not tables[name]}
        search.error = table.refusal()
        if not source.partitions and set(tables.values()) == {table} and listing.means(table):
            search.table = table

    async def _try_register(
        self,
        source: Source,
        search: _Search,
        listed: dict[str, str],
        settled: set[str],
        missed_before: set[str],
    ) -> None:
        try:
            if search.table:
                await self._switch_to_table(source, search.table)
                search.error = ""
            missing = search.missing & missed_before
            if listed or missing or source.changes.is_partial or source.changes.ambiguity:
                await self._register(source, search, listed, settled, missing)
        except AlderError as error:
            # A conflict means that the next search will see a newer catalog.
            if error.reason is not Reason.CONFLICT:
                what = f"the table {search.table.url}" if search.table else "new files"
                search.error = f"{what} can't be registered: {error.message}"

    async def _switch_to_table(self, source: Source, table: Table) -> None:
        request = catalog_pb2.RegisterPartitionsRequest(
            collection=self.collection,
            collection_id=self._collection_id,
            source=source.name,
            table_format=table.format.lower(),
            table_folder=table.url,
        )
        await self._catalog.register_partitions(request, _TIMEOUT_S)

    async def _register(
        self,
        source: Source,
        search: _Search,
        listed: dict[str, str],
        settled: set[str],
        missing: set[str],
    ) -> None:
        """Registers files in steps, so that the first are read while others are counted."""
        count, files_max = source.file_count, self._settings.files_per_source_max
        if count + len(listed) > files_max:
            search.error = (
                f"the source has had more than {files_max} files, and the rest are not read; use "
                "fewer, larger files"
            )
            names = sorted(listed, key=name_order)[: max(files_max - count, 0)]
            listed = {name: listed[name] for name in names}
        lookup = catalog_pb2.AddConventionsRequest(
            collection=self.collection, collection_id=self._collection_id
        )
        stored = await self._catalog.add_conventions(lookup, _TIMEOUT_S)
        self._reader.conventions = Conventions.from_proto(stored)
        intake = Intake(self._reader.links, self._since_s)
        work = Registration(
            source, self._reader, intake, self._known, self._is_one_sequence, search.begun_us
        )
        work.erases_offsets = self._erases_offsets
        await asyncio.to_thread(work.plan, listed, settled, missing)
        self._redated = {name: now for name, now in self._redated.items() if name not in listed}
        self._redated |= work.redated
        self._checked_us |= {name: search.touched_us.get(name, 0) for name in work.redated}
        request = partial(
            catalog_pb2.RegisterPartitionsRequest,
            collection=self.collection,
            collection_id=self._collection_id,
            source=source.name,
            searched_us=search.begun_us,
        )
        gone, is_first = ranges_to_proto(work.gone), True
        while work.waiting or is_first:
            files = await asyncio.to_thread(work.next_files)
            if unsaved := self._reader.conventions.take_unsaved(self.collection):
                unsaved.collection_id = self._collection_id
                await self._catalog.add_conventions(unsaved, _TIMEOUT_S)
            sent = request(files=list_of(files), gone=gone, is_partial=bool(work.waiting))
            sent.known_files, sent.round = source.file_count, source.changes.round
            # A file that was ambiguous may still be waiting.
            sent.ambiguity = self._refusal(work.ambiguity)
            sent.ambiguity = sent.ambiguity or (source.changes.ambiguity if work.waiting else "")
            state = source.changes.is_partial, source.changes.ambiguity
            sent.renamed.update(work.renamed if is_first else {})
            if files or gone or sent.renamed or state != (sent.is_partial, sent.ambiguity):
                response = await self._catalog.register_partitions(sent, _TIMEOUT_S)
                self.source = source = Source.from_proto(response.source)
            gone, is_first = [], False
        search.error = search.error or work.error

    def _refusal(self, ambiguity: str) -> str:
        name = self._serving_name
        return ambiguity and (
            f"{name} can't be queried, because it lacks the rows of a file: {ambiguity}. Correct "
            f"the file, or run `alder source {name} set OPTION`"
        )

    @cached_property
    def _reader(self) -> FileReader:
        return FileReader.of(self.source, read_limits(self._settings))


def _lacks_folder(listing: Listing) -> bool:
    """True if a local folder is missing, as when its disk is not mounted."""
    folder = listing.pattern.folder if listing.pattern else "/"
    return listing.pattern is None or (folder.startswith("/") and not os.path.isdir(folder))


def _one_per_folder(names: Iterable[str]) -> Iterable[str]:
    return {folder_of(name): name for name in names}.values()


def _read_table_warning(table: Table) -> str:
    return (
        f"files of the {table.format} table {table.url} were loaded one by one, so deleted and "
        "rewritten rows are counted too; remove the source"
    )
