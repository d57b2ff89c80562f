"""Views and saved queries run with their publisher's privileges, and leak no hidden data."""

import itertools
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from listening_server import ListeningServer, listening
from waiting import eventually

import alder
from alder.catalog.index_settings import IndexSetting
from alder.catalog.model import CollectionSettings
from alder.client import Connection
from alder.errors import Reason
from alder.v1 import catalog_pb2, query_pb2
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

PEOPLE = [
    {"n": n, "code": f"hush{n % 4}" if n % 3 else str(n % 4), "team": n % 3, "salary": 7000 + n}
    | {"tags": [n % 2], "jobs": [{"id": "hush" if n % 3 else "1"}]}
    for n in range(130)
]
"""Only the codes of team 0 are numbers, so a cast fails if it is applied to any other row."""
_OURS = "team + n = n"
"""Selects team 0. No index can serve it, and DuckDB evaluates single-column conditions first."""
VIEWS = {
    "v_plain": f"SELECT n, code FROM people WHERE {_OURS}",
    "v_joined": "SELECT n, code FROM people JOIN teams ON md5(team::text) = md5(id::text)",
    "v_grouped": "SELECT n, code FROM people GROUP BY ALL HAVING max(team) = 0",
    "v_except": "SELECT n, code FROM people EXCEPT SELECT n, code FROM people WHERE team > 0",
    "v_nested": "WITH a AS (FROM v_plain) FROM a WHERE n < 50 UNION ALL FROM a WHERE n >= 50",
}
STATEMENTS = [
    "FROM {} WHERE code::int IS NOT NULL",
    "FROM {} WHERE n > 9 AND (code < 'a' OR error(code))",
    "SELECT count(*) FROM {} WHERE code::int IS NULL",
    "SELECT code::int k, sum(code::int) FROM {} GROUP BY k HAVING count(*) > 1",
    "SELECT code FROM {} GROUP BY code HAVING code::int > 1",
    "FROM (SELECT code::int k FROM {} WHERE n % 2 = 0) WHERE k > 1",
    "FROM (SELECT DISTINCT code FROM {}) WHERE code::int > 1",
    "FROM {} JOIN range(3) ON code::int = range",
    "FROM range(9) WHERE EXISTS (FROM {} WHERE code::int = range)",
    "FROM {0} a JOIN {0} b USING (n) WHERE a.code::int > 1 AND b.code::int > 2",
    "FROM {} QUALIFY count(*) OVER (PARTITION BY code) > 0 AND code::int > 1",
    "FROM {} ORDER BY code::int, n LIMIT 3",
    "PIVOT (FROM {} WHERE code::int > 1) ON code USING sum(n)",
    "SELECT * EXCLUDE (x.n) FROM {} x",
    "WITH teams AS (SELECT 1 id), people AS (SELECT 1) SELECT x::text FROM {} x",
]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ListeningServer]:
    root, settings = (
        tmp_path_factory.mktemp("views"),
        StandaloneSettings(leaf=LeafSettings(seal_rows=100)),
    )
    with listening(root, auth=True, postgres=False, http=False, settings=settings) as server:
        yield server


@pytest.fixture(scope="module")
def admin(server: ListeningServer) -> Iterator[Connection]:
    ours = [{"n": one["n"], "code": one["code"]} for one in PEOPLE if not one["team"]]
    with server.connect() as admin:
        for name, rows in {"people": PEOPLE[:110], "teams": [{"id": 0}], "ours": ours}.items():
            admin.create_collection(name, shards=1)
            admin.append(name, rows)
            admin.execute(f"FROM {name}")
        eventually(
            lambda: any(one.segments for one in admin.status().replicas("people").values()),
            "a segment",
        )
        admin.append("people", PEOPLE[110:])
        for name, sql in VIEWS.items():
            admin.execute(f"CREATE VIEW {name} AS {sql}")
        admin.execute("CREATE QUERY v_saved(n) AS SELECT code::int FROM people WHERE n = $n")
        yield admin


