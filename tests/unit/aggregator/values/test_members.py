"""The members of lists have a schema, and are read from their own columns."""

from contextlib import closing

import pytest
from aggregator_model import Cluster

from aggregator.binding import recursion
from alder.errors import AlderError, Reason
from alder_common.catalog import members

WIDE = (1 << 60) + 1
CARTS = [
    {"id": 1, "grid": [[1, 2], [3]], "items": [
        {"sku": "00aa", "unitPrice": 2, "qty": 9, "ns": WIDE, "size": {"w": 3},
         "tags": [{"k": "a"}]},
        {"sku": "5555", "unitPrice": 0.5, "qty": 23, "ns": WIDE + 2, "size": None, "tags": []},
    ]},
    {"id": 2, "items": [{"sku": "eeee", "unitPrice": 2.0}, None]},
    {"id": 3, "items": []},
    {"id": 4},
]  # fmt: skip
EACH = "FROM c, unnest(items) t(i)"
FROM_COLUMNS = {
    f"SELECT sum(i.unitprice * i.QTY), count(i), count(*) {EACH}": [(29.5, 3, 4)],
    f"SELECT min(i.sku)::VARCHAR, max(i.sku)::VARCHAR {EACH}": [("00aa", "eeee")],
    f"SELECT max(i.ns) - min(i.ns), sum(coalesce(i.ns, 0)) {EACH}": [(2, 2 * WIDE + 2)],
    f"SELECT i.sku[1:2] {EACH} WHERE i.qty > 0 ORDER BY i.sku": [("00",), ("55",)],
    f"SELECT i.unitPrice, count(*) {EACH} GROUP BY 1 HAVING i.unitPrice > 1": [(2.0, 2)],
    f"SELECT grouping(i.sku) {EACH} GROUP BY ROLLUP (i.sku) ORDER BY 1 DESC LIMIT 1": [(1,)],
    f"SELECT histogram(i.sku)['eeee'] {EACH}": [(1,)],
    f"SELECT min, max FROM (SUMMARIZE SELECT i.qty {EACH})": [("9", "23")],
    f"SELECT sum(qty) FROM (SELECT i.* {EACH})": [(32,)],
    f"SELECT sum(qty) FROM (SELECT unnest(i) {EACH})": [(32,)],
    f"SELECT g.K || '' {EACH}, unnest(i.tags) u(g)": [("a",)],
    "SELECT sum(w), count(*) FROM (SELECT unnest(items, recursive := true) FROM c)": [(3, 4)],
    "SELECT sum(v) FROM (SELECT unnest(grid, recursive := true) AS v FROM c)": [(6,)],
    "SELECT sum(i.size.W) FROM (SELECT unnest(items) AS i FROM (FROM c LIMIT 9))": [(3,)],
    "SELECT sum(len(items)), sum(grid[1][2]), sum(items[2:][1].qty) FROM c": [(4, 2, 23)],
    "SELECT count(items), sum(list_sum([i.qty FOR i IN items IF i.qty > 9])) FROM c": [(3, 23)],
    "SELECT id FROM c WHERE items IS NULL": [(4,)],
    "SELECT count([coalesce(i.qty, 0) FOR i IN items][2]), count([{'a': 1} FOR i IN items][1].a) "
    "FROM c": [(2, 2)],
    "SELECT count(*), count(x) FROM c LEFT JOIN unnest([coalesce(i.qty, 0) FOR i IN items]) t(x) "
    "ON true": [(6, 4)],
    "SELECT sum(x) FROM c, unnest([coalesce(i.qty, 1) FOR i IN items]) t(x)": [(34,)],
    "SELECT sum(x), count(*) FROM (SELECT unnest([{'a': 1} FOR i IN items]).a AS x FROM c)": [
        (4, 4)
    ],
    "SELECT max(list_sum(list_transform(items, lambda i: i.qty))) FROM c": [(32,)],
    "SELECT sum(list_filter(items, lambda i: len(list_filter(i.tags, lambda g: g.k > i.sku)) > 0)"
    "[1].qty) FROM c": [(9,)],
    """SELECT id FROM c WHERE list_contains("items[].sku", 'eeee')""": [(2,)],
}


