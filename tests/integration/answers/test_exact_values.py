"""Wide integers stay apart in constructs that are not generated, and names keep their table."""

from unittest.mock import AsyncMock, patch

import pytest
from awkward import ID
from listening_server import listening
from postgres_client import connected

from alder.client import Error

pytestmark = pytest.mark.quick
ROUNDED, LONG = int(float(ID)), 10**44
DOCUMENTS = [
    {"id": 1, "n": ID, "s": str(ID), "f": float(ID), "m": ID, "l": [ID], "g": LONG, "k": 1},
    {"id": 2, "n": ID + 1, "s": str(ID + 1), "f": 1.5, "m": ID + 1, "l": [1.5], "g": LONG + 1},
    {"id": 3, "n": ROUNDED, "m": 1.5, "k": 2.5, "g": 5},
]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("exact"), http=False) as one:
        yield one


@pytest.fixture(scope="module")
def admin(server):
    with server.connect() as connection:
        connection.execute("CREATE TABLE t")
        connection.execute("FROM t", min_positions=connection.append("t", DOCUMENTS))
        yield connection


@pytest.mark.parametrize(
    ("condition", "ids"),
    [
        ("(n, 1) IN (SELECT s, 1 FROM t WHERE id = 1)", [1]),
        ("n = (SELECT s FROM t WHERE id = 1)", [1]),
        ("n > ALL (SELECT s FROM t WHERE id = 1)", [2]),
        ("m = (SELECT max(m) FROM t)", [2]),
        ("m = (SELECT quantile_disc(m, 0.5) FROM t)", [1]),
        ("id = (SELECT arg_max(id, m) FROM t)", [2]),
        ("least(m, n + 1) = n", [1, 2]),
        ("{a: n} = {a: f} OR [n] = [f] OR n IS NOT DISTINCT FROM f OR n + 0 = f", []),
        (f"n BETWEEN {ID} AND 2e18", [1, 2]),
        (f"n = {ID}e0", [3]),
        (f"n = ANY([{ID}, 1e0])", [1]),
        (f"n IN (FROM (VALUES ({ID}), (1e0)))", [1]),
        (f"n::HUGEINT = {ID}::UHUGEINT", [1]),
        ("id + 16777216 = 16777216::FLOAT", []),
        (f"list_has_any(l, [{ID + 1}])", []),
        (f"g = {LONG} OR g = '{LONG + 2}'", [1]),
        ("id = '02'", [2]),
        ("id = 003", [3]),
        (f"search('g:{LONG + 1}')", [2]),
        (f"greatest(s, 0) = {ID}", [1]),
        (f"map([{ID}], [1])[s] = 1 OR map_contains(map([{ID + 1}], [1]), f)", [1]),
        (f"search('m:{ID}')", [1]),
    ],
)
def test_conditions(admin, condition, ids):
    assert sorted(admin.execute(f"SELECT id FROM t WHERE {condition}")) == [(n,) for n in ids]


@pytest.mark.parametrize("member", ["items[1].n", "items[1].ns[1]", "ns[1]"])
def test_a_member_with_integers_beyond_64_bits_is_compared_as_a_number(admin, member):
    pairs = [(2**64, "3"), (2**64 + 1, str(2**64)), (7, "word"), (2**64, str(2**64 + 1))]
    documents = [{"s": s, "ns": [n], "items": [{"n": n, "ns": [n]}]} for n, s in pairs]
    admin.execute("CREATE TABLE IF NOT EXISTS lists")
    sql = f"SELECT DISTINCT s, s < {member} FROM lists"
    found = admin.execute(sql, min_positions=admin.append("lists", documents)).fetchall()
    assert dict(found) == {"3": True, str(2**64): True, "word": None, str(2**64 + 1): False}


def test_long_integers_in_a_list_stay_numbers_once_strings_join_them(admin):
    admin.execute("CREATE TABLE late_lists")
    sql = "SELECT s < ns[1] FROM late_lists ORDER BY s"
    for document, expected in [
        ({"s": "3", "ns": [2**64]}, [(True,)]),
        ({"s": "a", "ns": ["b"]}, [(True,), (True,)]),
    ]:
        positions = admin.append("late_lists", [document])
        assert admin.execute(sql, min_positions=positions).fetchall() == expected


