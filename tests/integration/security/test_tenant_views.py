"""One view serves all tenants: it sees the reader's name and claims, and nobody else's."""

import json
from contextlib import suppress
from unittest.mock import Mock

import callers
import psycopg
import pyarrow as pa
import pytest
from asked_shard import calls_of
from http_client import Http
from postgres_client import connected
from waiting import eventually

from aggregator.parts import opaque_cuts
from aggregator.planning.planning_threads import PlanningThreads
from alder.catalog.model import CollectionSettings
from alder.client import Error
from alder.client.token import Token
from alder.v1.catalog_pb2 import REBUILD_STEP_BEGIN
from alder_server.gateways.postgres import startup
from leaf.calls import fragment

ODD = "o'x\\\" OR true --"
ORDERS = [
    {"n": n, "owner": owner, "tenant": tenant, "org": n, "current_user": owner}
    for n, (owner, tenant) in enumerate([("ana", "a"), ("ben", "b"), (ODD, ODD), (None, None)], 1)
]
"""If the field `current_user` were taken for the reader, everyone would see all rows."""
CONDITIONS = {
    "v_user": "owner = current_user",
    "v_method": "owner = CURRENT_USER.lower() OR owner = current_user()",
    "v_claim": "tenant = current_claim('tenant')",
    "v_number": "org = current_claim('org.id')",
    "v_list": "tenant = ANY(current_claim_list('groups'))",
    "v_in": "org IN current_claim_list('org.id')",
    "v_mapped": "tenant IN (SELECT tenant FROM orders WHERE owner = current_user)",
}


def jwt(user, **claims):
    return callers.jwt_of(user, roles=["tenants"], **claims)


TOKENS = [
    jwt(one["owner"], tenant=one["tenant"], org={"id": one["n"]}, groups=[one["tenant"], "z"])
    for one in ORDERS[:3]
]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with callers.one_process(tmp_path_factory.mktemp("tenants"), seal_rows=100) as site:
        with site.connect(callers.jwt_of("admin", tenant="b", groups=["a", "b"])) as admin:
            admin.access.grant("tenants", "query", on="v_*")
            admin.create_collection("orders", shards=1)
            others = [{"n": 0, "owner": f"u{n}", "tenant": f"t{n}", "org": -n} for n in range(300)]
            admin.execute("FROM orders", min_positions=admin.append("orders", ORDERS + others))
            replicas = lambda: admin.status().replicas("orders").values()  # noqa: E731
            eventually(lambda: any(one.segments for one in replicas()), "a segment")
            for name, condition in CONDITIONS.items():
                admin.execute(f"CREATE VIEW {name} AS SELECT n FROM orders WHERE {condition}")
            admin.execute(
                "CREATE QUERY v_saved(current_user) AS SELECT n FROM orders "
                "WHERE owner = current_user AND owner <> $current_user"
            )
            admin.execute(
                "CREATE VIEW v_recent AS SELECT n, org FROM orders "
                "WHERE tenant = current_claim('tenant') AND _time > now() - INTERVAL 1 DAY"
            )
            admin.execute(
                "CREATE QUERY v_page(least, size := 20) AS SELECT org FROM orders "
                "WHERE n >= $least AND owner = current_user AND _time > now() - INTERVAL 1 DAY "
                "ORDER BY n LIMIT $size"
            )
        yield site


def rows(site, token, sql, *parameters):
    with site.connect(token) as reader:
        return reader.execute(sql, *parameters).fetchall()


@pytest.mark.parametrize("view", CONDITIONS)
def test_each_reader_gets_own_rows_from_warm_caches(site, view):
    for sql in f"FROM {view} WHERE n >= 0", f"SELECT sum(n) FROM {view}":
        found = [rows(site, token, sql) for token in TOKENS * 2]
        assert found == [[(1,)], [(2,)], [(3,)]] * 2
    assert rows(site, jwt("eve"), f"FROM {view}") == []