@pytest.fixture(scope="module")
def shared():
    with closing(Cluster({"c": CARTS})) as made:
        yield made


@pytest.fixture
def cluster(shared):
    yield shared
    shared.undo_appends()


def bindings(columns):
    return [inner for one in columns for inner in (one, *bindings(one.members))]


@pytest.mark.parametrize("sql", FROM_COLUMNS)
def test_members_are_read_without_any_json(cluster, sql):
    assert cluster.rows(sql, "e") == cluster.rows(sql) == FROM_COLUMNS[sql]
    read = bindings(cluster.leaves["c-leaf-0"].requests[-1].fragment.columns)
    assert "JSON" not in {one.sql_type for one in read}


@pytest.mark.parametrize(
    "lists",
    [
        "SELECT items FROM c GROUP BY items",
        "SELECT coalesce(items, []) AS items FROM c",
        "SELECT items FROM c WHERE id = 1 UNION ALL SELECT items FROM c WHERE id > 1",
        "SELECT list_filter(items, lambda i: random() < 2) AS items FROM c",
    ],
)
def test_names_ignore_case_in_lists_that_a_statement_has_passed_on_as_json(cluster, lists):
    assert cluster.rows(f"SELECT sum(i.unitprice) FROM ({lists}), unnest(items) t(i)") == [(4.5,)]


@pytest.mark.parametrize(
    "lists",
    [
        "coalesce(items, [])",
        "coalesce(items, '[]')",
        "coalesce(items, '[]'::JSON)",
        "CASE WHEN id = 1 THEN items ELSE items[1:1] END",
        "list_append(items, {'sku': '7', 'ns': 0::BIGINT})",
        "[coalesce(i, '{}'::JSON) FOR i IN items]",
        "[list_max(items[1:1]), list_min(items[2:2])]",
        "list_resize(items, 3, items[1])",
        "repeat(items, 2)",
        "map_values(map([1, 2], [items[1], items[2]]))",
        "[list_reduce(items || [NULL], lambda a, b: coalesce(b, a))]",
    ],
)
def test_members_keep_their_types_beside_other_values(cluster, lists):
    sql = f"SELECT max(i.sku)::VARCHAR, max(i.ns) + 0 FROM c, unnest({lists}) t(i)"
    assert cluster.rows(sql) == [("eeee", WIDE + 2)]


@pytest.mark.parametrize(
    "values",
    [
        f"SELECT i.ns {EACH} UNION ALL SELECT 0",
        f"SELECT lag(i.ns, 1, 0) OVER (ORDER BY i.qty DESC) {EACH}",
        "SELECT unnest(list_append([i.ns FOR i IN items], 0)) FROM c",
        "SELECT list_reduce(items[2:], lambda total, i: total + i.ns, 0) FROM c",
    ],
)
def test_large_integers_stay_exact_beside_an_integer_literal(cluster, values):
    assert cluster.rows(f"SELECT max(v) + 0 FROM ({values}) t(v)") == [(WIDE + 2,)]


def test_what_is_known_about_one_value_is_not_assumed_of_the_others(cluster):
    one, other = "map([1], [items[1].qty])", "map([1], [items[1].sku])"
    sql = f"SELECT max(length((CASE WHEN id = 1 THEN {one} ELSE {other} END)[1] + 1 || '')) FROM c"
    assert cluster.rows(sql) == [(2,)]
    unknown = """coalesce(items, '[{"qty": "many"}]'::JSON)"""
    assert cluster.rows(f"SELECT sum(i.qty), count(i.qty) FROM c, unnest({unknown}) t(i)") == [
        (32, 3)
    ]
    with pytest.raises(AlderError, match="unnest does not expand an object"):
        cluster.rows(f"SELECT unnest(i) FROM c, unnest({unknown}) t(i)")


