"""The SQL that joins the strings of JSON for a search."""

import json
import random

import duckdb

from alder_common.sql.text_search import json_strings_sql

JOINED = json_strings_sql("text::JSON", "'|'", "''")


def test_it_keeps_exactly_the_strings_that_are_no_keys() -> None:
    rng = random.Random(1)

    def string() -> str:
        return "".join(rng.choices('a\\":, {]u0\né\U0001f600', k=rng.randrange(6)))

    def value(depth: int, strings: list[str]) -> object:
        kind = rng.randrange(4 if depth else 2)
        if kind == 0:
            strings.append(string())
            return strings[-1]
        if kind == 1:
            return rng.choice([1.5, None, True])
        inner = [value(depth - 1, strings) for _ in range(rng.randrange(4))]
        return inner if kind == 2 else {f"{n}{string()}": one for n, one in enumerate(inner)}

    texts, expected = [], []
    for number in range(500):
        strings = []
        spacing = {"indent": 1, "separators": (" ,", " : ")} if number % 3 else {}
        texts.append(json.dumps(value(3, strings), ensure_ascii=number % 2 == 0, **spacing))
        expected.append([one for one in strings if one])
    with duckdb.connect() as duck:
        rows = duck.execute(f"SELECT {JOINED} FROM unnest(?) t(text)", [texts]).fetchall()
    assert [list(filter(None, one.split("|"))) for (one,) in rows] == expected


def test_it_needs_little_more_memory_than_the_text() -> None:
    nested = json.dumps({"a": {"b": [{"name": "word " * 50, "n": n} for n in range(10)]}})
    with duckdb.connect(config={"threads": 1, "memory_limit": "100MB"}) as duck:
        table = "(SELECT replace(?, 'name', range::VARCHAR) AS text FROM range(2048))"
        sql = f"SELECT count(*) FROM {table} WHERE contains({JOINED}, 'word')"
        assert duck.execute(sql, [nested]).fetchall() == [(2048,)]
