"""Words of texts: one definition for predicates, counts and indexes."""

import hashlib

import pytest
from hypothesis import given
from hypothesis import strategies as st
from text_model import ENGINE, places, texts, words_of

from aggregator.functions.text_query import Words
from alder.sql import text_search

ROWS = st.lists(st.sampled_from(["a", "b", "ab", "abc", "ecole", "x1"]), min_size=1, max_size=3)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("L'École d'été, 2024!", ["l", "ecole", "d", "ete", "2024"]),
        ("e-mail_to: ann@example.org", ["e", "mail", "to", "ann", "example", "org"]),
        ("Ångström ÅNGSTRÖM A\u030angstro\u0308m", ["angstrom"] * 3),
        ("日本語 テキスト", ["日本語", "テキスト"]),
        ("a\0b\nc", ["a", "b", "c"]),
        (" … ", []),
        ("", []),
    ],
)
def test_the_words_of_a_text(text: str, expected: list[str]) -> None:
    assert words_of(text) == expected


@pytest.mark.slow
def test_the_words_of_every_character_are_those_of_the_stored_version() -> None:
    """If DuckDB's Unicode tables change, stored indexes change meaning: increase VERSION."""
    characters = [chr(code) for code in range(1, 0x20000) if not 0xD800 <= code < 0xE000]
    found = ENGINE.execute(
        f"SELECT {text_search.words_sql('t')} FROM (SELECT unnest(?::VARCHAR[]) t)",
        [[f"x{character}Y" for character in characters]],
    ).fetchall()
    digest = hashlib.sha256("\n".join(" ".join(row[0]) for row in found).encode()).hexdigest()
    assert (text_search.VERSION, digest[:16]) == (1, "86e66c1289695a2b")


@given(texts(), ROWS, st.booleans())
def test_a_phrase_is_found_and_counted(text: str, row: list[str], prefix: bool) -> None:
    expected = places(words_of(text), Words(tuple(row), prefix))
    counted = text_search.occurrences_sql("t", row, prefix)
    sql = f"SELECT {text_search.holds_sql('t', row, prefix)}, {counted} FROM (SELECT ?::VARCHAR t)"
    assert ENGINE.execute(sql, [text]).fetchall() == [(bool(expected), len(expected))]


@given(ROWS, st.booleans())
def test_patterns_and_written_words_are_read_back(row: list[str], prefix: bool) -> None:
    assert text_search.of_pattern(text_search.pattern(row, prefix)) == (tuple(row), prefix)
    assert text_search.of_written(text_search.written(row, prefix)) == (tuple(row), prefix)


@pytest.mark.parametrize(
    "text", ["", "a", ".*", text_search.pattern(["a"], False) + "|b", "(^|x)a"]
)
def test_other_patterns_are_not_taken_for_words(text: str) -> None:
    assert text_search.of_pattern(text) is None