def test_a_tenant_reads_new_fields_after_another_has_used_up_the_columns(site):
    many = [{"tenant": "b", "p": {f"k{n}_{k}": 1 for k in range(2100)}} for n in (1, 2)]
    late = [{"tenant": one, "coupon": one, "p": {"late": 7}} for one in "ab"]
    own = "FROM crowded WHERE tenant = current_claim('tenant')"
    with site.connect(callers.jwt_of("admin")) as admin:
        admin.create_collection("crowded", shards=1)
        admin.execute("FROM crowded", min_positions=admin.append("crowded", many)).fetchall()
        admin.execute(f"CREATE VIEW v_star AS SELECT * {own}")
        admin.execute(f"CREATE VIEW v_listed AS SELECT tenant, p {own}")
        admin.execute("SELECT 1 FROM crowded", min_positions=admin.append("crowded", late))
    assert rows(site, TOKENS[0], "SELECT coupon::TEXT, p.late + 1 FROM v_star") == [("a", 8)]
    assert rows(site, TOKENS[0], "SELECT count(*) FROM v_star WHERE coupon = 'b'") == [(0,)]
    assert rows(site, TOKENS[0], "SELECT p.late + 1 FROM v_listed") == [(8,)]
    for hidden in ("coupon FROM v_listed", "_doc FROM v_star", "_doc.coupon FROM v_listed"):
        with pytest.raises(Error, match="no column"):
            rows(site, TOKENS[0], f"SELECT {hidden}")


def test_a_pivot_in_a_view_takes_its_values_from_the_rows_of_the_reader(site):
    own = "FROM orders WHERE owner = current_user"
    with site.connect(callers.jwt_of("admin")) as admin:
        pivot = f"PIVOT (SELECT org, tenant {own}) ON tenant IN (SELECT tenant {own} ORDER BY n)"
        admin.execute(f"CREATE VIEW v_chosen AS SELECT * FROM ({pivot})")
    for token, name in zip(TOKENS, "ab", strict=False):
        with site.connect(token) as reader:
            assert [one[0] for one in reader.execute("FROM v_chosen").description] == ["org", name]


def tenant(number):
    claims = {"tenant": f"t{number}", "org": {"id": -number}, "groups": [f"t{number}", "z"]}
    return jwt(f"u{number}", **claims)


@pytest.fixture
def planning_jobs(monkeypatch):
    """Statements are parsed, expanded, bound and planned only in these."""
    return calls_of(monkeypatch, PlanningThreads, "run")


@pytest.mark.parametrize("view", sorted(CONDITIONS.keys() - {"v_method"}))
def test_tenants_share_a_plan_but_no_rows_and_no_partials(site, view, planning_jobs):
    def read(token, number):
        page = f"FROM {view} WHERE n > {-number} ORDER BY n LIMIT {number} OFFSET 0"
        return rows(site, token, page), rows(site, token, f"SELECT count(*), sum(n) FROM {view}")

    read(tenant(1), 1)
    planning_jobs.clear()
    for number in range(2, 6):
        assert read(tenant(number), number) == ([(0,)], [(1, 0)])
        assert read(tenant(1000 + number), number) == ([], [(0, None)])
    assert [read(token, 7) for token in TOKENS] == [([(n,)], [(1, n)]) for n in (1, 2, 3)]
    assert planning_jobs == []


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT org FROM v_recent WHERE n = {n} ORDER BY org DESC LIMIT {limit} OFFSET 0",
        "EXECUTE v_page({n}, {limit})",
        "EXECUTE v_page(size := {limit}, least := {n})",
        "EXECUTE v_page({n})",
    ],
)
def test_new_values_times_and_pages_are_not_planned(site, sql, planning_jobs):
    rows(site, tenant(1), sql.format(n=0, limit=1))
    planning_jobs.clear()
    for number in range(2, 6):
        assert rows(site, tenant(number), sql.format(n=0, limit=number)) == [(-number,)]
        assert rows(site, tenant(number), sql.format(n=number, limit=number)) == []
    assert planning_jobs == []


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT current_claim('tenant')",
        "SELECT current_claim('tenant') FROM orders WHERE tenant = current_claim('tenant')",
        "SELECT tenant FROM orders WHERE upper(tenant) = upper(current_claim('tenant'))",
        "SELECT max(tenant) FILTER (tenant = current_claim('tenant')) FROM orders",
        "SELECT (SELECT tenant FROM orders WHERE owner = current_user())",
        "SELECT tenant FROM (SELECT tenant, owner FROM orders) WHERE owner = current_user",
        "SELECT tenant FROM orders WHERE match(tenant, current_claim('tenant'))",
        "SELECT tenant FROM orders WHERE tenant IN ('nobody', current_claim('tenant'))",
        "SELECT current_claim_list('groups')[1]",
    ],
)
def test_a_plan_that_contains_a_readers_value_is_not_shared(site, sql):
    tokens = [
        callers.jwt_of(f"u{n}", roles=["admin"], tenant=f"t{n}", groups=[f"t{n}"]) for n in (1, 2)
    ]
    assert [rows(site, token, sql) for token in tokens * 2] == [[("t1",)], [("t2",)]] * 2