def test_an_object_has_no_length_only_beside_lists(admin):
    members = [{"a": {"k": 1}, "b": {"k": 1}}, {"a": "word", "b": [1, 2]}]
    admin.execute("CREATE TABLE lengths")
    positions = admin.append("lengths", [one | {"items": [one]} for one in members])
    for parent in ("", "items[1]."):
        sql = f"SELECT length({parent}a) AS n, length({parent}b) FROM lengths ORDER BY n"
        assert admin.execute(sql, min_positions=positions).fetchall() == [(4, 2), (7, None)]


def test_an_asof_join(admin):
    sql = "SELECT a.id, b.id FROM t a ASOF JOIN t b ON a.n >= b.s ORDER BY 1"
    assert admin.execute(sql).fetchall() == [(1, 1), (2, 2)]


def test_a_set_operation_refuses_to_round_a_computed_integer(admin):
    with pytest.raises(Error, match=r"would round the integer \d+ to a DOUBLE"):
        admin.execute("SELECT n + 0 FROM t UNION SELECT f FROM t").fetchall()
    assert len(admin.execute("SELECT id + 0 FROM t UNION SELECT f FROM t").fetchall()) == 6


def test_only_a_field_with_wide_integers_stops_being_a_double(admin):
    types = {name: sql_type for name, sql_type, _ in admin.execute("DESCRIBE t")}
    assert (types["k"], types["m"], types["l"]) == ("DOUBLE", "VARIANT", "JSON")
    assert repr(admin.execute("SELECT k, m FROM t WHERE id = 1").fetchall()) == f"[(1.0, {ID})]"


@pytest.mark.parametrize("condition", ["a.n = b.n", "a.s = b.s", "a.f = b.f", "a.id = b.f"])
def test_a_join_that_a_double_decides_has_no_wider_keys(admin, condition):
    def plan(on):
        return str(admin.execute(f"EXPLAIN SELECT count(*) FROM t a JOIN t b ON {on}").fetchall())

    assert "BIGNUM" not in plan(condition)
    assert "BIGNUM" in plan("a.n = b.f")


def test_mixed_values_without_wide_integers_are_ordered_as_doubles(admin):
    def ordered():
        sql = "SELECT code::VARCHAR FROM codes ORDER BY code"
        has_keys = "BIGNUM" in str(admin.execute(f"EXPLAIN {sql}").fetchall())
        return [code for (code,) in admin.execute(sql)], has_keys

    admin.execute("CREATE TABLE codes")
    token = admin.append("codes", [{"code": one} for one in ("500", 404, "n/a")])
    admin.execute("FROM codes", min_positions=token)
    assert ordered() == (["404", "500", "n/a"], False)
    token = admin.append("codes", [{"code": f"{ID + 1}"}, {"code": f"{ID}"}])
    admin.execute("SELECT count(*) FROM codes", min_positions=token)
    assert admin.execute("SELECT max(code) FROM codes").fetchall() == [(str(ID + 1),)]
    assert ordered() == (["404", "500", f"{ID}", f"{ID + 1}", "n/a"], True)


def test_arithmetic_is_exact_or_refused(admin):
    admin.execute("CREATE TABLE factors")
    rows = [{"n": 3_000_000_001, "s": str(2**53 + 1)}, {"n": 0.5, "s": "7"}]
    cursor = admin.execute(
        "SELECT n * n, s % 2, abs(s) FROM factors ORDER BY n",
        min_positions=admin.append("factors", rows),
    )
    assert cursor.fetchall() == [(0.25, 1, 7), (3_000_000_001**2, 1, 2**53 + 1)]
    assert admin.execute("SELECT sum(s) FROM factors").fetchall() == [(2**53 + 8,)]
    for sql in ("floor(s)", "avg(DISTINCT s)", "trim(s) % 2"):
        with pytest.raises(Error, match="would round its integers"):
            admin.execute(f"SELECT {sql} FROM factors")
    assert admin.execute("SELECT m % 2 FROM t ORDER BY id").fetchall() == [(1,), (0,), (1.5,)]