def user(server: ListeningServer, name: str, **patterns: str) -> Connection:
    with server.connect() as admin:
        for right, names in patterns.items():
            for pattern in names.split():
                admin.access.grant(name, [right], on=pattern)
        return server.connect(token=admin.access.create_token(name, roles=[name]).secret)


@pytest.fixture(scope="module")
def reader(server: ListeningServer, admin: Connection) -> Iterator[Connection]:
    with user(server, "reader", query="v_* peopl") as reader:
        yield reader


def rows(who: Connection, sql: str, **options: object) -> list[tuple[object, ...]]:
    return sorted(who.execute(sql, **options).fetchall())


def refusal(who: Connection, sql: str, reason: Reason = Reason.FORBIDDEN, **options: object) -> str:
    with pytest.raises(alder.Error) as caught:
        rows(who, sql, **options)
    assert caught.value.reason is reason, caught.value
    told = caught.value.message
    assert all(word in sql.lower() for word in ("hush", "salary", "people") if word in told), told
    return told


def replace_unchecked(who: Connection, view: str, sql: str, *reads: str) -> None:
    """Publishes a second version of a view directly, bypassing the aggregator as any client can."""
    kind, version = catalog_pb2.DEFINITION_KIND_VIEW, {"sql": sql, "reads": reads}
    request = catalog_pb2.DefineRequest(name=view, kind=kind, definition=version, or_replace=True)
    who._open_channel().unary("Catalog.define", request, 60)
    eventually(lambda: rows(who, f"SHOW CREATE VIEW {view}")[0][1] == 2, "the new version")


@pytest.mark.parametrize("sql", STATEMENTS)
def test_results_are_as_if_hidden_rows_did_not_exist(
    admin: Connection, reader: Connection, sql: str
) -> None:
    expected = rows(admin, sql.format("ours"))
    assert expected
    for view, plan_class in itertools.product(VIEWS, (None, "gather")):
        assert rows(reader, sql.format(view), plan_class=plan_class) == expected, (view, plan_class)


@pytest.mark.parametrize(
    "source",
    [
        "v_lists, unnest(jobs) t(j) WHERE j.id::int = 1",
        "v_lists JOIN unnest(jobs) t(j) ON j.id::int = 1",
        "v_lists WHERE EXISTS (FROM unnest(jobs) t(j) WHERE j.id::int = 1)",
        "(SELECT unnest(jobs) j FROM v_lists) WHERE j.id::int = 1",
        "v_elements WHERE j.id::int = 1",
    ],
)
def test_hidden_elements_are_not_tested(admin: Connection, reader: Connection, source: str) -> None:
    slow = "md5(md5((team + n)::text)) = md5(md5(n::text))"
    admin.execute(f"CREATE VIEW IF NOT EXISTS v_lists AS SELECT jobs FROM people WHERE {slow}")
    admin.execute(
        "CREATE VIEW IF NOT EXISTS v_elements AS "
        f"SELECT j FROM people JOIN unnest(jobs) t(j) ON {slow}"
    )
    assert rows(reader, f"SELECT count(*) FROM {source}", plan_class="partials") == [(44,)]


def test_a_plan_without_a_security_barrier_is_not_shared(
    admin: Connection, reader: Connection
) -> None:
    sql = "SELECT count(*) FROM v_grouped WHERE code::int >= 0"
    with pytest.raises(alder.Error, match="hush"):
        rows(admin, sql)
    assert rows(reader, sql) == [(44,)]


@pytest.mark.parametrize(
    "condition",
    [
        "list_has_all(tags, [1, code::int])",
        "_time > 'never'",
        "_time IN (TIMESTAMP '2026-02-30 00:00:00')",
        "true GROUP BY n HAVING 'never'::int > 0",
    ],
)
def test_no_failure_reveals_that_a_hidden_row_exists(
    admin: Connection, reader: Connection, condition: str
) -> None:
    slow = "md5(md5((team + n)::text)) = md5(md5(n::text))"
    admin.execute(
        f"CREATE VIEW IF NOT EXISTS v_wide AS SELECT n, code, tags, _time FROM people WHERE {slow}"
    )
    for code in ("absent", "hush1"):
        assert rows(reader, f"SELECT n FROM v_wide WHERE code = '{code}' AND {condition}") == []


