"""Tables fit the terminal, and say where they leave something out."""

import json
import random

from click import unstyle
from rich.cells import cell_len

from alder.cli.results.layout import Rows, lines
from alder.cli.results.progress import progress_line
from alder.client import RunningQuery


def plain(rows: Rows, width: int, **options) -> list[str]:
    return [unstyle(line) for line in lines(rows, width, **options)]


def test_column_widths_depend_on_content() -> None:
    values = [("7", "東京", "x" * 99), ("1234", None, "short")]
    assert plain(Rows(("n", "at", "text"), (True, False, False), values, 2), 40) == [
        "   n │ at   │ text",
        "─────┼──────┼" + "─" * 27,
        "   7 │ 東京 │ " + "x" * 25 + "…",
        "1234 │ NULL │ short",
    ]


def test_wide_tables_are_expanded_and_numbers_are_never_truncated() -> None:
    rows = Rows(("n", "text"), (True, False), [("9" * 30, "x" * 40)], 1)
    assert plain(rows, 40)[1:] == ["n    │ " + "9" * 30, "text │ " + "x" * 32 + "…"]
    assert plain(rows, 40, expanded=True)[2:] == ["text │ " + "x" * 33, "     │ " + "x" * 7]
    assert plain(rows, 40, expanded=False)[2] == "9" * 30 + " │ " + "x" * 19 + "…"


def test_json_that_does_not_fit_is_indented_with_its_values_unchanged() -> None:
    nested = r'{"a":{"n":1.10,"b":[]}, "c":["x,\"{:",123456789012345678901]}'
    rows = Rows(("doc",), (False,), [(nested,), ('{"a":1}',), ("[info] " + "x" * 40,)], 3)
    assert plain(rows, 30)[2:] == [
        "{",
        '  "a": {',
        '    "n": 1.10,',
        '    "b": []',
        "  },",
        '  "c": [',
        r'    "x,\"{:",',
        "    123456789012345678901",
        "  ]",
        "}",
        '{"a":1}',
        "[info] " + "x" * 22 + "…",
    ]


def test_large_json_is_complete_only_in_expanded_display() -> None:
    for value in (
        json.dumps(["Z"] * 5000),
        json.dumps(["Z" * 5000]),
        "[" * 99 + '"Z\x9b"' + "]" * 99,
    ):
        rows = Rows(("doc",), (False,), [(value,)], 1)
        for width in (20, 150):
            short, whole = plain(rows, width)[2:], plain(rows, width, expanded=True)
            assert len(short) <= 40
            assert "…" in "".join(short)
            assert "".join(whole).count("Z") == value.count("Z")
            assert all(line.isprintable() and cell_len(line) <= width for line in short + whole)


def test_a_plan_is_wrapped_inside_its_tree() -> None:
    rows = Rows(("plan",), (False,), [("│  ├─ fragment: SELECT kind FROM events",)], 1)
    assert plain(rows, 30, whole=True)[2:] == ["│  ├─ fragment: SELECT kind", "│  │  FROM events"]


def test_any_text_fits_the_width_and_is_printable() -> None:
    chance = random.Random(17)
    signs = ["Z", " ", "東", "e\u0301", "🙂", "\n", "\r", "\t", "\x1b]0;", "\x9b", "\u202e"]
    for _ in range(150):
        columns, width = chance.randint(1, 5), chance.randint(20, 120)
        names, row = (
            ["".join(chance.choices(signs, k=chance.choice((0, 3, 30)))) for _ in range(columns)]
            for _ in range(2)
        )
        for options in ({}, {"whole": True}, {"expanded": True}):
            shown = plain(Rows(names, [False] * columns, [row], 1), width, **options)
            assert all(line.isprintable() and cell_len(line) <= width for line in shown)
            is_whole = "".join(shown).count("Z") == "".join(names + row).count("Z")
            assert is_whole or (not options and "…" in "".join(shown))


def test_the_progress_line_shows_what_the_server_reports() -> None:
    known = {"shards_done": 1, "shards_total": 4, "rows_read": 1200, "lag_s": 2.5}
    query = RunningQuery("id", "", "", 0, "gathering", 0, 0, **known)
    assert (
        progress_line(1, query, 0)
        == "1.0 s · gathering · 1 of 4 shards · 1,200 rows read · 2.5 s behind"
    )
    assert progress_line(1, None, 5000) == "1.0 s · 5,000 rows received"
