"""Documents with hundreds of rare fields: searches and tests of objects, in every kind of part."""

import json
import random
from collections.abc import Iterator

import pytest
import volume
from generated_searches import Searches
from listening_server import listening
from waiting import eventually

from alder.catalog.index_settings import IndexSetting
from alder.catalog.model import CollectionSettings
from alder.client import Connection
from alder_common.fragments import physical_plan
from alder_server.serve.standalone import StandaloneSettings
from leaf.segment import descriptions
from leaf.segment.documents import DocumentReader
from leaf.settings import LeafSettings

WORDS = ["École", "x0", "a1", "東京", 'q"\\', "12", *(f"w{n}" for n in range(300))]
MIXED = [
    "ann",
    "7",
    7,
    7.5,
    True,
    [],
    {},
    None,
    ["ann"],
    10**60,
    {"id": "ann"},
    {"id": None},
    {"a": {"b": None}},
]


def value(rng: random.Random, depth: int = 1) -> object:
    kind = rng.randrange(6 if depth else 4)
    if kind < 2:
        return rng.choice(" \n-").join(rng.choices(WORDS, k=rng.randrange(3)))
    if kind < 4:
        return rng.choice([None, True, False, rng.randrange(-9, 99), rng.randrange(99) / 4])
    if kind == 4:
        return [rng.choice([value(rng, 0), {"k": value(rng, 0)}]) for _ in range(rng.randrange(3))]
    return {key: value(rng, 0) for key in rng.sample("kl", rng.randrange(3))}


def document(rng: random.Random, n: int) -> dict:
    rare = {f"f{rng.randrange(60)}": value(rng) for _ in range(rng.choice([0, 1, 3]))}
    return {
        "id": n,
        "text": " ".join(f"{word}n{n % 7}" for word in rng.choices(WORDS, k=40))
        + f" {value(rng, 0)}",
        "params": rare or rng.choice([None, {}, "none"]),
        "secret": {"note": f"hidden{n % 5}", f"s{n % 70}": 1000 + n % 5},
        **({"target": rng.choice(MIXED)} if n % 3 else {}),
        **({"plain": rng.choice(MIXED[:5] + MIXED[-3:])} if n % 2 else {}),
        **({f"top{rng.randrange(40)}": value(rng)} if n % 4 == 0 else {}),
    }


_RANDOM = random.Random(1)
DOCUMENTS = [document(_RANDOM, n) for n in range(1700)]


@pytest.fixture(scope="module")
def admin(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Connection]:
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=500, merge_factor=2))
    with (
        listening(tmp_path_factory.mktemp("sparse"), http=False, settings=settings) as server,
        server.connect() as admin,
    ):
        for name, indexes in ("events", ()), ("unindexed", (IndexSetting("text", "none"),)):
            kept = CollectionSettings(indexes=indexes)
            admin.create_collection(name, shards=1, log_partitions=1, settings=kept)
            for begin, end in (0, 600), (600, 1400), *((n, n + 20) for n in range(1400, 1700, 20)):
                token = admin.append(name, DOCUMENTS[begin:end])
                admin.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
                if end - begin > 500:
                    eventually(lambda n=name: not admin.status().shards(n)[0].tail_rows, "a seal")
        admin.execute("CREATE VIEW shown AS SELECT * EXCLUDE (secret) FROM events WHERE id >= 0")
        yield admin


def ids(who: Connection, table: str, where: str, *values: object) -> list[int]:
    rows = who.execute(f"SELECT id FROM {table} WHERE {where}", list(values)).fetchall()
    return sorted(one for (one,) in rows)