def test_a_list_of_keys_and_values_can_be_read_as_a_map():
    pairs = [{"key": "5", "value": {"Id": "5555"}}, {"key": "b", "value": {"Id": "eeee"}}]
    with closing(Cluster({"c": [{"pairs": pairs}]})) as cluster:
        found = cluster.rows(
            """SELECT m['5'].id::VARCHAR, m.b.id::VARCHAR, m['"b"'].id::VARCHAR, contains(m, 'b'),
            map_contains(m, 'c'), greatest(m['5'].id, map_extract(m, 'b')[1].id), map_keys(m)
            FROM (SELECT map_from_entries(pairs) AS m FROM c)"""
        )
    assert found == [("5555", "eeee", "eeee", True, False, "eeee", ["5", "b"])]


THREAD = """WITH RECURSIVE r(post) AS (
    SELECT unnest(posts) FROM c UNION ALL SELECT unnest(post.replies) FROM r WHERE post.end IS NULL
) SELECT count(*), max(post.ID)::VARCHAR, sum(post.ns) FROM r"""


def thread(depth, last):
    posts = [{"id": "eeee", "End": True} | last]
    for _ in range(depth - 1):
        posts = [{"id": "5555", "ns": 1, "replies": posts}]
    return {"posts": posts}


def test_a_recursion_has_the_members_of_all_levels_that_it_reaches():
    with closing(Cluster({"c": [thread(3, {"ns": WIDE})]})) as cluster:
        assert cluster.rows(THREAD) == [(3, "eeee", WIDE + 2)]
        assert not cluster.ask(THREAD)[1].warnings
        cluster.append("c", thread(5, {"id": "ffff", "ns": "many"}))
        assert cluster.rows(THREAD) == [(8, "ffff", str(WIDE + 6))]


def test_a_recursion_whose_types_do_not_settle_reads_mixed_values():
    depth = recursion.ROUNDS_MAX + 1
    with closing(Cluster({"c": [thread(depth, {"ns": 0.5})]})) as cluster:
        [(count, _, total)] = cluster.rows(THREAD)
    assert (count, total) == (depth, depth - 0.5)


def chained(expression):
    """CTEs of which each computes ``v`` from the ``v`` of the one before. The last is ``x30``."""
    steps = (
        f"x{n + 1} AS MATERIALIZED (SELECT items, {expression} AS v FROM x{n})" for n in range(30)
    )
    return f"WITH RECURSIVE x0 AS (SELECT items, items AS v FROM c), {', '.join(steps)}"


@pytest.mark.slow
def test_types_that_double_with_each_cte_do_not_block_the_planner(cluster):
    wide = chained("coalesce(items, [], v[1], v[1])")
    assert cluster.rows(f"{wide} SELECT count(v) FROM x30") == [(4,)]
    deep = chained("coalesce(items, {'a': v, 'b': v})")
    with pytest.raises(AlderError, match="too large"):
        cluster.rows(f"{deep}, r AS (SELECT v FROM x30 UNION FROM r) SELECT count(*) FROM r")


@pytest.mark.parametrize(
    ("item", "sql_type", "value"),
    [
        ("items[1].sku", "VARCHAR", "00aa"),
        ("i.unitPrice", "DOUBLE", 2.0),
        ("i.size.w", "BIGINT", 3),
        ("i.size", "JSON", '{"w":3}'),
        ("i.qty + 1", "BIGINT", 10),
        ("greatest(i.qty, 1)", "BIGINT", 9),
        ("coalesce(i.sku, 'none')", "VARCHAR", "00aa"),
        ("sum(i.qty) OVER ()", "HUGEINT", 9),
        ("min(i.sku) OVER ()", "VARCHAR", "00aa"),
        ("list(i.sku) OVER ()", "VARCHAR[]", ["00aa"]),
        ("{'n': [i.qty]}", "STRUCT(n BIGINT[])", {"n": [9]}),
        (f"(SELECT {{'n': max(i.qty)}} {EACH})", "STRUCT(n BIGINT)", {"n": 23}),
        ("CASE WHEN id = 1 THEN i.qty ELSE i.sku END", "JSON", "9"),
    ],
)
def test_a_member_that_has_one_type_is_returned_in_it(cluster, item, sql_type, value):
    query = f"SELECT {item} AS v {EACH} WHERE i.qty = 9"
    assert cluster.rows(f"DESCRIBE {query}")[0][1] == sql_type
    assert cluster.rows(f"SELECT typeof(v) FROM ({query})") == [(sql_type,)]
    grouped = f"SELECT v FROM ({query}) GROUP BY 1 ORDER BY 1"
    for sql in query, f"FROM ({query})", f"{query} UNION ALL {query} LIMIT 1", grouped:
        assert cluster.ask(sql)[0].schema[0].metadata[b"alder.type"].decode() == sql_type
        assert cluster.rows(sql) == [(value,)]


