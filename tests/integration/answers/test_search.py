"""`search` on a real server: its results, the columns that it sees, and the rows that it reads."""

import json
import random
from collections.abc import Iterator

import psycopg
import pytest
import volume
from generated_searches import Searches
from listening_server import ListeningServer, listening
from text_model import SEPARATORS, VOCABULARY
from waiting import eventually

import alder
from alder.catalog.index_settings import IndexSetting
from alder.catalog.model import CollectionSettings
from alder.client import Connection
from alder.errors import Reason
from alder_common.fragments import physical_plan
from alder_server.serve.standalone import StandaloneSettings
from leaf.query import kernel_choice
from leaf.segment.columns import ColumnPages
from leaf.settings import LeafSettings

EVENTS = [
    {"id": 1, "level": "ERROR", "msg": "read timeout", "ms": 250, "user": {"country": "DE"}},
    {"id": 2, "level": "info", "msg": "file not found", "ms": 100, "tags": ["new", "york"]},
    {"id": 3, "msg": "GET http://shop/a1?x=100%", "ms": -5, "at": "2026-03-01T08:00:00Z"},
    {"id": 4, "level": "-", "user.country": "US", "items": [{"n": 1}, {"n": 9, "sku": "it's"}]},
]
LOGS = [
    {
        "id": n,
        "request": f"r{n * 7919:x}",
        "level": "ERROR" if n % 200 == 0 else "info",
        "msg": f"order o{n} " + ("timeout" if n % 300 == 0 else "saved"),
        "ms": n * 37 % 1000,
        "tags": ["canary", "canary two"] if n % 500 == 0 else ["stable"],
        "items": [{"n": n}],
    }
    for n in range(6000)
]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ListeningServer]:
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=300))
    root = tmp_path_factory.mktemp("search")
    with listening(root, auth=True, http=False, settings=settings) as server:
        yield server


@pytest.fixture(scope="module")
def admin(server: ListeningServer) -> Iterator[Connection]:
    with server.connect() as admin:
        load(admin, "events", EVENTS)
        load(admin, "logs", LOGS, "msg=text", "request=ngram")
        yield admin


def append(who: Connection, name: str, documents: list) -> None:
    who.execute(
        f"SELECT count(*) FROM {name}", min_positions=who.append(name, documents)
    ).fetchall()


def load(who: Connection, name: str, documents: list, *indexes: str) -> None:
    settings = CollectionSettings(indexes=tuple(map(IndexSetting.parse, indexes)))
    who.create_collection(name, shards=1, log_partitions=1, settings=settings)
    append(who, name, documents)
    if len(documents) >= 300:
        eventually(lambda: not any(one.tail_rows for one in who.status().shards(name)), "sealing")


def ids(who: Connection, text: str | None, table: str = "events", before: str = "") -> list[int]:
    rows = who.execute(f"{before}SELECT id FROM {table} WHERE search($1)", [text]).fetchall()
    return sorted(one for (one,) in rows)


def refusal(who: Connection, text: str, table: str = "events") -> alder.Error:
    with pytest.raises(alder.Error) as caught:
        ids(who, text, table)
    return caught.value


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("timeout level:error ms:>100", [1]),
        ("", [1, 2, 3, 4]),
        (None, []),
        ("level", []),
        ("sku", []),
        ("100", [2, 3]),
        ("file not found", [2]),
        ('"error read" OR "new york"', []),
        ("-level:error", [2, 3, 4]),
        ("LEVEL : (error or info) and not ms >= 250", [2]),
        ("level:=error OR level:-", [4]),
        ("ms:-5 OR ms:2*", [1, 3]),
        ("ms:{100 TO *]", [1]),
        (f"ms:<{'9' * 60} ms:<{'9' * 38} ms:>0.{'0' * 35}1", [1, 2]),
        ("user.country:(de OR us)", [1, 4]),
        ("events.user:de", [1]),
        ("items.n:[2 TO 8]", []),
        ("items.sku:it's", [4]),
        (f"_doc.items.sku:it OR items.sku{'.a' * 8}:1", [4]),
        ("http://shop/a1", [3]),
        ("*0%* OR *IMEO* OR *e_n*", [1, 3]),
        ("at:2026-03-01 at:<2026-03-01T10:00:00+01:00 at:>now-9999w", [3]),
        ("_time:>now-1h _time:<now+1h -_time:2020-01-01 tags:*", [2]),
        ("_time:>now+1h OR _time:yesterday", []),
    ],
)
def test_examples_in_both_dialects(admin: Connection, text: str, expected: list[int]) -> None:
    assert ids(admin, text) == ids(admin, text, before="POSTGRES ") == expected


