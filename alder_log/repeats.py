"""Compares records whose sequence numbers are already stored with the records in the log.

Skipping a record with other content would lose an acknowledged write. The log reads the originals
instead of keeping digests: new records then cost nothing, a retry may have other batch boundaries,
and no trace of an erased record remains.
"""

import re
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.conversion import arrow_ipc
from alder.conversion.log_records import KEY, ORIGINAL_SIZE_BYTES, TYPES, VALUE, stored_bytes
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_common.records.erasures import ERASED
from alder_log.producers import FILE_NAME, RANDOM_NAME, Producers
from alder_log.reading import Reads
from alder_log.runs import Run, find_runs
from alder_log.topics import TopicSpec

_UNIQUE_NAME: Final = re.compile(f"{RANDOM_NAME}|{FILE_NAME}")
"""Names that Alder generates for one sequence of records: a random UUID, or the hash of a file."""
_HTTP_NAME: Final = re.compile(r"http-[0-9a-f]{64}")
"""The hash of a user and an Idempotency-Key."""
_ABSENT: Final = {VALUE: b"", KEY: b"", ORIGINAL_SIZE_BYTES: 0, TYPES.name: ""}
"""For each column of a record, the value that means the same as null."""


@dataclass(frozen=True, slots=True)
class Repeats:
    """Checks the retries of one producer. ``key`` is the store key of its progress."""

    reads: Reads
    producers: Producers
    topic: TopicSpec
    name: str
    key: bytes

    async def check(self, sequence: int, records: pa.Table) -> bool:
        """Raises AlderError(CONFLICT) unless these are the records stored from ``sequence`` on.

        Returns False if the offset of none of them is known.
        """
        end = sequence + records.num_rows
        runs, is_forgotten = find_runs(self.key, sequence, end, self.producers.get)
        if is_forgotten:
            self._check_trusted(sequence)
        for run in runs:
            await self._compare(run, records.slice(run.begin - sequence, run.end - run.begin))
        return bool(runs)

    async def check_ownerless(self, sequence: int, records: pa.Table) -> None:
        """Raises AlderError(CONFLICT) unless a user may continue from progress without a user.

        Such progress was written by version 0.2.0 or earlier, or while authentication was off.
        Each user may continue from a copy of it, but the log skips a record only with evidence that
        the sender is the original producer.
        """
        stored = self.producers.get(self.key).stored(sequence, records.num_rows)
        if not stored or await self.check(sequence, records.slice(0, stored)):
            return
        if not (_UNIQUE_NAME.fullmatch(self.name) or _HTTP_NAME.fullmatch(self.name)):
            raise self._conflict(sequence, "but the log did not record which user sent it")

    async def _compare(self, run: Run, sent: pa.Table) -> None:
        request = log_pb2.ReadRequest(
            topic=self.topic.name,
            topic_id=str(self.topic.topic_id),
            partition=run.partition,
        )
        done = 0
        while done < sent.num_rows:
            request.offset = run.offset + done
            request.size_bytes_max = int(stored_bytes(sent.slice(done)).sum())
            try:
                data = (await self.reads.read(request)).records
            except AlderError as error:
                if error.reason is not Reason.OUT_OF_RANGE:
                    raise
                data = b""
            if not data:
                self._check_trusted(run.begin + done)
                return
            stored = arrow_ipc.from_bytes(data).slice(0, sent.num_rows - done)
            is_erased = np.asarray(pc.equal(stored[VALUE], ERASED))
            differs = _differences(stored, sent.slice(done, stored.num_rows)) & ~is_erased
            if differs.any():
                raise self._conflict(run.begin + done + int(differs.argmax()), "with other content")
            if is_erased.any():
                self._check_trusted(run.begin + done + int(is_erased.argmax()))
            done += stored.num_rows

    def _check_trusted(self, sequence: int) -> None:
        """Refuses a record whose original is gone, unless the producer's name vouches for it."""
        if not _UNIQUE_NAME.fullmatch(self.name):
            raise self._conflict(sequence, "which is erased or too old to compare with this one")

    def _conflict(self, sequence: int, why: str) -> AlderError:
        stored = self.producers.get(self.key).next_sequence
        if _HTTP_NAME.fullmatch(self.name):
            message = (
                f"this Idempotency-Key has already stored a document {sequence + 1}, {why}; it has "
                f"stored {stored} in all, so send any other documents with a new key"
            )
        else:
            message = (
                f"the producer {self.name!r} has already stored a record with sequence number "
                f"{sequence}, {why}; number new records from {stored}, or start at 0 under another "
                "producer name"
            )
        return AlderError(Reason.CONFLICT, message, next_sequence=str(stored))


def _differences(stored: pa.Table, sent: pa.Table) -> NDArray[np.bool_]:
    differs = np.zeros(sent.num_rows, np.bool_)
    for name, absent in _ABSENT.items():
        columns = [
            one[name].fill_null(absent) for one in (stored, sent) if name in one.schema.names
        ]
        if columns:
            differs |= np.asarray(pc.not_equal(columns[0], columns[1] if columns[1:] else absent))
    return differs