def test_explain_shows_only_the_readers_own_values(site):
    for own, other in [("t11", "t22"), ("t22", "t11")] * 2:
        token = callers.jwt_of("admin", tenant=own)
        for command in "EXPLAIN", "EXPLAIN ANALYZE":
            text = str(rows(site, token, f"{command} FROM v_claim WHERE n = 0 LIMIT 3"))
            assert (own in text, other in text) == (True, False)


def test_subscribers_share_a_plan_but_no_results(site):
    with site.connect(TOKENS[0]) as ana, site.connect(TOKENS[1]) as ben:
        for sql in "FROM v_claim", "SELECT sum(n) FROM v_claim":
            with ana.subscribe(sql) as hers, ben.subscribe(sql) as his:
                assert (next(hers).added, next(his).added) == ([(1,)], [(2,)])


@pytest.mark.parametrize("claim", [None, [], {"a": "a"}, [["a"]], "a\0", "", "A"])
def test_a_claim_without_a_matching_value_shows_no_rows(site, claim):
    token = jwt("ana", tenant=claim, groups=claim, org={"id": claim})
    sql = " UNION ".join(f"FROM {view}" for view in ("v_claim", "v_list", "v_number", "v_in"))
    assert rows(site, token, sql) == []


UUID = "0a1b2c3d-0a1b-0a1b-0a1b-0a1b2c3d4e5f"
SPELLINGS = {
    "number": [42, 7, 1.5],
    "mixed": [42, "042", "42.0", "word", True, "t"],
    "text": ["42", "042", "2026-01-01", "2026-01-01 00:00", UUID, UUID.upper()],
    "declared": [UUID],
}
CLAIMS = [
    *["42", "042", "42.0", "+42", " 42", "4.2e1", "0x2a", "4_2", "1.5", "1.50", "word", "true"],
    *["t", "TRUE", "yes", "2026-01-01", "2026-01-01 00:00", UUID, UUID.upper()],
    UUID.replace("-", ""),
]


@pytest.fixture(scope="module")
def spellings(site):
    documents = [
        {"field": field, "place": place, field: value}
        for field, values in SPELLINGS.items()
        for place, value in enumerate(values)
    ]
    with site.connect(callers.jwt_of("admin")) as admin:
        admin.execute("CREATE TABLE spellings (declared uuid)")
        admin.execute("FROM spellings", min_positions=admin.append("spellings", documents))


@pytest.mark.parametrize(
    "condition",
    [
        "{} = current_claim('id')",
        "current_claim('id') IS NOT DISTINCT FROM {}",
        "NOT {} <> (SELECT current_claim('id'))",
        "{} IN ('nobody', current_claim('id'))",
        "{} = ANY(current_claim_list('ids'))",
        "CASE {} WHEN current_claim('id') THEN true END",
    ],
)
def test_two_different_claims_are_never_one_tenant(site, spellings, condition):
    tests = " OR ".join(f"({condition.format(field)})" for field in SPELLINGS)
    for claim in CLAIMS:
        token = callers.jwt_of("admin", id=claim, ids=["nobody", claim])
        expected = {
            (field, place)
            for field, values in SPELLINGS.items()
            for place, value in enumerate(values)
            if claim == (value if isinstance(value, str) else json.dumps(value))
        }
        found = rows(site, token, f"SELECT field, place FROM spellings WHERE {tests}")
        assert set(found) == expected, claim


