"""UPDATE, DELETE and ERASE are refused if they would misread a value or a name."""

import re
from itertools import count

import psycopg
import pytest
from listening_server import listening
from postgres_client import connected

import alder
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

pytestmark = pytest.mark.quick
EVENTS = [
    {"id": 1, "ts": "2026-01-31T23:30:00Z", "due": "2026-01-31", "ms": 7, "tags": ["a"], "f": 0.5}
    | {"o": {"ts": "2026-01-31"}, "items": [{"n": 1, "ts": "2026-01-31"}], "name": "ann"},
    {"id": 2, "ts": "2026-07-01T00:30:00Z", "due": "", "ms": "timeout", "tags": "b", "name": "bob"}
    | {"epoch": "1872323200", "day": "Jan 5, 2020"},
]
NUMBERS = count()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=2))
    with listening(tmp_path_factory.mktemp("mistakes"), http=False, settings=settings) as running:
        yield running


@pytest.fixture(scope="module")
def db(server):
    with server.connect() as connection:
        connection.execute("CREATE TABLE other AS SELECT 1 AS ref, 'Invalid Date' AS cutoff")
        yield connection


def create(db, documents, options="shards = 1"):
    name = f"t{next(NUMBERS)}"
    db.execute(f"CREATE COLLECTION {name} WITH ({options})")
    db.execute(f"SELECT count(*) FROM {name}", min_positions=db.append(name, documents))
    return name


@pytest.fixture(scope="module")
def events(db):
    return create(db, EVENTS)


def assert_refused(db, name, sql, words, parameters=()):
    before = db.log_end(name)
    with pytest.raises(alder.Error, match=f"nothing was changed.*{re.escape(words)}"):
        db.execute(sql, parameters)
    assert db.log_end(name) == before


def warnings_of(db, sql, parameters=()):
    cursor = db.execute(sql, parameters)
    cursor.fetchall()
    return " ".join(cursor.trailer.warnings)


@pytest.mark.parametrize(
    ("condition", "value", "words"),
    [
        ("ts < ?", "Invalid Date", "'Invalid Date', which is no time"),
        ("? > ts", "20260101", "CAST(ts AS VARCHAR)"),
        ("ts > ?", "", "'', which is no time"),
        ("ts > ?", 1772323200, "1772323200, which is no time"),
        ("ts > epoch(now()) - ?", 3600, "a computed value, which is no time"),
        ("id > 2026-03-01 AND id > ?", 0, "DATE '2026-03-01'"),
        ("ts < ?::VARCHAR", "Jan 1 2020", "'Jan 1 2020'"),
        ("ts BETWEEN '2020-01-01' AND ?", "null", "'null'"),
        ("(ts, id) < (?, 3)", "soon", "'soon'"),
        ("ts < ANY (?)", ["soon"], "no time"),
        ("[ts] < [?]", "soon", "no time"),
        ("greatest(ts, ?) IS NOT NULL", "soon", "'soon'"),
        ("EXISTS (FROM other WHERE cutoff > ts AND ref = ?)", 1, "which has no times"),
        ("ts < (SELECT ?)", "soon", "no time"),
        ("coalesce(ts, due) < ?", "soon", "'soon'"),
        ("items[1].ts < ?", "soon", "'soon'"),
        ("EXISTS (FROM unnest(items) u(i) WHERE i.n < ?)", "few", "no number"),
        ("search(?)", "ts:<soon", "'soon'"),
        ("id < ?", "undefined", "no number"),
        ("ms < ?", "1,000", "no number"),
        ("id < ?", "-Infinity", "no number"),
        ("id = (SELECT id + ? FROM other)", 0, "write other.id or"),
        ("id NOT IN (?)", "1,2", "'1,2', which is no number"),
        ("id = 1 OR ?", 2, "IN (1, 2)"),
        ("id < ?", float("nan"), "no number"),
        ("o > ?", "2030-01-01", "no object"),
        ("items.n IS DISTINCT FROM ?", 1, "items[1].n"),
        ("EXISTS (FROM other WHERE id > ?)", 0, "write other.id or"),
    ],
)
def test_what_stops_a_write_stops_a_query(db, events, condition, value, words):
    with pytest.raises(alder.Error, match=re.escape(words)):
        db.execute(f"FROM {events} WHERE {condition}", [value])
    for verb in (f"DELETE FROM {events}", f"ERASE FROM {events}", f"UPDATE {events} SET n = 1"):
        assert_refused(db, events, f"{verb} WHERE {condition}", words, [value])