def test_declared_columns_exist_before_their_first_value(server, admin):
    admin.execute("CREATE TABLE d (a int, b bytea, p numeric(9, 2), name text)")
    declared = [("a", "BIGINT"), ("b", "BLOB"), ("p", "DECIMAL(9,2)"), ("name", "VARCHAR")]
    listed = "SELECT column_name FROM information_schema.columns WHERE table_name = 'd'"
    for write in "SELECT undeclared FROM d", "INSERT INTO d (p) VALUES (1)", "UPDATE d SET a = 3":
        admin.execute(write)
        assert [row[:2] for row in admin.execute("DESCRIBE d")][:4] == declared
        with connected(server.pg_port) as postgres:
            names = postgres.execute(f"{listed} ORDER BY ordinal_position").fetchall()
        assert names[:4] == [(name,) for name, _ in declared]
    token = admin.append("d", [{"x": 1, "Name": "ann"}])
    rows = admin.execute("SELECT *, name FROM d WHERE x = 1", min_positions=token).fetchall()
    assert rows == [(None, None, None, "ann", 1, "ann")]


@pytest.fixture(scope="module")
def members(admin):
    admin.execute("CREATE TABLE members AS SELECT 'ann' AS name")
    admin.execute("CREATE TABLE nobody")
    admin.execute("CREATE VIEW everybody AS FROM members")


AMBIGUOUS = "SELECT id FROM t WHERE n IN (SELECT n FROM members)"


@pytest.mark.usefixtures("members")
@pytest.mark.parametrize(
    "definition",
    [
        f"VIEW v AS {AMBIGUOUS}",
        "VIEW v AS SELECT id FROM t WHERE n IN (SELECT n FROM nobody)",
        "VIEW v AS SELECT id FROM t WHERE n IN (SELECT n FROM everybody)",
        "VIEW v AS SELECT id FROM t, (SELECT n AS own FROM members) WHERE t.n = own",
        "VIEW v AS WITH m AS (FROM members) SELECT id FROM t WHERE EXISTS (FROM m WHERE n = t.n)",
        "QUERY v AS FROM t WHERE n IN (SELECT n FROM members WHERE name = current_user)",
    ],
)
def test_an_ambiguous_name_is_refused_with_advice(admin, definition):
    with pytest.raises(Error, match=r"write \w+\.n or t\.n"):
        admin.execute(f"CREATE {definition}")


@pytest.mark.usefixtures("members")
@pytest.mark.parametrize(
    "condition",
    [
        "EXISTS (FROM members WHERE name = t.s)",
        "EXISTS (FROM nobody m WHERE m.n = t.n)",
        "EXISTS (FROM unnest(l) u(element) WHERE element = n)",
    ],
)
def test_a_clear_name_is_accepted(admin, condition):
    admin.execute(f"CREATE OR REPLACE VIEW clear AS SELECT id FROM t WHERE {condition}")
    assert admin.execute("FROM clear").fetchall() == [(1,)] * ("unnest" in condition)


@pytest.mark.usefixtures("members")
def test_a_stored_definition_fails_and_is_reported_until_its_names_are_clear(admin):
    with (
        patch(
            "aggregator.commands.ambiguous_names.advice_for", AsyncMock(return_value=("", False))
        ),
        patch("aggregator.statement.scope.Bindings.raise_refusal"),
    ):
        admin.execute(f"CREATE VIEW old AS {AMBIGUOUS}")
        admin.execute(f"CREATE QUERY saved AS {AMBIGUOUS} AND current_user IS NULL")
        admin.execute("CREATE VIEW inner_view AS SELECT id FROM t")
        admin.execute("CREATE VIEW outer_view AS FROM inner_view")
        admin.execute(f"CREATE OR REPLACE VIEW inner_view AS {AMBIGUOUS}")
    with pytest.raises(Error, match=r"write members\.n or t\.n"):
        admin.execute("EXECUTE saved")
    for sql in ("FROM old", "SELECT count(*) FROM outer_view"):
        with pytest.raises(Error, match=r"write members\.n or t\.n.*CREATE OR REPLACE"):
            admin.execute(sql)
    problems = {one.collection: one for one in admin.status().problems}
    assert problems.keys() == {"old", "inner_view", "outer_view", "saved"}
    assert problems["old"].state == "failed"
    assert "write members.n or t.n" in problems["old"].message
    clear = "SELECT id FROM t WHERE EXISTS (FROM members)"
    for definition in ("VIEW old", "VIEW inner_view", "QUERY saved"):
        admin.execute(f"CREATE OR REPLACE {definition} AS {clear}")
    assert not admin.status().problems
    assert admin.execute("FROM outer_view").fetchall() == admin.execute(clear).fetchall() != []


