"""The records of the log that are not documents, and that every shard gets."""

from alder_common.records.clock_records import ClockRecord
from alder_common.records.erasures import RecordSet, erased_by
from alder_common.records.folds import Fold
from alder_common.records.row_deletions import RowDeletion


def decode_instruction(value: bytes) -> ClockRecord | RowDeletion | RecordSet | Fold | None:
    """Parses a clock record, a deletion, an erasure or a fold; None for any other value."""
    found = ClockRecord.decode(value) or Fold.decode(value) or RowDeletion.decode(value)
    return found or erased_by(value)