@pytest.mark.parametrize(
    "condition",
    [
        "due < '2020-01-01'",
        "NOT due >= '2020-01-01'",
        "epoch < '2020-01-01'",
        "day > '2030-01-01'",
        "ms > '100'",
        "epoch < 'NaN'",
        "epoch < '50'",
        "due < ts",
        "(o ->> 'ts') < 'Invalid Date'",
        "(_doc -> 'id') < '2020-01-01'",
        "ts < strftime(now() - INTERVAL 90 YEAR, '%b %Y')",
        "ts < (SELECT cutoff FROM other)",
        "due < '2020-01-01' OR random() < 0",
        "id IN (SELECT e.id FROM {} e WHERE e.due < '2020-01-01')",
    ],
)
def test_a_row_that_matches_only_as_text_stops_a_write(db, events, condition):
    assert_refused(
        db, events, f"DELETE FROM {events} WHERE {condition.format(events)}", "TRY_CAST("
    )


@pytest.mark.parametrize(
    ("condition", "rows"),
    [
        ("ts < '2026-03-01' AND id < '9' AND name < 'b' AND f < 'Infinity'", 1),
        ("due > '2020-01-01'", 1),
        ("epoch < '1900000000' AND ms <> 'none' AND id <> '1'", 1),
        ("o.ts < ts", 1),
        ("epoch > epoch(DATE '2026-03-01') - 60 AND id > 2026 - 2000 - 30", 1),
        ("due < '2030-01-01' AND id = 1", 1),
        ("due = '' OR due < '2030-01-01'", 2),
        ("TRY_CAST(due AS TIMESTAMP) < '2030-01-01'", 1),
        ("CAST(ts AS VARCHAR) < '2026-02'", 1),
        ("ms < 100 AND ms < '100'", 1),
        ("substr(ts, 1, 7) < '2026-02'", 1),
        ("ts < (SELECT max(e.ts) FROM {} e)", 1),
        ("EXISTS (FROM other WHERE ref = id)", 1),
        ("search('ts:<2026-03-01 ts:>1600000000')", 1),
    ],
)
def test_a_condition_that_reads_its_rows_rightly_is_accepted(db, events, condition, rows):
    [(line,)] = db.execute(f"EXPLAIN DELETE FROM {events} WHERE {condition.format(events)}")
    assert line.startswith(f"would delete {rows} row")


@pytest.mark.parametrize(
    "condition", ["id <> 'undefined'", "NOT search('id:undefined')", "id / 2 < 'NaN'"]
)
def test_only_a_query_may_have_a_condition_that_every_number_meets(db, events, condition):
    assert db.execute(f"SELECT count(*) FROM {events} WHERE {condition}").fetchall() == [(2,)]
    assert_refused(db, events, f"DELETE FROM {events} WHERE {condition}", "")


def test_a_corrected_row_no_longer_stops_a_write(db):
    name = create(db, EVENTS * 50)
    db.execute(f"UPDATE {name} SET due = NULL WHERE due = ''")
    assert db.execute(f"DELETE FROM {name} WHERE due < '2030-01-01'").fetchone()[0] == 50


def test_a_delete_of_all_rows_warns_that_versions_remain(db):
    name = create(db, EVENTS, "key = 'name', version = 'id'")
    assert "keep their versions" in warnings_of(db, f"DELETE FROM {name}")
    assert not warnings_of(db, f"TRUNCATE {create(db, EVENTS)}")


def test_the_dialect_of_postgres_has_the_same_rule(server, events):
    with connected(server.pg_port, dbname="alder_pg") as pg:
        for rest in ("ts < %s", "ts < %s::text", "o ->> 'ts' < %s", "ts < ANY (ARRAY[%s])"):
            with pytest.raises(psycopg.Error, match="nothing was changed"):
                pg.execute(f"DELETE FROM {events} WHERE {rest}", ["Invalid Date"])
        for rest in (
            "items[0].z IS NULL",
            "id > 2026-03-01",
            "ts < ANY ('{soon}')",
            "ts < ALL ('{2030-01-01,soon}'::text[])",
            "id <> ALL (ARRAY['none'])",
        ):
            with pytest.raises(psycopg.Error, match="nothing was changed"):
                pg.execute(f"DELETE FROM {events} WHERE {rest}")
        with pytest.raises(psycopg.Error, match="nothing was changed"):
            pg.execute(f"UPDATE {events} SET ms = ms / 2")
        for rest in (
            "ts::text < '2020'",
            "ts < ANY ('{2026-02-01T01:00:00+02:00}')",
            "EXISTS (SELECT 1 FROM other WHERE ref = id + 5)",
        ):
            assert pg.execute(f"DELETE FROM {events} WHERE {rest}").rowcount == 0


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ("due = due + 30", '"" in due'),
        ("due = due + INTERVAL 1 DAY", "TRY_CAST(due AS TIMESTAMP)"),
        ("ms = 5 AND name = 'x'", "with commas"),
        ("ms = ms * 2", '"timeout" in ms'),
        ("ms = greatest(ms, 0)", '"timeout"'),
        ("name = ms > 100", '"timeout"'),
        ("name = NOT ms WHERE id = 2", '"timeout"'),
        ("name = {'twice': [ms * 2]}", '"timeout"'),
        ("tags = list_append(tags, 'c')", '"b" in tags'),
        ("tags = tags[1]", '"b" in tags'),
        ("o.ts = o.ts / 2", '"2026-01-31"'),
        ("items = list_transform(items, lambda i: i.ts * 2)", '"2026-01-31"'),
        ("name = (SELECT cutoff + 1 FROM other)", '"Invalid Date"'),
    ],
)
def test_a_failed_coercion_overwrites_nothing(db, events, change, words):
    assert_refused(db, events, f"UPDATE {events} SET {change}", words)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("ms = ms * 2 WHERE id = 1", [14, "timeout"]),
        ("ms = TRY_CAST(ms AS DOUBLE) * 2", [14, None]),
        ("ms = coalesce(ms * 2, 0)", [14, 0]),
        ("ms = CASE WHEN ms < 100 THEN ms + 1 ELSE ms END", [8, "timeout"]),
        ("twice = ms * 2", [14, None]),
        ("name = length(tags)", [1, 1]),
        ("name = epoch + 1", [None, 1872323201]),
        ("due = (TRY_CAST(due AS DATE) + 30)::VARCHAR", ["2026-03-02", None]),
    ],
)
def test_an_update_may_ask_for_null_or_fill_an_empty_field(db, change, expected):
    name = create(db, EVENTS)
    db.execute(f"UPDATE {name} SET {change}")
    rows = db.execute(f"SELECT {change.split()[0]} FROM {name} ORDER BY id")
    assert [value for (value,) in rows] == expected