@pytest.mark.parametrize(
    "text",
    [
        "price:19.99 day:2026-03-01 exact:2026-03-01 clock:08 pairs.k:v nested.a:2 prices:1.5",
        f"-{'9' * 38} -1e300 -0.000001 -9998-01-01 -0002-01-01T00:00:00.123456789Z -true -*zz*",
        "exact:<9000-01-01 day:>2026-02-28T12:00 bytes:* -small:300 small:>-1",
    ],
)
def test_types_that_json_lacks(admin: Connection, text: str) -> None:
    table = """(
        SELECT id, 19.99 AS price, DATE '2026-03-01' AS day, TIME '08:30' AS clock, [1.5] AS prices,
            TIMESTAMP_NS '2026-03-01 08:00' AS exact, MAP {'k': 'v'} AS pairs, 'a'::BLOB AS bytes,
            [{'a': [[2]]}] AS nested, id::UTINYINT AS small
        FROM events WHERE id = 1
    )"""
    assert ids(admin, text, table) == [1]


def test_a_search_is_never_null_for_a_missing_field(admin: Connection) -> None:
    sql = "SELECT search('ms:100') FROM events WHERE NOT search('level:error') ORDER BY id"
    assert admin.execute(sql).fetchall() == [(True,), (False,), (False,)]


def test_a_day_is_local_to_the_time_zone(server: ListeningServer, admin: Connection) -> None:
    with server.connect() as own:
        own.create_collection("timed", time_path="at")
        append(own, "timed", [{"id": 1, "at": "2026-03-01T23:30:00Z"}])
        assert ids(own, "_time:2026-03-01", "timed") == [1]
        own.execute("SET TimeZone = 'Asia/Tokyo'")
        assert ids(own, "_time:2026-03-02 -_time:2026-03-01", "timed") == [1]
        assert ids(own, "_time:[now-1h TO now+1h] id:1") == [1]


@pytest.mark.parametrize("database", ["alder", "alder_pg"])
def test_a_parameter_of_a_postgres_client(server, admin, database) -> None:
    login = {"user": "admin", "password": server.token, "dbname": database}
    with psycopg.connect(host="127.0.0.1", port=server.pg_port, **login) as client:
        for argument in ("%s", "%s::text"):
            sql = f"SELECT id FROM events WHERE search({argument})"
            assert client.execute(sql, ["ms:>100"], prepare=True).fetchall() == [(1,)]


def test_mistakes_are_reported(admin: Connection) -> None:
    assert "did you mean level" in refusal(admin, "levl:error").message
    assert refusal(admin, "user.city:x").reason is Reason.UNKNOWN_COLUMN
    assert "ambiguous" in refusal(admin, "ms:1", "events JOIN logs USING (id)").message
    assert ids(admin, "id:1 e.ms:250 saved", "events e JOIN logs USING (id)") == [1]
    assert "ms has no value of a type" in refusal(admin, "ms:>slow").message


def test_cached_plans_see_new_fields_and_types(admin: Connection) -> None:
    admin.create_collection("growing")
    assert ids(admin, "a.b:needle OR needle", "growing") == []
    append(admin, "growing", [{"id": 0, "a": {"b": 1}}])
    admin.execute("CREATE VIEW found AS SELECT id FROM growing WHERE search('needle')")
    shapes = [{"a": {"b": "needle"}}, {"a.b": ["needle"]}, {"a": [{"b": {"c": "needle"}}]}]
    for count, shape in enumerate([*shapes, {}]):
        expected = list(range(1, count + 1))
        assert ids(admin, "needle", "growing") == ids(admin, "a.b:needle", "growing") == expected
        assert ids(admin, "*", "found") == expected
        append(admin, "growing", [{"id": count + 1, **shape}])


