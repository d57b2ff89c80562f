"""Splits the input of the prompt into SQL statements and backslash commands."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from alder.sql.tokens import Kind, tokens

COMMANDS: Final = {
    "d": ("[NAME]", "columns of a collection or view; without NAME: all names"),
    "dt": ("", "collections"),
    "dv": ("", "views"),
    "dq": ("", "saved queries"),
    "lag": ("[NAME]", "how far collections are behind their sources"),
    "shards": ("[NAME]", "shards, their rows and their replicas"),
    "timing": ("[on|off]", "say how long each statement takes"),
    "watch": ("[SECONDS]", "repeat the last statement until Ctrl-C"),
    "x": ("[on|off|auto]", "show one line per value, without truncation"),
    "o": ("[FILE]", "write results to a file; without FILE: to the terminal"),
    "i": ("FILE", "run the statements and commands in a file"),
    "e": ("", "edit the last statement in an editor"),
    "?": ("", "this help"),
    "q": ("", "leave"),
}
"""The arguments and the help text of each backslash command."""
_WORDS: Final = {"help": "?", "quit": "q", "exit": "q"}
_COMMAND: Final = re.compile(r"\\([^\s;]*)(.*)")
_KEYWORDS: Final = """ALL ALTER ANALYZE AND ANTI AS ASC ASOF BETWEEN BY CANCEL CASE CAST CHECK
COLLECTION COPY CREATE CROSS CUBE DELETE DESC DESCRIBE DIFF DISTINCT DROP ELSE END ERASE ERASURES
ALERT ALERTS WEBHOOK EXCEPT EXCLUDE MATERIALIZED REFRESH TRUNCATE
EXECUTE EXISTS EXPLAIN FALSE FILTER FROM FULL GROUP HAVING IF ILIKE IN INDEX INNER INSERT INTERSECT
INTERVAL INTO IS JOIN LEFT LIKE LIMIT NOT NULL NULLS OF OFFSET ON OR ORDER OUTER OVER PARTITION
PIVOT QUALIFY QUERIES QUERY RECURSIVE REPLACE RESET RIGHT ROLLUP SAVED SELECT SEMI SET SHOW
SUBSCRIBE SUMMARIZE TABLES THEN TIMESTAMP TRUE UNION UNPIVOT UPDATE USING VALUES VIEW VIEWS WHEN
WHERE WINDOW WITH"""
KEYWORDS: Final = frozenset(_KEYWORDS.split())
"""The keywords that are highlighted and offered for completion."""
_STYLES: Final = {Kind.TEXT: "ansigreen", Kind.NUMBER: "ansimagenta"}


@dataclass(frozen=True, slots=True)
class Statement:
    """An SQL statement from the prompt. ``is_ended`` is true if a semicolon follows it."""

    sql: str
    is_ended: bool


@dataclass(frozen=True, slots=True)
class Command:
    """A backslash command: its name, and the rest of the line as its argument."""

    name: str
    argument: str = ""


def parse(text: str) -> list[Statement | Command]:
    """Splits the input into statements and commands, in order."""
    if name := _WORDS.get(text.strip().removesuffix(";").lower()):
        return [Command(name)]
    parts: list[Statement | Command] = []
    while (first := next(tokens(text), None)) is not None:
        if command := _COMMAND.match(text, first.begin):
            parts.append(Command(command[1], command[2].strip().removesuffix(";").strip()))
            text = text[command.end() :]
            continue
        end = next((one.begin for one in tokens(text) if one.text in (";", "\\")), len(text))
        is_ended = text.startswith(";", end)
        if end > first.begin:
            parts.append(Statement(text[:end].strip(), is_ended))
        text = text[end + is_ended :]
    return parts


def is_complete(text: str) -> bool:
    """True if the input is complete, so that Enter runs it instead of starting a new line."""
    # Append a test statement: inside an unclosed literal or comment it would not be parsed as one.
    return parse(text + "\n;x")[-1:] == [Statement("x", False)] and all(
        isinstance(last, Command) or last.is_ended for last in parse(text)[-1:]
    )


def highlighted(text: str) -> Iterator[tuple[str, str]]:
    """Splits the input into pairs of style and text, for syntax highlighting."""
    if text.startswith("\\") and "\n" not in text:
        yield "ansicyan", text
        return
    place = 0
    for token in tokens(text):
        yield "ansibrightblack", text[place : token.begin]
        yield "ansiblue bold" if token.word in KEYWORDS else _STYLES.get(token.kind, ""), token.text
        place = token.end
    yield "ansibrightblack", text[place:]
