"""Fields with odd values: their indexes, their declarations, and writes that read them."""

import json
from datetime import date, datetime, timedelta
from decimal import Decimal
from itertools import count

import psycopg
import pyarrow as pa
import pytest
from listening_server import listening
from waiting import eventually

from alder.client import Error
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

pytestmark = pytest.mark.quick
NUMBERS, ROWS = count(), 100_000


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=ROWS, seal_age_s=3600.0))
    folder = tmp_path_factory.mktemp("odd")
    with listening(folder, settings=settings, http=False) as started:
        yield started


@pytest.fixture(scope="module")
def db(server):
    with server.connect() as made:
        yield made


def create(db, documents, columns=""):
    name = f"t{next(NUMBERS)}"
    db.execute(f"CREATE TABLE {name} {columns} WITH (shards = 1)")
    db.execute(f"SELECT count(*) FROM {name}", min_positions=db.append(name, documents))
    return name


def rows(db, sql):
    return db.execute(sql).fetchall()


@pytest.mark.parametrize(
    ("declared", "usual", "odd", "condition"),
    [
        ("", int, "7", "x = 7"),
        ("", int, "7", "x IN ('7', 'ann')"),
        ("", "u{}".format, 7, "x IN ('u7', '7')"),
        ("bigint", str, 7.0, "x = 7"),
        ("text", int, "7", "x = '7'"),
        ("numeric(9, 2)", lambda n: n / 100, "0.07", "x = 0.07"),
        ("bigint", lambda n: 7 if n == 8 else n, "n/a", "x = 7"),
        (
            "date",
            lambda n: str(date(2000, 1, 1) + timedelta(n)),
            "2000-01-08T00:00:00Z",
            "x = '2000-01-08'",
        ),
    ],
)
def test_a_condition_uses_the_index_of_each_stored_type(db, declared, usual, odd, condition):
    name = create(db, [{"x": usual(n)} for n in range(ROWS - 1)] + [{"x": odd}])
    if declared:
        db.execute(f"ALTER TABLE {name} ALTER x TYPE {declared}")

    def is_narrowed():
        cursor = db.execute(f"SET memoise_partials = false; FROM {name} WHERE {condition}")
        assert len(cursor.fetchall()) == 2
        [read] = cursor.trailer.collections
        if declared.startswith(("numeric", "date")):  # They are looked up as ranges, by pages.
            return "zone map(x)" in read.access_paths
        return read.rows_scanned < ROWS / 2

    eventually(is_narrowed, "a sealed segment is searched")


def test_a_computed_value_is_not_looked_up_in_the_index_of_its_field(db):
    name = create(db, [{"x": n} for n in range(ROWS - 2)] + [{"x": 2**60}, {"x": 0.5}])

    def is_sealed():
        cursor = db.execute(f"SELECT x FROM {name} WHERE (x + 50000)::VARCHAR = '50007'")
        assert cursor.fetchall() == [(7,)]
        return cursor.trailer.collections[0].segments_total

    eventually(is_sealed, "the rows are sealed")


def test_a_declaration_can_be_changed_and_taken_back(db):
    name = create(db, [{"x": 1}, {"x": "2"}, {"x": "n/a"}])
    for sql_type, shown, expected in [
        ("bigint", "BIGINT", [1, 2, None]),
        ("text", "VARCHAR", ["1", "2", "n/a"]),
        ("variant", "VARIANT", [1, "2", "n/a"]),
    ]:
        db.execute(f"ALTER TABLE {name} ALTER COLUMN x SET DATA TYPE {sql_type}")
        assert [x for (x,) in rows(db, f"SELECT try(x) FROM {name} ORDER BY _offset")] == expected
        assert rows(db, f"DESCRIBE {name}")[0][:2] == ("x", shown)
    db.execute(f"INSERT INTO {name} VALUES ('08002')")
    assert rows(db, f"SELECT x FROM {name} ORDER BY _offset")[-1] == ("08002",)
    with pytest.raises(Error, match="has no column y; declare it with ADD COLUMN"):
        db.execute(f"ALTER TABLE {name} ALTER COLUMN y TYPE int")


