"""The text query parser accepts every valid query and rejects all other text with a clear error."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st
from text_model import queries

from aggregator.functions.text_query import Both, Either, Not, Query, Words, parse, wanted, written
from alder.errors import AlderError, Reason

A, B, C = Words(("a",)), Words(("b",)), Words(("c",))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a", A),
        ("A", A),
        ("a b", Both((A, B))),
        ("a AND b", Both((A, B))),
        ("a and b", Both((A, Words(("and",)), B))),
        ("a OR b", Either((A, B))),
        ("a b OR c", Either((Both((A, B)), C))),
        ("a (b OR c)", Both((A, Either((B, C))))),
        ("a -b", Both((A, Not(B)))),
        ("a NOT b", Both((A, Not(B)))),
        ("-(a b)", Not(Both((A, B)))),
        ("--a", Not(Not(A))),
        ("a-b", Words(("a", "b"))),
        ("a-b*", Words(("a", "b"), True)),
        ('"a b"', Words(("a", "b"))),
        ('"a b"*', Words(("a", "b"), True)),
        ('-"a b" c*', Both((Not(Words(("a", "b"))), Words(("c",), True)))),
        ("((a))", A),
        ("(a b) c", Both((A, B, C))),
        ("Straße", Words(("strasse",))),
        ("iPhone用の本", Words(("iphone", "用の本"))),
        ('"OR"', Words(("or",))),
    ],
)
def test_valid_queries_are_parsed(text: str, expected: Query) -> None:
    assert parse(text) == expected


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", "it is empty"),
        ("  ", "it is empty"),
        ('"a', "a quotation mark is not closed"),
        ('a"b', "a quotation mark is not closed"),
        ("(a", "a parenthesis is not closed"),
        ("a)", ") has no matching ("),
        ("()", "a word is missing after ("),
        ("a OR", "a word is missing after OR"),
        ("OR a", "a word is missing after the start of the query"),
        ("a AND AND b", "a word is missing after AND"),
        ("NOT", "a word is missing after NOT"),
        ("a - b", "'-' has no letter or digit"),
        ("a !", "'!' has no letter or digit"),
        ("*", "'' has no letter or digit"),
        ("a*b", "in a*b the * must be the last character"),
    ],
)
def test_a_malformed_query_says_where(text: str, why: str) -> None:
    with pytest.raises(AlderError, match=re.escape(why)) as caught:
        parse(text)
    assert caught.value.reason is Reason.SYNTAX


@pytest.mark.parametrize("text", ["a" * 4097, "a " * 65, "(" * 17 + "a" + ")" * 17, "-" * 17 + "a"])
def test_the_size_of_a_query_is_limited(text: str) -> None:
    with pytest.raises(AlderError) as caught:
        parse(text)
    assert caught.value.reason is Reason.LIMIT


@given(queries())
def test_formatting_and_parsing_round_trip(query: Query) -> None:
    assert parse(written(query)) == query


@given(st.text(alphabet='ab -"()*ORANDT!', max_size=30))
def test_any_text_is_a_query_or_a_clear_error(text: str) -> None:
    try:
        query = parse(text)
    except AlderError:
        return
    assert parse(written(query)) == query


def test_negated_words_are_not_search_terms() -> None:
    assert wanted(parse("a -b (c OR a)")) == (A, C)
