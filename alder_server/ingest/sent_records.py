"""Counts the records that ``alder ingest`` sent from each file, and how many were rejected.

The log accepts every record, and says in its acknowledgement which ones will go to quarantine. What
a transformation, an envelope or a patch refuses is known only once the records are indexed.
"""

from bisect import bisect_right
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import click

from alder.catalog.field_types import quote
from alder.catalog.positions import PositionVector
from alder.client import Connection, RecordPosition, Rejection, Token
from alder.errors import AlderError, Reason
from alder.system.terminal import one_line

_BACKLOG_WAIT_S_MAX: Final = 10.0
_NO_DOCUMENT: Final = ("not valid JSON", "not a JSON object", "invalid UTF-8")
"""How the reasons begin that suggest a file of another format."""
_FORMATS: Final = (
    "a file must contain JSON documents, a table or a log; use --dry-run to see how it is read, "
    "and --format to set its format"
)


@dataclass(slots=True)
class SentFile:
    """Statistics about one file that was sent, and the log position after its last record.

    ``refused`` is the number of records that are or will be in quarantine. ``announced`` is how
    many of these the acknowledgements named, and ``first`` is the first of them. ``earlier`` is the
    number of records that an interrupted run already sent; the other numbers exclude those records.
    ``reason`` says why the first rejected record was rejected, if the file reader gave a reason.
    """

    name: str
    earlier: int = 0
    records: int = 0
    refused: int = 0
    announced: int = 0
    first: Rejection | None = None
    reason: str = ""
    end: PositionVector = field(default_factory=PositionVector)

    def add(self, documents: int, token: Token, collection: str) -> None:
        """Counts documents that the server has acknowledged with a token."""
        if token.rejections and self.first is None:
            first = token.rejections[0]
            self.first = Rejection(self.earlier + self.records + first.index, first.reason)
        self.records += documents
        self.announced += token.quarantined
        self.refused += token.quarantined
        self.end = self.end.merged(token.positions[collection])

    @property
    def failed(self) -> bool:
        """True if the file has records and all of them were rejected."""
        return 0 < self.records == self.refused and not self.earlier

    def report(self, collection: str) -> str:
        """Returns a message that says how many of the file's records are in quarantine.

        If the whole file was rejected, the message also says what to do.
        """
        listed = f"alder quarantine {collection} list"
        why = f"; {self.reason}" if self.reason else ""
        if self.first and not why:
            why = one_line(f"; record {self.first.index + 1:,}: {self.first.reason}")
        if not self.failed:
            verb = "is" if self.refused == 1 else "are"
            records = f"{self.refused:,} of {self.records:,} records"
            return f"{records} of {self.name} {verb} in quarantine: {listed}{why}"
        records = "its only record is" if self.records == 1 else f"its {self.records:,} records are"
        found = f"nothing from {self.name} was ingested, {records} in quarantine ({listed})"
        if not why:
            return f"{found}: that list shows why each record was rejected and what to fix"
        if self.first and not self.reason and self.first.reason.startswith(_NO_DOCUMENT):
            return f"{found}: {_FORMATS}"
        return found + why


@dataclass(frozen=True, slots=True)
class Before:
    """The state of a collection before ``alder ingest`` sends data.

    It consists of the end positions of the log and the number of quarantined records.
    """

    end: PositionVector
    quarantined: int

    @classmethod
    def of(cls, connection: Connection, collection: str, wait_s: float) -> Before:
        """Fetches the current end positions of the log and the number of quarantined records.

        It first waits briefly for the records that are already in the log. If they went to
        quarantine later, they would count as ours for a user who may not list the quarantine.
        """
        token = connection.log_end(collection)
        end = token.positions[collection]
        if any(end.offsets.values()):
            # A failure must not prevent the appends. If it persists, the final wait reports it.
            with suppress(AlderError):
                connection.execute(
                    f"SELECT count(*) FROM {quote(collection)}",
                    min_positions=token,
                    timeout_s=min(wait_s, _BACKLOG_WAIT_S_MAX),
                ).fetchall()
        return cls(end, connection.status().quarantined(collection))


def count_refused(
    connection: Connection, collection: str, before: Before, files: Sequence[SentFile]
) -> None:
    """Counts the quarantined records of each file, and stores the count in ``file.refused``.

    Call this after the server has processed all records. The quarantined records are fetched only
    if the quarantine has grown by more than the acknowledgements announced. If other clients append
    at the same time, or the log had a long backlog, some of those records may be counted too. The
    count for a file never exceeds the file's number of records.
    """
    refused = connection.status().quarantined(collection) - before.quarantined
    if refused <= sum(file.announced for file in files):
        return
    try:
        _count_listed(connection, collection, before, files)
    except AlderError as error:
        if error.reason is not Reason.FORBIDDEN:
            raise
        # The user may not list the quarantine, so only the total is known.
        for file in files:
            file.refused = min(refused, file.records) if len(files) == 1 else file.announced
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
