"""Converts DuckDB's errors, so that a query fails alike on a leaf and on an aggregator."""

import re
from collections.abc import Sequence
from typing import Final

import duckdb

from alder.common_errors import over_limit, over_memory
from alder.errors import AlderError, Reason
from alder_common.sql.size_bounds import TOO_LARGE, TOO_MANY_BUCKETS

OMITS_FIELD: Final = "* would leave out the field "
"""Begins the error for a row that has more fields than a result has columns."""
_REASONS: Final[Sequence[tuple[type[duckdb.Error], Reason]]] = (
    (duckdb.InterruptException, Reason.DEADLINE),
    (duckdb.ConversionException, Reason.WRONG_TYPE),
    (duckdb.TypeMismatchException, Reason.WRONG_TYPE),
    (duckdb.OutOfRangeException, Reason.OUT_OF_RANGE),
    (duckdb.BinderException, Reason.WRONG_TYPE),
    (duckdb.CatalogException, Reason.UNSUPPORTED),
    (duckdb.NotImplementedException, Reason.UNSUPPORTED),
    (duckdb.ParserException, Reason.SYNTAX),
    (duckdb.PermissionException, Reason.FORBIDDEN),
    (duckdb.InternalException, Reason.INTERNAL),
    (duckdb.FatalException, Reason.INTERNAL),
)
_KIND: Final = re.compile(r"^[A-Z][A-Za-z ]* Error: ")
_NO_COLUMN: Final = re.compile(r"Referenced (column|table) |does not have a column named")
_SETTING: Final = re.compile(r",? or SET [^.]*\.| ?Use \"SET [^\"]*\"[^.]*\.?")
"""Finds DuckDB's advice to change a setting, which users can't do."""
_RAISED: Final = re.compile(r"Could not convert string 'Alder: (.*)' to BOOL.*")
"""Finds a message that a plan raises through a cast (:mod:`aggregator.values.calls`)."""


def query_error(error: duckdb.Error, memory_bytes: int, limited_by: str) -> AlderError:
    """Converts a DuckDB error to an AlderError of one sentence.

    ``memory_bytes`` is the query's memory limit, and ``limited_by`` names the node that sets it.
    """
    text = str(error)
    if isinstance(error, duckdb.OutOfMemoryException):
        rest = f"than {limited_by} allows; filter more, group by fewer values or read fewer columns"
        if "max_temp_directory_size" in text:
            return over_limit(f"the query needs more disk space {rest}")
        return over_memory(f"the query needs more memory {rest}", memory_bytes)
    for limit in (TOO_LARGE, TOO_MANY_BUCKETS):
        if limit in text:
            return over_limit(limit)
    reasons = (reason for kind, reason in _REASONS if isinstance(error, kind))
    reason = next(reasons, Reason.INVALID_ARGUMENT)
    if reason is Reason.DEADLINE:
        return AlderError(reason, "the query was stopped at its deadline; use a longer timeout")
    if reason is Reason.INTERNAL:
        return AlderError(
            reason, "the query hit an internal error in DuckDB; try to write it differently"
        )
    sentence = (text.splitlines() or ["the query failed"])[0]
    if "destination type INT128" in sentence and "Type UINT128" in sentence:
        sentence += "; to return a UHUGEINT this large, cast it to VARCHAR"
    if reason is Reason.WRONG_TYPE and _NO_COLUMN.search(sentence):
        reason = Reason.UNKNOWN_COLUMN
    message = plain_sentence(sentence)
    return AlderError(Reason.UNKNOWN_COLUMN if message.startswith(OMITS_FIELD) else reason, message)


def plain_sentence(sentence: str) -> str:
    """Removes the kind of error, and advice that users can't follow, from a message of DuckDB."""
    return _SETTING.sub("", _KIND.sub("", _RAISED.sub(r"\1", sentence))).strip()
