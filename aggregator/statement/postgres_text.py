"""Respells PostgreSQL's SQL so that DuckDB's parser accepts it and keeps its distinctions."""

import re
from collections.abc import Iterator
from typing import Final

from alder.sql.tokens import Kind, Token, tokens

OPERATORS: Final = {"->": "->@", "#>": "@@>", "#>>": "@@>>", "#": "@@^"}
OPERATORS.update({"?": "@@=", "?|": "@@|", "?&": "@@&"})
"""DuckDB parses these as lambdas or parameters, but unknown operators as PostgreSQL does."""
CALLED: Final = "called "
"""Marks the call of a function that the parser also uses for an operator, a cast or EXTRACT."""
_AMBIGUOUS: Final = frozenset({"date", "date_part", "regexp_matches", "regexp_full_match"})
_OPERATOR: Final = re.compile(r"->>?|#>?>?|\?[|&]?|::")
_PARSES_NOWHERE: Final = re.compile(r"#>|pg_catalog", re.IGNORECASE)
_TYPES: Final = {"float": "float8", "char": "bpchar", "character": "bpchar"}


def respell_text(sql: str, is_postgres: bool) -> str:
    """The text for the parser. In Alder's dialect, only what would be an error is changed."""
    if not is_postgres and _PARSES_NOWHERE.search(sql) is None:
        return sql
    found = list(_with_operators(sql))
    texts = ["", "", *(one.text.lower() for one in found), "", "", ""]
    parts, end = [], 0
    for at, token in enumerate(found, 2):
        text = token.text
        if _is_catalog_prefix(texts, at) or _is_catalog_prefix(texts, at - 1):
            text = " " * len(text)
        elif text in OPERATORS and (is_postgres or text.startswith("#>")):
            text = f" {OPERATORS[text]} "
        elif is_postgres and token.kind is Kind.WORD and text.isascii():
            text = _word(*texts[at - 1 : at + 2])
        parts += [sql[end : token.begin], text]
        end = token.end
    return "".join(parts) + sql[end:]


def _with_operators(sql: str) -> Iterator[Token]:
    """The tokens, in which an operator of several characters is one token."""
    end = 0
    for token in tokens(sql):
        if token.begin >= end:
            if token.kind is Kind.SIGN and (found := _OPERATOR.match(sql, token.begin)):
                token = Token(Kind.SIGN, found[0], *found.span())
            end = token.end
            yield token


def _is_catalog_prefix(texts: list[str], at: int) -> bool:
    """True for the ``pg_catalog.`` before a function, operator, type or collation."""
    is_prefix = texts[at : at + 2] == ["pg_catalog", "."]
    return is_prefix and (
        texts[at - 1] in {"::", "as", "collate"}
        or texts[at - 2] == "operator"
        or texts[at + 3] == "("
    )


def _word(before: str, word: str, after: str) -> str:
    is_quantifier = word in {"any", "all"} and before in {"like", "ilike"}
    if after == "(" and (word in _AMBIGUOUS or is_quantifier):
        return f'"{CALLED}{word}"'
    if word == "at" and after != "time":
        return '"at"'
    is_type = before == "::" or (before == "as" and after in {")", "(", "["}) or after[:1] == "'"
    return _TYPES.get(word, word) if is_type and after != "varying" else word
