"""Counts the records that ``alder ingest`` sent from each file, and those that were not documents.

The log accepts every record; records that can't be decoded go to quarantine later. A user must
learn at once if a file has the wrong format. So records that are not JSON objects are counted here,
before they are sent. Other reasons are known only to the server, after it has read the records.
"""

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

import click

from alder.catalog.positions import PositionVector
from alder.client import Connection, RecordPosition, TruncatedDocument
from alder.client.documents import Document
from alder.errors import AlderError, Reason

_BRACES: Final = (ord("{"), ord("}"))
_FORMATS: Final = (
    "a file holds JSON documents or a table; --dry-run shows how it is read, and --format says "
    "what it is"
)


@dataclass(slots=True)
class SentFile:
    """A file, and how far the log reached after its last record.

    ``refused``: how many of its records are or will be in quarantine. ``no_objects``: how many are
    not JSON objects. ``reason``: why the first one was refused, if the reader of the file knows.
    ``earlier``: how many an interrupted run has sent; the other counts are without them.
    """

    name: str
    earlier: int = 0
    records: int = 0
    refused: int = 0
    no_objects: int = 0
    reason: str = ""
    end: PositionVector = field(default_factory=PositionVector)

    def add(self, documents: Sequence[Document], end: PositionVector) -> None:
        """Counts documents that the server has acknowledged."""
        no_objects = sum(map(_is_no_object, documents))
        self.records += len(documents)
        self.no_objects += no_objects
        self.refused += no_objects
        self.end = self.end.merged(end)

    @property
    def failed(self) -> bool:
        """True if no record became a document."""
        return 0 < self.records == self.refused and not self.earlier

    def report(self, collection: str) -> str:
        """Says how many of its records are in quarantine, and what to do if it failed."""
        listed = f"alder quarantine {collection} list"
        why = f"; {self.reason}" if self.reason else ""
        if not self.failed:
            verb = "is" if self.refused == 1 else "are"
            records = f"{self.refused:,} of {self.records:,} records"
            return f"{records} of {self.name} {verb} in quarantine: {listed}{why}"
        records = "its only record is" if self.records == 1 else f"its {self.records:,} records are"
        found = f"nothing of {self.name} was taken, {records} in quarantine ({listed})"
        if why:
            return found + why
        if self.no_objects < self.refused:
            return f"{found}: the list says why of each, and what to mend"
        return f"{found}: {_FORMATS}"


@dataclass(frozen=True, slots=True)
class Before:
    """The end of a collection's log and the size of its quarantine before the command."""

    end: PositionVector
    quarantined: int

    @classmethod
    def of(cls, connection: Connection, collection: str) -> "Before":
        """The present state of a collection."""
        end = connection.log_end(collection).positions[collection]
        return cls(end, connection.status().quarantined(collection))


def count_refused(
    connection: Connection, collection: str, before: Before, files: Sequence[SentFile]
) -> None:
    """Sets ``refused`` of each file to the number of its records in quarantine.

    Call it once the server has read all records. The quarantine is listed only if it has grown by
    more than the records that are known not to be JSON objects. If other clients append at the same
    time, some of their records may be counted too, but never more than a file has.
    """
    refused = connection.status().quarantined(collection) - before.quarantined
    if refused <= sum(file.no_objects for file in files):
        return
    try:
        _count_listed(connection, collection, before, files)
    except AlderError as error:
        if error.reason is not Reason.FORBIDDEN:
            raise
        # Without the list, only the sum is known.
        for file in files:
            file.refused = min(refused, file.records) if len(files) == 1 else file.no_objects
        if len(files) > 1:
            click.echo(f"in all, {refused:,} records went to quarantine", err=True)


def _count_listed(
    connection: Connection, collection: str, before: Before, files: Sequence[SentFile]
) -> None:
    for file in files:
        file.refused = 0
    for source, partition in sorted({key for file in files for key in file.end}):
        there = [file for file in files if (source, partition) in file.end.offsets]
        ends = [file.end[source, partition] for file in there]
        begin = RecordPosition(source, partition, before.end[source, partition])
        for record in connection.quarantine(collection, begin=begin):
            place = record.position
            if (place.source, place.partition) != (source, partition) or place.offset >= ends[-1]:
                break
            file = there[bisect_right(ends, place.offset)]
            file.refused = min(file.refused + 1, file.records)


def _is_no_object(document: Document) -> bool:
    """True if a line can't be a JSON object. Rows of CSV and Parquet files are always objects."""
    if isinstance(document, TruncatedDocument):
        return True
    if not isinstance(document, bytes) or (document[0], document[-1]) == _BRACES:
        return False
    text = document.strip()
    return (text[0], text[-1]) != _BRACES