def test_a_cast_or_a_subquery_does_not_make_two_claims_one_tenant(site, spellings):
    usual, padded = (callers.jwt_of("admin", id=claim) for claim in ("42", "042"))
    for condition in (
        "number = current_claim('id')::INT",
        "place = 0 AND field = 'number' AND current_claim('id') IN (SELECT 42)",
    ):
        sql = f"SELECT number FROM spellings WHERE {condition}"
        assert (rows(site, usual, sql), rows(site, padded, sql)) == ([(42,)], [])
    joined = "SELECT number FROM spellings JOIN (SELECT current_claim('id') AS id) ON number = id"
    assert rows(site, usual, joined) == [(42,)]
    with pytest.raises(Error, match="compare it directly"):
        rows(site, padded, joined)
    assert rows(site, padded, "SELECT current_claim('id')") == [("042",)]
    assert rows(site, jwt("eve", org={"id": "01"}), "FROM v_number UNION FROM v_in") == []


@pytest.fixture(scope="module")
def pages(site):
    with site.connect(callers.jwt_of("admin")) as admin:
        admin.execute("CREATE TABLE paged (id bigint PRIMARY KEY, tenant text)")
        own = "FROM paged WHERE tenant = current_claim('tenant')"
        admin.execute(f"CREATE VIEW v_paged AS SELECT id, now() AS moment {own}")
        admin.execute(f"CREATE VIEW v_other AS SELECT id {own}")
        admin.execute(
            f"CREATE QUERY v_ids(n) AS SELECT id {own} ORDER BY id DESC LIMIT 2 OFFSET $n"
        )
        yield admin


@pytest.mark.parametrize(
    "page", ["SELECT id FROM v_paged ORDER BY id DESC LIMIT 2 OFFSET {}", "EXECUTE v_ids({})"]
)
def test_a_tenant_pages_through_one_cut(site, pages, page):
    pages.execute("TRUNCATE paged")
    pages.execute("INSERT INTO paged VALUES (1, 'a'), (2, 'a'), (3, 'a'), (4, 'a'), (7, 'b')")
    with site.connect(TOKENS[0]) as ana:
        first = ana.execute(page.format(0))
        assert first.fetchall() == [(4,), (3,)]
        pages.execute("INSERT INTO paged VALUES (5, 'a'), (6, 'a')")
        pages.execute("DELETE FROM paged WHERE id = 1")
        token = first.positions
        assert "paged" not in str(token) + token.to_json()
        for as_of in token, str(token), Token.from_json(token.to_json()):
            second = ana.execute(page.format(2), as_of=as_of)
            assert second.fetchall() == [(2,), (1,)]
        assert ana.execute(page.format(0), as_of=second.positions).fetchall() == [(4,), (3,)]
        newest = ana.execute(page.format(0), min_positions=[token, second.positions])
        assert newest.fetchall() == [(6,), (5,)]
    body = {"sql": page.format(2), "as_of": str(token)}
    assert Http(site.http_port, TOKENS[0]).rows(**body) == [(2,), (1,)]


def test_an_opaque_cut_serves_only_its_user_views_claims_and_time(site, pages, monkeypatch):
    pages.execute("INSERT INTO paged VALUES (1, 'a')")
    with site.connect(TOKENS[0]) as ana:
        first = ana.execute("SELECT max(moment) FROM v_paged")
        moment, token = first.fetchall(), first.positions
        assert ana.execute("SELECT max(moment) FROM v_paged", as_of=token).fetchall() == moment
    for user, sql, as_of, problem in [
        (TOKENS[1], "FROM v_paged", token, "not from one of your"),
        (jwt("ana", tenant="b"), "FROM v_paged", token, "other views or claims"),
        (TOKENS[0], "FROM v_other", token, "other views or claims"),
        (TOKENS[0], "EXECUTE v_ids(0)", token, "other views or claims"),
        (TOKENS[0], "FROM v_paged", token | Token.from_text("paged=log/0:1"), "can't combine"),
        (TOKENS[0], "FROM v_paged", "paged=log/0:1", "not opaque"),
        (TOKENS[0], "FROM v_paged", str(token)[:-8], "not from one of your"),
    ]:
        with site.connect(user) as reader, pytest.raises(Error, match=problem):
            reader.execute(sql, as_of=as_of)
    monkeypatch.setattr(opaque_cuts, "LENT_CUT_HOURS", 0)
    with site.connect(TOKENS[0]) as ana, pytest.raises(Error, match="valid as as_of for"):
        ana.execute("FROM v_paged", as_of=token)


