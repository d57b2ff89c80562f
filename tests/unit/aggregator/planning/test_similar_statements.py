"""A text that differs from a cached one only in its values means what a fresh parse says."""

import asyncio
import random
from itertools import pairwise

import pytest
import volume
from asked_shard import calls_of

from aggregator.planning.planning_threads import PlanningThreads
from aggregator.planning.statement_cache import StatementCache
from aggregator.statement import dialect
from alder.errors import AlderError

STATEMENTS = """\
SELECT n FROM c WHERE s = {} AND n = {}
SELECT {}, n FROM c WHERE n IN ({}, {}) ORDER BY {} LIMIT {}
SELECT n FROM c WHERE n BETWEEN {} AND {} OR NOT {} < f
SELECT n FROM c WHERE n = -{} AND f = - -{} AND n = ({})
SELECT n FROM c WHERE t > TIMESTAMP {} AND t < {}::TIMESTAMP AND t <> DATE {}
SELECT n FROM c WHERE t > TIMESTAMP(3)E{} AND t < TIMESTAMP E{} AND t = TIMESTAMP /*{}*/ {}
SELECT n FROM c WHERE n !={} AND n=-{} AND n -{} = f AND n = -{}::TIMESTAMP AND f<{}
SELECT n FROM c WHERE s = E{} AND s = {}
SELECT n FROM c WHERE s = U&{} AND s = x{} AND s = {}
SELECT n FROM c WHERE s = {}\\n{} AND n = {}
SELECT n FROM c /* it's {} */ WHERE s = {} AND n = {} -- isn't {}
SELECT n FROM c -- {}\\n WHERE s = {} /* {} */
SELECT $$it's {}$$, "a {}" FROM c WHERE s = {} AND s = $q${}$q$
SELECT 'é€', n FROM c WHERE s = {} AND s = {} AND "é" = {}
SELECT n FROM c WHERE n = {}e{} AND n = {}_{} AND n = {}.{}
SELECT n FROM c WHERE s = {} COLLATE nocase AND l[{}] = {} AND o.p = {}
SELECT n FROM c WHERE s = {} AND s LIKE {} AND match(s, {}) AND n = {} + {}
SELECT n FROM c WHERE CASE {} WHEN n THEN n = {} WHEN f THEN true END AND {} IN (n, f)
SELECT n FROM c AS OF TIMESTAMP {} WHERE s = {}
SELECT n FROM c WHERE EXISTS (FROM unnest(l) u(e) WHERE e.k = {}) AND {} IN (FROM unnest(l))
SELECT n FROM c WHERE len(list_filter(l, lambda e: e.k = {})) > {}
SELECT n FROM c WHERE s = {} AND n = ? AND f = {}
SELECT n FROM c WHERE s = {} UNION ALL SELECT n FROM c WHERE s = {}
SELECT n FROM c WHERE s = {} ORDER BY n LIMIT {} OFFSET {}
SELECT n FROM c OFFSET {} ROWS FETCH FIRST {} ROWS ONLY
WITH w AS (FROM c WHERE s = {}) FROM w JOIN (FROM c WHERE n = {} LIMIT {}) d ON d.s = {} LIMIT {}%
SELECT (FROM c WHERE s = {}) FROM c WHERE n IN (FROM c WHERE s = {}) OR EXISTS (FROM c WHERE n>{})
WITH w AS (FROM c WHERE s = {}) FROM w WHERE n = {} UNION FROM (PIVOT w ON s) WHERE n = {}
FROM c WHERE CASE (FROM c WHERE s = {}) WHEN n THEN true WHEN f THEN n = {} END
FROM c WHERE (FROM c WHERE s = {}) NOT BETWEEN n AND {} AND NULLIF(n = {}, true) AND s = {}
POSTGRES SELECT n FROM c WHERE n IN (SELECT n FROM c WHERE s = {}) LIMIT {} OFFSET {}
POSTGRES SELECT n FROM c WHERE s = {} AND n = {}::int AND t > {}
""".replace("\\n", "\0").splitlines()
STRINGS = [
    "'a'", "''", "'it''s'", "'a\\'", "'\\n'", "'\\x41'", "'--'", "'/*'", "'*/'", "'$$'", "'$q$'",
    "'\"'", "'a\nb'", "'é'", "'a\u00a0b'", "'a\0b'", "'7'", "'2026-01-02'", "'2026-01-02 03:04:05'",
    "'?'", "'current_user'", "' AS OF POSITION '", "'v@2'",
]  # fmt: skip
SIZES = ["0", "0.0", "1", "007", "1.5", "0.10", str(1 << 63), "9" * 20, "9" * 45, "1." + "1" * 40]
NUMBERS = [*SIZES, *(f"-{size}" for size in SIZES)]


@pytest.fixture(scope="module")
def parse():
    """Gives what later steps see of a text, when it goes through a cache or a new one."""
    runner, threads = asyncio.Runner(), PlanningThreads()
    shared = StatementCache(threads)

    def parse(sql, is_fresh=False):
        try:
            parsed = runner.run((StatementCache(threads) if is_fresh else shared).statement(sql))
        except AlderError as error:
            return error.message
        statement = parsed.statement
        return statement.sql, repr(statement.node), statement.parameters, parsed.key, parsed.tables

    yield parse
    runner.run(threads.close())
    runner.close()


@pytest.mark.parametrize("statement", STATEMENTS, ids=range(len(STATEMENTS)))
def test_a_similar_text_gives_the_tree_of_a_fresh_parse(parse, statement):
    draw, statement = random.Random(statement), statement.replace("\0", "\n")
    # Most drawn texts should parse, so each place starts with a kind of value that fits it.
    pieces = statement.split("{}")
    needs_number = [
        before.endswith(("}e", "e", "_", ".")) or after.startswith(("e", "_", "."))
        for before, after in pairwise(pieces)
    ]
    values = ["1" if is_number else "'2026-01-01'" for is_number in needs_number]
    for _ in range(volume.size(30, 300)):
        changed = values.copy()
        changed[draw.randrange(len(values))] = draw.choice(draw.choice([STRINGS, NUMBERS]))
        sql = statement.format(*changed)
        expected = parse(sql, is_fresh=True)
        assert parse(sql) == expected, sql
        if not isinstance(expected, str):
            values = changed


def test_new_values_are_not_parsed(parse, monkeypatch):
    sql = (
        "SELECT n, 1 FROM c WHERE s = '{0}' AND n IN ({1}, -{1}) AND t > TIMESTAMP '{2}' LIMIT {3}"
    )
    parse(sql.format("first", 1, "2026-01-01", 5))
    parses = calls_of(monkeypatch, dialect, "parse_dialect")
    for number in range(2, 9):
        parse(sql.format(f"it''s é{number}", number * 1.5, f"2026-01-0{number}", number))
    assert parses == []
    parse(sql.replace("n, 1", "n, 2").format("first", 1, "2026-01-01", 5))
    assert len(parses) == 1


@pytest.mark.parametrize("name", ["TIMESTAMP ", '"TIMESTAMP"'])
def test_escapes_are_read_in_a_string_that_follows_a_type(parse, name):
    for text in ("2026-01-01", "2026-01-0\\x32", "2026-01-01\\"):
        sql = f"SELECT n FROM c WHERE t > {name}E'{text}'"
        assert parse(sql) == parse(sql, is_fresh=True)