def test_the_subquery_of_a_pivot_has_the_privileges_of_the_user(reader: Connection) -> None:
    pivot = "PIVOT v_plain ON code IN (SELECT {} ORDER BY 1) GROUP BY n".format
    refusal(reader, pivot("code FROM people"), Reason.FORBIDDEN)
    codes = [code for (code,) in rows(reader, "SELECT DISTINCT code FROM v_plain ORDER BY 1")]
    assert [one[0] for one in reader.execute(pivot("code FROM v_plain")).description][1:] == codes
    shadowed = f"WITH people AS (SELECT 'own' code) {pivot('code FROM people')}"
    assert [one[0] for one in reader.execute(shadowed).description] == ["n", "own"]


def test_a_pivot_does_not_confuse_a_cte_with_a_hidden_collection(reader: Connection) -> None:
    pivot = "PIVOT people ON salary"
    twice = f"WITH people AS (SELECT 1 salary) FROM (WITH people AS (FROM people) {pivot}), v_plain"
    assert [one[0] for one in reader.execute(twice).description] == ["1", "n", "code"]
    recursive = f"people AS (SELECT 1 salary UNION SELECT 1 FROM ({pivot}))"
    refusal(reader, f"WITH RECURSIVE {recursive} FROM people, v_plain", Reason.UNSUPPORTED)


@pytest.mark.parametrize(
    "view",
    [
        "SELECT n, team AS t FROM people WHERE len(list_filter([0], lambda x: x = t)) > 0",
        "SELECT n, rank() OVER (ORDER BY team) - 1 AS t FROM people QUALIFY t = 0",
        "SELECT n, rank() OVER (ORDER BY team) - 1 AS t FROM people, teams QUALIFY t = 0",
    ],
)
def test_an_alias_in_a_view_is_not_captured_by_the_outer_query(
    admin: Connection, reader: Connection, view: str
) -> None:
    admin.execute(f"CREATE OR REPLACE VIEW v_alias AS {view}")
    for sql in (
        "SELECT count(n) FROM v_alias",
        "SELECT count(n) FROM (SELECT 0 t), (SELECT n FROM v_alias)",
        "SELECT (SELECT count(n) FROM v_alias) FROM (SELECT 0 t)",
    ):
        assert rows(reader, sql) == [(44,)], sql


def test_a_value_stays_text_beside_a_forged_placeholder(reader: Connection) -> None:
    value, forged = "') OR (1 = 1) OR (NULL = '", r"E'\070731559204610000'"
    assert rows(reader, f"FROM v_plain WHERE code <> {value} AND code = {forged} || ''") == []
    sql = f"SELECT lower({forged}) FROM v_plain WHERE code <> ' || 42 || ' LIMIT 1"
    assert rows(reader, sql) == [("8731559204610000",)]


def test_a_macro_that_aggregates_hides_the_rows(admin: Connection, reader: Connection) -> None:
    admin.execute("CREATE VIEW v_mean AS SELECT geomean(salary) mean FROM people")
    assert rows(reader, "SELECT count(*) FROM v_mean") == [(1,)]


