r"""Parser for the argument of `search`, which follows the query languages of Kibana's search box.

    query   = [either]
    either  = both ("OR" both)*
    both    = part (["AND"] part)*
    part    = ("NOT" | "-" | "+") part | field part | "(" either ")" | text "=" text | test
    field   = text ":" | text, if a comparison with < or > follows
    test    = ("=" | "<" | "<=" | ">" | ">=") text | range | "/" regex "/" | text
    range   = ("[" | "{") text "TO" text ("]" | "}")

A text is quoted, or ends at white space or a parenthesis; ``\`` escapes one character. Outside of
quotes, ``*`` and ``?`` are wildcards. Syntax of those languages that is not implemented is refused,
because searching for it as text would silently give other rows.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from aggregator.functions import date_math
from aggregator.functions.text_query import CHARACTERS_MAX, DEPTH_MAX, PARTS_MAX
from alder.common_errors import over_limit
from alder.errors import AlderError, Reason
from alder_common.sql.text_search import SEPARATORS, query_words

_QUOTED: Final = r'"(?:[^"\\]|\\.)*+"'
_NAME: Final = r'(?=[^\W\d]|[@$*\\])(?:[^\s()":<>=\\]|\\.)++'
_FIELD: Final = rf"({_QUOTED}|{_NAME})\s*+(?::(?!//|:)|(?=[<>]))"
_BARE: Final = r'(?:[^\s()"\\]|\\.)++'
_BOUND: Final = rf'\s*+({_QUOTED}|[^\s\]}}"]++)\s*+'
_RANGE: Final = rf"([\[{{]){_BOUND}(?i:TO)\s{_BOUND}([\]}}])"
_END: Final = r'(?![^\s()"])'
_OR: Final = rf"(?i:OR|\|\|){_END}"
_AND: Final = rf"(?i:AND|&&){_END}"
_VALUE: Final = rf"\*?{_QUOTED}\*?|{_BARE}"
_PIECE: Final = re.compile(rf"(\*|\?(?![^=]*=))|{_QUOTED}|\\?.", re.DOTALL)
"""A wildcard, or text. A question mark that starts the query of a URL is text."""
_REGEX: Final = rf"/((?:[^/\\]|\\.)++)/{_END}"
_ONLY_IN_REGEX: Final = re.compile(r"[][(){}|+\\^$]|\.[*?]")
_ADDRESS: Final = re.compile(r"\d+(\.\d+)+")
_KEYWORD: Final = "keyword"
_FUZZY_OR_BOOSTED: Final = re.compile(r"(?<!\\)[~^][\d.]*\Z")


@dataclass(frozen=True, slots=True)
class Text:
    """Words, or a value of another type. With ``prefix``, anything may follow."""

    text: str
    prefix: bool = False


@dataclass(frozen=True, slots=True)
class Substring:
    """A part of a string."""

    text: str


@dataclass(frozen=True, slots=True)
class Pattern:
    """Texts, with one of the ``wildcards`` between each two.

    With ``is_exact``, it must match the whole value, including its case.
    """

    texts: tuple[str, ...]
    wildcards: str
    is_exact: bool = False


@dataclass(frozen=True, slots=True)
class Regex:
    """A regular expression in the syntax of RE2. ``is_exact`` is as for :class:`Pattern`."""

    text: str
    is_exact: bool = False


@dataclass(frozen=True, slots=True)
class Bounds:
    """Operators and their operands, all of which one value must meet. Without any, it exists."""

    bounds: tuple[tuple[str, str], ...] = ()


Test = Text | Substring | Pattern | Regex | Bounds


@dataclass(frozen=True, slots=True)
class Term:
    """A test of the values at and below a field. The field ``()`` stands for all fields.

    ``is_guess``: it is one of two readings of the text, so its field need not exist.
    ``hint``: why the term is refused as ambiguous, and how to write it.
    """

    field: tuple[str, ...]
    test: Test
    is_guess: bool = False
    hint: str = ""

    def without_keyword(self) -> Term | None:
        """What ``name.keyword`` means in Elasticsearch: a test of the whole value of ``name``."""
        if len(self.field) < 2 or self.field[-1] != _KEYWORD:
            return None
        return replace(self, field=self.field[:-1], test=_exact(self.test))


@dataclass(frozen=True, slots=True)
class Combined:
    """AND, OR or NOT of other queries. The AND of none matches every row."""

    operator: str
    parts: tuple[Search, ...]


Search = Term | Combined
EVERYTHING: Final = Combined("AND", ())


def parse(text: str) -> Search:
    """Parses a search. Raises AlderError: SYNTAX, LIMIT."""
    if len(text) > CHARACTERS_MAX:
        raise over_limit(f"a search may have at most {CHARACTERS_MAX} characters, not {len(text)}")
    found = _Parser(text).query() if text.strip() else EVERYTHING
    if (count := sum(not one.is_guess for one in terms(found))) > PARTS_MAX:
        raise over_limit(f"a search may have at most {PARTS_MAX} terms, not {count}")
    return found


def terms(search: Search) -> Iterator[Term]:
    """All terms of a search, including the negated ones."""
    if isinstance(search, Term):
        yield search
    else:
        for part in search.parts:
            yield from terms(part)


def fields(search: Search) -> list[tuple[str, ...]]:
    """All fields that a search may name."""
    readings = (one for term in terms(search) for one in (term, term.without_keyword()))
    return [one.field for one in readings if one and one.field]


class _Parser:
    """A recursive descent parser. ``field`` is the field that applies, or None outside of one."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._rest = text.lstrip()

    def query(self) -> Search:
        found = self._either(None, 0)
        if self._rest:
            raise self._malformed(") has no matching (")
        return found

    def _either(self, field: tuple[str, ...] | None, depth: int) -> Search:
        parts = [self._both(field, depth)]
        while self._take(_OR):
            parts.append(self._both(field, depth))
        return Combined("OR", tuple(parts)) if len(parts) > 1 else parts[0]

    def _both(self, field: tuple[str, ...] | None, depth: int) -> Search:
        parts = [self._part(field, depth)]
        while self._rest and not self._sees(rf"\)|{_OR}"):
            # In "file not found", nobody means the operator.
            is_word = self._sees(rf"[Nn]ot{_END}\s*+(?!\(|{_FIELD})")
            if is_word and isinstance(parts[-1], Term) and parts[-1].field == (field or ()):
                parts.append(self._term(field))
            elif self._take(_AND):
                parts.append(self._part(field, depth))
            else:
                parts.append(_after(parts[-1], self._part(field, depth)))
        return Combined("AND", tuple(parts)) if len(parts) > 1 else parts[0]

    def _part(self, field: tuple[str, ...] | None, depth: int) -> Search:
        if depth > DEPTH_MAX:
            raise over_limit(f"a search may be nested at most {DEPTH_MAX} levels deep")
        is_number = field is not None and self._sees(r"-\.?\d")
        if not is_number and self._take(rf"(?i:NOT){_END}|[-!](?=[^\s)-])"):
            return Combined("NOT", (self._part(field, depth + 1),))
        self._take(r"\+(?=[^\s)])")
        if field is None and (named := self._take(_FIELD)):
            return self._part(self._keys(named[1]), depth)
        if field is None and (pair := self._pair()):
            return pair
        if not self._take(r"\("):
            return self._term(field)
        found = self._either(field, depth + 1)
        if not self._take(r"\)"):
            raise self._malformed("a parenthesis is not closed")
        return found

    def _keys(self, name: str) -> tuple[str, ...]:
        if name == "*":
            return ()
        keys = tuple(_plain(name.removesuffix(".*")).split("."))
        if len(keys) > DEPTH_MAX:
            raise over_limit(f"a field in a search may have at most {DEPTH_MAX} parts")
        return keys

    def _pair(self) -> Search | None:
        """``key=value`` names a field, or is a part of a message, as in logfmt."""
        found = self._sees(rf"({_NAME})(?<!!)(\s*+==?\s*+)(?![=<>~])(?=[^\s()])")
        if found is None or found[1].count(".") >= DEPTH_MAX or re.search(r"[*/?]", found[1]):
            return None
        if found[2].rstrip() != found[2] == found[2].lstrip():
            return None  # In "user= host=a", the value is empty.
        self._take(re.escape(found[0]))
        written, is_joined = self._value(), found[2] == found[2].strip()
        term = Term(self._keys(found[1]), _exact(self._test(written)), is_guess=is_joined)
        if not (is_joined and query_words(found[1] + written)):
            return term
        as_text = Term((), self._test(f"{found[1]}={written}"))
        return Combined("OR", (term, as_text))

    def _term(self, field: tuple[str, ...] | None) -> Search:
        if field == ("_exists_",):
            return Term(self._keys(self._value()), Bounds())
        if field is not None and (bounds := self._bounds()):
            return Term(field, bounds)
        regex = found[1] if (found := self._sees(_REGEX)) else ""
        if _ONLY_IN_REGEX.search(regex):
            self._take(_REGEX)
            return Term(field or (), self._regex(regex))
        if self._sees(r'[<>]|=\s|[^\s"]*!='):
            raise self._malformed("write a comparison as in ms:>100, level:=error or -level:error")
        written = self._value()
        if written == "*" and not field:
            return EVERYTHING
        if _FUZZY_OR_BOOSTED.search(written):
            raise self._malformed(f"~ and ^ are not supported; put {written} in quotes")
        test = self._test(written)
        if not (field or isinstance(test, Substring) or query_words(written)):
            raise self._malformed(f"{written} has no letter or digit to search for")
        term = Term(field or (), test)
        if written == f"/{regex}/" and re.search("[.*?]", regex) and not _why_invalid(regex):
            # As in /v1.2/, it may be a path or a regular expression.
            return Combined("OR", (term, Term(term.field, Regex(regex), is_guess=True)))
        return term

    @staticmethod
    def _test(written: str) -> Test:
        texts, wildcards = [""], ""
        for piece in _PIECE.finditer(written):
            if piece[1]:
                texts.append("")
                wildcards += piece[1]
            else:
                texts[-1] += _plain(piece[0])
        match wildcards, texts:
            case "", [text]:
                return Text(text)
            case "*", ["", ""]:
                return Bounds()
            case "**", ["", text, ""]:
                return Substring(text)
            case "*", [text, ""] if _is_start_of_words(text):
                return Text(text, prefix=True)
        return Pattern(tuple(texts), wildcards)

    def _regex(self, text: str) -> Regex:
        if re.search(r"<\d+-\d+>", text):
            raise self._malformed("a regular expression can't have a range of numbers as in <1-9>")
        if why := _why_invalid(text):
            raise self._malformed(
                f"the regular expression is invalid ({why}); to search for a path, put it in quotes"
            )
        return Regex(text)

    def _bounds(self) -> Bounds | None:
        if operator := self._take("[<>]=?|="):
            written = self._value()
            if written.endswith("*"):
                raise self._malformed(f"{operator[0]} can't be combined with *")
            return Bounds((self._bound(operator[0], written),))
        if found := self._take(_RANGE):
            ends = (
                (">=" if found[1] == "[" else ">", found[2]),
                ("<=" if found[4] == "]" else "<", found[3]),
            )
            return Bounds(tuple(self._bound(sign, text) for sign, text in ends if text != "*"))
        if self._sees(r"[\[{]"):
            raise self._malformed("write a range as in [1 TO 9], and other brackets in quotes")
        return None

    def _bound(self, operator: str, written: str) -> tuple[str, str]:
        text = _plain(written)
        if operator != "=" and date_math.is_malformed(text):
            raise self._malformed(
                f"write a relative time as in now-15m or now-1d/d, with the units y, M, w, d, h, m "
                f"and s, and within {date_math.YEARS_MAX:,} years"
            )
        return operator, text

    def _value(self) -> str:
        if not self._rest or self._sees(rf"[()]|{_AND}|{_OR}"):
            where = f"before {self._rest[:20]!r}" if self._rest else "at the end"
            raise self._malformed(f"a value is missing {where}")
        found = self._take(_VALUE)
        if found is None:
            raise self._malformed("a quotation mark is not closed, or nothing follows a backslash")
        return found[0]

    def _sees(self, pattern: str) -> re.Match[str] | None:
        return re.match(pattern, self._rest, re.DOTALL)

    def _take(self, pattern: str) -> re.Match[str] | None:
        if found := self._sees(pattern):
            self._rest = self._rest[found.end() :].lstrip()
        return found

    def _malformed(self, why: str) -> AlderError:
        shown = self._text if len(self._text) <= 80 else self._text[:79] + "…"
        return AlderError(
            Reason.SYNTAX, f"invalid search {shown!r}: {why}; see `search` in the manual"
        )


