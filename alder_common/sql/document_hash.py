"""SQL that recognizes a document after a job has rewritten its file.

A job may reorder fields, add empty columns, change the file's name and write values in another way.
"""

from typing import Final

from alder.catalog.paths import ORIGIN_FIELD

_TIME_US: Final = (
    r"CASE WHEN regexp_matches(e.value, '^\d{4}-\d\d-\d\d[T\d:.\s]*$') "
    "THEN epoch_us(TRY_CAST(e.value AS TIMESTAMP)) "
    "ELSE epoch_us(TRY_CAST(e.value AS TIMESTAMPTZ)) END"
)
"""A time without a zone counts as UTC, whatever the zone of the session."""
_PLAIN_VALUE: Final = (
    r"CASE WHEN regexp_matches(e.value, '^\d{4}-\d\d-\d\d') "
    f"THEN coalesce(({_TIME_US})::VARCHAR, e.value) "
    "WHEN lower(e.value) IN ('t', 'true', 'f', 'false') THEN lower(left(e.value, 1)) "
    r"ELSE regexp_replace(e.value, '^(-?\d+)\.0+$|^(-?\d+\.\d*?)0+$', '\1\2') END"
)
"""One text for the ways in which formats and tools write a time, a boolean or a number."""


def document_hash_sql(document: str) -> str:
    """An expression for the hash (UBIGINT) of a JSON text. DuckDB's next release may change it."""
    return f"hash({_plain_members(document)})"


def stable_document_hash_sql(document: str) -> str:
    """A slower hash that may be stored, and so must never change.

    A document that DuckDB can't take apart is hashed as it is.
    """
    members = f"array_to_string({_plain_members(document)}, chr(1))"
    return f"md5_number_lower(coalesce(TRY({members}), {document}::VARCHAR))"


def _plain_members(document: str) -> str:
    return (
        "list_sort(list_transform(list_filter(map_entries(CAST(json_normalize(json_strip_nulls("
        f"{document}::JSON))::JSON AS MAP(VARCHAR, VARCHAR))), "
        f"lambda e: e.key <> '{ORIGIN_FIELD}'), "
        f"lambda e: lower(e.key) || chr(0) || {_PLAIN_VALUE}))"
    )
