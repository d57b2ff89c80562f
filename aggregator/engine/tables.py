"""Puts SELECTs in the place of the tables that a statement names.

Each becomes a subquery where the name stands. As common table expressions, the engine would push
down fewer conditions and take longer to plan. The engine's own tokens show where the names are, so
no text or longer name is mistaken for one. If a name occurs more than once, it may also be that of
a column; then the SELECT becomes a common table expression.
"""

from collections.abc import Iterator, Mapping

import duckdb

from alder.catalog.field_types import quote


def with_tables(sql: str, queries: Mapping[str, str]) -> str:
    """The statement in which each table of this name is replaced by its SELECT."""
    text = sql.encode()
    places: dict[str, list[slice]] = {name: [] for name in queries}
    for name, place in _identifiers(text):
        if name in places:
            places[name].append(place)
    once = {name: found[0] for name, found in places.items() if len(found) == 1}
    for name, place in sorted(once.items(), key=lambda entry: -entry[1].start):
        text = text[: place.start] + f"({queries[name]})".encode() + text[place.stop :]
    others = {name: query for name, query in queries.items() if name not in once}
    return _after_tables(text.decode(), others)


def _identifiers(text: bytes) -> Iterator[tuple[str, slice]]:
    """The identifiers of a statement without quotes, and their places."""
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