@pytest.mark.parametrize(
    ("condition", "member", "order", "advice"),
    [
        (
            "EXISTS (FROM {m} m WHERE m.tenant = o.tenant AND current_user IS NULL)",
            {"tenant": "a", "o": {"tenant": "a"}},
            {},
            "give the table another alias",
        ),
        (
            "o.tenant IN (SELECT m.tenant FROM {m} m WHERE current_user IS NULL)",
            {"name": "ann"},
            {"m": {"tenant": "b"}},
            "has no such field",
        ),
        ("o.owner IS NOT DISTINCT FROM current_user", {}, {"Owner": None}, "another letter case"),
    ],
)
def test_the_first_rows_do_not_change_what_a_tenant_view_means(
    admin, condition, member, order, advice
):
    orders, members, view = (f"{name}{len(advice)}" for name in ("orders", "members", "view"))
    admin.execute(f"CREATE TABLE {orders} (tenant text, owner text)")
    admin.execute(f"CREATE TABLE {members}")
    where = condition.format(m=members)
    admin.execute(f"CREATE VIEW {view} AS SELECT o.tenant FROM {orders} o WHERE {where}")
    admin.execute(f"FROM {members}", min_positions=admin.append(members, [member]))
    token = admin.append(orders, [{"tenant": "b", **order}])
    for _ in range(2):
        with pytest.raises(Error, match=advice):
            admin.execute(f"FROM {view}", min_positions=token).fetchall()
    assert [one.collection for one in admin.status().problems] == [view]
    admin.execute(f"DROP VIEW {view}")


def test_a_tenant_view_keeps_a_declared_column_and_needs_a_clear_alias(admin):
    admin.execute("CREATE TABLE kept (id int, owner text)")
    with pytest.raises(Error, match=r"write kept\.who or the expression"):
        admin.execute("CREATE VIEW v AS SELECT owner AS who FROM kept WHERE who = current_user")
    admin.execute("INSERT INTO kept (id) VALUES (1)")
    admin.execute("CREATE VIEW of_kept AS SELECT id, owner FROM kept")
    token = admin.append("kept", [{"id": 2, "Owner": "ann"}])
    assert sorted(admin.execute("FROM of_kept", min_positions=token)) == [(1, None), (2, None)]


def test_a_field_that_hides_an_outer_table_is_refused(admin):
    admin.execute("CREATE TABLE inside AS SELECT {id: 1} AS t")
    with pytest.raises(Error, match="not the outer table"):
        admin.execute("SELECT id FROM t WHERE EXISTS (FROM inside WHERE t.id = 1)")


@pytest.mark.parametrize("later", [2.5, "two"])
def test_a_later_value_of_another_type_changes_no_earlier_result(admin, later):
    admin.execute("CREATE OR REPLACE TABLE widened")
    first = admin.append("widened", [{"x": 1}, {"x": 3}])
    halves = "SELECT x // 2, x = 3 FROM widened ORDER BY x"
    wanted = admin.execute(halves, min_positions=first).fetchall()
    admin.execute("FROM widened", min_positions=admin.append("widened", [{"x": later}]))
    cursor = admin.execute(halves, as_of=first)
    assert (cursor.fetchall(), cursor.trailer.warnings) == (wanted, ())