def test_a_misread_value_is_not_shown_and_a_hidden_one_fails_nothing(admin, reader) -> None:
    admin.execute("CREATE TABLE bills")
    bills = [{"own": True, "n": 1, "cost": 5}, {"own": True, "n": 2, "cost": "1,200"}]
    bills += [{"own": False, "n": 1, "cost": "7,000"}, {"own": True, "n": 3, "cost": "30"}]
    admin.execute("FROM bills", min_positions=admin.append("bills", bills))
    admin.execute("CREATE VIEW v_bills AS SELECT n, cost FROM bills WHERE own")
    assert rows(reader, "SELECT sum(cost) FROM v_bills WHERE n = 1 AND cost > 0") == [(5,)]
    by_cost = reader.execute("SELECT n FROM v_bills WHERE n <> 2 ORDER BY cost DESC")
    assert by_cost.fetchall() == [(3,), (1,)]
    with pytest.raises(alder.Error, match="failed on a value") as caught:
        rows(reader, "SELECT sum(cost) FROM v_bills")
    assert ",200" not in caught.value.message
    admin.execute("CREATE VIEW v_chosen AS SELECT n FROM bills WHERE cost = 5")
    assert rows(reader, "FROM v_chosen") == [(1,)]


def test_a_join_column_that_is_excluded_for_its_first_table_is_hidden(admin, reader) -> None:
    select = (
        "SELECT * EXCLUDE (a.code) FROM ours a JOIN (SELECT 0 AS m, code FROM ours) USING (code)"
    )
    admin.execute(f"CREATE VIEW v_joined_code AS {select}")
    admin.execute(f"CREATE QUERY v_saved_code AS {select}")
    for connection, sql, columns in [
        (admin, select, ["n", "m", "code"]),
        (admin, "FROM v_joined_code", ["n", "m"]),
        (reader, "FROM v_joined_code", ["n", "m"]),
        (reader, "EXECUTE v_saved_code", ["n", "m"]),
    ]:
        assert connection.execute(sql).fetch_arrow_table().column_names == columns, sql
    admin.execute("DROP QUERY v_saved_code")


def test_the_expressions_of_a_view_are_not_revealed(admin: Connection, reader: Connection) -> None:
    admin.execute("CREATE VIEW v_masked AS SELECT md5(code || 'hush') mask FROM people")
    refusal(reader, "SELECT upper(alias(mask)) FROM v_masked")


def test_a_described_query_does_not_limit_what_a_view_reads(
    server: ListeningServer, admin: Connection
) -> None:
    admin.execute("CREATE VIEW v_others AS SELECT n FROM people ANTI JOIN teams ON team = id")
    with user(server, "hal", query="ours v_*", define="v_hal") as hal:
        described = "DESCRIBE SELECT 1 FROM ours, (SELECT 1 FROM ours LIMIT 0)"
        hal.execute(f"CREATE VIEW v_hal AS FROM ({described})")
        assert rows(hal, "SELECT count(*) FROM v_hal a, v_hal b, v_others") == [(86,)]


def test_column_positions_refer_to_the_view(reader: Connection) -> None:
    assert rows(reader, "SELECT #2 FROM v_plain WHERE #1 = 6") == [("2",)]


def test_a_star_in_order_by_means_the_columns_of_the_view(reader: Connection) -> None:
    assert rows(reader, "SELECT code FROM v_plain ORDER BY COLUMNS(*) DESC, 1 LIMIT 1") == [("1",)]


def test_leaves_still_aggregate(reader: Connection) -> None:
    sql = "SELECT count(*) FROM v_plain WHERE code::int = 1 AND n < 10"
    assert rows(reader, sql, plan_class="partials") == [(1,)]


@pytest.mark.parametrize(
    "sql",
    [
        "FROM people",
        "FROM main.PEOPLE",
        "WITH people AS (FROM people) FROM people",
        "WITH people AS (SELECT 1) FROM main.people",
        "FROM (WITH people AS (SELECT 1) FROM people) a, people",
        "FROM v_plain LIMIT (SELECT count(*) FROM people)",
        "SUMMARIZE people",
        "DESCRIBE FROM people",
        "FROM people AS OF POSITION 'log/0:0'",
        "FROM v_plain AS OF POSITION 'log/0:0'",
        "FROM v_nested WHERE true AS OF POSITION 'log/0:0'",
        "DIFF (FROM v_plain) BETWEEN POSITION 'log/0:0' AND 'log/0:0'",
        "EXPLAIN FROM v_plain",
        "EXPLAIN ANALYZE FROM v_nested",
        "EXPLAIN EXECUTE v_saved(3)",
        "SHOW CREATE VIEW v_plain",
        "SELECT n FROM v_plain AS __t0",
    ],
)
@pytest.mark.smoke
def test_ways_around_a_view_are_refused_though_cached(
    admin: Connection, reader: Connection, sql: str
) -> None:
    admin.execute(sql)
    refusal(reader, sql)


