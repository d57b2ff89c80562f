"""Opens registered files, and checks that they are unchanged."""

from collections.abc import Iterator
from contextlib import suppress

from alder.catalog.conventions import Conventions
from alder.catalog.sources import Source
from alder.errors import AlderError
from alder_common.interfaces.tiers import CatalogClient
from tailer.sources.driver import Gap, Opening, SourceDriver
from tailer.sources.files.discovery import Discovery
from tailer.sources.files.json.mongodb_exports import keeps_wrappers
from tailer.sources.files.listing import Lister
from tailer.sources.files.partition import FilePartition, FileSource
from tailer.sources.files.reader import FileReader, regrouped_reason
from tailer.sources.files.s3.identity import same_version
from tailer.sources.files.sequence import FileSequence
from tailer.sources.files.storage import stored_file


class Driver(SourceDriver):
    """The driver of immutable files, on disk or in S3."""

    def open(self, what: Opening) -> FilePartition:
        reader, file = FileReader.of(what.source, self.limits), what.partition
        reader.conventions = Conventions.of(what.collection)
        reader.keeps_wrappers = keeps_wrappers(what.collection)
        reader.refuses_earlier_logs = what.source.has_old_offsets and what.collection.has_deletions
        if file.blocks:
            source = what.current_source or (lambda: what.source)
            return FileSequence(source, file.partition, reader, what.executor)
        return FileSource(next(file.files()), reader, what.executor)

    def discovery(self, catalog: CatalogClient, collection: str, source: Source) -> Discovery:
        return Discovery(catalog, collection, source, self.settings)

    def gaps(self, source: Source) -> Iterator[Gap]:
        listed: dict[str, str] = {}
        if any(entry.blocks for entry in source.partitions):  # A request per file would be slow.
            with suppress(OSError):
                listed = Lister(source.url, self.settings.files_listed_max).list().files
        for entry in source.partitions:
            problems = (
                _file_problem(file.name, file.identity)
                for file in entry.files()
                if not same_version(listed.get(file.name, ""), file.identity)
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


def _file_problem(name: str, identity: str) -> str:
    """Returns the reason if a registered file is now unreadable or has changed; otherwise empty."""
    try:
        found = stored_file(name, identity).identity()
    except OSError as error:
        return f"the file {name} can't be read: {error.strerror or error}"
    return "" if found == identity else f"the file {name} has changed since it was registered"
