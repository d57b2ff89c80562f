"""Parses SQL with DuckDB's parser, so grammar, precedence and function names are exactly DuckDB's.

The text must be one SELECT; for any other statement, the error message includes the statement type.
Size and depth are limited here, so that no later step recurses too deeply. Any thread may parse.
"""

import re
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from typing import Final

import duckdb

from alder.common_errors import over_limit, unsupported
from alder.errors import AlderError, Reason
from alder.sql import duckdb_engine
from alder.sql.tokens import ROW_VERBS, Kind, tokens
from alder_common.syntax import budget, masking
from alder_common.syntax.decoding import Decoder, SyntaxFault
from alder_common.syntax.nodes import Constant, Expression, Query, Select

SQL_BYTES_MAX: Final = 1 << 20
NODES_MAX: Final = 50_000
EXPRESSION_DEPTH_MAX: Final = 128
_SUPPORTED: Final = "write a SELECT, or another statement that the manual lists under SQL"
_TRANSACTIONS: Final = "use the PostgreSQL port, or `with connection.transaction():` in Python"
_NO_SESSION: Final = (
    "this call keeps no session; set a field of the request instead, such as time_zone, or send "
    "`SET ...; SELECT ...` to Json.Execute"
)
_DEPTH_EXCEEDED: Final = "Max expression depth"
_ESCAPED_NUL: Final = "Null character not permitted"
_OPENING: Final = threading.Lock()
_IDLE_CURSORS: Final[dict[bool, list[duckdb.DuckDBPyConnection]]] = {False: [], True: []}


@dataclass(frozen=True, slots=True)
class Statement:
    """A parsed SELECT: its tree and its parameter names (``1``, ``2``, … for ``?``).

    ``literals``: each literal of the tree, with its offset in bytes in ``parsed_sql``.
    """

    sql: str
    node: Query
    parameters: frozenset[str]
    parsed_sql: str = ""
    literals: Sequence[tuple[Constant, int | None]] = ()


def parse_statement(sql: str, *, verbatim: bool = False) -> Statement:
    """Parses one SELECT. Raises AlderError: SYNTAX, UNSUPPORTED (not one SELECT), LIMIT.

    ``verbatim`` reads the text as a plain DuckDB connection does, without Alder's limits and masks.
    A SYNTAX error then has only DuckDB's message, and any number of statements but one is an
    INVALID_ARGUMENT. The caller must limit the work, and handle RecursionError and duckdb.Error.
    """
    if verbatim:
        decoder = Decoder()
        queries = decoder.decode(_serialize(sql, verbatim=True))
        if isinstance(queries, SyntaxFault):
            raise AlderError(Reason.SYNTAX, queries.message)
        if len(queries) != 1:
            raise AlderError(Reason.INVALID_ARGUMENT, "expected one statement; send one at a time")
        return Statement(sql, queries[0], frozenset(decoder.parameters))
    check_size(sql)
    if "\0" in sql and any("\0" in one.text for one in tokens(sql) if one.kind is Kind.SIGN):
        raise AlderError(Reason.SYNTAX, "the statement contains a NUL character; remove it")
    masked, decoder = masking.mask_spaces(sql), Decoder()
    queries = _decode(masked, decoder)
    if isinstance(queries, SyntaxFault):
        # Masks would shift the position of the error.
        as_written = queries if masked == sql else _decode(sql, Decoder())
        raise _refusal(sql, as_written if isinstance(as_written, SyntaxFault) else queries)
    if len(queries) != 1:
        raise _not_one_statement(len(queries))
    _check_nodes(decoder.size)
    literals = decoder.literals if masked == sql else ()
    return Statement(sql, queries[0], frozenset(decoder.parameters), sql, literals)


def parse_select(sql: str) -> Select:
    """Parses a plain SELECT that Alder wrote."""
    query = parse_statement(sql).node
    assert isinstance(query, Select)
    return query


def parse_expression(sql: str) -> Expression:
    """Parses an expression that Alder or DuckDB wrote."""
    return parse_select(f"SELECT {sql}").items[0]


@cache
def keywords() -> frozenset[str]:
    """The words that need quotes as names, in lower case."""
    with _open_cursor(verbatim=False) as cursor:
        rows = cursor.execute("SELECT keyword_name FROM duckdb_keywords()").fetchall()
    return frozenset(word for (word,) in rows)