def test_only_the_row_of_a_value_that_does_not_fit_fails_a_query(db):
    name = create(db, [{"id": 1, "x": "1"}], "(x int)")
    assert rows(db, f"SELECT x FROM {name}") == [(1,)]
    token = db.append(name, [{"id": 2, "x": "one"}])
    for items in ("x", "*", "sum(x)", "count(x)", "coalesce(x, 0)"):
        with pytest.raises(Error, match='"one" in x does not fit its declared type INTEGER'):
            db.execute(f"SELECT {items} FROM {name}", min_positions=token)
    assert rows(db, f"SELECT sum(x) FROM {name} WHERE id = 1 AND x > 0") == [(1,)]
    assert rows(db, f"SELECT sum(try(x)), sum(TRY_CAST(x AS INT)) FROM {name}") == [(1, 1)]
    assert rows(db, f"SELECT sum(TRY_CAST(x AS INT)) FROM (FROM {name})") == [(1,)]
    db.execute(f"UPDATE {name} SET x = 2 WHERE try(x) IS NULL AND _doc.x IS NOT NULL")
    assert rows(db, f"SELECT sum(x) FROM {name} WHERE x > 0") == [(3,)]


@pytest.mark.parametrize("way", ["excluded", "deleted"])
def test_an_unreadable_value_in_a_segment_fails_only_the_queries_that_use_it(db, way):
    usual = [
        {"id": n, "shop": n % 2, "p": str(n % 7), "m": n % 7, "day": "2026-03-01", "x": n % 7}
        for n in range(ROWS - 1)
    ]
    odd = {"id": -1, "shop": 2, "p": "1,200", "m": "1,200", "day": "3/1/2026", "x": "n/a"}
    name, clean = (create(db, documents, "(x int)") for documents in ([odd, *usual], usual))

    def is_sealed():
        cursor = db.execute(f"SELECT count(*) FROM {name} WHERE id > 0")
        cursor.fetchall()
        return cursor.trailer.collections[0].segments_total

    eventually(is_sealed, "the rows are sealed")
    queries = [
        template.replace("@", field)
        for field in "pmx"
        for template in (
            "SELECT sum(@) FROM {}",
            "SELECT shop, avg(@), max(@ * 2) FROM {} GROUP BY 1 ORDER BY 1",
            "SELECT @ * 2, count(*) FROM {} GROUP BY 1 ORDER BY 1",
            "SELECT count(*) FROM {} AND @ > 3",
            "SELECT id FROM {} ORDER BY @ * 1 DESC, id LIMIT 3",
        )
    ]
    queries += [
        "SELECT year(day), count(*) FROM {} GROUP BY 1",
        "SELECT id FROM {} AND day < now() ORDER BY 1 LIMIT 2",
    ]
    for sql in queries:
        with pytest.raises(Error, match=r"looks like|does not fit"):
            db.execute(sql.format(f"{name} WHERE true"))
    if way == "deleted":
        db.execute(f"DELETE FROM {name} WHERE id = -1")
    where = "true" if way == "deleted" else "shop < 2"
    for sql in queries * 3:  # Later runs use memoised partials.
        assert rows(db, sql.format(f"{name} WHERE {where}")) == rows(
            db, sql.format(f"{clean} WHERE true")
        ), sql


def test_an_index_finds_the_numbers_that_round_to_a_value(db):
    name = create(db, [{"x": 0.0651}] * ROWS, "(x numeric(9, 2))")

    def is_sealed():
        cursor = db.execute(f"SELECT count(*) FROM {name} WHERE x = 0.07 AND x >= 0.07")
        assert cursor.fetchall() == [(ROWS,)]
        return cursor.trailer.collections[0].segments_total

    eventually(is_sealed, "the rows are sealed")


