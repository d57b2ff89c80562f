"""Quarantines a record on which a row builder fails, so that it can't stall its partition.

A batch that fails is halved until the cause is a single record. That record goes to quarantine only
if it also fails alone in a new builder. So the decision depends neither on the other records of the
batch nor on earlier batches, and every replica makes the same one.
"""

import logging
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Final

import pyarrow as pa

from tailer.decode import TableDecoder
from tailer.decode.failures import UNDECODABLE, is_temporary
from tailer.rows.row_builder import Builder, Rows, refusal
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch

logger = logging.getLogger(__name__)
_RANGES_MAX: Final = 32
"""After a failure, a call ends with about this many ranges, so that progress is visible early."""


class QuarantiningBuilder:
    """Wraps the row builder of a partition, and replaces that builder after each failure."""

    def __init__(
        self,
        make_builder: Callable[[Iterable[str]], Builder],
        paths: Iterable[str],
        partition_name: str,
        settings: TailerSettings,
    ) -> None:
        """``make_builder`` takes the paths that have columns, which are ``paths`` at first."""
        self._make_builder = make_builder
        self._paths = set(paths)
        self._partition_name = partition_name
        self._settings = settings
        self._builder = make_builder(self._paths)

    def build(self, raw: RawBatch) -> list[Rows]:
        """Converts a batch to rows. Raises the errors that no single record causes."""
        built: list[Rows] = []
        waiting = [raw]
        while waiting and len(built) < _RANGES_MAX:
            part = waiting.pop()
            outcome = self._try(part)
            if isinstance(outcome, Exception) and part.offsets[0] < part.offsets[-1]:
                middle = int(part.offsets[0] + part.offsets[-1] + 1) // 2
                first = replace(part.before(middle), leader_epoch=part.leader_epoch)
                waiting += part.since(middle), first
                continue
            built += self._build_alone(part) if isinstance(outcome, Exception) else outcome
            if built[-1].range.end < part.end:
                break
        return built

    def _try(self, raw: RawBatch) -> list[Rows] | Exception:
        try:
            built = self._builder.build(raw)
        except Exception as error:
            if is_temporary(error) or not len(raw.offsets):
                raise
            # The failed builder would not report the new fields of this batch a second time.
            self._builder = self._make_builder(self._paths)
            return error
        for rows in built:
            self._paths.update(rows.first_seen)
        return built

    def _build_alone(self, raw: RawBatch) -> list[Rows]:
        """Builds a batch of one record in a new builder, or else quarantines the record."""
        outcome = self._try(raw)
        if not isinstance(outcome, Exception):
            return outcome
        offset = int(raw.offsets[0])
        entry = refusal(offset, UNDECODABLE, _record_bytes(raw.records), self._settings)
        # If the builder fails without the record too, the record is not the cause.
        others = raw.where(raw.offsets != offset)
        built = self._builder.build(replace(others, quarantined=(*raw.quarantined, entry)))
        logger.error(
            "the record at offset %d of %s can't be decoded, and goes to quarantine",
            offset,
            self._partition_name,
            exc_info=outcome,
        )
        return built


def _record_bytes(records: pa.Array | pa.Table) -> bytes:
    """The first record; empty for a typed row that can't be written as JSON either."""
    if not isinstance(records, pa.Table):
        return records[0].as_py() or b""
    try:
        return str(TableDecoder().documents(records)[0].as_py()).encode()
    except Exception as error:
        if is_temporary(error):
            raise
        return b""