def _decode(sql: str, decoder: Decoder) -> list[Query] | SyntaxFault:
    budget.spend(1)
    try:
        text = _serialize(sql)
        # Loading a long text would block all other threads. Each expression has a class.
        _check_nodes(text.count('"class":'))
        return decoder.decode(masking.unmask(text))
    except RecursionError as error:
        raise too_deep() from error
    except duckdb.Error as error:
        raise AlderError(
            Reason.SYNTAX, f"the statement can't be parsed: {str(error).splitlines()[0]}"
        ) from error


def _serialize(sql: str, verbatim: bool = False) -> str:
    """The tree of a text, as JSON."""
    idle = _IDLE_CURSORS[verbatim]
    try:
        cursor = idle.pop()
    except IndexError:
        cursor = _open_cursor(verbatim)
        cursor.execute("PREPARE parse AS SELECT json_serialize_sql(decode(unhex($1::VARCHAR)))")
    # Preparing takes longer than parsing. EXECUTE takes no parameter, and hex needs no escapes.
    hexadecimal = sql.encode("utf-8", "surrogatepass").hex()
    [(text,)] = cursor.execute(f"EXECUTE parse('{hexadecimal}')").fetchall()
    idle.append(cursor)
    return str(text)


def _open_cursor(verbatim: bool) -> duckdb.DuckDBPyConnection:
    with _OPENING:
        return _database(verbatim).cursor()


@cache
def _database(verbatim: bool) -> duckdb.DuckDBPyConnection:
    limits = {} if verbatim else {"max_expression_depth": EXPRESSION_DEPTH_MAX}
    return duckdb_engine.connect(settings=limits)


def check_size(sql: str) -> None:
    """Raises AlderError(LIMIT) for a statement that is too long."""
    if len(sql.encode("utf-8", "surrogatepass")) > SQL_BYTES_MAX:
        raise over_limit(
            f"the statement is longer than {SQL_BYTES_MAX} bytes; "
            "pass long lists as parameters or join with a collection"
        )


def _check_nodes(count: int) -> None:
    if count > NODES_MAX:
        raise over_limit(
            f"the statement has more than {NODES_MAX} syntax nodes; pass long lists as "
            "parameters or join with a collection"
        )


def too_deep() -> AlderError:
    """The error for a statement that is nested too deeply."""
    return over_limit(
        f"the statement is nested too deeply; at most {EXPRESSION_DEPTH_MAX} levels are allowed"
    )


def _refusal(sql: str, fault: SyntaxFault) -> AlderError:
    message = fault.message
    if _DEPTH_EXCEEDED in message:
        return too_deep()
    if message.startswith(_ESCAPED_NUL):
        return AlderError(
            Reason.SYNTAX,
            "an E'…' string can't contain a NUL character; write chr(0), or pass the string as a "
            "parameter",
        )
    if "Only SELECT" in message:
        try:
            statements = duckdb.extract_statements(sql)
        except duckdb.Error:
            return unsupported(f"this statement is not supported; {_SUPPORTED}")
        if len(statements) > 1:
            return _not_one_statement(len(statements))
        kind = _kind(statements[0]) if statements else "this"
        first = re.match(r"\s*(\w+)", sql)
        name = first[1].upper() if kind in {"MULTI", "INVALID", "SET"} and first else kind
        if name in ROW_VERBS:
            advice = f"write a SELECT, or begin with {name}"
            return unsupported(f"nested {name} statements are not supported; {advice}")
        if name in {"SET", "RESET"}:
            return unsupported(f"{name} can't be run here, because {_NO_SESSION}")
        advice = _TRANSACTIONS if name == "TRANSACTION" else _SUPPORTED
        return unsupported(f"{name} statements are not supported; {advice}")
    place = ""
    if fault.offset is not None:
        line, column = _line_and_column(sql, fault.offset)
        place = f" (line {line}, column {column})"
    return AlderError(Reason.SYNTAX, f"the statement can't be parsed: {message}{place}")


def _kind(statement: duckdb.Statement) -> str:
    """The name of a statement's type, such as INSERT; INVALID if the type has no name."""
    try:
        return str(statement.type.name).replace("_", " ")
    except ValueError:
        return "INVALID"


def _not_one_statement(count: int) -> AlderError:
    if count == 0:
        return AlderError(Reason.SYNTAX, "there is no statement; write one SELECT")
    return unsupported(f"the request has {count} statements; send one at a time")


def _line_and_column(sql: str, position_bytes: int) -> tuple[int, int]:
    before = sql.encode("utf-8", "surrogatepass")[:position_bytes].decode("utf-8", "replace")
    line = before.count("\n") + 1
    return line, len(before) - (before.rfind("\n") + 1) + 1
