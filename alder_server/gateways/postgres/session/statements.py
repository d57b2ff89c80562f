"""Tells the statements that concern a session from the queries that it passes on."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from alder.catalog.field_types import quote
from alder.sql.tokens import Kind, statements
from alder_server.gateways.postgres.catalog.recognition import is_catalog_query
from alder_server.gateways.postgres.copying.options import Options, parse_options
from alder_server.gateways.postgres.copying.splitting import COLUMNS_MAX
from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.words import Words


@dataclass(frozen=True, slots=True)
class Query:
    """A statement for the aggregator or, with ``of_catalog``, about PostgreSQL's own tables."""

    sql: str
    of_catalog: bool

    @property
    def is_change(self) -> bool:
        """True if it changes a collection, a view or a saved query."""
        return bool(Words(self.sql).accept("CREATE", "ALTER", "DROP"))


@dataclass(frozen=True, slots=True)
class Control:
    """BEGIN, CLOSE and the like. ``tag`` is its answer; ``name`` what it is about, None for all."""

    tag: str
    name: str | None = None


@dataclass(frozen=True, slots=True)
class Set:
    """SET or RESET. The value None is the default; ``local`` lasts until the transaction ends."""

    name: str
    value: str | None
    local: bool = False
    tag: str = "SET"


@dataclass(frozen=True, slots=True)
class Show:
    """SHOW with the name of a setting, or ``all``."""

    name: str


@dataclass(frozen=True, slots=True)
class Declare:
    """Opens a cursor. With ``hold`` it outlasts the transaction."""

    name: str
    query: Query
    hold: bool


@dataclass(frozen=True, slots=True)
class Fetch:
    """FETCH or MOVE; the count None means all rows."""

    tag: str
    name: str
    count: int | None


@dataclass(frozen=True, slots=True)
class CopyOut:
    """COPY TO STDOUT."""

    query: Query
    options: Options


@dataclass(frozen=True, slots=True)
class CopyIn:
    """COPY FROM STDIN."""

    collection: str
    columns: tuple[str, ...]
    options: Options


Statement = Query | Control | Set | Show | Declare | Fetch | CopyOut | CopyIn
_PHRASES: Final = {
    "time zone": "timezone",
    "transaction isolation level": "transaction_isolation",
    "session authorization": "session_authorization",
}
_LISTS: Final = ("tables", "collections", "views", "queries")
"""After SHOW, every other single word is the name of a setting."""
_MODES: Final = (
    "WORK", "TRANSACTION", "ISOLATION", "LEVEL", "SERIALIZABLE", "REPEATABLE", "READ", "COMMITTED",
    "UNCOMMITTED", "WRITE", "ONLY", "NOT", "DEFERRABLE", "AS", ",",
)  # fmt: skip


def parse(sql: str) -> tuple[Statement, ...]:
    """The statements of a text. Raises PgError if one that concerns the session is wrong."""
    found = []
    for text in statements(sql) if ";" in sql else [sql]:
        words = Words(text)
        if words.next is not None:
            parser = _PARSERS.get(words.take().word)
            statement = None if parser is None else parser(words)
            found.append(statement or _query(text))
    return tuple(found)


def _query(sql: str) -> Query:
    return Query(sql, is_catalog_query(sql))


def _with_modes(tag: str, words: Words) -> Control:
    while words.accept(*_MODES):
        pass
    words.end()
    return Control(tag)


def _named(tag: str, words: Words, filler: str = "") -> Control:
    words.accept(filler)
    name = None if words.accept("ALL", "*") else words.name()
    words.end()
    return Control(tag, name)


def _rollback(words: Words) -> Control:
    words.accept("WORK", "TRANSACTION")
    if words.accept("TO"):
        return _named("ROLLBACK", words, "SAVEPOINT")
    return _with_modes("ROLLBACK", words)


def _release(words: Words) -> Control | None:
    """With a text it is Alder's own RELEASE."""
    if words.next is not None and words.next.kind is Kind.TEXT:
        return None
    return _named("RELEASE", words, "SAVEPOINT")


def _discard(words: Words) -> Control:
    what = words.expect("ALL", "PLANS", "SEQUENCES", "TEMP", "TEMPORARY")
    words.end()
    return Control(f"DISCARD {what}")


