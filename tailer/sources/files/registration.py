"""Prepares the new and changed files of one search for the catalog. All methods block."""

import math
import time
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from alder.catalog.file_blocks import UNDETECTED_FORMAT, ListedFile, time_us_of
from alder.catalog.file_changes import Gone, GoneRange, overlay
from alder.catalog.sources import Source
from alder.errors import AlderError, Reason
from tailer.sources.files import differences
from tailer.sources.files.contents import Intake
from tailer.sources.files.differences import Entry, KnownFiles
from tailer.sources.files.formats import Format
from tailer.sources.files.reader import FileReader
from tailer.sources.files.storage import fetched_ahead
from tailer.sources.model import RawBatch

OWN_PARTITIONS: Final = 16
"""In a source with at most this many files, each is a partition."""
_LARGE_PARTITIONS: Final = 256
"""So is a large text file, because counting would read it twice, up to this many partitions."""
_LARGE_BYTES: Final = 8 << 20
_STATE_COUNTS: Final = (".parquet", ".pq", ".orc")
_COUNTING_S: Final = 1.0


@dataclass(eq=False)
class Registration:
    """Call :meth:`plan`, and then :meth:`next_files` while files are ``waiting``.

    ``is_one_sequence``: each record may build on earlier ones, so the files share one partition.
    ``erases_offsets``: new types don't make a grown file be read again, with its erased rows.
    """

    source: Source
    reader: FileReader
    intake: Intake
    known: KnownFiles
    is_one_sequence: bool
    searched_us: int
    erases_offsets: bool = False
    gone: list[GoneRange] = field(default_factory=list)
    waiting: deque[ListedFile] = field(default_factory=deque)
    redated: dict[str, str] = field(default_factory=dict)
    """The new identities of files whose bytes are the same."""
    renamed: dict[str, str] = field(default_factory=dict)
    error: str = ""
    ambiguity: str = ""
    _uncounted: set[str] = field(default_factory=set)

    def plan(self, listed: Mapping[str, str], settled: set[str], missing: set[str]) -> None:
        """Decides about the new or changed files in ``listed``, and the ``missing`` ones."""
        source, changed = self.source, listed.keys() & self.known.identities.keys()
        is_simple = not (changed or missing or source.changes.gone)
        entries = [] if is_simple else list(differences.entries_of(source))
        current = differences.current_entries(entries, changed | missing)
        taken = (self._take(*one, one[0] in settled, current.get(one[0])) for one in listed.items())
        files = {file.name: file for file in taken if file}
        self._find_renamed({name: current[name][-1].file for name in missing}, files, changed)
        missing = missing - self.renamed.keys()
        self.gone += [one.marked(Gone.MISSING) for name in missing for one in current[name]]
        whole = {name for name, file in files.items() if not file.first_record}
        self.gone += differences.reopened_ranges(entries, whole, self.searched_us)
        self.gone = list(overlay((), self.gone))
        inherited = dict[str, int]()
        if not self.is_one_sequence:
            inherited = differences.inherited_ranks(entries, files.values(), missing)
            inherited |= self.known.folder_ranks
        found_us = max(self.searched_us, source.changes.found_us + 1)
        rank_max = max(self.known.folder_ranks.values(), default=0)
        ranks = differences.new_ranks(files, found_us, rank_max, inherited)
        is_change = bool(self.gone or source.changes.opened_us)
        ends_us = (one.blocks[-1].time_us for one in source.partitions if one.blocks)
        last_us, dated = max(ends_us, default=0), []
        for name, rank in ranks.items():
            # A date in the future would make the collection's rows expire. An old date would show
            # a new version at times when the old one was still there.
            logged_us = found_us if is_change else min(time_us_of(files[name].identity), found_us)
            if self.is_one_sequence:
                logged_us = last_us = max(logged_us, last_us)
            file = files[name]._replace(found_us=found_us, logged_us=logged_us, stored_rank=rank)
            dated.append(file)
        if not (is_change or self.is_one_sequence):
            self._choose_uncounted([file for file in dated if not file.first_record])
        # Only the files that share partitions must be in the order of their log times.
        dated.sort(key=lambda file: -math.inf if file.name in self._uncounted else file.time_us)
        self.waiting = deque(dated)

    def next_files(self) -> list[ListedFile]:
        """Detects and counts the first waiting files, for about a second."""
        until_s, files, taken = time.monotonic() + _COUNTING_S, list[ListedFile](), 0
        for _, prepared in fetched_ahead(self._prepare, iter(self.waiting)):
            taken += 1
            try:
                files.append(prepared())
            except AlderError as error:
                if error.reason is Reason.INVALID_ARGUMENT:
                    self.ambiguity = self.ambiguity or error.message
                else:
                    self.error = self.error or error.message
            if time.monotonic() > until_s:
                break
        for _ in range(taken):
            self.waiting.popleft()
        return files

    def _take(
        self, name: str, identity: str, is_settled: bool, earlier: list[Entry] | None
    ) -> ListedFile | None:
        """The part of a file to register now, if any. Marks the versions that it replaces."""
        last = earlier[-1].file if earlier else None
        try:
            taken = self.intake.take(name, identity, is_settled, last.content if last else "")
        except OSError as error:
            if not isinstance(error, FileNotFoundError):
                why = error.strerror or error
                self.error = self.error or f"file {name} can't be read ({why})"
            return None
        if taken is None:
            return None
        file = ListedFile(name, identity, content=taken.content)
        if last is None or earlier is None:
            return file
        if taken.has_grown and taken.content == last.content:
            self.redated[name] = identity
            return None
        if taken.has_grown and (count := self._unchanged_records(last, file)):
            return file._replace(first_record=count)
        state = Gone.OUTGROWN if taken.has_grown else Gone.MISSING
        self.gone += [one.marked(state) for one in earlier]
        return file

    def _find_renamed(
        self, missing: Mapping[str, ListedFile], files: dict[str, ListedFile], changed: set[str]
    ) -> None:
        """Takes the files that only have a new name out of ``files``.

        The rows of another folder, and those that have the file's name, are different ones.
        """
        names = {
            (differences.folder_of(name), file.content): name
            for name, file in missing.items()
            if file.content and not (self.reader.options.origin or _is_log(file))
        }
        for name in sorted(files.keys() - changed) if names else ():
            if old := names.pop((differences.folder_of(name), files[name].content), None):
                self.renamed[old] = name
                del files[name]

    def _unchanged_records(self, old: ListedFile, new: ListedFile) -> int:
        """The number of a file's old records if they stay the same; otherwise 0.

        New bytes can continue the last record, or give a column another type. Both show there.
        """
        try:
            batches = deque(self.reader.batches(old, old.first_record), maxlen=1)
            if not (batches and len(batches[0].offsets)):
                return 0
            last = batches[0].since(int(batches[0].offsets[-1]))
            new = self.reader.detect(new._replace(logged_us=old.time_us))
            again = next(self.reader.batches(new, last.begin), None)
        except AlderError:
            return 0
        if self.erases_offsets and old.is_whole:
            return last.end
        return last.end if again and _is_same(last, again.before(last.end)) else 0

    def _choose_uncounted(self, files: list[ListedFile]) -> None:
        if self.source.file_count + len(files) > OWN_PARTITIONS:
            files = [file for file in files if _is_large_text(file)]
            del files[max(_LARGE_PARTITIONS - len(self.source.partitions), 0) :]
        self._uncounted = {file.name for file in files}

    def _prepare(self, file: ListedFile) -> ListedFile:
        """Adds a file's format, and unless it gets its own partition the offsets that it needs."""
        if file.name not in self._uncounted:
            return count_records(self.reader, file)
        try:
            return self.reader.detect(file)
        except AlderError as error:
            if error.reason is Reason.INVALID_ARGUMENT:  # It is ambiguous; a later file may help.
                raise
            return file._replace(format=UNDETECTED_FORMAT)  # Its partition will show the error.


def count_records(reader: FileReader, file: ListedFile) -> ListedFile:
    """The file with its format, and the offsets that it needs. Raises AlderError."""
    file = reader.detect(file)
    return file._replace(end=max(reader.count(file) - file.first_record, 0) + 1)


def _is_same(one: RawBatch, other: RawBatch) -> bool:
    is_alike = type(one.records) is type(other.records) and one.quarantined == other.quarantined
    return is_alike and bool(one.records.equals(other.records))


def _is_log(file: ListedFile) -> bool:
    return Format.parse(file.format).kind == "log"


def _is_large_text(file: ListedFile) -> bool:
    return file.size_bytes > _LARGE_BYTES and not file.name.endswith(_STATE_COUNTS)
