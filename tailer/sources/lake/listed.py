"""Plain files as a table, for the option ``removed=delete``. Each listing is a version.

Files that are compacted or overwritten can't be read again, so their rows go through the log.
"""

import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import pairwise
from typing import Final

import numpy as np
import pyarrow as pa

from alder.catalog.conventions import Conventions
from alder.catalog.file_blocks import ListedFile
from alder.catalog.file_url import FileUrl
from alder.catalog.sources import Source
from alder.common_errors import over_limit, unavailable
from alder.errors import AlderError, Reason
from alder_common.records.unreadable import unreadable_record
from tailer.decode.connect_values import types_by_schemas, value_schema
from tailer.settings import TailerSettings
from tailer.sources.driver import read_limits
from tailer.sources.files.contents import Intake
from tailer.sources.files.differences import name_order
from tailer.sources.files.links import Links
from tailer.sources.files.listing import Lister, Listing
from tailer.sources.files.reader import FileReader
from tailer.sources.lake.model import JSON_ROWS, TableVersion, digest
from tailer.sources.model import RawBatch

_LISTINGS_MAX: Final = 10
"""A job adds and removes its files one by one. Its end is awaited for this many listings."""


class NoFiles(AlderError):
    """The URL matches no file. The folder may be new, or its disk may not be mounted."""


class ListedTable:
    """The files that a source's URL matches. Methods raise AlderError and OSError."""

    def __init__(self, source: Source, settings: TailerSettings, conventions: Conventions) -> None:
        self._lister = Lister(source.url, settings.files_listed_max, Links.of(source))
        self._reader = FileReader.of(source, read_limits(settings))
        self._reader.conventions = conventions
        self._settings = settings
        options = FileUrl.parse(source.url).options
        self._options = digest(*sorted(one for one in options.items() if one[0] != "links"))
        """They take the place of a table's columns, because they decide how rows are read."""
        self._files: dict[str, ListedFile] = {}
        self._whole: dict[str, str] = {}
        """The identities of the files that have been taken to their end."""
        self._since_s: dict[tuple[str, str], float] = {}

    def newer_than(self, name: str) -> TableVersion | None:
        """The files that have settled; None if they are those of the last version."""
        listing = self._list()
        if name and listing.files == self._whole:
            return None
        for _ in range(_LISTINGS_MAX):
            time.sleep(self._settings.discovery_settle_s)
            before, listing = listing.files, self._list()
            if listing.files == before:
                break
        finder = None if self._reader.options.tables else listing.tables()
        new = listing.files.keys() - self._files.keys()
        for table in filter(None, map(finder.of, new) if finder else ()):
            raise unavailable(table.refusal())
        self._take(listing.files, before)
        listed = sorted(self._files.values(), key=lambda file: name_order(file.name))
        reads = {digest(*file[:2], *_part(file)): partial(self._read, file) for file in listed}
        return TableVersion(digest(*reads), [self._options], reads)

    def _take(self, listed: dict[str, str], before: dict[str, str]) -> None:
        """Follows a listing. A file that is being written keeps its last complete version."""
        differing, now_s = listed.items() - self._whole.items(), time.monotonic()
        self._since_s = {one: self._since_s.get(one, now_s) for one in differing}
        intake = Intake(self._reader.links, {name: at for (name, _), at in self._since_s.items()})
        self._files = {name: file for name, file in self._files.items() if name in listed}
        self._whole = dict(listed.items() & self._whole.items())
        for name, identity in differing:
            earlier = self._files[name].content if name in self._files else ""
            with suppress(FileNotFoundError):
                if taken := intake.take(name, identity, before.get(name) == identity, earlier):
                    self._files[name] = file = ListedFile(name, identity, content=taken.content)
                    if file.is_whole:
                        self._whole[name] = identity

    def _list(self) -> Listing:
        """Refuses a listing that may lack files, because their rows would be deleted."""
        listing, files_max = self._lister.list(), self._settings.files_per_source_max
        if listing.is_cut or len(listing.files) > files_max:
            raise over_limit(f"it has more than {files_max} files; use fewer, larger files")
        if problem := listing.failure or listing.warning:
            raise unavailable(problem)
        if not listing.files:
            raise NoFiles(Reason.UNAVAILABLE, "no file matches it; rows are kept until one does")
        return listing

    def _read(self, file: ListedFile) -> Iterator[pa.RecordBatch]:
        for batch in self._reader.batches(self._reader.detect(file), 0):
            if isinstance(batch.records, pa.Table):
                yield from batch.records.to_batches()
            elif len(batch.records):
                yield from _texts(batch)
            if batch.quarantined:
                refusals = [unreadable_record(one.reason, one.value) for one in batch.quarantined]
                yield pa.record_batch({JSON_ROWS: refusals})


def _part(file: ListedFile) -> tuple[str, ...]:
    """Tells the complete lines of a file from the whole file."""
    return () if file.is_whole else (file.content,)


def _texts(batch: RawBatch) -> Iterator[pa.RecordBatch]:
    """Splits JSON records into runs that declare the same types."""
    try:
        texts = batch.records.cast(pa.string())
    except pa.ArrowInvalid:
        texts = pa.array(map(_valid_text, batch.records.to_pylist()), pa.string())
    types = batch.types
    if batch.schemas is not None:
        types = types_by_schemas(batch.schemas, value_schema)
    if types is None:
        yield pa.record_batch({JSON_ROWS: texts})
        return
    codes = np.asarray(types.dictionary_encode("encode").indices)
    for begin, end in pairwise([0, *(np.flatnonzero(np.diff(codes)) + 1).tolist(), len(codes)]):
        yield pa.record_batch({JSON_ROWS + (types[begin].as_py() or ""): texts[begin:end]})


def _valid_text(record: bytes) -> str:
    try:
        return record.decode()
    except UnicodeDecodeError:
        return unreadable_record("the record is not valid UTF-8", record)