def _set(words: Words) -> Set | Control:
    local = words.accept("SESSION", "LOCAL") == "LOCAL"
    if words.accept("TRANSACTION", "CHARACTERISTICS"):
        return _with_modes("SET", words)
    if words.accept("ROLE", "AUTHORIZATION"):
        if words.accept("DEFAULT", "NONE"):
            return _with_modes("SET", words)
        raise PgError(State.NOT_SUPPORTED, "a session keeps its user; connect as the other one")
    if phrase := words.accept("TIME", "NAMES", "SCHEMA"):
        words.accept("ZONE")
        name = {"TIME": "timezone", "NAMES": "client_encoding", "SCHEMA": "search_path"}[phrase]
    else:
        name = words.name()
        while words.expect("=", "TO", ".") == ".":
            name += "." + words.name()
    if words.accept("DEFAULT"):
        words.end()
        return Set(name.lower(), None, local)
    parts = [words.value()]
    while words.next is not None:
        parts.append(", " if words.accept(",") else words.value())
    return Set(name.lower(), "".join(parts), local)


def _setting_name(words: Words) -> str:
    parts = [words.value()]
    while words.next is not None:
        parts.append(words.value())
    name = " ".join(parts).lower().replace(" . ", ".")
    return _PHRASES.get(name, name)


def _show(words: Words) -> Show | None:
    name = _setting_name(words)
    return None if " " in name or name in _LISTS else Show(name)


def _declare(words: Words) -> Declare:
    name = words.name()
    while words.accept("NO", "SCROLL", "INSENSITIVE", "ASENSITIVE"):
        pass
    words.expect("CURSOR")
    if hold := words.accept("WITH", "WITHOUT"):
        words.expect("HOLD")
    words.expect("FOR")
    return Declare(name, _query(words.sql[words.take().begin :]), hold == "WITH")


def _fetch(tag: str, words: Words) -> Fetch:
    words.accept("FORWARD", "NEXT")
    if words.accept("BACKWARD", "PRIOR", "FIRST", "LAST", "ABSOLUTE", "RELATIVE", "-"):
        raise PgError(State.NOT_SUPPORTED, f"a cursor only goes forward: {tag} 100 FROM name")
    count = None if words.accept("ALL") else 1
    if words.next is not None and words.next.text.isdecimal():
        count = int(words.take().text[:19])
    words.accept("FROM", "IN")
    name = words.name()
    words.end()
    return Fetch(tag, name, count)


def _copy(words: Words) -> CopyIn | CopyOut:
    if words.next is not None and words.next.text == "(":
        sql = _enclosed(words)
        words.expect("TO")
    else:
        name, columns = _table(words)
        if words.expect("TO", "FROM") == "FROM":
            return CopyIn(name, columns, _copy_options(words, "STDIN"))
        sql = f"SELECT {', '.join(map(quote, columns)) or '*'} FROM {quote(name)}"
    return CopyOut(_query(sql), _copy_options(words, "STDOUT"))


def _enclosed(words: Words) -> str:
    first = last = words.take()
    depth = 1
    while depth:
        last = words.take()
        depth += (last.text == "(") - (last.text == ")")
    return words.sql[first.end : last.begin]


def _table(words: Words) -> tuple[str, tuple[str, ...]]:
    name = words.name(fold=False)
    if name.lower() in ("public", "main") and words.accept("."):
        name = words.name(fold=False)
    columns = []
    if words.accept("("):
        columns.append(words.name(fold=False))
        while words.expect(",", ")") == ",":
            columns.append(words.name(fold=False))
    if len(columns) > COLUMNS_MAX:
        raise PgError(State.LIMIT, f"COPY takes at most {COLUMNS_MAX} columns")
    return name, tuple(columns)


def _copy_options(words: Words, stream: str) -> Options:
    if not words.accept(stream):
        raise PgError(
            State.NOT_SUPPORTED,
            f"COPY uses no files or programs of the server; write {stream}, or use \\copy in psql",
        )
    return parse_options(words)


_PARSERS: Final[Mapping[str, Callable[[Words], Statement | None]]] = {
    "BEGIN": lambda words: _with_modes("BEGIN", words),
    "START": lambda words: _with_modes("BEGIN", words),
    "COMMIT": lambda words: _with_modes("COMMIT", words),
    "END": lambda words: _with_modes("COMMIT", words),
    "ROLLBACK": _rollback,
    "ABORT": _rollback,
    "SAVEPOINT": lambda words: _named("SAVEPOINT", words),
    "RELEASE": _release,
    "UNLISTEN": lambda words: _named("UNLISTEN", words),
    "CLOSE": lambda words: _named("CLOSE CURSOR", words),
    "DEALLOCATE": lambda words: _named("DEALLOCATE", words, "PREPARE"),
    "DISCARD": _discard,
    "SET": _set,
    "RESET": lambda words: Set(_setting_name(words), None, tag="RESET"),
    "SHOW": _show,
    "DECLARE": _declare,
    "FETCH": lambda words: _fetch("FETCH", words),
    "MOVE": lambda words: _fetch("MOVE", words),
    "COPY": _copy,
}
