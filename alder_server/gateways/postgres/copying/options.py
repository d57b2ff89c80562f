"""Parses the options of COPY, in parentheses or in the older syntax without them."""

from dataclasses import dataclass
from typing import Final

from alder_common.sql.token_reader import TokenReader
from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.words import value

BINARY_HEADER: Final = b"PGCOPY\n\xff\r\n\0" + bytes(8)
BINARY_TRAILER: Final = b"\xff\xff"
_WITH_VALUES: Final = ("FORMAT", "DELIMITER", "NULL", "QUOTE", "ESCAPE", "ENCODING")


@dataclass(frozen=True, slots=True)
class Options:
    """The data format of a COPY. ``format`` is text, csv or binary."""

    format: str = "text"
    delimiter: str = "\t"
    null: str = "\\N"
    header: bool = False
    quote: str = '"'
    quotes_anywhere: bool = False
    """As in PostgreSQL, quotes may begin in the middle of a CSV value."""


def parse_options(reader: TokenReader) -> Options:
    """Parses the rest of a COPY statement as its options. Raises PgError."""
    given: dict[str, str] = {}
    reader.accept("WITH")
    enclosed = reader.accept("(")
    while reader.next is not None and reader.next.text != ")":
        name = reader.expect(*_WITH_VALUES, "HEADER", "CSV", "BINARY")
        if ("FORMAT" if name in ("CSV", "BINARY") else name) in given:
            raise PgError(State.SYNTAX, f"COPY: the option {name} repeats another; give only one")
        if name in _WITH_VALUES:
            reader.accept("AS")
            given[name] = value(reader)
        elif name != "HEADER":
            given["FORMAT"] = name
        elif not reader.accept("FALSE", "OFF", "0", "'FALSE'"):
            given[name] = reader.accept("TRUE", "ON", "1", "'TRUE'")
        reader.accept(",")
    if enclosed:
        reader.expect(")")
    reader.end()
    return _checked(given)


def _checked(given: dict[str, str]) -> Options:
    kind = given.get("FORMAT", "text").lower()
    delimiter = given.get("DELIMITER", "," if kind == "csv" else "\t")
    null = given.get("NULL", "" if kind == "csv" else "\\N")
    quote = given.get("QUOTE", '"')
    signs = all(
        len(one.encode()) == 1 and not one.isalnum() and one not in "\r\n\\\0."
        for one in (delimiter, quote)
    )
    rules = {
        "FORMAT must be text, csv or binary": kind in ("text", "csv", "binary"),
        "DELIMITER and QUOTE must be two different ASCII symbols": signs and delimiter != quote,
        "NULL must have at most 100 characters and no delimiter or newline": len(null) <= 100
        and not set(null) & {delimiter, "\r", "\n"},
        "ESCAPE can only be the same as QUOTE": given.get("ESCAPE", quote) == quote,
        "ENCODING can only be UTF8": given.get("ENCODING", "utf8").lower() in ("utf8", "utf-8"),
        "HEADER, DELIMITER and NULL can't be used with FORMAT binary": kind != "binary"
        or not given.keys() & {"HEADER", "DELIMITER", "NULL"},
        "QUOTE and ESCAPE need FORMAT csv": kind == "csv" or not given.keys() & {"QUOTE", "ESCAPE"},
    }
    for rule, holds in rules.items():
        if not holds:
            raise PgError(State.INVALID_VALUE, f"COPY: {rule}")
    return Options(kind, delimiter, null, "HEADER" in given, quote)