def test_appends_are_rounded_to_the_declared_scale_like_inserts(db):
    sent = [1.2345678, 2.675, -2.675, "0.005", 7]
    name = create(db, [{"x": one} for one in sent], "(x numeric(9, 2))")
    db.execute(f"INSERT INTO {name} VALUES {', '.join(f'({one})' for one in sent)}")
    wanted = [(Decimal(one), 2) for one in ("-2.68", "0.01", "1.23", "2.68", "7.00")]
    assert rows(db, f"SELECT x, count(*) FROM {name} GROUP BY 1 ORDER BY 1") == wanted


@pytest.mark.parametrize("change", ["x = x + 1", "x = x"])
def test_an_update_does_not_overwrite_a_value_that_does_not_fit(db, change):
    name = create(db, [{"id": 1, "x": "1"}, {"id": 2, "x": "one"}], "(x int)")
    with pytest.raises(Error, match=r'nothing was changed.*"one"'):
        db.execute(f"UPDATE {name} SET {change}")
    db.execute(f"UPDATE {name} SET x = x + 1 WHERE id = 1")
    assert rows(db, f"SELECT _doc.x FROM {name} ORDER BY id") == [(2,), ("one",)]


@pytest.mark.parametrize("verb", ["DELETE FROM {}", "ERASE FROM {}", "UPDATE {} SET y = 1"])
@pytest.mark.parametrize("condition", ["x IS NULL", "x = 'one'", "coalesce(x, 0) = 0"])
def test_a_value_that_does_not_fit_is_not_null_for_a_write(db, verb, condition):
    name = create(db, [{"x": "1"}, {"x": "one"}], "(x int)")
    with pytest.raises(Error, match=r'nothing was changed.*"one".*_doc\.x'):
        db.execute(f"{verb.format(name)} WHERE {condition}")
    assert rows(db, f"SELECT count(_doc.x) FROM {name}") == [(2,)]


def test_statements_store_integers_as_integers(db):
    source = create(db, [{"id": 1, "n": 3, "items": [{"qty": 2}]}, {"id": 2, "n": 1.5}])
    db.execute(f"UPDATE {source} SET n = n * items[1].qty WHERE id = 1")
    target = create(db, [{"id": 0, "total": 1}])
    db.execute(f"INSERT INTO {target} SELECT id, sum(n) FROM {source} GROUP BY 1 ORDER BY 2")
    documents = rows(db, f"SELECT _doc::VARCHAR FROM {target} ORDER BY id")
    assert [repr(json.loads(one)["total"]) for (one,) in documents] == ["1", "6", "1.5"]


def test_a_product_beyond_128_bits_is_a_float(db):
    name = create(db, [{"x": one} for one in (1.5, 3, 2**100)])
    assert rows(db, f"SELECT x * x FROM {name} ORDER BY x") == [(2.25,), (9,), (2.0**200,)]


def test_an_object_keeps_the_digits_of_its_fractions(db):
    inner = '{"a":12345678901234567.89,"b":[1.000000000000000001],"s":"99999999999999.99\\""}'
    name = create(db, [f'{{"id":1,"o":{inner}}}'])
    db.execute(f"UPDATE {name} SET o = coalesce(o, '{{}}')")
    for where in "true", "id = 1":
        assert rows(db, f"SELECT o::VARCHAR FROM {name} WHERE {where}") == [(inner,)]


def test_strings_are_sorted_as_numbers_only_beside_a_number(db):
    name = create(db, [{"x": one, "y": one} for one in ("9", "10", 20)])
    sql = f"SELECT x FROM {name} WHERE y < {{}} ORDER BY x LIMIT 3"
    assert rows(db, sql.format(20)) == [("10",), ("9",)]
    assert rows(db, sql.format(21)) == [("9",), ("10",), (20,)]


