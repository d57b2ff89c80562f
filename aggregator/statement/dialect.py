"""Rewrites Alder's extensions to DuckDB's grammar before DuckDB parses a statement.

There are two: ``v@2`` names a version of a view, and ``AS OF`` stands between a table and its
alias, as in ``ev AS OF POSITION 'log/0:12'`` or ``ev AS OF TIMESTAMP '2026-01-01'``. Both become
part of a quoted identifier, which :class:`TableName` decodes. At the very end of a statement,
``AS OF`` applies to all tables that have no AS OF of their own.

The rewrite works on tokens, so literals, comments and quoted names are unchanged. Replacements keep
their length where possible, so that positions in error messages stay correct. The exception is
``v@2``: on the rest of its line, reported column numbers are too high by two.
"""

import re
from dataclasses import dataclass, field, replace
from typing import Final

from aggregator.statement import open_pivots, postgres_text, tables_read
from aggregator.statement.table_name import POSITION, SNAPSHOT, TIMESTAMP, AsOf, TableName
from alder.catalog.field_types import quote
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder.sql.tokens import Kind, Token, name_of, tokens
from alder_common.sql.postgres_dialect import without_prefix
from alder_common.syntax.parsing import SQL_BYTES_MAX, Statement, check_size, parse_statement

_MAY_NEED_REWRITE: Final = re.compile(r'[\w"]@\d|\bOF\b', re.IGNORECASE)
_INEXACT: Final = re.compile(r"\b(timestamp|datetime)\s*\(\s*[124578]\s*\)", re.IGNORECASE)
_VISIBLE: Final = re.compile(r"[^\n\r]")
_FIRST_LINE: Final = re.compile(r"[^\n\r]*")
_BEFORE_TABLES: Final = frozenset(
    {"FROM", "JOIN", "TABLE", "PIVOT", "PIVOT_WIDER", "UNPIVOT", "PIVOT_LONGER"}
)
_AFTER_TABLES: Final = frozenset(
    {"SELECT", "WHERE", "GROUP", "HAVING", "WINDOW", "QUALIFY", "ORDER", "LIMIT", "OFFSET"}
    | {"UNION", "EXCEPT", "INTERSECT"}
)
_NO_TABLES: Final = _BEFORE_TABLES | _AFTER_TABLES | {"LATERAL"}


@dataclass(frozen=True, slots=True)
class Rewritten:
    """SQL text in DuckDB's grammar, and the AS OF that applies to the whole statement."""

    sql: str
    as_of: AsOf | None = None


def parse_dialect(sql: str) -> Statement:
    """Parses a statement that may use Alder's extensions to SQL: ``v@2`` and ``AS OF``.

    In the returned tree, each table name is an encoded :class:`TableName`. Raises the errors of
    :func:`rewritten` and :func:`parse_statement`.
    """
    check_size(sql)
    postgres = without_prefix(sql)
    text = rewritten(postgres_text.respell_text(postgres or sql, postgres is not None))
    statement = parse_statement(open_pivots.with_placeholders(text.sql))
    if postgres is not None:
        statement = replace(statement, sql=sql)
    if text.as_of is None:
        return statement
    return replace(statement, node=tables_read.read_at(statement.node, text.as_of))


def rewritten(sql: str) -> Rewritten:
    """Rewrites SQL to DuckDB's grammar. Raises AlderError(SYNTAX) for a misplaced AS OF."""
    if len(sql) > SQL_BYTES_MAX or _MAY_NEED_REWRITE.search(sql) is None:
        return Rewritten(sql)
    return _Rewriter(sql).rewritten()


@dataclass(slots=True)
class _Level:
    """The rewriter's state within one pair of parentheses.

    ``lists``: a comma introduces another table. ``expects``: the next name is a table name.
    """

    lists: bool = False
    expects: bool = False