@pytest.mark.parametrize(
    ("reduction", "expected"),
    [
        ("items, lambda a, b: row(b.sku, a.qty + b.qty)", {"sku": "pen", "qty": 9}),
        ("items, lambda a, b: IF(b.qty < 4, row(b.sku, a.qty + 1), a)", {"sku": "cap", "qty": 3}),
        ("items, lambda a, b: row(b.sku, a.n + b.qty), {'s': '', 'n': 0}", {"s": "pen", "n": 9}),
        ("[{'s': i.sku} FOR i IN items], lambda a, b: row(a.s || b.s)", {"s": "mugcappen"}),
        ("[{'s': i.sku} FOR i IN items], lambda a, b: {'s': 1}", '{"s":1}'),
    ],
)
def test_a_reduction_finds_the_members_of_its_own_rows(reduction, expected):
    items = [{"sku": sku, "qty": qty} for qty, sku in enumerate(["mug", "cap", "pen"], 2)]
    with closing(Cluster({"c": [{"items": items}]})) as cluster:
        assert cluster.rows(f"SELECT list_reduce({reduction}) FROM c") == [(expected,)]


def test_a_map_of_members_is_returned_in_their_types(cluster):
    assert cluster.rows(f"SELECT map([i.sku], [i.qty]) {EACH} WHERE i.qty = 9") == [
        ([("00aa", 9)],)
    ]


def test_a_row_for_an_object_with_mixed_members_is_refused():
    with closing(Cluster({"c": [{"items": [{"n": 1}, {"n": "2"}, {"n": 3}]}]})) as cluster:
        with pytest.raises(AlderError, match=r"name the members, as in \{'n': \.\.\.\}"):
            cluster.rows("SELECT list_reduce(items, lambda a, b: row(a.n + b.n)) FROM c")
        sql = "SELECT list_reduce(items, lambda a, b: {'n': a.n + b.n}).n + 0 FROM c"
        assert cluster.rows(sql) == [(6,)]


def test_strings_are_ordered_as_numbers_while_all_of_them_are_numerals():
    with closing(Cluster({"c": [{"items": [{"p": "100"}, {"p": "9.50"}]}]})) as cluster:
        ordered = f"SELECT list(i.p::VARCHAR ORDER BY i.p) {EACH}"
        assert cluster.rows(ordered) == [(["9.50", "100"],)]
        sql = f"SELECT max(i.p) + 0, median(i.p), count(*) FILTER (i.p > items[2].p) {EACH}"
        assert cluster.rows(sql) == [(100, 54.75, 1)]
        cluster.append("c", {"items": [{"p": "007"}]})
        assert cluster.rows(ordered) == [(["007", "100", "9.50"],)]


def test_members_of_lists_that_were_always_empty_are_null():
    with closing(Cluster({"c": [{"items": []}]})) as cluster:
        assert cluster.rows("SELECT items[1].parts[1].name FROM c") == [(None,)]
        assert cluster.rows(f"SELECT sum(i.qty) {EACH}") == [(None,)]


