"""Conditions become terms only where they mean the same on stored values."""

import pytest

from aggregator.predicates.model import Columns, in_order
from aggregator.predicates.where import analyze, build_row_test
from aggregator.statement.names import Field
from alder_common.syntax.parsing import parse_statement

FIELDS = {
    "s": Field("s", "VARCHAR", ("string",)),
    "n": Field("n", "BIGINT", ("int",)),
    "f": Field("f", "DOUBLE", ("float",)),
    "t": Field("_time", "TIMESTAMP"),
    "l": Field("l", "VARCHAR[]", ("list<string>",)),
    "i": Field("i", "BIGINT[]", ("list<int>",)),
    "o": Field("o", "VARCHAR", ("string",), overflow=True),
}


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        ("n = 3", [("n", "=", ["3"])]),
        ("n <> 3", [("n", "<>", ["3"])]),
        ("'x' != s", [("s", "<>", ['"x"'])]),
        ("n IS DISTINCT FROM 3", []),
        ("2.5 > f", [("f", "<", ["2.5"])]),
        ("f >= -1e3", [("f", ">=", ["-1000.0"])]),
        ("f = 0.1234567890123456789", []),
        ("n > 2.5", []),
        ("s LIKE 'ab%'", [("s", "prefix", ['"ab"'])]),
        ("starts_with(s, 'a%_')", [("s", "prefix", ['"a%_"'])]),
        ("s ^@ 'ab'", [("s", "prefix", ['"ab"'])]),
        ("starts_with(search_string := s, string := 'ab')", []),
        ("s LIKE 'a_b%'", [("s", "contains", ['"a"', '"b"'])]),
        ("s LIKE '%b'", [("s", "contains", ['"b"'])]),
        ("s ILIKE 'Ab%'", [("s", "contains", ['"Ab"'])]),
        (r"s LIKE '%a\_b'", [("s", "contains", [r'"a\\"', '"b"'])]),
        ("s LIKE '%a!_b!!%c!d' ESCAPE '!'", [("s", "contains", ['"a_b!"', '"c"', '"d"'])]),
        ("s ILIKE '%ab%' ESCAPE 'A'", []),
        ("s LIKE '%ab%' ESCAPE s", []),
        ("lower(s) LIKE '%ab%'", [("s", "contains", ['"ab"'])]),
        ("upper(s) LIKE '%AB%'", []),
        ("s LIKE '%ab%' COLLATE noaccent", []),
        ("ends_with(s, 'a%')", [("s", "contains", ['"a%"'])]),
        ("contains('ab', s)", []),
        ("contains(search_string := s, string := 'ab')", []),
        ("s LIKE '%_%'", []),
        ("s LIKE NULL", []),
        ("n LIKE '%12%'", []),
        ("o LIKE '%ab%'", []),
        ("s NOT ILIKE '%ab%'", []),
        ("NOT contains(s, 'ab')", []),
        ("s LIKE '%ab%' OR n = 1", []),
        ("s NOT LIKE 'ab%'", []),
        ("s LIKE 'ab%c'", [("s", "contains", ['"ab"', '"c"'])]),
        ("list_contains(l, 'x')", [("l", "has", ['"x"'])]),
        ("'x' IN l", [("l", "has", ['"x"'])]),
        ("contains(s, 'x')", [("s", "contains", ['"x"'])]),
        ("array_has(i, 3)", [("i", "has", ["3"])]),
        ("list_contains(i, '3')", []),
        ("list_contains(l, NULL)", []),
        ("list_has_any(l, ['x', 'y'])", [("l", "has any", ['"x"', '"y"'])]),
        ("l && ['x']", [("l", "has any", ['"x"'])]),
        ("list_has_any(l, ['x', NULL])", []),
        ("list_has_all(i, [1, 2])", [("i", "has", ["1"]), ("i", "has", ["2"])]),
        ("i @> [1]", [("i", "has", ["1"])]),
        ("list_has_all(l, [])", []),
        ("NOT list_contains(l, 'x')", []),
        ("l = ['x']", []),
        ("n IS NULL", [("n", "null", [])]),
        ("l IS NOT NULL", [("l", "not null", [])]),
        ("o IS NULL", []),
        ("t >= TIMESTAMP '2024-01-01 10:00:00'", [("_time", ">=", ['"2024-01-01 10:00:00"'])]),
        ("t < '2024-01-01'", [("_time", "<", ['"2024-01-01"'])]),
        ("t < DATE '2024-01-01'", [("_time", "<", ['"2024-01-01"'])]),
        ("t < TIMESTAMPTZ '2024-01-01'", []),
        ("t < try_cast('x' AS TIMESTAMP)", []),
        ("t BETWEEN '2024-01-01' AND now()", [("_time", ">=", ['"2024-01-01"'])]),
    ],
)
def test_terms_of_conditions(condition: str, expected: list[tuple[str, str, list[str]]]) -> None:
    node = parse_statement(f"SELECT 1 FROM rows WHERE {condition}").node.where
    predicate = analyze(node, Columns(FIELDS.get))
    found = [(t.path, t.operator, list(t.values_json)) for t in in_order(predicate.implied())]
    assert found == expected
    assert "contains" not in {term.operator for term in build_row_test(predicate)}
