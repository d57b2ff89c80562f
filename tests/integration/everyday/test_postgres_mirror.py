"""Tables that share a slot, tables of several parts or without a key, and migrations."""

import json
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from deployment import standalone
from followed_table import LARGE, Pair
from source_database import source_database
from waiting import eventually

import alder

SLOTS = "SELECT count(*) FROM pg_replication_slots"
PUBLISHED = "SELECT tablename::text FROM pg_publication_tables ORDER BY 1"


@pytest.fixture(scope="module", params=["", pytest.param("18", marks=pytest.mark.long)])
def pg(request):
    with source_database(request.param) as database:
        yield database


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    deployment = standalone(tmp_path_factory.mktemp("alder"), {})
    deployment.start()
    yield deployment
    deployment.stop()


@pytest.fixture
def t(pg, server):
    with server.connect() as db:
        yield Pair(pg, db)
        names = [one.name for one in db.collections() if not one.topic]
        with ThreadPoolExecutor() as threads:
            list(threads.map(db.drop_collection, names))
    assert (
        pg.sql(f"{SLOTS} UNION ALL SELECT count(*) FROM pg_publication WHERE pubname ~ '^alder'")
        == [(0,)] * 2
    )
    pg.sql("DROP SCHEMA IF EXISTS public, s CASCADE; CREATE SCHEMA public")


def follow(t, definition, rest=""):
    t.write(f"CREATE TABLE @ {definition}; {rest}")
    t.db.mirror(t.pg.url(), shards=2)
    t.check("count(*)")


def same(t, query):
    assert t.read(query) == t.write(query), query


def test_tables_are_selected_added_and_removed(t, server):
    t.write(
        "CREATE TABLE a (id int PRIMARY KEY, secret text, v int);"
        'CREATE TABLE "B 1" (LIKE a INCLUDING ALL);'
        "CREATE TABLE no_key (id int); CREATE SCHEMA s; CREATE TABLE s.c (LIKE a INCLUDING ALL);"
        "INSERT INTO a VALUES (1, 'hunter2', 1); INSERT INTO s.c TABLE a"
    )
    for wrong in ("--exclude=a.secrte", "--schema=absent", "--table=absent", "--exclude=a.id"):
        assert server.alder("mirror", t.pg.url(), "--table=a", wrong).returncode
    done = server.alder("mirror", t.pg.url(), "--schema=public", "--exclude=a.secret")
    assert "public.no_key is not followed" in done.stderr
    assert [one.name for one in t.db.collections()] == ["B_1", "a"]
    assert t.read("SELECT * FROM a") == [(1, 1)]
    t.write("UPDATE a SET v = 2; ALTER TABLE a RENAME secret TO hidden; UPDATE a SET v = 3")
    assert t.read("SELECT * FROM a") == [(1, 3)]
    assert t.write(PUBLISHED) == [("B 1",), ("a",)]
    found = t.db.mirror(t.pg.url(), tables=["s.c", "a"])
    assert [(one.collection, one.is_new) for one in found] == [("a", False), ("s_c", True)]
    t.write("UPDATE s.c SET v = 4; UPDATE a SET v = 4")
    assert t.read("SELECT c.v, a.v FROM s_c c, a") == [(4, 4)]
    t.db.drop_collection("a")
    eventually(lambda: t.write(PUBLISHED) == [("B 1",), ("c",)], "the publication")
    assert t.write(SLOTS) == [(1,)]


def test_a_renamed_table_keeps_its_collection_and_its_exclusions(t):
    t.write("CREATE TABLE a (id int PRIMARY KEY, secret text); INSERT INTO a VALUES (1, 'x')")
    t.db.mirror(t.pg.url(), excluded=["a.secret"])
    assert t.read("SELECT * FROM a") == [(1,)]
    t.write("CREATE SCHEMA s; ALTER TABLE a RENAME TO b; ALTER TABLE b SET SCHEMA s")
    [found] = t.db.mirror(t.pg.url())
    assert (found.name, found.collection, found.is_new) == ("s.b", "a", False)
    t.write("INSERT INTO s.b VALUES (2, 'y')")
    assert t.read("SELECT * FROM a ORDER BY id") == [(1,), (2,)]
    assert [one.copy_begin for one in t.db.collections()] == [0]
    t.write("ALTER TABLE s.b RENAME id TO n")
    assert t.read("SELECT * FROM a ORDER BY 1") == [(1,), (2,)]
    t.write("CREATE TABLE a (LIKE s.b INCLUDING ALL); INSERT INTO a VALUES (3, 'z')")
    assert t.read("SELECT * FROM a") == [(3,)]