def test_generated_searches(admin: Connection, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(physical_plan, "TOP_N_ROWS_MIN", 0)
    searches = Searches(list(map(json.dumps, DOCUMENTS)))
    tables = ["events", "unindexed", "(FROM events LIMIT 9999)", "events", "(FROM events)"]
    for number in range(volume.size(15, 600)):
        text, expected = searches.search(number, without_field=0.6)
        table = tables[number % len(tables)]
        assert ids(admin, table, "search($1)", text) == expected, (number, text)
        grouped = f"(SELECT id, count(*) FROM {table} WHERE search($1) GROUP BY 1)"
        assert ids(admin, grouped, "true", text) == expected, (number, text)
        newest = f"(SELECT id FROM {table} WHERE search($1) ORDER BY id DESC LIMIT 70)"
        assert ids(admin, newest, "true", text) == expected[-70:], (number, text)


def test_a_search_never_matches_what_a_view_hides(admin: Connection) -> None:
    visible = [json.dumps({k: v for k, v in one.items() if k != "secret"}) for one in DOCUMENTS]
    searches = Searches(visible)
    for number in range(volume.size(6, 200)):
        text, expected = searches.search(number, without_field=0.8)
        assert ids(admin, "shown", "search($1)", text) == expected, (number, text)
    for text in "hidden1", "hidd*", "*dden*", "1001 -id:1001":
        assert ids(admin, "events", "search($1)", text)
        for table in "shown", "(SELECT * REPLACE ('x' AS secret) FROM events)":
            assert not ids(admin, table, "search($1)", text)


def test_the_columns_of_two_rows_are_not_pooled(admin: Connection) -> None:
    both = "WITH e AS (FROM events) SELECT a.id, a.params, b.secret FROM e a JOIN e b ON b.id = 2"
    assert not ids(admin, f"({both})", "search('hidden1')")
    assert len(ids(admin, f"({both})", "search('hidden2')")) == len(DOCUMENTS)


@pytest.mark.parametrize("path", ["target", "plain", "params", "params.f7", "secret", "target.a"])
def test_objects_are_tested_as_their_json_is(admin: Connection, path: str) -> None:
    tests = [
        "{} IS NULL",
        "{} = 'ann'",
        "{} <> 'ann'",
        "{} = '7'",
        "{} = 7",
        "{} > 7",
        "{} = 'true'",
    ]
    tests += ["{} IN ('none', '7.5')", "{} NOT IN ('ann', 'x')", "{} IN (7, 8)", "{} = '{{}}'"]
    select = "SELECT id, " + ", ".join(test.format("v") for test in tests)
    column = f"SELECT id, {path} AS v FROM events"
    expected = admin.execute(f"{select} FROM ({column} UNION ALL {column} WHERE false)").fetchall()
    assert sorted(admin.execute(f"{select} FROM ({column})").fetchall()) == sorted(expected)
    for place, test in enumerate(tests[:5], 1):
        found = ids(admin, "events", test.format(path))
        assert found == sorted(row[0] for row in expected if row[place]), test
    grouped = f"SELECT {path} IS NULL, {path} = 'ann', count(*) FROM events GROUP BY {path}"
    counts = [count for is_null, _, count in admin.execute(grouped).fetchall() if is_null]
    assert sum(counts) == sum(row[1] for row in expected)


def test_no_document_is_rebuilt(admin: Connection, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(DocumentReader, "of")
    monkeypatch.delattr(descriptions, "describe_template")
    for where in (
        "search('w7')",
        "search('12')",
        "target = 'ann'",
        "plain > 7",
        "secret IS NOT NULL",
    ):
        assert ids(admin, "events", where)


def test_a_plan_does_not_name_the_fields(admin: Connection) -> None:
    for table in "events", "(SELECT id, params, secret FROM events)":
        plan = admin.execute(f"EXPLAIN SELECT id FROM {table} WHERE search('w7 OR 12')").fetchall()
        assert "f17" not in str(plan)
        assert "; w7)" in str(plan)


def test_indexes_are_intact(admin: Connection) -> None:
    load = [{"id": n, "text": DOCUMENTS[n]["text"], f"f{n % 70}": n} for n in range(600)]
    admin.create_collection("checked", shards=1, log_partitions=1)
    admin.execute("FROM checked", min_positions=admin.append("checked", load)).fetchall()
    eventually(lambda: not admin.status().shards("checked")[0].tail_rows, "a seal")
    found = str(admin.execute("CHECK INDEX checked").fetchall())
    assert "word filter" in found
    assert "sparse values" in found
    assert "different" not in found.lower()
