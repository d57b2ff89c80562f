"""Counts the records that ``alder ingest`` sent from each file, and how many were rejected.

The log accepts every record; records that can't be decoded go to quarantine later. To report a file
with the wrong format immediately, records that are not JSON objects are counted on the client. Only
the server detects other problems, after it has read the records.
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
    "a file must contain JSON documents or a table; use --dry-run to see how it is read, and "
    "--format to set its format"
)


@dataclass(slots=True)
class SentFile:
    """Record counts for one sent file, and the log position after its last record.

    ``refused``: records that are or will be in quarantine. ``no_objects``: records that are not
    JSON objects. ``reason``: why the first record was rejected, if the file reader reported it.
    ``earlier``: records sent by an interrupted run, which the other counts exclude.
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
        """True if the file has records and all of them were rejected."""
        return 0 < self.records == self.refused and not self.earlier

    def report(self, collection: str) -> str:
        """Describes how many of the file's records are in quarantine, with advice if all are."""
        listed = f"alder quarantine {collection} list"
        why = f"; {self.reason}" if self.reason else ""
        if not self.failed:
            verb = "is" if self.refused == 1 else "are"
            records = f"{self.refused:,} of {self.records:,} records"
            return f"{records} of {self.name} {verb} in quarantine: {listed}{why}"
        records = "its only record is" if self.records == 1 else f"its {self.records:,} records are"
        found = f"nothing from {self.name} was ingested, {records} in quarantine ({listed})"
        if why:
            return found + why
        if self.no_objects < self.refused:
            return f"{found}: that list shows why each record was rejected and what to fix"
        return f"{found}: {_FORMATS}"


@dataclass(frozen=True, slots=True)
class Before:
    """The end of a collection's log and the size of its quarantine before the command."""

    end: PositionVector
    quarantined: int

    @classmethod
    def of(cls, connection: Connection, collection: str) -> "Before":
        """Reads the collection's current log end and quarantine size."""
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
        # The user may not list the quarantine, so only the total is known.
        for file in files:
            file.refused = min(refused, file.records) if len(files) == 1 else file.no_objects
        if len(files) > 1:
            click.echo(f"in total, {refused:,} records went to quarantine", err=True)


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
