"""The typed tree has every kind of node that DuckDB's parser gives, and prints as DuckDB does."""

import json
from pathlib import Path

import duckdb
import pytest

from alder.errors import AlderError, Reason
from alder_common.syntax import nodes, tree
from alder_common.syntax.decoding import Decoder
from alder_common.syntax.parsing import keywords, parse_expression, parse_statement
from alder_common.syntax.printing import to_sql

EVERY_KIND = (Path(__file__).parent / "every_kind.sql").read_text().splitlines()
GOLDEN = [
    block.partition("\n----")[0].splitlines()[-1]
    for path in sorted((Path(__file__).parents[2] / "golden" / "plans").glob("*.txt"))
    for block in path.read_text().split("\n\n")
]
ABSTRACT = {
    nodes.Node, nodes.Expression, nodes.Query, nodes.TableRef, nodes.Call, nodes.Conjunction,
}  # fmt: skip


@pytest.fixture(scope="module")
def engine():
    with duckdb.connect() as connection:
        yield connection


def as_json(engine, sql):
    return engine.execute("SELECT json_serialize_sql(?::VARCHAR)", [sql]).fetchall()[0][0]


def printed_by_duckdb(engine, sql):
    query = "SELECT json_deserialize_sql(json_serialize_sql(?::VARCHAR))"
    return engine.execute(query, [sql]).fetchall()[0][0]


def test_trees_print_as_in_duckdb(engine):
    # DuckDB prints the qualified names after EXCLUDE in the order of a hash table.
    for sql in [*EVERY_KIND, *(one for one in GOLDEN if "EXCLUDE (x.k, y.k)" not in one)]:
        assert to_sql(parse_statement(sql).node) == printed_by_duckdb(engine, sql)


def test_every_keyword_is_quoted_as_in_duckdb(engine):
    words = sorted(keywords())
    assert len(words) > 400
    for form in ('"{0}"', '1 AS "{0}"', '"{0}"(1)', 'a::s."{0}"', '(a)."{0}"'):
        sql = "SELECT " + ", ".join(form.format(word) for word in words)
        assert to_sql(parse_statement(sql).node) == printed_by_duckdb(engine, sql)


def test_the_statements_cover_every_class_of_node():
    seen = {type(node) for sql in EVERY_KIND for node in tree.walk(parse_statement(sql).node)}
    classes = {one for one in vars(nodes).values() if isinstance(one, type)}
    own = {one for one in classes if issubclass(one, nodes.Node)}
    assert own - ABSTRACT - seen == {nodes.SqlText}


@pytest.mark.parametrize(
    ("known", "unknown"),
    [
        ('"COLUMN_REF"', '"HOLOGRAM"'),
        ('"COMPARE_EQUAL"', '"COMPARE_ROUGHLY"'),
        ('"INTEGER"', '"ROMAN"'),
        ('"BASE_TABLE"', '"GRAPH_TABLE"'),
        ('"SELECT_NODE"', '"MATCH_NODE"'),
        ('"LIMIT_MODIFIER"', '"SKYLINE_MODIFIER"'),
        ('"qualify":null', '"qualify":null,"connect_by":[1]'),
    ],
)
def test_an_unknown_node_or_field_is_refused(engine, known, unknown):
    text = as_json(engine, "SELECT a FROM t WHERE a = 1 LIMIT 2")
    assert known in text
    with pytest.raises(AlderError, match=unknown.split('"')[-2]) as caught:
        Decoder().decode(text.replace(known, unknown))
    assert caught.value.reason is Reason.UNSUPPORTED


def test_an_unknown_field_that_is_empty_is_no_obstacle(engine):
    parsed = json.loads(as_json(engine, "SELECT 1"))
    parsed["statements"][0]["node"]["connect_by"] = []
    assert Decoder().decode(json.dumps(parsed)) == [nodes.Select([tree.integer(1)])]


@pytest.mark.parametrize("verb", ["DELETE FROM t", "UPDATE t SET a = 1", "INSERT INTO t SELECT 1"])
def test_a_change_inside_a_query_is_refused(verb):
    with pytest.raises(AlderError, match="is not supported in a query"):
        parse_statement(f"WITH x AS ({verb} RETURNING *) FROM x")


@pytest.mark.parametrize(
    "ending", ["LIMIT 2) ORDER BY n DESC", "ORDER BY n DESC) ORDER BY n", "LIMIT 3) OFFSET 2"]
)
def test_clauses_after_a_query_in_parentheses_apply_to_its_result(engine, ending):
    sql = f"(SELECT n FROM range(5) t(n) {ending}"
    assert engine.sql(to_sql(parse_statement(sql).node)).fetchall() == engine.sql(sql).fetchall()


@pytest.mark.parametrize("text", ["it's", 'a"b', "a\0b", "\\", "x') --", "é", "select", "a b"])
def test_strings_and_names_stay_text(text):
    nested = nodes.Function(text, (tree.string(text), tree.column(text, text)), is_operator=True)
    assert parse_expression(to_sql(nested)) == nested.replace(is_operator=False)


def test_a_rewrite_shares_what_it_does_not_change():
    query = parse_statement("SELECT f(a), b + 1 FROM t WHERE c").node
    assert tree.replace_all(query, nodes.ColumnRef, lambda column: column) is query
    changed = tree.replace_all(query, nodes.Constant, lambda _: tree.integer(2))
    assert to_sql(changed) == "SELECT f(a), (b + 2) FROM t WHERE c"
    assert changed.items[0] is query.items[0]


def test_a_tree_that_repeats_its_parts_is_refused_before_it_is_written_out():
    doubled = tree.column("a")
    for _ in range(60):
        doubled = tree.operator("+", doubled, doubled)
    for write_out in (to_sql, tree.walk, tree.identity):
        with pytest.raises(AlderError, match="too large"):
            write_out(doubled)