def test_a_reader_searches_only_what_a_view_shows(server, admin) -> None:
    admin.execute(
        "CREATE VIEW v_masked AS SELECT id, left(msg, 5) || ' hidden' AS msg, request FROM logs "
        "WHERE id < 3 AND current_user = 'reader'"
    )
    admin.execute("CREATE VIEW v_first AS SELECT id, msg FROM logs WHERE id < 3")
    admin.execute("CREATE QUERY v_open(q) AS SELECT id FROM events WHERE search($q)")
    admin.execute("CREATE QUERY v_listed(q) AS FROM (SELECT id FROM events) WHERE search($q)")
    admin.access.grant("reader", ["query"], on="v_*")
    token = admin.access.create_token("reader", roles=["reader"]).secret
    with server.connect(token=token) as reader:
        assert ids(reader, "order hidden", "v_masked") == [0, 1, 2]
        assert ids(reader, "timeout OR msg:saved OR error OR 37 OR *anar*", "v_masked") == []
        assert grouped(reader, "v_first", "search('-timeout')") == [1, 2]
        assert grouped(reader, "v_first", "search('timeout OR o2')") == [0, 2]
        for hidden in ("level", "leve", "_doc", "_doc.level", "logs.level", "_time", "__c1"):
            error = refusal(reader, f"{hidden}:error", "v_masked")
            assert error.reason in {Reason.UNKNOWN_COLUMN, Reason.FORBIDDEN}
            assert "mean level" not in error.message
        assert reader.execute("EXECUTE v_listed('error OR 2')").fetchall() == [(2,)]
        with pytest.raises(alder.Error, match="must list the searchable"):
            reader.execute("EXECUTE v_open('level:error')")
    assert admin.execute("EXECUTE v_open('level:error')").fetchall() == [(1,)]


@pytest.mark.parametrize(
    ("text", "count", "path"),
    [
        ("level:error", 30, "postings(level)"),
        ("msg:timeout", 20, "text index(msg)"),
        ("ms:(10 OR 19)", 12, "(ms)"),
        ("tags:canary", 12, "postings(tags)"),
        ("timeout", 20, "text index(msg)"),
        ("r1eef", 1, "word scan(request)"),
        ("timeout OR level:error", 40, "postings(level)"),
        ("(ms:5 id:>=0) OR request:=r1eef", 7, "(ms)"),
    ],
)
def test_only_matching_rows_are_read(admin: Connection, text: str, count: int, path: str) -> None:
    for table in ("logs", "(FROM logs)"):
        cursor = admin.execute(f"SELECT msg FROM {table} WHERE search($1) AND id >= 0", [text])
        assert len(cursor.fetchall()) == count
        (read,) = cursor.trailer.collections
        assert path in str(read.access_paths)
        assert read.rows_scanned == count


def test_comparisons_become_index_terms(admin: Connection) -> None:
    text = "ms:[10 TO 20} items.n:7 _time:>now-1h (id:>5 OR level:*) request:*1eef*"
    plan = admin.execute("EXPLAIN FROM logs WHERE search($1)", [text]).fetchall()
    (terms,) = (line for (line,) in plan if "for indexes" in line)
    expected = ["ms >= 10", "ms < 20", "items[].n = 7", "_time > ", 'request contains "1eef"']
    assert all(one in terms for one in [*expected, "(id > 5 or level not null"]), terms


def test_very_many_fields(admin: Connection) -> None:
    documents = [{"id": n} | {f"f{n}x{k}": f"v{n}x{k}" for k in range(900)} for n in range(5)]
    load(admin, "wide", documents[:1])
    assert ids(admin, "v0x7 " * 12, "wide") == [0]
    assert refusal(admin, "a " * 12, "(SELECT DISTINCT * FROM wide)").reason is Reason.LIMIT
    append(admin, "wide", documents[1:])  # The last fields get no columns.
    assert ids(admin, "v4x899 f4x899:v* -f4x899", "wide") == [4]