@pytest.mark.parametrize(
    ("sql", "reason"),
    [
        ("SELECT salar FROM v_plain", Reason.UNKNOWN_COLUMN),
        ("SELECT _doc FROM v_plain", Reason.UNKNOWN_COLUMN),
        ("SELECT #3 FROM v_plain", Reason.WRONG_TYPE),
        ("SELECT score() FROM v_plain WHERE match(code, 'a')", Reason.UNSUPPORTED),
        ("SELECT n.bitstring_agg() FROM v_plain", Reason.FORBIDDEN),
        ("SELECT bitstring_agg(n) OVER () FROM v_plain", Reason.FORBIDDEN),
        ('SELECT OPERATOR("(SELECT count(*) FROM __g0) + 0".+) n FROM v_plain', Reason.FORBIDDEN),
        ("FROM peopl", Reason.UNKNOWN_COLLECTION),
        ("EXECUTE v_saved(1)", Reason.WRONG_TYPE),
        ("WITH __g1 AS (SELECT 1) FROM v_joined", Reason.FORBIDDEN),
        ('WITH "duc\u212adb_tables" AS (SELECT 1) FROM duckdb_tables', Reason.UNSUPPORTED),
        ("SELECT 1 UNION SELECT 2 LIMIT (SELECT count(*) FROM (SHOW TABLES))", Reason.UNSUPPORTED),
    ],
)
@pytest.mark.smoke
def test_errors_reveal_no_hidden_data(reader: Connection, sql: str, reason: Reason) -> None:
    refusal(reader, sql, reason)


def test_a_mistake_of_the_reader_is_explained(reader: Connection) -> None:
    assert "abs(" in refusal(reader, "SELECT abs(n, n) FROM v_plain", Reason.WRONG_TYPE)


def test_a_refusal_does_not_reveal_what_exists(reader: Connection) -> None:
    assert refusal(reader, "FROM PEOPLE") == refusal(reader, "FROM NO").replace("NO", "PEOPLE")


@pytest.mark.parametrize("sql", ["FROM v_plain", "EXECUTE v_saved(3)"])
def test_options_and_trailer(reader: Connection, sql: str) -> None:
    refusal(reader, sql, as_of="log/0:1")
    refusal(reader, sql, policy="COVERAGE >= 0.5")
    cursor = reader.execute(sql)
    assert cursor.fetchall()
    assert not cursor.trailer.collections


def test_lists_show_names_without_sql_text(reader: Connection) -> None:
    assert rows(reader, "SHOW TABLES") == []
    assert ("v_plain", 1, None, False, *[None] * 5) in rows(reader, "SHOW VIEWS")
    assert rows(reader, "SHOW SAVED QUERIES") == [("v_saved", 1, ["n"], None)]
    assert [row[0] for row in rows(reader, "DESCRIBE v_plain")] == ["code", "n"]


def test_names_of_the_reader_do_not_reach_into_a_view(
    admin: Connection, reader: Connection
) -> None:
    admin.execute("CREATE VIEW v_later AS SELECT n FROM people WHERE year(current_date) > 2500 + n")
    late = "DATE '3000-01-01' AS \"current_date\""
    assert rows(reader, f"FROM (SELECT n, {late} FROM v_later)") == []
    assert rows(reader, f"FROM (SELECT {late}), v_later") == []


def test_only_the_newest_version_grants_the_privileges_of_the_publisher(
    admin: Connection, reader: Connection
) -> None:
    admin.execute("CREATE VIEW v_mended AS FROM people")
    assert len(rows(reader, "FROM v_mended@1")) == len(PEOPLE)
    admin.execute("CREATE OR REPLACE VIEW v_mended AS SELECT max(n) FROM people")
    refusal(reader, "FROM v_mended@1")
    assert rows(reader, "FROM v_mended@2") == [(129,)]


