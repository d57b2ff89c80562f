"""Parses the statements that the gateway handles itself, such as SET, BEGIN, FETCH and COPY.

Any other statement becomes a :class:`Query`, whose SQL text is passed on unparsed.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from alder.catalog.field_types import quote
from alder.catalog.model import COLUMNS_MAX
from alder.sql.tokens import CHANGING_VERBS, ROW_VERBS, Kind, statements, tokens, verb_of
from alder_common.sql.postgres_dialect import PREFIX
from alder_common.sql.token_reader import TokenReader
from alder_server.gateways.postgres.catalog.recognition import is_catalog_query
from alder_server.gateways.postgres.copying.options import Options, parse_options
from alder_server.gateways.postgres.dialects import difference_in
from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.session.standard_settings import ISOLATION, READ_ONLY
from alder_server.gateways.postgres.words import folded_name, reader_of, value


@dataclass(frozen=True, slots=True)
class Query:
    """A statement that the gateway passes on as SQL text.

    It runs on the emulated PostgreSQL catalog if ``of_catalog`` is true, and otherwise on the
    aggregator. ``difference`` names a construct in it that the two dialects read differently.
    """

    sql: str
    of_catalog: bool
    difference: str = ""
    change: str = ""
    """The command tag if the statement changes something, such as ``CREATE VIEW``."""
    fits_transaction: bool = True
    """False if a transaction would refuse it, or would delay the start of its sources."""

    def is_write(self, is_postgres: bool) -> bool:
        """True for a change that returns no rows.

        In Alder's dialect, changes of views and replicas return their rows.
        CREATE ALERT has to return its secret.
        """
        return self.change not in ("", "CREATE ALERT") and (is_postgres or self.change in _WRITES)


@dataclass(frozen=True, slots=True)
class Control:
    """A transaction or session control statement, such as BEGIN, CLOSE or DEALLOCATE.

    ``tag`` is the command tag to send in the response. ``name`` is the savepoint, cursor or
    prepared statement that the statement refers to. ``name`` is None for a statement such as CLOSE
    ALL. ``modes`` are the settings that BEGIN or SET TRANSACTION gives values.
    """

    tag: str
    name: str | None = None
    modes: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class Set:
    """A SET or RESET statement.

    A ``value`` of None resets the setting to its default. ``local`` is true for SET LOCAL, whose
    value lasts until the transaction ends.
    """

    name: str
    value: str | None
    local: bool = False
    tag: str = "SET"


@dataclass(frozen=True, slots=True)
class Show:
    """A SHOW statement. ``name`` is the name of a setting, or ``all`` for SHOW ALL."""

    name: str


@dataclass(frozen=True, slots=True)
class Declare:
    """DECLARE, which opens a cursor. With ``hold``, the cursor outlives the transaction."""

    name: str
    query: Query
    hold: bool


@dataclass(frozen=True, slots=True)
class Fetch:
    """A FETCH or MOVE statement on the cursor ``name``. A ``count`` of None means all rows."""

    tag: str
    name: str
    count: int | None


@dataclass(frozen=True, slots=True)
class CopyOut:
    """A COPY TO STDOUT statement, which sends the result of ``query`` to the client.

    ``subscription`` is the SUBSCRIBE statement around ``query``, if there is one.
    """

    query: Query
    options: Options
    subscription: str = ""


@dataclass(frozen=True, slots=True)
class CopyIn:
    """A COPY FROM STDIN statement, which appends the client's rows to ``collection``."""

    collection: str
    columns: tuple[str, ...]
    options: Options


Statement = Query | Control | Set | Show | Declare | Fetch | CopyOut | CopyIn
_PHRASES: Final = {
    "time zone": "timezone",
    "transaction isolation level": "transaction_isolation",
    "session authorization": "session_authorization",
}
_WRITES: Final = ROW_VERBS | {"CREATE TABLE", "DROP TABLE", "ALTER TABLE", "TRUNCATE TABLE"}
_CHANGES: Final = "CREATE", "ALTER", "DROP", "REFRESH", "TRUNCATE", *ROW_VERBS
_ALONE: Final = "ALERT", "SINK", "SNAPSHOT"
"""Statements about these can't be part of a transaction."""
_LISTS: Final = ("tables", "collections", "views", "queries", "erasures", "sinks", "snapshots")
"""Alder's own SHOW commands. After SHOW, any other single word is the name of a setting."""
_MODE_WORDS: Final = (
    "WORK",
    "TRANSACTION",
    "ISOLATION",
    "LEVEL",
    "READ",
    "NOT",
    "DEFERRABLE",
    "AS",
    ",",
)
_MODES: Final = {
    "SERIALIZABLE": (ISOLATION, "serializable"),
    "REPEATABLE": (ISOLATION, "repeatable read"),
    "COMMITTED": (ISOLATION, "read committed"),
    "UNCOMMITTED": (ISOLATION, "read uncommitted"),
    "ONLY": (READ_ONLY, "on"),
    "WRITE": (READ_ONLY, "off"),
}