def test_collections_are_renamed_and_dropped_together(t):
    t.write("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY)")
    t.db.mirror(t.pg.url())
    t.write("INSERT INTO a VALUES (1); INSERT INTO b VALUES (-1)")
    same(t, "SELECT a.id, b.id FROM a, b")
    with t.db.transaction():
        for old, new in ("ac", "ba", "cb"):
            t.db.execute(f"ALTER TABLE {old} RENAME TO {new}")
    t.write("INSERT INTO a VALUES (2); INSERT INTO b VALUES (-2)")
    assert t.read("SELECT (SELECT sum(id) FROM a), (SELECT sum(id) FROM b)") == [(-3, 3)]
    assert [one.copy_begin for one in t.db.collections()] == [0, 0]
    with t.db.transaction():
        t.db.execute("DROP TABLE a")
        t.db.execute("DROP TABLE b")
    assert t.write(SLOTS) == [(0,)]


def test_a_paused_table_holds_the_slot_and_a_broken_one_does_not(t):
    follow(t, "(id int PRIMARY KEY)", "CREATE TABLE other (id int PRIMARY KEY)")
    passed = f"{SLOTS} WHERE confirmed_flush_lsn >= '{{}}'".format
    t.db.change_sources(t.name, ["postgres1"], paused=True)
    eventually(lambda: t.report().paused, "the pause")
    t.write("SELECT pg_sleep(0.2); INSERT INTO @ VALUES (1); INSERT INTO other VALUES (1)")
    assert t.read("SELECT id FROM other", lsn := t.pg.lsn()) == [(1,)]
    assert t.write(f"SELECT pg_sleep(1.2), ({passed(lsn)})") == [("", 0)]
    t.db.change_sources(t.name, paused=False)
    t.check()
    assert (t.copy(), t.records()) == (0, 1)
    t.write("ALTER TABLE @ DROP CONSTRAINT @_pkey; INSERT INTO other VALUES (2)")
    lsn = t.pg.lsn()
    eventually(lambda: t.write(passed(lsn)) == [(1,)], "the slot")
    assert "has no key" in t.error()
    assert t.write(PUBLISHED) == [("other",)]
    assert "lacks the newest changes" in t.warnings("SELECT * FROM @")
    assert "now differs" in t.warnings("DELETE FROM other")


def test_new_partitions_need_no_copy_unless_they_bring_rows(t):
    follow(t, "(id int PRIMARY KEY, v text) PARTITION BY LIST (id)")
    t.write("CREATE TABLE p1 PARTITION OF @ FOR VALUES IN (1, 2); INSERT INTO @ VALUES (1, 'a')")
    t.write("CREATE TABLE p3 (v text, id int NOT NULL); ALTER TABLE @ ATTACH PARTITION p3 DEFAULT")
    t.check()
    t.write(f"UPDATE @ SET v = {LARGE}; UPDATE @ SET id = 3; INSERT INTO @ VALUES (2, 'b')")
    t.check()
    assert t.copy() == 0
    attach = "ALTER TABLE @ ATTACH PARTITION p4 FOR VALUES IN (4)"
    for statement in (
        f"CREATE TABLE p4 (LIKE @); INSERT INTO p4 VALUES (4); {attach}",
        "TRUNCATE p1",
        "CREATE UNLOGGED TABLE p5 PARTITION OF @ FOR VALUES IN (5); INSERT INTO @ VALUES (5);"
        "ALTER TABLE p5 SET LOGGED",
        f"ALTER TABLE @ DETACH PARTITION p4; UPDATE p4 SET v = 'x'; {attach}",
        "DROP TABLE p3",
    ):
        t.write(statement)
        t.check()