def _value(rng: random.Random, depth: int) -> object:
    kind = rng.randrange(6 if depth else 4)
    if kind < 2:
        words = ["École", "x0", "a1", "東京", 'q"\\', "12", *(f"w{n}" for n in range(60))]
        return rng.choice(" \n-").join(rng.choices(words, k=rng.randrange(3)))
    if kind < 4:
        return rng.choice([None, True, False, rng.randrange(-9, 99), rng.randrange(99) / 4])
    if kind == 4:
        return [
            rng.choice([_value(rng, 0), {"k": _value(rng, 0)}]) for _ in range(rng.randrange(3))
        ]
    return {key: _value(rng, depth - 1) for key in rng.sample("kl", rng.randrange(3))}


@pytest.mark.parametrize("depth", [0, 2])
def test_generated_searches_over_values_of_every_shape(admin: Connection, depth: int) -> None:
    rng, name = random.Random(depth), f"shapes{depth}"
    documents = [
        json.dumps(
            {
                "id": n,
                "text": str(_value(rng, 0)),
                "any": _value(rng, depth),
                "object": {"x.y": _value(rng, depth), "n": n % 50} if n % 9 or not depth else {},
                "tags": [str(_value(rng, 0)) for _ in range(n % 3)],
                "numbers": rng.sample(range(99), n % 3),
                "items": [{"k": _value(rng, depth), "n": n % 70 + k} for k in range(n % 3)],
            }
        )
        for n in range(400)
    ]
    load(admin, name, documents[:350], "text=text")
    append(admin, name, documents[350:])
    searches = Searches(documents)
    tables = [
        name,
        f"(FROM {name} LIMIT 999)",
        name,
        f"(FROM {name} UNION ALL FROM {name} WHERE false)",
    ]
    for number in range(volume.size(12, 600)):
        text, expected = searches.search(number)
        found = ids(admin, text, tables[number % 4], "POSTGRES " * (number % 3 == 0))
        assert found == expected, (number, text)
        assert grouped(admin, name, "search($1)", text) == expected, (number, text)


def grouped(who: Connection, table: str, where: str, *values: object) -> list[int]:
    """The matching ids according to an aggregation, for which leaves need not run the SQL."""
    sql = f"SELECT id, count(*) FROM {table} WHERE {where} GROUP BY 1 ORDER BY 1"
    return [one for one, _ in who.execute(sql, list(values)).fetchall()]


@pytest.mark.parametrize("index", ["auto", "text", "none"])
def test_generated_searches_in_aggregations_and_top_n(
    admin: Connection, monkeypatch: pytest.MonkeyPatch, index: str
) -> None:
    monkeypatch.setattr(physical_plan, "TOP_N_ROWS_MIN", 0)
    rng, name = random.Random(index), f"flat_{index}"

    def text(parts: int) -> str | None:
        return "".join(rng.choices([*VOCABULARY, *SEPARATORS], k=rng.randrange(parts))) or None

    documents = [
        json.dumps(
            {"id": n, "long": text(14), "short": text(2), "tags": [text(3) or "a"] * (n % 3)}
            | ({"late": text(4), "n": n % 9} if n > 650 else {})
        )
        for n in range(700)
    ]
    load(admin, name, documents[:640], f"long={index}", f"short={index}")
    append(admin, name, documents[640:])
    searches, newest = (
        Searches(documents),
        f"SELECT id FROM {name} WHERE search($1) ORDER BY id DESC",
    )
    for number in range(volume.size(12, 400)):
        query, expected = searches.search(number)
        assert grouped(admin, name, "search($1)", query) == expected, query
        others = sorted({*range(600, 700)} - {*expected})
        assert grouped(admin, name, "NOT search($1) AND id >= 600", query) == others, query
        found = admin.execute(f"{newest} LIMIT 70", [query]).fetchall()
        assert [one for (one,) in found] == expected[::-1][:70], query
    for where in [
        "match(long, '-a')",
        "NOT match(long, 'ab OR (b -ss)')",
        "NOT (match(long, 'a*') AND match(short, 'b'))",
        "match(long, 'b') OR short = 'a'",
        "match(long, 'b') OR short = 'ab'",
        "NOT coalesce(n = 3, true)",
        "search('-n:=3 -short:=a')",
        "search('-tags:=a -long:* -id:>690')",
    ]:
        assert grouped(admin, name, where) == grouped(admin, f"(FROM {name} LIMIT 999)", where)


