"""JSON documents of every legal shape and spelling, drawn by hypothesis."""

import json

from hypothesis import strategies as st

KEYS = st.one_of(
    st.sampled_from(["a", "b", "c"]),
    st.sampled_from(
        [
            "A",
            "B",
            "aa",
            "",
            "a.b",
            "\\",
            'q"',
            "é",
            "É",
            "\0",
            "x\0y",
            "_id",
            "_offset",
            "select",
            "\x7f",
            "\x7f\x7f",
            "k:",
            "null",
            "K",
            "ß",
            "ss",
            "$",
            "/",
            "~",
            "*",
            " ",
            "\n",
            "😀",
            "'",
        ]
    ),
)
NUMBERS = st.one_of(
    st.integers(-5, 5).map(str),
    st.sampled_from(
        [
            "-0",
            "0",
            "9223372036854775807",
            "9223372036854775808",
            "-9223372036854775808",
            "-9223372036854775809",
            "18446744073709551615",
            "1" + "0" * 37,
            "9" * 38,
            "1" + "0" * 38,
            "1" + "0" * 400,
            "999999999999999999",
            "1000000000000000000",
            "9007199254740993",
            "1.0",
            "1.5",
            "-0.0",
            "1e5",
            "1E5",
            "1e-5",
            "1E+2",
            "1e400",
            "-1e400",
            "1e-400",
            "5e-324",
            "0.1000000000000000055511",
            "0.30000000000000004",
            "1.7976931348623157e308",
            "2e308",
            "123456789.123456789",
            "1e22",
            "1e23",
            "8.5e15",
            "1.00",
        ]
    ),
    st.floats(allow_nan=False, allow_infinity=False).map(repr),
    st.integers().map(str),
)
STRINGS = st.one_of(
    st.sampled_from(
        [
            "",
            "x",
            "5",
            "1.5",
            "true",
            "null",
            "NaN",
            "\x7f\x7f",
            "\x7f",
            '"\x7f\x7f',
            "a\\",
            '\\"',
            "\0",
            '":null',
            '{"a":1}',
            "[1,2]",
            ",}",
            ",]",
            "{}",
            "\u2028",
            "😀",
            "\n\t",
            "\ufeff",
            '"',
            "é",
        ]
    ),
    st.text(max_size=8),
)
SCALARS = st.one_of(
    st.sampled_from(["null", "true", "false"]), NUMBERS, STRINGS.map(lambda text: ("text", text))
)


def _objects(values: st.SearchStrategy) -> st.SearchStrategy:
    unique = st.lists(st.tuples(KEYS, values), max_size=5, unique_by=lambda pair: pair[0])
    return unique.map(lambda pairs: ("object", pairs))


def _containers(values: st.SearchStrategy) -> st.SearchStrategy:
    alike = st.one_of(
        st.lists(st.one_of(NUMBERS, st.just("null")), max_size=4),
        st.lists(STRINGS.map(lambda text: ("text", text)), max_size=4),
        st.lists(st.sampled_from(["true", "false", "null"]), max_size=4),
    )
    lists = st.one_of(alike, st.lists(values, max_size=3)).map(lambda items: ("list", items))
    twice = st.lists(st.tuples(st.sampled_from(["a", "b"]), values), max_size=3)
    return st.one_of(_objects(values), lists, twice.map(lambda pairs: ("object", pairs)))


VALUES = st.recursive(SCALARS, _containers, max_leaves=8)


@st.composite
def documents(draw: st.DrawFn) -> bytes:
    """The bytes of one document, mostly legal, in any spelling."""
    spaces = draw(st.sampled_from(["", "", "", " ", "\n\t", " " * 70]))
    ascii_only = draw(st.booleans())

    def render(node: object) -> str:
        if isinstance(node, str):
            return node
        kind, content = node
        if kind == "text":
            return json.dumps(content, ensure_ascii=ascii_only)
        if kind == "list":
            return "[" + spaces + f"{spaces},{spaces}".join(map(render, content)) + spaces + "]"
        members = (
            f"{json.dumps(key, ensure_ascii=ascii_only)}{spaces}:{spaces}{render(value)}"
            for key, value in content
        )
        return "{" + spaces + f"{spaces},{spaces}".join(members) + spaces + "}"

    return (spaces + render(draw(_objects(VALUES))) + spaces).encode("utf-8", "surrogatepass")


@st.composite
def spoilt(draw: st.DrawFn) -> bytes:
    """A document with some bytes inserted or removed, which usually makes it invalid."""
    text = draw(documents())
    at = draw(st.integers(0, len(text)))
    added = draw(
        st.sampled_from(
            [
                b"",
                b",",
                b"}",
                b"]",
                b"[",
                b'"',
                b"\\",
                b"NaN",
                b"-Infinity",
                b"nan",
                b":",
                b"\xff",
                b"\\ud800",
                b"\0",
                b"\x7f",
                b"//",
                b"1",
                b"null",
                b" ",
                b"\xef\xbb\xbf",
                b"\\u0000",
            ]
        )
    )
    return text[:at] + added + text[at + draw(st.integers(0, 2)) :]