def test_a_dropped_column_keeps_the_copy_its_history_and_its_snapshots(t):
    follow(t, "(id int PRIMARY KEY, note text, extra jsonb, v int)")
    t.write("""INSERT INTO @ VALUES (1, 'a', '{"x": 1}', 1)""")
    t.check("id, note")
    [(*_, position)] = t.db.execute(f"CREATE SNAPSHOT before OF {t.name}").fetchall()
    at_snapshot = t.db.execute(f"FROM {t.name} AS OF SNAPSHOT before").fetchall()
    t.write(
        "INSERT INTO @ VALUES (2, 'b', NULL, 2); ALTER TABLE @ DROP note, DROP extra;"
        "INSERT INTO @ VALUES (3, 3)"
    )
    t.write("ALTER TABLE @ ADD w int; UPDATE @ SET w = 7 WHERE id = 2")
    t.check()
    assert t.copy() == 0
    assert t.db.execute(f"FROM {t.name} AS OF POSITION '{position}'").fetchall() == [(1, 1, None)]
    assert t.db.execute(f"FROM {t.name} AS OF SNAPSHOT before").fetchall() == at_snapshot
    assert "a" in at_snapshot[0]
    t.write("ALTER TABLE @ ADD note text; INSERT INTO @ (id) VALUES (4)")
    eventually(lambda: "in the snapshot before" in t.error(), "the refusal of a new copy")
    assert t.db.execute(f"FROM {t.name} AS OF SNAPSHOT before").fetchall() == at_snapshot
    t.db.execute("DROP SNAPSHOT before")
    t.check()
    assert t.copy() > 0


def test_a_publication_may_name_a_schema_or_columns(t):
    t.write(
        "CREATE SCHEMA s; CREATE TABLE s.t (id int PRIMARY KEY); INSERT INTO s.t VALUES (1);"
        "CREATE TABLE @ (id int PRIMARY KEY, secret text, v int); INSERT INTO @ VALUES (1, 's', 1);"
        "CREATE PUBLICATION by_schema FOR TABLES IN SCHEMA s;"
        "CREATE PUBLICATION some_columns FOR TABLE @ (id, v)"
    )
    for name in ("by_schema", "some_columns"):
        found = t.db.mirror(f"{t.pg.url()}&publication={name}")
        assert sorted("must exist" in one.problem for one in found) == [False, True]
    t.check("id")
    t.write("UPDATE @ SET v = 2; INSERT INTO s.t VALUES (2)")
    assert t.read("SELECT @.*, s_t.id FROM @, s_t ORDER BY 3") == [(1, 2, 1), (1, 2, 2)]
    t.write("DROP PUBLICATION by_schema, some_columns")


def test_equal_rows_without_a_key_stay_apart_through_a_split(t, server):
    rows = "INSERT INTO @ SELECT g % 30, 'v' FROM generate_series(1, 1000) g"
    some = "ctid IN (SELECT ctid FROM @ ORDER BY md5(ctid::text) LIMIT 300)"
    follow(t, "(n int, v text)", f"ALTER TABLE @ REPLICA IDENTITY FULL; {rows}")
    assert server.alder("split", f"{t.name}/0", "--wait").returncode == 0
    for statement in (f"DELETE FROM @ WHERE {some}", rows, f"UPDATE @ SET n = n / 2 WHERE {some}"):
        t.write(statement)
        t.check()
    t.write(f"TRUNCATE @; {rows}; DELETE FROM @ WHERE {some}")
    t.check()
    assert t.copy() == 0
    assert server.alder("verify", t.name).returncode == 0


def test_numbers_are_exact_or_queries_fail(t):
    follow(t, "(id int PRIMARY KEY, p numeric)", "INSERT INTO @ VALUES (1, 0.1), (2, 0.2)")
    t.write("INSERT INTO @ VALUES (3, 'NaN'), (4, 1e60)")
    with pytest.raises(alder.DataError, match=r"can't hold.*CAST\(p AS DOUBLE\)"):
        t.read("SELECT sum(p) FROM @")
    assert t.read("SELECT sum(try(p)) FROM @") == [(Decimal("0.3"),)]
    before = t.db.execute(f"SELECT count(*) FROM {t.name}")
    before.fetchall()
    t.write("DELETE FROM @ WHERE id = 3; UPDATE @ SET p = 0 WHERE id = 4")
    assert t.read("SELECT sum(p) FROM @ WHERE p > 0") == [(Decimal("0.3"),)]
    assert (t.warnings("SELECT p FROM @"), t.copy()) == ("", 0)
    with pytest.raises(alder.DataError, match="can't hold"):
        t.warnings("SELECT p FROM @", as_of=before.positions)
    t.write("INSERT INTO @ VALUES (5, 1 / 3.0)")
    same(t, "SELECT sum(p) FROM @")


def test_decimals_near_powers_of_two_are_summed(t):
    rows = "SELECT g, 2::numeric ^ g - 1, (1 - 2::numeric ^ g) / 100 FROM generate_series(1, 120) g"
    follow(t, "(id int PRIMARY KEY, n numeric(38,0), p numeric(38,2))", f"INSERT INTO @ {rows}")
    same(t, "SELECT sum(n), count(n), count(p) FROM @")