def test_a_view_over_an_empty_collection_is_bound_later_despite_authentication(site):
    with site.connect(callers.jwt_of("admin")) as admin:
        admin.create_collection("later", shards=1)
        admin.execute("CREATE VIEW of_later AS SELECT a FROM later")
        for document in {"A": 1}, {"A": 2, "a": 9}:
            cursor = admin.execute("FROM of_later", min_positions=admin.append("later", [document]))
        assert sorted(cursor) == [(1,), (2,)]


def test_a_dotted_name_does_not_override_a_nested_claim(site):
    assert rows(site, jwt("ana", **{"org.id": 1}), "FROM v_number") == [(1,)]
    assert rows(site, jwt("ana", org={"id": 1}, **{"org.id": 2}), "FROM v_number") == []


def test_a_missing_claim_fails_negated_conditions_too(site):
    for condition in [
        "tenant <> current_claim('x')",
        "org <> current_claim('x')",
        "tenant NOT IN current_claim_list('x')",
        "tenant <> ALL(current_claim_list('x'))",
        "tenant = ALL(current_claim_list('x'))",
        "NOT tenant = ANY(current_claim_list('x'))",
    ]:
        assert rows(site, callers.jwt_of("admin"), f"FROM orders WHERE {condition}") == []


def test_claims_belong_to_the_token_and_access_tokens_have_none(site):
    with site.connect() as node:
        access_token = node.access.create_token("ana", ["tenants"]).secret
    sql = "SELECT current_user, current_claim('tenant')"
    tokens = jwt("ana", tenant="a"), jwt("ana", tenant=True), jwt("ben"), access_token, site.secret
    assert [rows(site, one, sql)[0] for one in tokens] == [
        ("ana", "a"), ("ana", "true"), ("ben", None), ("ana", None), (None, None),
    ]  # fmt: skip


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT (FROM v_user) FROM (SELECT 'ben' AS current_user)",
        "SELECT n FROM (SELECT 'ben' AS current_user), LATERAL (FROM v_user)",
        "SELECT n FROM (SELECT 'ben' AS current_user, n FROM v_user)",
        "WITH current_user AS (SELECT 'ben') FROM v_user",
        "EXECUTE v_saved(current_user := 'x')",
        "PIVOT (FROM v_user) ON n USING sum(n)",
        "PIVOT (SELECT 'k' k, 1 + (current_user = 'ben')::int n) ON k USING sum(n)",
    ],
)
def test_no_statement_changes_who_the_reader_is(site, sql):
    assert [rows(site, token, sql) for token in TOKENS[:2]] == [[(1,)], [(2,)]]


def test_gateways_and_prepared_statements_use_the_login(site, monkeypatch):
    monkeypatch.setattr(startup, "_is_encrypted", lambda _: True)  # A JWT login needs TLS.
    sql = "SELECT n, current_user(), current_user FROM v_claim JOIN v_user USING (n) WHERE n > %s"
    for n, user, token in zip((1, 2), ("ana", "ben"), TOKENS, strict=False):
        assert Http(site.http_port, token).rows("FROM v_claim") == [(n,)]
        with connected(site.pg_port, user="jwt", password=token) as session:
            for forging in "ROLE admin", "SESSION AUTHORIZATION admin", "current_user = 'admin'":
                with suppress(psycopg.Error):
                    session.execute(f"SET {forging}")
            assert session.execute(sql, [0], prepare=True).fetchall() == [(n, user, user)]
            own = session.execute("SELECT current_user, current_claim('tenant')")
            assert own.fetchall() == [(user, user[0])]


@pytest.mark.parametrize("view", ["v_user", "v_claim", "v_number", "v_list", "v_in"])
def test_conditions_keep_their_indexes(site, view, monkeypatch):
    run = Mock(wraps=fragment.run_fragment)
    monkeypatch.setattr(fragment, "run_fragment", run)
    monkeypatch.setattr(fragment.Lookups, "run", lambda *_: None)  # It would need no fragment.
    assert rows(site, TOKENS[0], f"FROM {view}") == [(1,)]
    [term] = run.call_args.args[1].terms
    assert term.values_json in (['"ana"'], ['"a"'], ["1"], ['"a"', '"z"'])


