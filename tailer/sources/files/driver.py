"""Opens registered files, and checks that they are unchanged."""

from collections.abc import Iterator
from contextlib import suppress

from alder.catalog.conventions import Conventions
from alder.catalog.file_blocks import ListedFile
from alder.catalog.file_changes import Gone, range_at
from alder.catalog.model import Collection
from alder.catalog.sources import Source
from alder.errors import AlderError
from alder_common.interfaces.tiers import CatalogClient
from tailer.sources.driver import Gap, Opening, SourceDriver
from tailer.sources.files.contents import registered_file
from tailer.sources.files.discovery import Discovery
from tailer.sources.files.json.mongodb_exports import keeps_wrappers
from tailer.sources.files.links import ANY_LINKS
from tailer.sources.files.listing import Lister
from tailer.sources.files.partition import FilePartition, FileSource
from tailer.sources.files.reader import FileReader, regrouped_reason
from tailer.sources.files.s3.identity import same_version
from tailer.sources.files.sequence import FileSequence


class Driver(SourceDriver):
    """The driver of files that are read in place, on disk or in S3."""

    def open(self, what: Opening) -> FilePartition:
        reader, file = FileReader.of(what.source, self.limits), what.partition
        reader.conventions = Conventions.of(what.collection)
        reader.keeps_wrappers = keeps_wrappers(what.collection)
        reader.refuses_earlier_logs = what.source.has_old_offsets and what.collection.has_deletions
        if file.blocks:
            source = what.current_source or (lambda: what.source)
            return FileSequence(source, file.partition, reader, what.executor)
        return FileSource(next(file.files()), reader, what.executor)

    def discovery(
        self, catalog: CatalogClient, collection: Collection, source: Source
    ) -> Discovery:
        return Discovery(catalog, collection, source, self.settings)

    def gaps(self, source: Source) -> Iterator[Gap]:
        listed: dict[str, str] = {}
        if any(entry.blocks for entry in source.partitions):  # A request per file would be slow.
            with suppress(OSError):
                listed = Lister(source.url, self.settings.files_listed_max).list().files
        for entry in source.partitions:
            problems = (
                _file_problem(source, entry.partition, file, listed.get(file.name, ""))
                for file in entry.files()
                if not range_at(source.changes.unread, entry.partition, file.begin)
                and not any(one.begin <= file.begin < file.end <= one.end for one in entry.skipped)
            )
            if problem := next(filter(None, problems), ""):
                yield Gap(entry.partition, problem)

    def regrouped(self, source: Source) -> Iterator[Gap]:
        reader = FileReader.of(source, self.limits)
        for entry in source.partitions:
            for file in entry.files():
                with suppress(AlderError):  # `gaps` reports the files that can't be read.
                    if reader.is_earlier_log(file):
                        yield Gap(entry.partition, regrouped_reason(file))
                        break


def _file_problem(source: Source, partition: int, file: ListedFile, listed: str) -> str:
    """Returns the reason if a registered file is now unreadable or has changed; otherwise empty."""
    if gone := range_at(source.changes.gone, partition, file.begin):
        remedy = "; `alder rebuild` does without it" if gone.state >= Gone.DELETED else ""
        return f"the file {file.name} has been removed or replaced{remedy}"
    if same_version(listed, file.identity):
        return ""
    try:
        found = registered_file(file, ANY_LINKS).identity()
    except OSError as error:
        return f"the file {file.name} can't be read: {error.strerror or error}"
    return "" if found == file.identity else f"the file {file.name} has changed"
