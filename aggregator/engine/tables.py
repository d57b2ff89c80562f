"""Replaces table names in a statement by SELECTs.

Each SELECT becomes an inline subquery, because with CTEs DuckDB pushes down fewer conditions and
takes longer to plan. The names are found with DuckDB's tokenizer, so a string or a longer name is
never mistaken for a table name. A name that occurs more than once may also be a column name, so its
SELECT becomes a CTE instead.
"""

from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Final

import duckdb

from alder.catalog.field_types import quote

_CACHED_SQL_MAX: Final = 1 << 13


def with_tables(sql: str, queries: Mapping[str, str]) -> str:
    """Returns the statement with each table in ``queries`` replaced by its SELECT."""
    text = sql.encode()
    find = _single_uses if len(text) <= _CACHED_SQL_MAX else _single_uses.__wrapped__
    once = find(text, tuple(queries))
    for name, place in sorted(once.items(), key=lambda entry: -entry[1].start):
        text = text[: place.start] + f"({queries[name]})".encode() + text[place.stop :]
    others = {name: query for name, query in queries.items() if name not in once}
    return _after_tables(text.decode(), others)


@lru_cache(maxsize=512)
def _single_uses(text: bytes, names: tuple[str, ...]) -> Mapping[str, slice]:
    """The byte ranges of those names that occur exactly once in a statement."""
    places: dict[str, list[slice]] = {name: [] for name in names}
    for name, place in _identifiers(text):
        if name in places:
            places[name].append(place)
    return {name: found[0] for name, found in places.items() if len(found) == 1}


def _identifiers(text: bytes) -> Iterator[tuple[str, slice]]:
    """Yields each identifier of a statement, unquoted, with its byte range."""
    tokens = duckdb.tokenize(text.decode())
    ends = [*(begin for begin, _ in tokens[1:]), len(text)]
    for (begin, kind), end in zip(tokens, ends, strict=True):
        if kind == duckdb.token_type.identifier:
            token = text[begin:end].rstrip()
            name = token.decode().removeprefix('"').removesuffix('"')
            yield name, slice(begin, begin + len(token))


def _after_tables(sql: str, queries: Mapping[str, str]) -> str:
    tables = ", ".join(
        f"{quote(name)} AS NOT MATERIALIZED ({query})" for name, query in queries.items()
    )
    if not tables:
        return sql
    for begin in ("WITH RECURSIVE ", "WITH "):
        if sql.startswith(begin):
            return f"{begin}{tables}, {sql.removeprefix(begin)}"
    return f"WITH {tables} {sql}"