def test_names_and_types_of_columns_are_the_same_for_all_readers(site):
    items = "current_user, upper(current_claim('tenant')), current_claim_list('groups')"
    rows(site, callers.jwt_of("admin"), f"CREATE VIEW v_me AS SELECT {items} ORDER BY current_user")
    for token in TOKENS[0], jwt("eve"), jwt("eve", groups=[]):
        with site.connect(token) as reader:
            columns = [one[:2] for one in reader.execute("FROM v_me").description]
        assert columns == [
            ("current_user", pa.string()),
            ("upper(current_claim('tenant'))", pa.string()),
            ("current_claim_list('groups')", pa.list_(pa.string())),
        ]


def test_a_field_named_current_user_can_still_be_read(site):
    with site.connect(callers.jwt_of("admin")) as admin:
        where = "FROM orders o WHERE n = 1"
        both = admin.execute(f"SELECT current_user, current_user() {where}")
        assert both.fetchall() == [("ana", "admin")]
        items = "\"current_user\" a, o.current_user b, 'current_user' AS current_user"
        admin.execute(f"CREATE VIEW field AS SELECT {items} {where}")
        assert admin.execute("FROM field").fetchall() == [("ana", "ana", "current_user")]


def test_a_method_call_on_current_user_reads_the_user_unless_a_field_has_that_name(site):
    sql = "SELECT current_user.upper(), current_user.concat(current_user())[2:]"
    for user in ("ben", "admin"):
        with site.connect(callers.jwt_of(user)) as connection:
            assert connection.execute(sql).fetchall() == [(user.upper(), user[1:] + user)]
    with site.connect(callers.jwt_of("admin")) as admin:
        assert admin.execute(f"{sql} FROM orders WHERE n = 1").fetchall() == [("ANA", "naadmin")]


def test_only_the_view_below_the_readers_condition_can_be_accelerated(site):
    with site.connect(callers.jwt_of("admin")) as admin:
        admin.execute("CREATE VIEW sums AS SELECT owner, sum(n) n FROM orders GROUP BY owner")
        admin.execute("ALTER VIEW sums SET (accelerate = true)")
        admin.execute("CREATE VIEW v_sum AS SELECT n FROM sums WHERE owner = current_user")
        with pytest.raises(Error, match="depends on its reader"):
            admin.execute("ALTER VIEW v_sum SET (accelerate = true)")
    assert [rows(site, token, "FROM v_sum") for token in TOKENS] == [[(1,)], [(2,)], [(3,)]]


@pytest.mark.parametrize("call", ["current_claim($x)", "current_claim(owner)", "current_user(1)"])
def test_the_reader_cannot_choose_the_claim(site, call):
    with pytest.raises(Error, match=r"string literal|no arguments"):
        rows(site, "", f"CREATE QUERY wrong(x) AS FROM orders WHERE tenant = {call}")


@pytest.mark.parametrize(
    "call", ["current_user", "current_user()", "current_claim('a')", "current_claim_list('a')"]
)
def test_transformations_have_no_reader(site, call):
    with site.connect() as admin, pytest.raises(Error, match=call.partition("(")[0]):
        admin.create_collection(
            "stamped",
            settings=CollectionSettings(transform_sql=f"SELECT {call} AS who FROM _input"),
        )


def test_a_transformation_may_name_a_column_current_user(site):
    sql = "SELECT _doc ->> 'current_user' AS current_user FROM _input"
    with site.connect() as admin:
        admin.create_collection("named", shards=1, settings=CollectionSettings(transform_sql=sql))
        with pytest.raises(Error, match="current_user is not available"):
            admin.rebuild(
                "named",
                REBUILD_STEP_BEGIN,
                transform_sql="SELECT current_user::text AS a FROM _input",
            )


def test_diff_uses_the_readers_values(site):
    with site.connect() as admin:
        admin.create_collection("notes", shards=1, log_partitions=1)
        admin.execute("FROM notes", min_positions=admin.append("notes", [{"by": "ana"}]))
    select = "SELECT n.by FROM notes n WHERE n.by = current_user"
    sql = f"DIFF ({select}) BETWEEN POSITION 'log/0:0' AND 'log/0:1'"
    tokens = [callers.jwt_of(user, roles=["admin"]) for user in ("ana", "ben")]
    assert [len(rows(site, token, sql)) for token in tokens] == [1, 0]
