"""Generated arguments of `search`, with the matching documents as plain Python finds them."""

import json
import operator
import random
import re
from collections import defaultdict
from functools import cache

from text_model import places, words_of

from aggregator.functions.text_query import Words
from alder_common.sql.text_search import BREAKS, COLOUR_CODE, SEPARATORS, query_words

_SIGNS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_NUMBER = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?")
_TOKENS = re.compile(r"[a-df-z][a-z0-9./-]+")
_DELIMITERS = " \t\n\r\f\"'`()[]{}<>,;:=|?!&#"
_words_of = cache(words_of)


class Searches:
    """Searches for values that the documents have. Each document has a unique ``id``."""

    def __init__(self, documents: list[str]) -> None:
        self._ids = set()
        self._below = defaultdict(list)
        for document in map(json.loads, documents):
            self._ids.add(document["id"])
            for keys, value in _scalars(document, ()):
                for end in range(len(keys) + 1):
                    self._below[".".join(keys[:end])].append((document["id"], value))

    def search(self, number: int, without_field: float = 0.25) -> tuple[str, list]:
        """A search, and the sorted ids of the documents that it matches."""
        self._without_field = without_field
        text, ids = self._query(random.Random(number), 2)
        return text, sorted(ids)

    def _query(self, rng, depth):
        kind = rng.choice(["term", "term", "and", "or", "not"]) if depth else "term"
        if kind == "term":
            return self._term(rng)
        text, ids = self._query(rng, depth - 1)
        if kind == "not":
            return f"{rng.choice(['-', 'NOT '])}({text})", self._ids - ids
        other, more = self._query(rng, depth - 1)
        if kind == "or":
            return f"({text} {rng.choice(['OR', 'or'])} {other})", ids | more
        return text + rng.choice([" ", " AND ", " and "]) + other, ids & more

    def _term(self, rng):
        field = "" if rng.random() < self._without_field else rng.choice(list(self._below))
        values = self._below[field]
        text, test = _test(rng, rng.choice(values)[1], bool(field))
        return f'"{field}":' * bool(field) + text, {id_ for id_, value in values if test(value)}


def _scalars(value, keys):
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from _scalars(inner, (*keys, key))
    elif isinstance(value, list):
        for inner in value:
            yield from _scalars(inner, keys)
    elif value is not None:
        yield keys, value


def _test(rng, sample, has_field):
    text = sample if isinstance(sample, str) else json.dumps(sample)
    number, words, turn = _as_number(sample), query_words(text), rng.random()
    if has_field and turn < 0.1:
        return "*", lambda _: True
    if has_field and turn < 0.25:
        return "=" + _quoted(text), lambda one: one == text or _equals(one, text)
    if has_field and turn < 0.5 and number is not None:
        sign = rng.choice(list(_SIGNS))
        return (
            sign + text,
            lambda one: (n := _as_number(one)) is not None and _SIGNS[sign](n, number),
        )
    if has_field and turn < 0.7 and number is not None:
        written = f"[{number} TO {number + 3}}}"
        return written, lambda one: (n := _as_number(one)) is not None and number <= n < number + 3
    if turn > 0.9 and has_field:
        part = text[1:6].lower()
        return f"*{_quoted(part)}*", lambda one: isinstance(one, str) and part in one.lower()
    if turn > 0.75 and isinstance(sample, str) and (tokens := _TOKENS.findall(sample)):
        return _pattern(rng, rng.choice(tokens))
    if isinstance(sample, str):
        begin = rng.randrange(len(words) or 1)
        text = " ".join(words[begin : begin + rng.randint(1, 2)]).upper() or "nowhere"
    prefix = text[-2:].isalpha() and len(text) > 2 and text[0].isalpha() and rng.random() < 0.3
    text = text[:-1] if prefix else text
    phrase = Words(tuple(query_words(text)), prefix)

    def matches(one):
        if isinstance(one, str):
            return places(_words_of(one), phrase)
        return not prefix and _equals(one, text)

    return _quoted(text) + "*" * prefix, matches


def _pattern(rng, token):
    """A pattern with a wildcard for a part of a token, tested by trying every part of a string."""
    at, wildcard = rng.randrange(1, len(token)), rng.choice("?*")
    before, after = token[:at], token[at + 1 :]
    wildcard = wildcard if after else "?"
    shape = re.compile(
        f"{re.escape(before)}(.{'*' * (wildcard == '*')}){re.escape(after)}", re.I | re.S
    )

    def is_word(text):
        return all(not re.match(f"[{SEPARATORS}]", one) for one in text)

    def stands_alone(text, begin, end, filler):
        # A colour code before or after a token ends it like a space.
        left = re.sub(f"{COLOUR_CODE}$", " ", text[:begin])[-1:]
        right = text[end:].replace("\x1b", " ")
        if not (left or right):
            return True
        if left in _DELIMITERS and right.lstrip(".")[:1] in _DELIMITERS:
            return not re.search(r"\s", filler, re.A)
        return is_word(text[begin:end]) and not re.search(f"[^{BREAKS}]", left + right[:1])

    def matches(one):
        return isinstance(one, str) and any(
            (found := shape.fullmatch(one, start.start(), end))
            and stands_alone(one, start.start(), end, found[1])
            for start in re.finditer(f"(?={re.escape(before)})", one, re.I)
            for end in range(start.start() + 1, len(one) + 1)
        )

    return before + wildcard + after, matches


def _equals(value, text):
    if isinstance(value, bool):
        return json.dumps(value) == text.lower()
    return not isinstance(value, str) and value == _as_number(text)


def _as_number(value):
    if isinstance(value, str):
        if value.isdecimal() and value.isascii():
            return int(value)
        return float(value) if _NUMBER.fullmatch(value.lower()) else None
    return None if isinstance(value, bool) else value


def _quoted(text):
    return '"' + re.sub(r'["\\]', r"\\\g<0>", text) + '"'