def parse(sql: str) -> tuple[Statement, ...]:
    """Splits SQL text into statements, and parses those that the gateway handles itself.

    Raises PgError if such a statement is malformed.
    """
    found = []
    for text in statements(sql) if ";" in sql else [sql]:
        reader = reader_of(text)
        if reader.next is not None:
            word = reader.take().word
            if word == PREFIX.strip():
                word = reader.accept(*_CHANGES)
            parser = _PARSERS.get(word)
            statement = None if parser is None else parser(reader)
            found.append(statement or _query(text))
    return tuple(found)


def is_change(statement: Statement | None) -> bool:
    """True for a statement that a rollback can undo."""
    if isinstance(statement, Query):
        return bool(statement.change) and statement.fits_transaction
    return isinstance(statement, CopyIn)


def _query(sql: str) -> Query:
    return Query(sql, True) if is_catalog_query(sql) else Query(sql, False, difference_in(sql))


def _inner_query(sql: str) -> Query:
    if verb_of(sql) in CHANGING_VERBS:
        raise PgError(State.NOT_SUPPORTED, "COPY and DECLARE take only statements that read")
    return _query(sql)


def _change(verb: str, reader: TokenReader) -> Query:
    reader.accept_all("OR", "REPLACE")
    while reader.accept("LOCAL", "TEMP", "TEMPORARY", "UNLOGGED"):
        pass
    kinds = "TABLE", "COLLECTION", "VIEW", "QUERY", "INDEX", *_ALONE
    what = "" if verb in ROW_VERBS else reader.accept(*kinds)
    if not what and reader.accept_all("MATERIALIZED", "VIEW"):
        what = "MATERIALIZED VIEW"
    alters = verb == "ALTER" and any(one.word in {"RENAME", "ADD"} for one in tokens(reader.sql))
    if alters or verb == "TRUNCATE" or (what == "COLLECTION" and verb != "ALTER"):
        what = "TABLE"
    has_source = verb == "CREATE" and "://" in reader.sql
    stands_alone = verb == "ERASE" or what in _ALONE or (verb == "ALTER" and not alters)
    return replace(
        _query(reader.sql),
        change=f"{verb} {what}".strip(),
        fits_transaction=not (stands_alone or has_source),
    )


def _with_modes(tag: str, reader: TokenReader, name: str | None = None) -> Control:
    modes = []
    while word := reader.accept(*_MODE_WORDS, *_MODES):
        if word in _MODES:
            modes.append(_MODES[word])
    reader.end()
    return Control(tag, name, tuple(modes))


def _named(tag: str, reader: TokenReader, filler: str = "") -> Control:
    reader.accept(filler)
    name = None if reader.accept("ALL", "*") else folded_name(reader)
    reader.end()
    return Control(tag, name)


def _rollback(reader: TokenReader) -> Control:
    reader.accept("WORK", "TRANSACTION")
    if reader.accept("TO"):
        return _named("ROLLBACK", reader, "SAVEPOINT")
    return _with_modes("ROLLBACK", reader)


def _release(reader: TokenReader) -> Control | None:
    """Parses RELEASE of a savepoint.

    Returns None for ``RELEASE 'id'``, which is Alder's command to release a quarantined statement
    and must go to the aggregator.
    """
    if reader.next is not None and reader.next.kind is Kind.TEXT:
        return None
    return _named("RELEASE", reader, "SAVEPOINT")


def _discard(reader: TokenReader) -> Control:
    what = reader.expect("ALL", "PLANS", "SEQUENCES", "TEMP", "TEMPORARY")
    reader.end()
    return Control(f"DISCARD {what}")


def _set(reader: TokenReader) -> Set | Control:
    local = reader.accept("SESSION", "LOCAL") == "LOCAL"
    if scope := reader.accept("TRANSACTION", "CHARACTERISTICS"):
        return _with_modes("SET", reader, "session" if scope == "CHARACTERISTICS" else None)
    if reader.accept("ROLE", "AUTHORIZATION"):
        if reader.accept("DEFAULT", "NONE"):
            return _with_modes("SET", reader)
        raise PgError(
            State.NOT_SUPPORTED, "a session can't change its user; connect as the other user"
        )
    if phrase := reader.accept("TIME", "NAMES", "SCHEMA"):
        reader.accept("ZONE")
        name = {"TIME": "timezone", "NAMES": "client_encoding", "SCHEMA": "search_path"}[phrase]
    else:
        name = folded_name(reader)
        while reader.expect("=", "TO", ".") == ".":
            name += "." + folded_name(reader)
    if reader.accept("DEFAULT"):
        reader.end()
        return Set(name.lower(), None, local)
    parts = [value(reader)]
    while reader.next is not None:
        parts.append(", " if reader.accept(",") else value(reader))
    return Set(name.lower(), "".join(parts), local)