def test_computed_times_of_a_column_with_a_zone_are_instants(db):
    name = create(db, [{"ts": "2024-01-31T23:30:00Z"}], "(ts timestamptz)")
    sql = f"SELECT (max(ts) + INTERVAL 1 HOUR) AT TIME ZONE 'Europe/Berlin' FROM {name}"
    assert rows(db, sql) == [(datetime(2024, 2, 1, 1, 30),)]


def test_decimals_that_no_common_type_holds_stay_mixed_values(db):
    name = create(db, pa.table({"x": pa.array([Decimal("0.125")], pa.decimal128(38, 3))}))
    token = db.append(name, pa.table({"x": pa.array([Decimal(10**36)], pa.decimal128(38, 1))}))
    found = db.execute(f"SELECT x::VARCHAR FROM {name} ORDER BY x", min_positions=token)
    assert found.fetchall() == [("0.125",), (f"{10**36}.0",)]


def test_maps_and_objects_have_the_same_members(db):
    db.create_collection("archive")
    maps = pa.array([[("variant", "a")]], pa.map_(pa.string(), pa.string()))
    db.append("archive", [{"props": {"variant": "a"}}, {"props": {}}])
    token = db.append("archive", pa.table({"props": maps}))
    sql = "SELECT count(*) FROM archive WHERE props.variant = 'a'"
    assert db.execute(sql, min_positions=token).fetchall() == [(2,)]


CLEAN = {
    "i": 7,
    "big": 2**53 + 1,
    "l": [10, 20],
    "bo": True,
    "dt": date(2026, 1, 31),
    "ts": datetime(2026, 1, 31, 23, 30),
}


@pytest.mark.parametrize("odd", ["n/a", 1.5, 10**25, {"x": 1}, [None, [1]]])
def test_an_excluded_row_changes_nothing_in_either_dialect(db, odd):
    own = pa.table({"id": [1]} | {name: [one] for name, one in CLEAN.items()})
    clean, polluted = create(db, own), create(db, own)
    token = db.append(polluted, [{"id": 2} | dict.fromkeys(CLEAN, odd)])
    db.execute(f"SELECT count(*) FROM {polluted}", min_positions=token)
    for sql in [
        "POSTGRES SELECT l[1]::int, i / 2, abs(i) / 2, (i + 2) / 2, to_char(i, '999'), ts::text",
        "SELECT bo = 't', bo <> 't', bo IN ('t'), ts AT TIME ZONE 'Europe/Berlin', ts::VARCHAR",
        "SELECT ts >= '2026-01-31 23:00', dt = '2026-01-31', i::BOOLEAN, hash(i)",
        "SELECT json_object('a', i)::VARCHAR, greatest(i, 0) // 2",
        "SELECT (max(dt) + 1)::VARCHAR, max(dt) - min(dt), max(big) - min(i)",
    ]:
        right, found = (rows(db, f"{sql} FROM {one} WHERE id = 1") for one in (clean, polluted))
        assert found == right, sql


@pytest.mark.parametrize("odd", ["timeout", 1.5])
def test_an_integer_times_a_decimal_is_compared_and_rounded_exactly(db, odd):
    name = create(db, [{"id": 1, "n": 3}, {"id": 2, "n": 100}, {"id": 3, "n": odd}])
    items = "n * 0.1 > 0.3, n * 0.1 IN (0.3, 7), floor(n * 0.29), trunc(n * 0.29 + 1)"
    found = rows(db, f"SELECT {items} FROM {name} WHERE id < 3 ORDER BY id")
    assert found == [(False, True, 0, 1), (True, False, 29, 30)]


