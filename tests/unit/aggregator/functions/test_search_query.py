"""The syntax of `search`."""

import random

import pytest

from aggregator.functions.search_query import Bounds, Combined, Term, Text, parse
from alder.errors import AlderError, Reason


def test_the_tree_of_a_search() -> None:
    word, slow = Term((), Text("time", True)), Term(("a", "ms"), Bounds(((">", "1"),)))
    both = Combined("AND", (word, Combined("NOT", (slow,))))
    assert parse("time* -a.ms:>1 OR time*") == Combined("OR", (both, word))


@pytest.mark.parametrize(
    ("text", "same"),
    [
        ("a and b or not c", "(a AND b) OR -c"),
        ("+a && !b || c", "(a -b) OR c"),
        ("file not found", 'file "not" found'),
        ("a not f:b not c", "a -f:b -c"),
        ("f : (a or -b)", "f:a OR NOT f:b"),
        ("f >= -1", "f:[-1 to *}"),
        ("f:*", "f.*:[* TO *]"),
        ("*:a", "a"),
        ("12:30 http://a std::map f:a:b", '"12:30" "http://a" "std::map" f:"a:b"'),
        (r"a\:b\* my\ key:C\users", r'"a:b*" "my key":"C\\users"'),
        ("_exists_:a.b _exists_:(c OR d)", "a.b:* (c:* OR d:*)"),
        ('f = 1 g == "a b"', 'f:=1 g:="a b"'),
        ("f:/a/b?c=d f:/api/ user= x", 'f:"/a/b?c=d" f:"/api/" "user=" x'),
        (r"f:why\? f:/a/*", 'f:"why?" f:"/a/"*'),
        ("order android notes --force", '"order" "android" "notes" "--force"'),
    ],
)
def test_equal_spellings(text: str, same: str) -> None:
    assert parse(text) == parse(same)


@pytest.mark.parametrize(
    "text",
    [
        *["(a", "a)", "()", '"a', "a\\", "a OR", "AND a", "f:", "f:>", "f: OR a", "> 1", "= 1"],
        *["f:/(a/", "/a<1-9>+/", "/a)(b/", "t:>now-1x", "t:[now/ TO *]", "t:<now-9999y", "?*"],
        *["a~2", '"a b"~2', "a^2", "f:[1 TO", "f:{a:1}", "f!=1", "f:=a*", "..."],
    ],
)
def test_what_could_be_misunderstood_is_refused(text: str) -> None:
    with pytest.raises(AlderError) as caught:
        parse(text)
    assert caught.value.reason is Reason.SYNTAX


@pytest.mark.parametrize("text", ["a" * 4097, "a " * 65, "(" * 4000, "!" * 4000, "a." * 17 + "a:1"])
def test_limits(text: str) -> None:
    with pytest.raises(AlderError) as caught:
        parse(text)
    assert caught.value.reason is Reason.LIMIT


def test_any_text_is_parsed_or_refused_and_can_be_quoted() -> None:
    rng, pieces = (
        random.Random(1),
        [*"a1é:.*\"\\()[]{}<>=-+!~?/| \n\0'", " OR ", " not ", " TO ", "f:"],
    )
    reasons = set()
    for _ in range(3000):
        text = "".join(rng.choices(pieces, k=rng.randrange(9)))
        quoted = text.replace("\\", "\\\\").replace('"', '\\"')
        assert parse(f'f:"{quoted}"') == Term(("f",), Text(text))
        try:
            parse(text)
        except AlderError as error:
            reasons.add(error.reason)
    assert reasons == {Reason.SYNTAX}