def test_the_columns_of_a_table_win_over_system_columns(t, server):
    follow(
        t,
        '(_id text PRIMARY KEY, _source text, _doc int, _key text, "_Time" text, _offset int)',
        "INSERT INTO @ VALUES ('x', 'web', 3, 'k', 't', 77), ('y', NULL, 4, NULL, NULL, 0)",
    )
    t.check('_id, _source, _doc, _key, "_Time", _offset')
    same(t, "SELECT v._id FROM (SELECT * FROM @) v WHERE _source = 'web'")
    assert t.warnings("SELECT _id FROM @") == ""
    system = r"""SELECT "\system"._source, _partition FROM @ WHERE "\_id" = 'x'"""
    assert t.read(system) == [("log", 0)]
    assert server.alder("verify", t.name, "--table").returncode == 0
    t.db.execute(f"ERASE FROM {t.name} WHERE _id = 'x'").fetchall()
    assert t.read("SELECT _id FROM @") == [("y",)]


def test_text_that_looks_like_a_time_compares_as_text(t):
    rows = "(1, '2026-03-01'), (2, '2026-03-01 00:00'), (3, '2026-03-01T00:00+05:00')"
    follow(t, "(id int PRIMARY KEY, v text, vs text[])", f"INSERT INTO @ VALUES {rows}")
    t.write("UPDATE @ SET vs = ARRAY[v]")
    for query in (
        "SELECT id FROM @ WHERE v = '2026-03-01'",
        "SELECT id FROM @ WHERE v IN ('2026-03-01', 'x') OR '2026-03-01' = ANY (vs)",
        "SELECT id FROM @ WHERE v > '2026-03-01' ORDER BY v",
        "SELECT min(v), max(v), count(*) FROM @ a JOIN @ b USING (v)",
    ):
        assert t.read(query) == t.read(f"POSTGRES {query}") == t.write(query), query
    assert t.read("SELECT hour(v), epoch(v - v) FROM @ WHERE id = 3") == [(19, 0)]


def test_jsonb_keeps_its_digits_and_tests_containment(t):
    data = (
        '{"p": 1.50, "l": [{"q": 2.10}, 3.0], "s": "1.50, \\"2.50\\"", "n": 1.123456789012345678}'
    )
    follow(
        t,
        "(id int PRIMARY KEY, tags jsonb, data jsonb, floats jsonb, mixed jsonb, large text)",
        f"""INSERT INTO @ VALUES (1, '["a", "b"]', '{data}', '[0.00000001]', '1.50', {LARGE}),
        (2, '[]', '{{}}', '[1.50]', '"a"', ''),
        (3, NULL, '{{"n": 2, "p": 1}}', NULL, '["a"]', '')
        """,
    )
    t.check("id")
    t.write("UPDATE @ SET id = id")  # Its event lacks the large value, and takes another route.
    assert "1.123456789012345678" in t.read("SELECT data FROM @ WHERE id = 1")[0][0]
    values = """
        data ->> 'n'; data ->> 's'; data #>> '{l,0,q}'; data ->> 'l'; (data -> 'n')::numeric
        floats ->> 0; floats::text; mixed::text; coalesce(data, '{}') ->> 'p'
        jsonb_build_object('a', data -> 'p')::text; data -> 'n' < '1.123456789012345679'
    """
    native = "data ->> 'n'; data ->> 's'; data -> 'l' -> 0 ->> 'q'; floats ->> 0; data ->> 'z'"
    conditions = """
        tags @> '["a"]'; tags @> '"a"'; tags @> '{}'; '["a"]' <@ tags; tags <@ '["a", "c"]'
        mixed @> '1.5'; mixed <@ '["a", 1.5]'; data <@ '{"n": 2, "p": 1.0, "z": 1}'
        data @> '{"n": 1.123456789012345678}'; data @> '{"n": 1.123456789012345679}'
        data @> '{"l": [{"q": 2.1}]}'; floats <@ '[1.5]'
    """
    for dialect, expressions in ("POSTGRES", values + conditions), ("", native + conditions):
        for expression in filter(str.strip, expressions.replace("\n", ";").split(";")):
            query = f"SELECT {expression} FROM {t.name} ORDER BY id"
            rows = t.db.execute(f"{dialect} {query}", min_lsn=t.pg.lsn()).fetchall()
            assert rows == t.pg.sql(query), (dialect, query)