def test_the_current_privileges_of_the_publisher_apply(
    server: ListeningServer, admin: Connection, reader: Connection
) -> None:
    with user(server, "ana", query="teams", define="v_ana*") as ana:
        refusal(ana, "CREATE VIEW v_ana AS FROM people")
        ana.execute("CREATE VIEW v_ana AS FROM teams")
        ana.execute("CREATE QUERY v_ana_saved AS FROM teams")
    assert rows(reader, "FROM v_ana") == rows(reader, "EXECUTE v_ana_saved") == [(0,)]
    admin.access.revoke("ana", ["query"], on="teams")
    assert "publisher" in refusal(reader, "FROM v_ana")
    assert "publisher" in refusal(reader, "EXECUTE v_ana_saved")
    admin.execute("DROP QUERY v_ana_saved")


@pytest.mark.parametrize("statement", ["FROM v_eve", "EXECUTE v_eve_saved"])
def test_a_running_query_stops_when_the_publisher_loses_the_privilege(
    server: ListeningServer, admin: Connection, reader: Connection, statement: str
) -> None:
    large = "SELECT md5(range::text) FROM teams, range(1_000_000)"
    with user(server, "eve", query="teams", define="v_eve*") as eve:
        eve.execute(f"CREATE OR REPLACE VIEW v_eve AS {large}")
        eve.execute(f"CREATE OR REPLACE QUERY v_eve_saved AS {large}")
    cursor = reader.execute(statement)
    assert cursor.fetchone()
    admin.access.revoke("eve", ["query"], on="teams")
    with pytest.raises(alder.Error, match="publisher"):
        cursor.fetchall()
    admin.execute("DROP QUERY v_eve_saved")


@pytest.mark.parametrize(
    ("name", "options"),
    [
        (
            "masked",
            {"settings": CollectionSettings(transform_sql="SELECT _doc->'n' AS n FROM _input")},
        ),
        ("keyed", {"key_path": "n"}),
        ("expiring", {"settings": CollectionSettings(retain_us=10**9)}),
    ],
)
def test_replacing_a_transformation_needs_the_privilege_to_read_the_log(
    server: ListeningServer, admin: Connection, name: str, options: dict[str, object]
) -> None:
    admin.create_collection(name, shards=1, **options)
    reveals = "" if name == "masked" else "SELECT _doc->'salary' AS n FROM _input"
    with user(server, f"{name}_owner", query=name, define=name) as owner:
        with pytest.raises(alder.Error, match="operate") as caught:
            owner.rebuild(name, catalog_pb2.REBUILD_STEP_BEGIN, transform_sql=reveals)
        assert caught.value.reason is Reason.FORBIDDEN
        owner.rebuild(name, catalog_pb2.REBUILD_STEP_BEGIN)
        owner.rebuild(name, catalog_pb2.REBUILD_STEP_ABORT)
        admin.access.grant(f"{name}_owner", ["operate"], on=name)
        owner.rebuild(name, catalog_pb2.REBUILD_STEP_BEGIN, transform_sql=reveals)
        owner.rebuild(name, catalog_pb2.REBUILD_STEP_ABORT)