@dataclass(slots=True)
class _Rewriter:
    sql: str
    levels: list[_Level] = field(default_factory=lambda: [_Level()])
    pieces: list[str] = field(default_factory=list)
    taken: int = 0

    def rewritten(self) -> Rewritten:
        found = list(tokens(self.sql))
        whole: AsOf | None = None
        place = 0
        while place < len(found):
            token = found[place]
            level = self.levels[-1]
            if level.expects and name_of(token) is not None and token.word not in _NO_TABLES:
                level.expects = False
                place = self._table(found, place)
                continue
            moment = _as_of_at(found, place)
            if moment is not None:
                whole, after = moment
                if any(one.text != ";" for one in found[after:]):
                    raise AlderError(
                        Reason.SYNTAX,
                        f"misplaced AS OF; write {whole} directly after the name of a table and "
                        "before its alias, or at the very end for all tables of the statement",
                    )
                self._put(token.begin, found[after - 1].end, "")
                break
            self._follow(found, place)
            place += 1
        return Rewritten("".join([*self.pieces, self.sql[self.taken :]]), whole)

    def _follow(self, found: list[Token], place: int) -> None:
        """Updates the state for one token, to track whether the next name is a table name."""
        token, level = found[place], self.levels[-1]
        if token.word in _BEFORE_TABLES:
            compares = place > 0 and found[place - 1].word == "DISTINCT"
            level.lists = level.expects = not compares
        elif token.word in _AFTER_TABLES:
            level.lists = level.expects = False
        elif token.text == "(":
            self.levels.append(_Level(level.expects, level.expects))
            level.expects = False
        elif token.text == ")" and len(self.levels) > 1:
            self.levels.pop()
        elif token.text == ",":
            level.expects = level.lists

    def _table(self, found: list[Token], place: int) -> int:
        """Rewrites a table name with its version and AS OF. Returns the index of the next token."""
        while [token.text for token in found[place + 1 : place + 2]] == ["."]:
            place += 2
        if place >= len(found):
            return place
        first = found[place]
        name = TableName.decode(name_of(first) or "")
        after = place + 1
        version = _version(found, after)
        if version is not None:
            name, after = replace(name, version=version), after + 2
        moment = _as_of_at(found, after)
        if moment is not None:
            name, after = replace(name, as_of=moment[0]), moment[1]
        if after > place + 1:
            self._put(first.begin, found[after - 1].end, quote(name.encode()))
        return after

    def _put(self, begin: int, end: int, text: str) -> None:
        """Replaces a range of the SQL, padded to preserve later line and column numbers."""
        blank = _VISIBLE.sub(" ", self.sql[begin:end])
        line = _FIRST_LINE.match(blank)
        first_line = len(line[0]) if line is not None else 0
        self.pieces += [self.sql[self.taken : begin], text, blank[min(len(text), first_line) :]]
        self.taken = end


def _version(found: list[Token], place: int) -> int | None:
    """The version number if a suffix such as ``@2`` follows the name at this token; else None."""
    if place + 1 >= len(found):
        return None
    before, sign, number = found[place - 1 : place + 2]
    if sign.text != "@" or sign.begin != before.end or number.begin != sign.end:
        return None
    digits = number.text
    return int(digits) if digits.isascii() and digits.isdigit() and len(digits) <= 18 else None


def _as_of_at(found: list[Token], place: int) -> tuple[AsOf, int] | None:
    """Parses an AS OF clause at the given token index.

    Returns the clause and the index of the next token, or None if there is no AS OF clause.
    """
    match [token.word for token in found[place : place + 3]]:
        case ["AS", "OF", ("POSITION" | "TIMESTAMP") as kind]:
            literal = found[place + 3] if place + 3 < len(found) else None
            if literal is None or not _is_plain(literal):
                raise AlderError(
                    Reason.SYNTAX,
                    f"invalid AS OF; write AS OF {POSITION} 'log/0:12', with positions from a "
                    f"result or a position token, or AS OF {TIMESTAMP} '2026-01-31 12:00:00'",
                )
            return AsOf(kind, literal.text[1:-1].replace("''", "'")), place + 4
        case ["AS", "OF", "SNAPSHOT"]:
            name = name_of(found[place + 3]) if place + 3 < len(found) else None
            if not name:
                raise AlderError(
                    Reason.SYNTAX, "invalid AS OF; write AS OF SNAPSHOT NAME, without single quotes"
                )
            return AsOf(SNAPSHOT, name.lower()), place + 4
    return None


def _is_plain(token: Token) -> bool:
    """True for a plain string literal such as ``'text'``."""
    text = token.text
    return token.kind is Kind.TEXT and len(text) > 1 and text[0] == text[-1] == "'"


def check_precisions(sql: str) -> None:
    """Refuses ``timestamp(1)`` and the like, for which DuckDB's parser would keep more digits."""
    if _INEXACT.search(sql) and _INEXACT.search(
        " ".join(token.text for token in tokens(sql) if token.kind not in (Kind.TEXT, Kind.QUOTED))
    ):
        raise unsupported("a timestamp has 0, 3, 6 or 9 digits; use one of these precisions")
