"""Distinguishes unexpected errors that a record causes from those that the machine causes."""

import re
from typing import Final

import duckdb
import pyarrow as pa

from alder.errors import AlderError

UNDECODABLE: Final = "it can't be decoded because of an error in Alder; see the tailer's log"
"""The quarantine reason. It omits the error, whose text depends on the versions of libraries."""
_TEMPORARY: Final = (
    AlderError,
    MemoryError,
    OSError,
    ImportError,
    duckdb.OutOfMemoryException,
    duckdb.IOException,
    duckdb.InterruptException,
)
_UNSPECIFIC: Final = RuntimeError, pa.ArrowException, duckdb.Error
_NO_RESOURCES: Final = re.compile(r"thread|alloc|temporarily unavailable")


def is_temporary(error: BaseException | None) -> bool:
    """True if decoding must be retried, because the error says nothing about any record.

    An AlderError counts too: it is expected, and concerns a whole source or another node.
    """
    if error is None:
        return False
    # Only messages of unspecific types are searched, because the others may quote a record.
    lacks_resources = type(error) in _UNSPECIFIC and bool(_NO_RESOURCES.search(str(error)))
    return lacks_resources or isinstance(error, _TEMPORARY) or is_temporary(error.__cause__)