@pytest.mark.parametrize("indexes", [[], ["msg=text"]])
def test_aggregations_do_not_read_the_strings_of_known_words(
    admin: Connection, monkeypatch: pytest.MonkeyPatch, indexes: list[str]
) -> None:
    name, read, compact = f"known{len(indexes)}", [], ColumnPages.compact
    documents = [{"id": n, "kind": f"k{n % 2}", "msg": f"m{n} w{n % 50}"} for n in range(3000)]
    load(admin, name, documents, *indexes)
    monkeypatch.setattr(kernel_choice, "BUILT_ROWS_MAX", 1000)
    monkeypatch.setattr(kernel_choice, "_SEARCHED_ROWS_FEW", 10)
    monkeypatch.setattr(ColumnPages, "compact", lambda *a: read.append(a[1]) or compact(*a))
    for text, count in {"w0": 60, "msg:w0": 60, "-w0": 2940, "w0 OR id:1": 61}.items():
        sql = f"SELECT count(*) FROM {name} WHERE search($1) AND id >= 0 GROUP BY kind"
        assert sum(one for (one,) in admin.execute(sql, [text]).fetchall()) == count
        assert read.count("string:msg") == (0 if indexes else 1), text


@pytest.mark.parametrize(
    ("where", "same"),
    [
        ("true", ""),
        ("search('')", ""),
        ("1 = 1 AND search('') AND ms > 5", "WHERE ms > 5"),
        ("(NULL IS NULL OR 'a' = 'b') AND ms > 5 AND 1 + 1 IN (2, 3)", "WHERE ms > 5"),
        ("1 = NULL", "WHERE false"),
    ],
)
def test_constant_conditions_do_not_change_the_plan(
    admin: Connection, where: str, same: str
) -> None:
    for sql in "SELECT id FROM logs {} ORDER BY id DESC LIMIT 3", "SELECT sum(ms) FROM logs {}":
        both = sql.format(f"WHERE {where}"), sql.format(same)
        plan, expected = (admin.execute(f"EXPLAIN {one}").fetchall() for one in both)
        assert plan == expected
        assert [line for (line,) in plan if "finish:" in line and "WHERE" not in line]


def test_constant_conditions_follow_their_parameters(admin: Connection) -> None:
    for value, expected in (1, [1, 2, 3, 4]), (2, []), (None, []), (1, [1, 2, 3, 4]):
        assert grouped(admin, "events", "$1 = 1 AND id > 0", value) == expected


@pytest.mark.parametrize(("count", "indexes"), [(3, ()), (900, ()), (901, ("msg=text",))])
def test_colour_codes_hide_no_word(admin: Connection, count: int, indexes: tuple[str, ...]) -> None:
    name, coloured = f"colours{count}", "\x1b[1;31mFailed\x1b[0m \x1b[2mtwice\x1b[m"
    # Long distinct texts get a word filter.
    documents = [{"msg": " ".join(f"w{n}x{at}" for at in range(80))} for n in range(count)]
    documents[:3] = {"msg": coloured}, {"lines": [coloured]}, {"steps": [{"out": coloured}]}
    load(admin, name, documents, *indexes)
    expected = {"failed": 3, '"failed twice"': 3, "fail*": 3, "msg:f?iled": 1, "31mfailed": 0}
    for query, matches in expected.items():
        found = admin.execute(f"SELECT count(*) FROM {name} WHERE search(?)", [query]).fetchall()
        assert found == [(matches,)], query
