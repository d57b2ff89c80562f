"""What a session's database name decides: the dialect of its statements, and its result types."""

import re
from functools import lru_cache
from itertools import islice
from typing import Final

import pyarrow as pa

from alder.conversion.plain_rows import PlainSchema
from alder.sql.tokens import Kind, tokens
from alder_server.gateways.postgres.types import ARRAYS, DIALECT_KEY, OID_KEY, Oid, oid_of_field

_TOKENS_MAX: Final = 5_000
_JSONB: Final = {Oid.JSON.value: Oid.JSONB.value, ARRAYS[Oid.JSON]: ARRAYS[Oid.JSONB]}
_DIFFERENCES: Final = {
    r"(?<!/ )/ (?!/|\d*\.)": "/ does not truncate integers",
    r"like (\( )?\\": "a backslash in LIKE is no escape",
    r"(: :|\bas) float\b": "float has 32 bits",
    r"(: :|\bas) (numeric|decimal)\b(?! \()": "numeric has 3 decimal places",
    r"\bdesc\b(?! nulls)": "DESC puts NULL last",
    r"\bsimilar to\b": "SIMILAR TO takes a regular expression",
    r"\bextract \( (milli)?second": "extract returns whole seconds",
    r"\bformat \(": "format takes {} instead of %s",
    r"\bselect generate_series \(": "generate_series returns a list",
}
_HINT: Final = re.compile(r"[/\\]|float|numeric|decimal|desc|similar|second|format|_series", re.I)


def difference_in(sql: str) -> str:
    """Names a construct that probably has another meaning in PostgreSQL; "" if there is none."""
    if _HINT.search(sql) is None:
        return ""
    text = " ".join(
        ("\\" if "\\" in one.text else "'") if one.kind in {Kind.TEXT, Kind.QUOTED} else one.text
        for one in islice(tokens(sql.lower()), _TOKENS_MAX)
    )
    return next((what for pattern, what in _DIFFERENCES.items() if re.search(pattern, text)), "")


def postgres_schema(schema: pa.Schema) -> pa.Schema:
    """Labels the columns of a result in PostgreSQL's dialect."""

    def labelled(field: pa.Field) -> pa.Field:
        oid = oid_of_field(field)
        return field.with_metadata({OID_KEY: str(_JSONB.get(oid, oid)), DIALECT_KEY: ""})

    return pa.schema(map(labelled, schema))


@lru_cache(maxsize=256)
def postgres_plain_schema(schema: PlainSchema) -> PlainSchema:
    """Like :func:`postgres_schema`, for a plain result."""
    return PlainSchema(postgres_schema(schema.arrow))
