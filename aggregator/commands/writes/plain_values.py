"""Reads a VALUES list of literals and parameters from its text, without the SQL parser.

The grammar is a small subset of SQL in which both dialects agree. Any other text is left to the
parser, so this module never reports an error.
"""

import re
from typing import Final, NamedTuple

from alder_common.syntax.masking import has_unicode_space

SQL_CHARACTERS_MAX: Final = 128 << 10
"""Texts are read on the event loop."""
NOW: Final = "NOW"
PARAMETER: Final = "PARAMETER"
_FLAGS: Final = re.IGNORECASE | re.ASCII
_BLANK: Final = r"[ \t\r\n]"
_NAME: Final = r'(?:[a-z_]\w*+|"[^"]++")'
_HEAD: Final = re.compile(
    rf"{_BLANK}*+(?:POSTGRES{_BLANK}++)?INSERT{_BLANK}++INTO{_BLANK}++{_NAME}(?:\.{_NAME})?"
    rf"{_BLANK}*+(?:\((?:{_BLANK}*+{_NAME}{_BLANK}*+[,)])++{_BLANK}*+)?VALUES{_BLANK}*+\(",
    _FLAGS,
)
_TYPE: Final = r"TIMESTAMP WITH(?:OUT)? TIME ZONE|[a-z]++"
_CELL: Final = re.compile(
    rf"{_BLANK}*+(?:(?P<PARAMETER>\?|\$[1-9]\d{{0,4}}|\$[a-z_]\w*+)"
    r"|(?:(?P<prefix>TIMESTAMP|TIMESTAMPTZ|DATE) )?'(?P<STRING>(?:[^']++|'')*+)'"
    r"|(?P<NUMERIC>-?(?:0|[1-9]\d*+)\.\d++)|(?P<INTEGER>0|-?[1-9]\d*+)"
    r"|(?P<BOOLEAN>TRUE|FALSE)|(?P<NULL>NULL)|(?P<NOW>NOW\(\)|CURRENT_TIMESTAMP))",
    _FLAGS,
)
_AFTER_CELL: Final = re.compile(
    rf"(?:::(?P<cast>{_TYPE}))?{_BLANK}*+"
    rf"(?:(?P<cell>,)|\){_BLANK}*+(?:(?P<row>,{_BLANK}*+\()|(?P<end>;?{_BLANK}*+\Z)))",
    _FLAGS,
)


class Cell(NamedTuple):
    """One value of a row.

    ``kind`` is that of a literal, :data:`NOW` or :data:`PARAMETER`. ``text`` is the literal's value
    or the parameter's name. ``cast`` is a type name in upper case, or empty.
    """

    kind: str
    text: str
    cast: str


class PlainValues(NamedTuple):
    """An INSERT. ``head`` is its text up to the first value; ``parameters`` has their names."""

    head: str
    rows: list[list[Cell]]
    parameters: frozenset[str]


def may_be_plain(sql: str) -> bool:
    """A cheap test that rules out nearly all other statements."""
    return len(sql) <= SQL_CHARACTERS_MAX and _HEAD.match(sql) is not None


def read_values(sql: str) -> PlainValues | None:
    """Reads ``INSERT INTO NAME [(COLUMNS)] VALUES ...``; None unless all its values are plain."""
    head = _HEAD.match(sql)
    # DuckDB's parser treats NUL and Unicode spaces specially, even in strings.
    if head is None or "\0" in sql or has_unicode_space(sql):
        return None
    rows: list[list[Cell]] = [[]]
    marks: list[str] = []
    at = head.end()
    while (cell := _CELL.match(sql, at)) and (after := _AFTER_CELL.match(sql, cell.end())):
        kind = str(cell.lastgroup)
        text, cast = cell[kind], after["cast"] or ""
        if kind == PARAMETER:
            marks.append(text)
            text = text[1:] or str(len(marks))
        elif kind == "STRING":
            text = text.replace("''", "'")
        if prefix := cell["prefix"]:
            if cast:
                return None
            cast = prefix
        rows[-1].append(Cell(kind, text, cast.upper()))
        at = after.end()
        if after.lastgroup == "row":
            rows.append([])
        elif after.lastgroup == "end":
            if len(set(map(len, rows))) > 1 or not _are_of_one_style(marks, head[0]):
                return None
            names = (one.text for row in rows for one in row if one.kind == PARAMETER)
            return PlainValues(head[0], rows, frozenset(names))
    return None


def _are_of_one_style(marks: list[str], head: str) -> bool:
    """True if all parameters are like ``?``, like ``$1``, or like ``$name`` in lower case."""
    if head.lstrip()[0] in "Pp":  # In PostgreSQL's dialect, `?` is an operator.
        return all(one[1:].isdecimal() for one in marks)
    styles = {(one == "?", one[1:].isdecimal()) for one in marks}
    return len(styles) <= 1 and all(one == one.lower() for one in marks)