@pytest.mark.parametrize(
    "text", ["1234567890123456789.123456789", "0.1234567890123456789012345678901"]
)
def test_a_python_decimal_keeps_the_digits_that_a_float_would_round(db, text):
    long = Decimal(text)
    name = create(
        db, [{"n": 1, "w": long, "in": {"w": long}, "all": [long]}, {"w": Decimal("0.5")}]
    )
    found = rows(db, f'SELECT w::VARCHAR, "in".w::VARCHAR, "all"::VARCHAR FROM {name} WHERE n = 1')
    assert found == [(text, text, f"[{text}]")]


@pytest.mark.parametrize(
    "text", ["1234567890123456789.123456789", "0.1234567890123456789012345678901"]
)
def test_a_word_does_not_round_the_long_decimals_beside_it(db, text):
    name = create(db, [{"w": "n/a"}])
    db.execute(f"INSERT INTO {name} (w) VALUES ({text})")
    found = rows(db, f"SELECT first(w), sum(w), first(w + 0) FROM {name} WHERE w = {text}")
    assert found == [(Decimal(text),) * 3]


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT id FROM {} ORDER BY ts",
        "SELECT min(ts) FROM {}",
        "SELECT arg_max(id, ts) FROM {}",
        "SELECT id FROM {} AND ts < (SELECT '2026-03-02')",
        "SELECT id FROM {} AND ts < ANY(['2026-03-02'])",
        "SELECT id FROM {} AND ts < strftime(DATE '2026-03-02', '%Y-%m-%d')",
    ],
)
def test_an_unreadable_date_is_not_sorted_as_text(db, sql):
    times = ["2026-03-01T00:00:00Z", "2026-03-03T00:00:00Z", "12/31/2026"]
    name = create(db, [{"id": n, "ts": ts} for n, ts in enumerate(times)])
    with pytest.raises(Error, match='"12/31/2026" in ts looks like a date'):
        db.execute(sql.format(f"{name} WHERE true"))
    assert rows(db, sql.format(f"{name} WHERE id < 2"))


def test_free_text_is_sorted_although_some_of_it_looks_like_a_date(db):
    texts = [f"word {n}" for n in range(30)] + ["12/31/2026", "2026-03-01"]
    name = create(db, [{"text": one} for one in texts])
    assert rows(db, f"SELECT min(text), max(text) FROM {name}") == [("12/31/2026", "word 9")]


def test_an_epoch_among_times_is_not_skipped(db):
    name = create(db, [{"id": n, "ts": ts} for n, ts in enumerate(["2026-03-01", 0, 1772409600])])
    with pytest.raises(Error, match="1772409600 in ts is a number"):
        db.execute(f"SELECT id FROM {name} WHERE ts > DATE '2026-01-01'")
    assert rows(db, f"SELECT id FROM {name} WHERE ts > DATE '2026-01-01' AND id < 2") == [(0,)]


def test_lists_compare_a_word_as_scalars_do_or_are_refused(db):
    name = create(db, [{"x": 5}, {"x": "timeout"}])
    for listed in ("['timeout']", "ARRAY['timeout']::text[]"):
        assert rows(db, f"SELECT x FROM {name} WHERE x <> ALL({listed})") == [(5,)]
    with pytest.raises(Error, match="has an element of another type"):
        db.execute(f"SELECT x FROM {name} WHERE [x] > [100]")


def test_a_list_of_strings_is_a_parameter_for_a_mixed_field(server, db):
    name = create(db, [{"id": 1, "x": 5}, {"id": 2, "x": "timeout"}])
    with psycopg.connect(host="127.0.0.1", port=server.pg_port, dbname="alder") as driver:
        for test, expected in (("= ANY", 2), ("<> ALL", 1)):
            found = driver.execute(f"SELECT id FROM {name} WHERE x {test}(%s)", [["timeout"]])
            assert found.fetchall() == [(expected,)]


def test_a_number_that_a_filter_drops_does_not_change_the_order(db):
    name = create(db, [{"id": n, "z": z} for n, z in enumerate(["9", "10", 5])])
    assert rows(db, f"SELECT arg_max(id, z) FILTER (id < 2) FROM {name}") == [(0,)]