def test_enums_keep_their_order_and_other_types_are_not_compared(t):
    t.write("CREATE TYPE size AS ENUM ('small', 'large')")
    follow(t, "(id int PRIMARY KEY, s size, all_ size[], a inet, c char(4), u uuid[])")
    t.write("ALTER TYPE size ADD VALUE 'medium' BEFORE 'large'")
    t.write(
        "INSERT INTO @ VALUES (1, 'large', '{large,small}', '10.0.0.1', 'a'),"
        "(2, 'medium', '{}', '9.0.0.1', 'b'), (3, 'small', NULL, NULL, NULL)"
    )
    t.write(f"UPDATE @ SET u = '{{{'ab' * 16}}}' WHERE id = 1")
    for query in (
        "SELECT id FROM @ ORDER BY s",
        "SELECT id FROM @ WHERE NOT s < 'small' AND 'large' > s ORDER BY 1",
        "SELECT id FROM @ WHERE (s, id) < ('large', 0) ORDER BY 1",
        "SELECT one FROM @, unnest(all_) AS u(one) ORDER BY one",
        "SELECT id FROM @ WHERE s > ALL (SELECT s FROM @ WHERE id > 1)",
        f"SELECT id FROM @ WHERE '{'AB' * 16}' = ANY (u)",
        "SELECT id FROM @ WHERE c = 'a   ' OR c IN ('b ') ORDER BY 1",
    ):
        same(t, query)
    assert t.db.execute(
        f"SELECT id FROM {t.name} WHERE c = ? AND s > ?", ["a ", "small"]
    ).fetchall() == [(1,)]
    for query in ("SELECT max(a) FROM @", "SELECT s FROM @ WHERE a = '9.0.0.1/32'"):
        with pytest.raises(alder.Error, match=r"compared as text.*CAST\(a AS VARCHAR\)"):
            t.read(query)
    assert t.warnings("SELECT max(CAST(a AS VARCHAR)) FROM @") == ""
    assert t.warnings("SELECT a FROM @ ORDER BY s") == ""
    with pytest.raises(alder.Error, match="not a value of the enum"):
        t.read("SELECT 1 FROM @ WHERE s > 'huge'")
    for column, value in (("s", "{}"), ("all_", "{{{}}}")):
        with t.paused():
            t.write("ALTER TYPE size ADD VALUE 'tyop'")
            t.write(f"UPDATE @ SET {column} = '{value.format('tyop')}'")
            t.write(f"ALTER TYPE size RENAME VALUE 'tyop' TO '{column}'")
        assert t.read(f"SELECT count(*) FROM @ WHERE {column}::text LIKE '%tyop%'") == [(0,)]


def test_a_time_without_a_zone_is_local_and_has_an_index(t):
    rows = "SELECT g, '2024-01-15'::timestamp + g * interval '1 hour' FROM generate_series(0, 47) g"
    follow(t, "(id int PRIMARY KEY, ts timestamp)", f"INSERT INTO @ {rows}")
    t.db.execute("SET TimeZone = 'America/New_York'")
    query = f"SELECT count(*) FROM {t.name} WHERE ts < ?"
    # A timestamp parameter of this client is always an instant.
    instant = datetime(2024, 1, 15, 17)
    for bound in (instant, instant.replace(tzinfo=UTC), "2024-01-15 12:00"):
        assert t.db.execute(query, [bound]).fetchall() == [(12,)], bound
    plan = t.read("EXPLAIN SELECT 1 FROM @ WHERE ts < TIMESTAMPTZ '2024-01-15 17:00Z'")
    assert 'for indexes: ts < "2024-01-15 12:00:00"' in str(plan)


def test_constant_defaults_and_wider_types_need_no_copy(t):
    follow(t, "(id int PRIMARY KEY, v varchar(3), p numeric(4,2))", "INSERT INTO @ VALUES (1), (2)")
    with t.paused():
        t.write("INSERT INTO @ VALUES (3)")
        t.write(
            "ALTER TABLE @ ADD n int DEFAULT 7, ADD s text DEFAULT 'it''s', ADD b bool DEFAULT true"
        )
        t.write("ALTER TABLE @ ALTER n SET DEFAULT 8; UPDATE @ SET n = NULL WHERE id = 2")
    t.write("ALTER TABLE @ ADD at timestamp DEFAULT now(), ADD f float8 DEFAULT 'Infinity'")
    t.write("ALTER TABLE @ ALTER v TYPE text, ALTER p TYPE numeric(20,2)")
    t.write("INSERT INTO @ VALUES (4, 'longer', 123456.78)")
    t.check()
    same(t, "SELECT n, count(*) FROM @ WHERE s = 'it''s' AND b GROUP BY n ORDER BY n")
    assert t.read("SELECT count(*) FROM @ WHERE search('7')") == [(2,)]
    assert (t.copy(), t.records()) == (0, 5)


