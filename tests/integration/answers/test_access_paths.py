"""Statements return the reference rows through every access path and both engines.

One sealed collection has an index of each kind. The statements are those of the differential test,
plus some for each filter that an index can serve. Each runs with all indexes, without the indexes
that it uses, without any index, and with each usable kind of index alone. It runs through DuckDB,
direct lookups, kernels and cached partials.
"""

import json
import random
from collections.abc import Iterator

import pytest
from deployment import standalone
from documents import FIELDS, generated
from every_way import ALL, Asked, Statement
from generated_expressions import Fields
from generated_queries import QueryGenerator
from github_events import github_events
from reference import Reference, for_alder, samples
from waiting import eventually

from alder.catalog.index_settings import IndexSetting
from alder.catalog.model import CollectionSettings
from alder.client import Connection

QUERIES = 20
QUERIES_LONG = 3_000
INDEXES = (
    "id=hashes",
    "kind=terms",
    "size=sorted",
    "score=sorted",
    "select=text",
    "select=ngram",
    "tags=terms",
    "numbers=hashes",
    "spot=geo",
)
LISTS = ("tags", "numbers")
PLACES = [{"id": f"p{n}", "spot": [n * 1.7 - 179.5, n * 0.8 - 80.25]} for n in range(200)]
"""Documents with geographic points, ordered from south-west to north-east."""
ENGINES = ("duckdb", "kernels", "direct")


@pytest.fixture(scope="module")
def documents() -> list[str]:
    return generated(1_200) + github_events(800) + [json.dumps(place) for place in PLACES]


@pytest.fixture(scope="module")
def connection(
    tmp_path_factory: pytest.TempPathFactory, documents: list[str]
) -> Iterator[Connection]:
    deployment = standalone(tmp_path_factory.mktemp("paths"), {"seal_rows": 1})
    deployment.start()
    try:
        with deployment.connect() as connection:
            settings = CollectionSettings(indexes=tuple(map(IndexSetting.parse, INDEXES)))
            connection.create_collection("paths", shards=1, log_partitions=1, settings=settings)
            token = connection.append("paths", documents)
            sql = "SELECT count(*) FROM paths"
            assert connection.execute(sql, min_positions=token).fetchall() == [(len(documents),)]
            eventually(lambda: _is_sealed(connection), "sealing everything")
            yield connection
    finally:
        deployment.stop()


def _is_sealed(connection: Connection) -> bool:
    return not any(shard.tail_rows for shard in connection.status().shards("paths"))


@pytest.fixture(scope="module")
def statements(
    connection: Connection, documents: list[str], pytestconfig: pytest.Config
) -> list[Statement]:
    truth = Reference(documents, FIELDS)
    types = {entry.name: entry.sql_type for entry in FIELDS}
    generator = QueryGenerator(random.Random(2026), Fields(types, samples(truth, FIELDS)))
    count = QUERIES_LONG if pytestconfig.getoption("--long") else QUERIES
    made = [generator.query() for _ in range(count)]
    made += [(f"SELECT {{id}} FROM docs WHERE {condition}", False) for condition in _narrowing()]
    made += [(f"SELECT count(*) FROM docs WHERE {condition}", True) for condition in _narrowing()]
    found = [
        Statement(for_alder(template, "paths"), truth.rows(template), ordered)
        for template, ordered in made
    ]
    for search, pattern in (("from", "from"), ("quot* AND slash", "quote.*slash")):
        template = f"SELECT {{id}} FROM docs WHERE regexp_matches({{select}}, '{pattern}')"
        sql = f"SELECT id FROM paths WHERE match(\"select\", '{search}')"
        found.append(Statement(sql, truth.rows(template), False))
    return found + _by_place() + _by_birth(connection)


def _narrowing() -> list[str]:
    return [
        "{id} = 'g000017'",
        "{id} IN ('g000001', 'g001199', 'nobody')",
        "{id} LIKE 'g0011%'",
        "{kind} = 'click' AND {size} > 900000",
        "{kind} IN ('buy', 'zurück')",
        "{kind} >= 'view'",
        "starts_with({kind}, 'zur')",
        "{size} BETWEEN 3 AND 7",
        "{size} = 5",
        "{score} < -4.9",
        "{score} = 1e15",
        "{flag}",
        "{flag} IS NOT NULL AND {kind} = 'buy'",
        "{user.address.city} IS NULL AND {size} = 1",
        "{select} IS NOT NULL",
        "{select} = ''",
        "{select} ILIKE '%QUOTE%slash%'",
        "contains({select}, 'nowhere')",
        "list_contains({tags}, 'ü')",
        "list_has_any({tags}, ['b', 'c'])",
        "list_has_all({numbers}, [1, 2, 3])",
        "list_contains({numbers}, 9)",
    ]


def _by_place() -> list[Statement]:
    """Geographic filters. Each shape contains a known range of the numbered points."""
    square = "POLYGON((-179.7 -80.4, -10 -80.4, -10 -40.5, -179.7 -40.5))"
    return [
        Statement(f"SELECT id FROM paths WHERE {condition}", [(f"p{n}",) for n in numbers], False)
        for condition, numbers in (
            ("geo_within_box(spot, -60, -179, 60, -172)", []),
            ("geo_within_box(spot, -90, 158, 90, -179)", [0, 199]),
            ("geo_within_box(spot, 0, -180, 20, 180)", range(101, 126)),
            ("geo_within_radius(spot, -0.25, -9.5, 100000)", [100]),
            (f"geo_within_polygon(spot, '{square}')", range(50)),
        )
    ]


def _by_birth(connection: Connection) -> list[Statement]:
    """Filters on ``_id`` and ``_time``. Their expected rows come from a full scan."""
    rows = connection.execute("SELECT _id, _time::VARCHAR, id FROM paths").fetchall()
    (one, moment, name), (other, _, another) = rows[3], rows[-1]
    later = [(row[2],) for row in rows if str(row[1]) >= str(moment)]
    return [
        Statement(f"SELECT id FROM paths WHERE _id = '{one}'", [(name,)], True),
        Statement(
            f"SELECT id FROM paths WHERE _id IN ('{one}', '{other}', 'no id')",
            [(name,), (another,)],
            False,
        ),
        Statement(f"SELECT id FROM paths WHERE _time >= '{moment}'", later, False),
        Statement("SELECT id FROM paths WHERE _time < '1970-01-02'", [], False),
    ]


def test_every_access_path_returns_the_reference_rows(
    connection: Connection, statements: list[Statement]
) -> None:
    asked = Asked(connection, LISTS)
    for statement in statements:
        asked.in_every_way(statement)
    assert not asked.differing, f"{len(asked.differing)}:\n" + "\n".join(asked.differing[:12])
    assert {kind for kind in ALL if asked.alone[kind] < 2} == set()
    assert {engine for engine in ENGINES if asked.engines[engine] < 20} == set()
    assert asked.partials_hits > 20


def test_each_pattern_of_a_parameter_is_looked_up_in_the_ngram_index(
    connection: Connection, documents: list[str]
) -> None:
    texts = [json.loads(document).get("select") or "" for document in documents]
    connection.execute("RESET ALL")
    for part in ("quote", "nowhere", "slash"):
        cursor = connection.execute('SELECT id FROM paths WHERE "select" LIKE ?', [f"%{part}%"])
        assert len(cursor.fetchall()) == sum(part in text for text in texts)
        assert "ngram index(select)" in cursor.trailer.collections[0].access_paths
