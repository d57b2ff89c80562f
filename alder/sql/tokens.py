"""Splits SQL text into tokens: finds where comments, literals, names and statements begin and end.

The tokenizer follows DuckDB's rules. It is only meant to find the first words and the end of a
statement; DuckDB's parser does the rest. An unterminated literal or comment extends to the end of
the text, so that the whole statement is sent and the user sees the parser's error message.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final


class Kind(Enum):
    """The lexical class of a token."""

    WORD = auto()
    QUOTED = auto()
    TEXT = auto()
    NUMBER = auto()
    SIGN = auto()


@dataclass(frozen=True, slots=True)
class Token:
    """A token other than whitespace or a comment. ``begin`` and ``end`` are offsets in the text."""

    kind: Kind
    text: str
    begin: int
    end: int

    @property
    def word(self) -> str:
        """The token's text in upper case if it is an unquoted word; "" for any other token."""
        return self.text.upper() if self.kind is Kind.WORD else ""


ROW_VERBS: Final = frozenset({"INSERT", "UPDATE", "DELETE", "ERASE"})
CHANGING_VERBS: Final = ROW_VERBS | {
    "ALTER", "CANCEL", "COPY", "CREATE", "DROP", "RELEASE", "TRUNCATE",
}  # fmt: skip
"""The first words of the statements that have side effects."""
_BLANK: Final = re.compile(r"(?:\s|--[^\n\r]*)+")
_VALUE_IN_NAME: Final = re.compile(r"'(?:[^']|'')*'?|\b\d[\w.]*")
_COMMENT_EDGE: Final = re.compile(r"/\*|\*/")
_RULES: Final = (
    (Kind.TEXT, re.compile(r"[eE]'(?:[^'\\]|\\.|'')*(?:'|\Z)", re.DOTALL)),
    (Kind.TEXT, re.compile(r"'(?:[^']|'')*(?:'|\Z)")),
    (Kind.TEXT, re.compile(r"\$((?:[^\W\d]\w*)?)\$.*?(?:\$\1\$|\Z)", re.DOTALL)),
    (Kind.QUOTED, re.compile(r'"(?:[^"]|"")*(?:"|\Z)')),
    (Kind.NUMBER, re.compile(r"\d[\w.]*|\.\d[\w.]*")),
    (Kind.WORD, re.compile(r"[^\W\d][\w$]*")),
    (Kind.SIGN, re.compile(r".", re.DOTALL)),
)


def tokens(sql: str) -> Iterator[Token]:
    """The tokens of a text, in order."""
    place = 0
    while True:
        place = _after_blanks(sql, place)
        if place >= len(sql):
            return
        for kind, rule in _RULES:
            match = rule.match(sql, place)
            if match is not None:
                yield Token(kind, match[0], place, match.end())
                place = match.end()
                break


def statements(sql: str) -> list[str]:
    """Splits a text into statements at semicolons, and omits empty statements."""
    found: list[str] = []
    begin, filled = 0, False
    for token in tokens(sql):
        if token.kind is Kind.SIGN and token.text == ";":
            if filled:
                found.append(sql[begin : token.begin].strip())
            begin, filled = token.end, False
        else:
            filled = True
    if filled:
        found.append(sql[begin:].strip())
    return found


def verb_of(sql: str) -> str:
    """The first word of a statement in upper case, not counting the keyword for its dialect."""
    if sql.startswith("SELECT "):
        return "SELECT"
    return next((one.word for one in tokens(sql) if one.text.upper() not in {";", "POSTGRES"}), "")


def with_placeholders(sql: str) -> str:
    """Replaces each string and number with ``?``, and leaves comments out."""
    parts, end = [], 0
    for token in tokens(sql):
        if token.begin > end:
            parts.append(" ")
        is_value = token.kind in (Kind.TEXT, Kind.NUMBER) and not sql.endswith("$", 0, token.begin)
        if token.kind is Kind.QUOTED:  # The default name of a column is its expression.
            parts.append(_VALUE_IN_NAME.sub("?", token.text))
        else:
            parts.append("?" if is_value else token.text)
        end = token.end
    return "".join(parts).lstrip()


def name_of(token: Token) -> str | None:
    """The identifier that a token stands for, quoted or not; None if it is not an identifier."""
    if token.kind is Kind.WORD:
        return token.text
    closed = len(token.text) > 2 and token.text.endswith('"')
    return token.text[1:-1].replace('""', '"') if token.kind is Kind.QUOTED and closed else None


def text_of(token: Token) -> str | None:
    """Returns the value of a single-quoted string literal; None for any other token."""
    closed = len(token.text) > 1 and token.text[0] == token.text[-1] == "'"
    if token.kind is not Kind.TEXT or not closed:
        return None
    return token.text[1:-1].replace("''", "'")


def _after_blanks(sql: str, place: int) -> int:
    """Returns the offset after any whitespace and comments. Block comments can nest."""
    while True:
        blank = _BLANK.match(sql, place)
        if blank is not None:
            place = blank.end()
        if not sql.startswith("/*", place):
            return place
        depth = 0
        for edge in _COMMENT_EDGE.finditer(sql, place):
            depth += 1 if edge[0] == "/*" else -1
            if not depth:
                place = edge.end()
                break
        else:
            return len(sql)