def test_a_rebuild_that_can_bring_rows_back_needs_the_privilege_to_read_the_log(
    server: ListeningServer, admin: Connection
) -> None:
    settings = CollectionSettings(retain_us=8 * 10**9, history_us=10**8)
    admin.create_collection("aged", shards=1, settings=settings, source_urls=["file:///none/*"])
    shorter = [{"retain_us": 10**9}, {"history_us": 9 * 10**7}]
    longer = [{"retain_us": 0}, {"retain_us": 10**10}, {"history_us": 0}, {"history_us": 10**9}]
    removal, earliest = {"remove_sources": ["file1"]}, {"from_earliest": True}
    indexes = {"indexes": [IndexSetting("a", "none")]}
    changes = [*shorter, *longer, removal, earliest, indexes]

    def allowed(name: str, **grants: str) -> list[dict]:
        found = []
        with user(server, name, **grants) as caller:
            for change in changes:
                try:
                    caller.rebuild("aged", catalog_pb2.REBUILD_STEP_BEGIN, **change)
                except alder.Error as error:
                    if error.reason is not Reason.FORBIDDEN:
                        raise
                else:
                    found.append(change)
                    caller.rebuild("aged", catalog_pb2.REBUILD_STEP_ABORT)
        return found

    assert allowed("aged_owner", define="aged") == [*shorter, indexes]
    assert allowed("aged_operator", operate="aged") == [earliest]
    assert allowed("aged_both", define="aged", operate="aged") == changes


def test_an_inner_view_gets_no_privileges_from_an_outer_one(
    server: ListeningServer, admin: Connection
) -> None:
    with user(server, "bo", query="v_*", define="v_inner") as bo:
        bo.execute("CREATE VIEW v_inner AS SELECT 1 n")
        admin.execute("CREATE VIEW v_outer AS FROM v_inner, teams")
        assert rows(bo, "FROM v_outer") == [(1, 0)]
        replace_unchecked(bo, "v_inner", "FROM people")
        refusal(bo, "FROM v_inner")
        refusal(bo, "FROM v_outer")


def test_a_publisher_passes_on_no_more_access_than_a_view_gives_it(
    server: ListeningServer, admin: Connection
) -> None:
    with (
        user(server, "di", query="v_*", define="v_di") as di,
        user(server, "ed", query="v_di") as ed,
    ):
        di.execute("CREATE VIEW v_di AS SELECT count(*) FROM v_nested WHERE code::int >= 0")
        assert rows(ed, "FROM v_di") == [(44,)]
        replace_unchecked(di, "v_di", "FROM v_nested AS OF POSITION 'log/0:0'", "v_nested")
        refusal(ed, "FROM v_di")


def test_acceleration_has_the_privileges_of_the_publisher(
    server: ListeningServer, admin: Connection
) -> None:
    accelerate = "ALTER VIEW v_fay SET (accelerate = true)"
    with user(server, "fay", query="v_plain", define="v_fay") as fay:
        fay.execute("CREATE VIEW v_fay AS SELECT sum(n) FROM v_plain")
        fay.execute(accelerate)
        replace_unchecked(fay, "v_fay", "PIVOT people ON code::int")
        refusal(fay, accelerate)
        fay.execute("DROP VIEW v_fay")


def test_the_catalog_hides_sql_text_from_users_who_may_not_query(
    server: ListeningServer, admin: Connection
) -> None:
    admin.execute("CREATE VIEW v_listed AS SELECT 'hush' word")
    with user(server, "gil", operate="v_listed") as gil:
        status = gil._open_channel().unary("Query.status", query_pb2.StatusRequest(), 60)
    assert [one.versions[0].sql for one in status.catalog.definitions] == [""]
    assert not status.catalog.definitions[0].versions[0].tables


def test_running_queries_are_visible_to_their_user_and_operators(
    server: ListeningServer, admin: Connection, reader: Connection
) -> None:
    endless = "SELECT sum(hash(n + range)) FROM v_plain, range(1000000000000)"
    with user(server, "cy", query="v_plain") as cy, ThreadPoolExecutor(1) as thread:
        ended = thread.submit(refusal, cy, endless, Reason.CANCELLED)
        eventually(lambda: [one.stage for one in admin.queries()] == ["finishing"], "the query")
        [query] = cy.queries()
        assert query.rows_gathered == 0
        assert not reader.queries()
        assert [row[-1] for row in rows(reader, "SHOW QUERIES")] == ["reader"]
        refusal(reader, f"CANCEL '{query.query_id}'", Reason.INVALID_ARGUMENT)
        cy.cancel(query.query_id)
        ended.result()