def _setting_name(reader: TokenReader) -> str:
    parts = [value(reader)]
    while reader.next is not None:
        parts.append(value(reader))
    name = " ".join(parts).lower().replace(" . ", ".")
    return _PHRASES.get(name, name)


def _show(reader: TokenReader) -> Show | None:
    name = _setting_name(reader)
    return None if " " in name or name in _LISTS else Show(name)


def _declare(reader: TokenReader) -> Declare:
    name = folded_name(reader)
    while reader.accept("NO", "SCROLL", "INSENSITIVE", "ASENSITIVE"):
        pass
    reader.expect("CURSOR")
    if hold := reader.accept("WITH", "WITHOUT"):
        reader.expect("HOLD")
    reader.expect("FOR")
    return Declare(name, _inner_query(reader.rest()), hold == "WITH")


def _fetch(tag: str, reader: TokenReader) -> Fetch:
    reader.accept("FORWARD", "NEXT")
    if reader.accept("BACKWARD", "PRIOR", "FIRST", "LAST", "ABSOLUTE", "RELATIVE", "-"):
        raise PgError(
            State.NOT_SUPPORTED,
            f"cursors can only move forward; write for example {tag} 100 FROM name",
        )
    count = None if reader.accept("ALL") else 1
    if reader.next is not None and reader.next.text.isdecimal():
        count = int(reader.take().text[:19])
    reader.accept("FROM", "IN")
    name = folded_name(reader)
    reader.end()
    return Fetch(tag, name, count)


def _copy(reader: TokenReader) -> CopyIn | CopyOut | None:
    if reader.next is not None and reader.next.text == "(":
        sql = reader.enclosed()
        reader.expect("TO")
    else:
        name, columns = _table(reader)
        if reader.expect("TO", "FROM") == "FROM":
            return CopyIn(name, columns, _copy_options(reader, "STDIN"))
        sql = f"SELECT {', '.join(map(quote, columns)) or '*'} FROM {quote(name)}"
    if reader.next is not None and reader.next.text.endswith(".parquet'"):
        return None  # The aggregator writes exports.
    if verb_of(sql) == "SUBSCRIBE":
        inner = reader_of(sql)
        prefix = PREFIX if inner.accept(PREFIX.strip()) else ""
        inner.expect("SUBSCRIBE")
        query = _inner_query(prefix + inner.enclosed())
        return CopyOut(query, _copy_options(reader, "STDOUT"), sql)
    return CopyOut(_inner_query(sql), _copy_options(reader, "STDOUT"))


def _table(reader: TokenReader) -> tuple[str, tuple[str, ...]]:
    name = reader.name()
    if name.lower() in ("public", "main") and reader.accept("."):
        name = reader.name()
    columns = reader.names()
    if len(columns) > COLUMNS_MAX:
        raise PgError(State.LIMIT, f"COPY takes at most {COLUMNS_MAX} columns")
    return name, tuple(columns)


def _copy_options(reader: TokenReader, stream: str) -> Options:
    if not reader.accept(stream):
        raise PgError(
            State.NOT_SUPPORTED,
            f"on the server, COPY can only write Parquet files; write {stream}, or use \\copy in "
            "psql",
        )
    return parse_options(reader)


_PARSERS: Final[Mapping[str, Callable[[TokenReader], Statement | None]]] = {
    "BEGIN": lambda reader: _with_modes("BEGIN", reader),
    "START": lambda reader: _with_modes("BEGIN", reader),
    "COMMIT": lambda reader: _with_modes("COMMIT", reader),
    "END": lambda reader: _with_modes("COMMIT", reader),
    "ROLLBACK": _rollback,
    "ABORT": _rollback,
    "SAVEPOINT": lambda reader: _named("SAVEPOINT", reader),
    "RELEASE": _release,
    "UNLISTEN": lambda reader: _named("UNLISTEN", reader),
    "CLOSE": lambda reader: _named("CLOSE CURSOR", reader),
    "DEALLOCATE": lambda reader: _named("DEALLOCATE", reader, "PREPARE"),
    "DISCARD": _discard,
    "SET": _set,
    "RESET": lambda reader: Set(_setting_name(reader), None, tag="RESET"),
    "SHOW": _show,
    "DECLARE": _declare,
    "FETCH": lambda reader: _fetch("FETCH", reader),
    "MOVE": lambda reader: _fetch("MOVE", reader),
    "COPY": _copy,
    **{verb: partial(_change, verb) for verb in _CHANGES},
}