def test_queries_see_the_whole_table_while_it_is_copied(t):
    t.write(
        "CREATE TABLE @ (id int PRIMARY KEY, v int);"
        "INSERT INTO @ SELECT g, 1 FROM generate_series(1, 60000) g"
    )
    with t.pg.connect() as writer:
        writer.execute("BEGIN; SELECT pg_current_xact_id()")
        t.db.mirror(t.pg.url())

        def refusal(consistency):
            with pytest.raises(alder.OperationalError) as refused:
                t.db.execute(f"SELECT count(*) FROM {t.name}", timeout_s=1, consistency=consistency)
            return str(refused.value)

        for consistency in (None, "latest"):
            progress = "yet (waiting for open transactions in PostgreSQL)"
            eventually(lambda: progress in refusal(consistency), "the progress")  # noqa: B023
    t.check("count(*)")
    before = t.db.execute(f"SELECT count(*) FROM {t.name}")
    before.fetchall()
    t.write("ALTER TABLE @ ALTER v TYPE numeric(3,1) USING 0.5")
    sums, warnings = set(), set()
    while 30_000 not in sums:
        cursor = t.db.execute(f"SELECT sum(v) FROM {t.name}")
        sums.update(*cursor.fetchall())
        warnings.update(one.partition(",")[0] for one in cursor.trailer.warnings)
    assert (sums, warnings) == ({60_000, 30_000}, {f"{t.name} lacks the newest changes"})
    with pytest.raises(alder.Error, match="was copied again"):
        t.db.execute(f"SELECT count(*) FROM {t.name}", as_of=before.positions).fetchall()


def test_erase_reaches_earlier_copies(t, server):
    follow(t, "(id int PRIMARY KEY, v text)", "INSERT INTO @ VALUES (1, 'hunter2'), (2, 'b')")
    t.write("DELETE FROM @ WHERE id = 2")
    assert server.alder("source", t.name, "copy").returncode == 0
    t.check()
    assert t.copy() == t.records() - 1
    for condition, records in (("id = 1", 2), ("v = 'b'", 1)):
        t.db.execute(f"ERASE FROM {t.name} WHERE {condition}").fetchall()
        assert t.db.describe(t.name).collection.erasures[-1].count == records


def test_an_update_does_not_build_on_a_version_before_a_quarantined_one(t):
    follow(
        t, "(id int PRIMARY KEY, n int, j jsonb)", """INSERT INTO @ VALUES (1, 0, '{"old": 1}')"""
    )
    t.write("UPDATE @ SET j = (SELECT jsonb_object_agg(g, g) FROM generate_series(1, 4500) g)")
    t.write("UPDATE @ SET n = 1")
    assert t.read("SELECT id FROM @") == []
    cursor = t.db.execute(f"SELECT id FROM {t.name}")
    cursor.fetchall()
    assert cursor.trailer.quarantined == {t.name: 2}
    t.write("UPDATE @ SET j = '{}'")
    t.check("id, n")


def test_verify_finds_and_repairs_what_replication_does_not_report(t, server):
    t.write("CREATE TYPE pair AS (a int)")
    follow(
        t,
        "(id int PRIMARY KEY, p pair)",
        "INSERT INTO @ SELECT g, CASE WHEN g BETWEEN 9 AND 11 OR g = 50 THEN ROW(g)::pair END "
        "FROM generate_series(1, 100) g",
    )
    t.write("ALTER TABLE @ ADD n numeric DEFAULT 1.50")
    assert server.alder("verify", t.name, "--table").returncode == 0
    t.write("ALTER TYPE pair ADD ATTRIBUTE b int")
    done = server.alder("verify", t.name, "--table", "--format=json")
    ranges = [
        (*one["first"], *one["last"], one["different"]) for one in json.loads(done.stdout)["ranges"]
    ]
    assert (done.returncode, ranges) == (3, [("9", "11", 3), ("50", "50", 1)])
    assert server.alder("verify", t.name, "--table", "--repair").returncode == 0
    t.check("id, p::text")