def test_a_field_with_the_name_of_a_system_column_is_ambiguous(db):
    own = dict.fromkeys(["_source", "_offset", "_doc", "_time", "_log_time"], "x")
    name = create(db, [{"_id": "a", "n": "1", **own}, {"_id": "b"}, {"_id": "c"}])
    assert db.execute(f"SELECT count(*) FROM {name} WHERE _id = 'b'").fetchall() == [(1,)]
    for column in own:
        advice = f'"\\{column}" for the field'
        with pytest.raises(alder.Error, match=re.escape(advice)):
            db.execute(f"SELECT {column} FROM {name}")
        assert_refused(db, name, f"DELETE FROM {name} WHERE {column} IS NOT NULL", advice)
    assert not warnings_of(db, f"FROM {name}")
    db.execute(rf"""DELETE FROM {name} WHERE "\system"._offset = 2""")
    db.execute(rf"""ERASE FROM {name} WHERE "\_id" = 'b'""")
    db.execute(f"UPDATE {name} SET n = n + 1")
    assert db.execute(rf'SELECT "\_id", n FROM {name}').fetchall() == [("a", 2)]
    other = create(db, [{"id": 1, "_id": "2"}, {"id": 2, "_id": "1"}], "key = 'id'")
    assert_refused(db, other, f"ERASE FROM {other} WHERE _id = '1'", '"\\_id" for the field')
    keyed = create(db, [{"_id": "a"}, {"_id": "b"}], "key = '_id'")
    assert db.execute(f"DELETE FROM {keyed} WHERE _id <> 'a'").fetchone()[0] == 1


def test_an_update_does_not_guess_among_spellings(db):
    name = create(db, [{"name": "ann"}, {"Name": "bob"}])
    assert_refused(db, name, f"UPDATE {name} SET NAME = NULL", "write name or Name")


def test_names_beyond_the_column_limit(db):
    name = create(db, [{"secret": 1, "p": {f"k{n}_{k}": 1 for k in range(2100)}} for n in (1, 2)])
    db.append(name, [{"late": "2026-03-01", "SECRET": 2}])
    for typo in ("laet", "p.laet"):
        assert_refused(db, name, f"DELETE FROM {name} WHERE {typo} IS NULL", f"_doc.{typo}")
    assert_refused(db, name, f"DELETE FROM {name} WHERE _doc.late < 'soon'", "'soon'")
    db.execute(f"CREATE VIEW most AS SELECT * EXCLUDE (secret) FROM {name}")
    db.execute(f"CREATE VIEW listed AS SELECT secret FROM {name}")
    assert db.execute("SELECT count(late) FROM (FROM most)").fetchall() == [(1,)]
    for hidden in ("secret FROM most", '"SECRET" FROM most', "_doc FROM most", "late FROM listed"):
        with pytest.raises(alder.Error, match="no column"):
            db.execute(f"SELECT {hidden}")
    for sql in (f"FROM {name}", "FROM most", f"SELECT DISTINCT * FROM (FROM {name})"):
        with pytest.raises(alder.Error, match='would leave out the field "late"'):
            db.execute(sql)
    assert len(db.execute(f"FROM {name} WHERE secret = 1").fetchall()) == 2
    assert db.execute(f"DELETE FROM {name} WHERE _doc.late IS NULL").fetchone()[0] == 2