def _why_invalid(regex: str) -> str:
    """What is wrong with a regular expression, alone or in a group; else "". Arrow has RE2 too."""
    try:
        for form in regex, f"(?:{regex})":
            pc.match_substring_regex(pa.array([""]), form)
    except pa.ArrowInvalid as error:
        return str(error).removeprefix("Invalid regular expression: ")[:80]
    return ""


def _is_start_of_words(text: str) -> bool:
    """False if a search for its words would drop what matters, as in ``/api/*`` or ``10.1*``."""
    return not (re.search(f"^[{SEPARATORS}]|[{SEPARATORS}]$", text) or _ADDRESS.fullmatch(text))


def _exact(test: Test) -> Test:
    """The test of a whole value, including its case."""
    match test:
        case Text(text, False):
            return Bounds((("=", text),))
        case Text(text):
            return Pattern((text, ""), "*", is_exact=True)
        case Substring(text):
            return Pattern(("", text, ""), "**", is_exact=True)
        case Pattern() | Regex():
            return replace(test, is_exact=True)
    return test


def _after(before: Search, part: Search) -> Search:
    """Adds a hint to the last term of ``status: 401 404``, which Kibana reads as alternatives."""
    match before, part:
        case Term(field, Text(first, False)), Term((), Text(second, False)) as term if field:
            if len(first) == len(second) > 1 and (first + second).isdigit():
                name = ".".join(field)
                hint = (
                    f"{name}:{first} {second} is ambiguous; write {name}:({first} OR {second}), or "
                    f"{name}:{first} AND {second} to search all fields for {second}"
                )
                return replace(term, hint=hint)
    return part


def _plain(written: str) -> str:
    """A text without its quotes and escapes. A backslash before a letter or digit is no escape."""
    return re.sub(r"\\(\W)", r"\1", written[1:-1] if written.startswith('"') else written)
