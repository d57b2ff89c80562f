"""A reference implementation of text search and BM25 scoring, over lists of words."""

import math
from collections.abc import Mapping, Sequence

from hypothesis import strategies as st

from aggregator.functions.text_query import Both, Either, Not, Query, Words, wanted
from alder_common.sql import text_search

VOCABULARY = [
    *["a", "b", "ab", "abc", "école", "Ab", "x1", "AND", "é", "e\u0301", "\u00ad", "ß", "S", "Æ"],
    *["日本", "日", "本", "ハ", "パ", "ﾊﾟ", "ก", "กิ"],
]
QUERY_WORDS = [
    *["a", "b", "ab", "abc", "ecole", "x1", "and", "e", "ec", "s", "ss", "sss", "ae"],
    *["日本", "日", "本日", "ハ", "ハ\u309a", "ก", "กิก"],
]
SEPARATORS = [" ", "  ", ", ", "-", "\n", "!", "…", "\u00a0", "\0", "'", '"', "*", "("]
SEPARATORS += ["\x1b[0m", "\x1b[1;31m"]


def texts() -> st.SearchStrategy[str]:
    """Generates texts in which words repeat, touch each other and contain each other."""
    parts = st.lists(st.sampled_from([*VOCABULARY, *SEPARATORS, *SEPARATORS]), max_size=12)
    return parts.map("".join)


def queries() -> st.SearchStrategy[Query]:
    """Queries over plain words, each in the form that parsing gives."""
    row = st.lists(st.sampled_from(QUERY_WORDS), min_size=1, max_size=3).map(tuple)
    leaf = st.builds(Words, row, st.booleans())

    def grown(inner: st.SearchStrategy[Query]) -> st.SearchStrategy[Query]:
        several = st.lists(inner, min_size=2, max_size=3)
        return st.one_of(
            several.map(lambda parts: joined(Both, parts)),
            several.map(lambda parts: joined(Either, parts)),
            inner.map(Not),
        )

    return st.recursive(leaf, grown, max_leaves=6)


def joined(kind: type[Both] | type[Either], parts: Sequence[Query]) -> Query:
    """Joins the parts with AND or OR, and flattens nested parts of the same kind."""
    flat: list[Query] = []
    for part in parts:
        same = isinstance(part, (Both, Either)) and type(part) is kind
        flat += part.parts if same and isinstance(part, (Both, Either)) else [part]
    return kind(tuple(flat))


class Attached(str):
    """A character of a script without spaces that directly follows another one."""

    __slots__ = ()


def characters_apart(words: Sequence[str]) -> list[str]:
    return [
        Attached(one) if place else one
        for word in words
        for place, one in enumerate(text_search.indexed_words(word))
    ]


def words_of(text: str) -> list[str]:
    """The folded words of a text, found without DuckDB."""
    return characters_apart(text_search.query_words(text))


def places(text: Sequence[str], one: Words) -> list[int]:
    """The start positions of the non-overlapping occurrences of a phrase in a text."""
    phrase = characters_apart(one.words)
    found: list[int] = []
    free = 0
    for begin in range(len(text) - len(phrase) + 1):
        *before, last = here = text[begin : begin + len(phrase)]
        *first, end = phrase
        fits = last.startswith(end) if one.prefix else last == end
        pairs = zip(here, phrase, strict=True)
        attached = all(isinstance(a, Attached) for a, b in pairs if isinstance(b, Attached))
        if before == first and fits and attached and begin >= free:
            found.append(begin)
            free = begin + len(phrase)
    return found


def matches(text: Sequence[str], query: Query) -> bool:
    """True if a text given by its words matches."""
    match query:
        case Words():
            return bool(places(text, query))
        case Not(part):
            return not matches(text, part)
        case Both(parts):
            return all(matches(text, part) for part in parts)
        case Either(parts):
            return any(matches(text, part) for part in parts)


def scores(corpus: Mapping[int, Sequence[str]], query: Query) -> dict[int, float]:
    """The BM25 of every text of a corpus."""
    mean = sum(map(len, corpus.values())) / len(corpus) or 1.0
    found = dict.fromkeys(corpus, 0.0)
    for one in wanted(query):
        times = {number: len(places(text, one)) for number, text in corpus.items()}
        holding = sum(count > 0 for count in times.values())
        idf = math.log(1 + (len(corpus) - holding + 0.5) / (holding + 0.5))
        for number, count in times.items():
            norm = 1.2 * (0.25 + 0.75 * len(corpus[number]) / mean)
            found[number] += idf * 2.2 * count / (count + norm)
    return found