def test_describe_lists_members_by_names_that_can_be_selected(cluster):
    found = {name: sql_type for name, sql_type, _ in cluster.rows("DESCRIBE c") if "[]" in name}
    assert list(found.items()) == [
        ("grid[][]", "BIGINT"), ("items[].sku", "VARCHAR"), ("items[].unitPrice", "DOUBLE"),
        ("items[].qty", "BIGINT"), ("items[].ns", "BIGINT"), ("items[].size.w", "BIGINT"),
        ("items[].tags[].k", "VARCHAR"),
    ]  # fmt: skip
    sql = 'SELECT "grid[][]", c."items[]"."tags[]".k FROM c WHERE id = 1'
    assert cluster.rows(sql) == [([[1, 2], [3]], [["a"], []])]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("sql", "items", "after"),
    [
        (f"SELECT sum(i.qty) {EACH}", [{"qty": "8"}], 40),
        (f"SELECT sum(i.qty) {EACH}", [{"qty": WIDE}], WIDE + 32),
        (f"SELECT count(qty) FROM (SELECT i.* {EACH})", [[1], "x", {"qty": 1}], 3),
        (f"SELECT count(*) {EACH}", [1, 2], 6),
        (f"SELECT count(hour(i.sku)) {EACH}", [{"sku": "2026-01-01T08:00:00Z"}], 1),
        ("SELECT count(hour(items[1].qty)) FROM c", [{"qty": "2026-01-01T08:00:00Z"}], 1),
        ("SELECT max(len(items)) FROM c", "a string", 8),
    ],
)
def test_a_cached_plan_is_replaced_when_a_member_gets_other_values(sql, items, after):
    with closing(Cluster({"c": CARTS})) as cluster:
        assert cluster.rows(sql) != [(after,)]
        cluster.append("c", {"items": items})
        assert cluster.rows(sql) == [(after,)]


def test_a_plan_outlasts_new_members_unless_it_expands_them():
    with closing(Cluster({"c": CARTS})) as cluster:
        leaf = cluster.leaves["c-leaf-0"]
        cluster.rows("SELECT * FROM c")
        assert not leaf.spellings_asked
        assert len(cluster.rows(f"SELECT i.* {EACH}")[0]) == 6
        cluster.append("c", {"items": [{"color": "red", "qty": 1}]})
        assert cluster.rows(f"SELECT sum(i.qty) {EACH}") == [(33,)]
        assert len(leaf.spellings_asked) == 1
        assert len(cluster.rows(f"SELECT i.* {EACH}")[0]) == 7


@pytest.mark.parametrize("lists", ["items", "coalesce(items, [])"])
def test_a_member_that_no_element_has_is_refused_until_one_has_it(lists):
    with closing(Cluster({"c": CARTS})) as cluster:
        each = f"FROM c, unnest({lists}) t(i)"
        with pytest.raises(AlderError, match=r"no field items\[\].later; .* ->> 'later'") as caught:
            cluster.rows(f"SELECT sum(i.later) {each}")
        assert caught.value.reason is Reason.UNKNOWN_COLUMN
        assert cluster.rows(f"SELECT count(i ->> 'later') {each}") == [(0,)]
        cluster.append("c", {"items": [{"Later": 1}]})
        assert cluster.rows(f"SELECT sum(i.later) {each}") == [(1,)]


def test_a_misspelt_member_is_refused_unless_its_object_has_too_many_to_know():
    many = {f"k{number}": number for number in range(members.KEYS_MAX + 1)}
    with closing(Cluster({"c": [{"items": [{"price": 1, "map": many}]}]})) as cluster:
        assert cluster.rows(f"SELECT sum(i.map.k7), sum(i.PRICE) {EACH}") == [(7, 1)]
        with pytest.raises(AlderError, match=r"did you mean items\[\].price"):
            cluster.rows(f"SELECT sum(i.prize) {EACH}")


@pytest.mark.parametrize("table", ["c", "every"])
def test_an_appended_member_does_not_change_what_a_view_means(table):
    with closing(Cluster({"c": CARTS})) as cluster:
        each = f"FROM {table}, unnest(items) t(i)"
        cluster.rows("CREATE VIEW every AS FROM c")
        cluster.rows(f"CREATE VIEW wide AS SELECT id FROM (SELECT i.*, id {each}) WHERE qty = 9")
        cluster.rows(f"CREATE VIEW free AS SELECT id {each} WHERE i.unitprice IS NULL")
        assert cluster.rows("FROM free") == [(2,)]
        cluster.append("c", {"items": [{"id": 7, "unitprice": 1}]})
        assert cluster.rows("FROM wide") == [(1,)]
        with pytest.raises(AlderError, match="publish it again"):
            cluster.rows("FROM free")
