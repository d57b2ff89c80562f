"""Generated statements return the same rows as DuckDB over the raw documents.

The configurations are: standalone and cluster; 1, 2 and 5 shards; sealed, unsealed and half sealed
rows; and sealed rows in object storage, without a disk cache and with a tiny one. Each
configuration gets its own statements. All of them run with the plan class that the planner chooses,
half of them (all with ``--long``) also with the class ``gather``, and some with other execution
settings. The half sealed standalone server has query processes.

``--statement NUMBER`` runs only that statement, in every configuration.
"""

import json
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import product
from pathlib import Path

import pytest
import volume
from deployment import Deployment, cluster, standalone
from documents import FIELDS, REF_FIELDS, generated, generated_refs
from generated_expressions import Fields
from generated_searches import Searches
from generated_statements import StatementGenerator
from github_events import github_events
from reference import Reference, for_alder, same_rows, samples
from waiting import eventually

from alder.client import Connection, Error, Token

SEED = 2026
STATEMENTS = 540
STATEMENTS_LONG = 52_200
PARTITIONED = 54
PARTITIONED_LONG = 5_400
"""The number of statements, summed over all configurations."""
SHARD_COUNTS = (1, 2, 5)
SHARDS_OF_REFS = {1: 2, 2: 5, 5: 1}
"""Maps the shard count of one collection to that of the collection it is joined with."""
SEAL_ROWS = {"sealed": 1, "unsealed": 10**6, "half": 500}
FIRST_ROWS = 600
CONFIGURATIONS = [
    *product(("standalone", "cluster"), SEAL_ROWS),
    ("standalone", "remote"),
    ("standalone", "cached"),
]
CACHE_BYTES = 300_000
SHARES = {"standalone": 3, "cluster": 1}
"""Relative number of statements per configuration. A cluster is slower, so it gets fewer."""
TURNS = [
    (kind, state, shards)
    for (kind, state), shards in product(CONFIGURATIONS, SHARD_COUNTS)
    for _ in range(SHARES[kind])
]
"""The configurations to which statements are assigned round-robin, by statement number."""
CHOSEN = ""
GATHERED = "SET plan_class = e; "
WAYS = (
    "SET direct_lookup = false; ",
    "SET code_kernels = false; ",
    "SET memoise_partials = false; SET direct_lookup = false; ",
    "SET memoise_partials = false; SET direct_lookup = false; SET code_kernels = false; ",
)
"""Settings that change how a statement runs: engines, access paths and memory limits."""


@dataclass(frozen=True)
class Loaded:
    """A deployment that holds the test documents, in separate collections for each shard count."""

    connections: tuple[Connection, ...]
    tokens: dict[str, Token]
    kind: str
    state: str

    @property
    def connection(self) -> Connection:
        """The first connection to the deployment."""
        return self.connections[0]

    def checked(self, check: Callable[[Connection, int], str], numbers: Sequence[int]) -> list[str]:
        """Runs ``check`` on the numbered statements over all connections; returns the failures."""

        def every(place: int) -> list[str]:
            own = numbers[place :: len(self.connections)]
            return [check(self.connections[place], number) for number in own]

        with ThreadPoolExecutor(len(self.connections)) as threads:
            found = list(threads.map(every, range(len(self.connections))))
        return [wrong for part in found for wrong in part if wrong]

    def numbers(self, shards: int, count: int, config: pytest.Config) -> Sequence[int]:
        """The numbers of this configuration's statements, out of ``count`` in total."""
        one = config.getoption("--statement")
        if one is not None:
            return [int(one)]
        here = (self.kind, self.state, shards)
        return [number for number in range(count) if TURNS[number % len(TURNS)] == here]


def answer_of(
    connection: Connection, template: str, shards: int, way: str = CHOSEN
) -> tuple[list[tuple[object, ...]], bool]:
    """Runs a statement over the collections with these shard counts.

    Returns its rows, and whether all of it ran with the plan class ``gather``.
    """
    sql = for_alder(template, _name(shards), _ref_name(SHARDS_OF_REFS[shards]))
    try:
        cursor = connection.execute(way + sql)
        rows = cursor.fetchall()
        reads = [one.read_class for one in cursor.trailer.references]
        return rows, {cursor.trailer.plan_class, *reads} == {"e"}
    finally:
        if way:
            connection.execute("RESET ALL")


def rows_of(
    connection: Connection, template: str, shards: int, way: str = CHOSEN
) -> list[tuple[object, ...]]:
    """The rows of a statement over the collections with these shard counts."""
    return answer_of(connection, template, shards, way)[0]


@pytest.fixture(scope="session")
def documents() -> list[str]:
    return generated(600) + github_events(400)


@pytest.fixture(scope="session")
def refs() -> list[str]:
    return generated_refs(60)


@pytest.fixture(scope="session")
def truth(documents: list[str], refs: list[str]) -> Reference:
    return Reference(documents, FIELDS, refs, REF_FIELDS)


@pytest.fixture(scope="session")
def generator(truth: Reference) -> StatementGenerator:
    return StatementGenerator(
        SEED,
        Fields({entry.name: entry.sql_type for entry in FIELDS}, samples(truth, FIELDS)),
        Fields(
            {entry.name: entry.sql_type for entry in REF_FIELDS},
            samples(truth, REF_FIELDS, "refs"),
        ),
    )


@pytest.fixture(
    scope="module",
    params=CONFIGURATIONS,
    ids="-".join,
)
def loaded(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    documents: list[str],
    refs: list[str],
) -> Iterator[Loaded]:
    kind, state = request.param
    root = tmp_path_factory.mktemp(f"{kind}-{state}")
    deployment = _deployment(kind, root, state)
    deployment.start()
    try:
        with deployment.connect() as connection, deployment.connect() as other:
            tokens = {
                _name(shards): _load(connection, shards, documents, state)
                for shards in SHARD_COUNTS
            }
            for shards in SHARD_COUNTS:
                connection.create_collection(_ref_name(shards), shards=shards)
                tokens[_ref_name(shards)] = connection.append(_ref_name(shards), refs)
            for name, token in tokens.items():
                sql = f"SELECT count(*) FROM {name}"
                rows = connection.execute(sql, min_positions=token).fetchall()
                assert rows == [(len(documents if name.startswith("docs") else refs),)]
            eventually(lambda: _is_in_state(connection, state), f"being {state}")
            if state == "cached":
                _add_tiny_cache(deployment, root, connection)
            yield Loaded((connection, other), tokens, kind, state)
    finally:
        codes = deployment.stop()
    assert set(codes.values()) == {0}, f"a process did not drain: {codes}"


def _deployment(kind: str, root: Path, state: str) -> Deployment:
    settings = {"seal_rows": SEAL_ROWS.get(state, 1), "seal_age_s": 3600.0}
    if state not in SEAL_ROWS:
        settings |= {"disk_bytes": 1, "cache_bytes": 1 << 20, "merge_rest_s": 3600.0}
        return standalone(root, settings, storage=str(root / "store"))
    if kind == "cluster":
        return cluster(root, settings)
    if state == "half":
        return standalone(root, settings, query_processes=2)
    return standalone(root, settings)


def _add_tiny_cache(deployment: Deployment, root: Path, connection: Connection) -> None:
    deployment.processes["serve"].stop()
    deployment.start()
    [leaf] = eventually(lambda: connection.status().leaves, "the restart", Error)
    limit = (leaf.storage.disk_bytes + CACHE_BYTES) * 6 // 5
    config = root / "serve.toml"
    config.write_text(config.read_text().replace("disk_bytes = 1\n", f"disk_bytes = {limit}\n"))
    deployment.processes["serve"].stop()
    deployment.start()
    count = f"SELECT count(*) FROM {_name(1)} WHERE length(_doc) > 0"
    eventually(lambda: connection.execute(count).fetchall(), "the restart", Error)
    assert any((root / "data/leaf-0/cache").glob("*.*"))


def _name(shards: int) -> str:
    return f"docs{shards}"


def _ref_name(shards: int) -> str:
    return f"refs{shards}"


def _load(connection: Connection, shards: int, documents: list[str], state: str) -> Token:
    name = _name(shards)
    connection.create_collection(
        name, shards=shards, shard_by_path="id" if shards == 5 else "", log_partitions=3
    )
    token = Token()
    # If everything is sealed, each append costs every shard a segment with hundreds of columns.
    batch = volume.size(500, 300) if SEAL_ROWS.get(state, 1) == 1 else 300
    for begin in range(0, len(documents), batch):
        token |= connection.append(name, documents[begin : begin + batch])
        if state == "half" and shards == 1 and begin + batch == FIRST_ROWS:
            # The rows that follow the first segment are too few to fill a second one.
            eventually(
                lambda: any(shard.segments for shard in connection.status().shards(name)),
                "sealing the first rows",
            )
    return token


def _is_in_state(connection: Connection, state: str) -> bool:
    shards = [shard for leaf in connection.status().leaves for shard in leaf.shards]
    segments = [shard.segments for shard in shards if shard.rows]
    tails = [shard.tail_rows for shard in shards if shard.rows]
    if state == "unsealed":
        assert sum(segments) == 0
        return True
    if state not in SEAL_ROWS:
        pinned = Path(connection.status().leaves[0].storage.url, "segments").glob("*")
        return not any(tails) and len(list(pinned)) >= sum(segments)
    if state == "sealed":
        assert any(tails) or all(segments)
        return not any(tails)
    single = next(shard for shard in shards if shard.collection == _name(1))
    return bool(single.segments and single.tail_rows)


@pytest.mark.parametrize("shards", SHARD_COUNTS)
def test_generated_statements_equal_the_reference(
    loaded: Loaded,
    truth: Reference,
    generator: StatementGenerator,
    shards: int,
    pytestconfig: pytest.Config,
) -> None:
    def check(connection: Connection, number: int) -> str:
        statement = generator.statement(number)
        expected = truth.rows(statement.template)
        turn = number // len(TURNS)
        gathered = False
        ways = [CHOSEN]
        if is_long or turn % 2 == 0:
            ways.append(GATHERED)
        if turn % spacing == 0:
            ways.append(WAYS[turn // spacing % len(WAYS)])
        for way in ways:
            if way == GATHERED and gathered:
                continue
            try:
                rows, gathered = answer_of(connection, statement.template, shards, way)
                answered = f"{rows!s:.300}"
                equal = same_rows(rows, expected, statement.ordered)
            except Error as error:
                answered, equal = str(error), False
            if not equal:
                sql = for_alder(statement.template, "docs", "refs")
                return (
                    f"statement {number} of seed {SEED}: {way}{sql}\n"
                    f"  alder: {answered}\n  truth: {expected!s:.300}"
                )
        return ""

    is_long = pytestconfig.getoption("--long") or pytestconfig.getoption("--statement") is not None
    count, spacing = (STATEMENTS_LONG, 6) if is_long else (STATEMENTS, 3)
    differing = loaded.checked(check, loaded.numbers(shards, count, pytestconfig))
    first = "\n".join(differing[:12])
    assert not differing, f"{len(differing)} differ; --statement NUMBER runs one alone:\n{first}"


@pytest.mark.parametrize("shards", SHARD_COUNTS)
def test_the_partitions_of_a_condition_add_up_to_the_whole_result(
    loaded: Loaded, generator: StatementGenerator, shards: int, pytestconfig: pytest.Config
) -> None:
    def check(connection: Connection, number: int) -> str:
        made = generator.partitioned(number)
        way = (CHOSEN, GATHERED)[(number + number // len(TURNS)) % 2]
        whole = rows_of(connection, made.whole, shards, way)
        parts = [rows_of(connection, part, shards, way) for part in made.parts]
        rows = [row for part in parts for row in part]
        if made.merges:
            rows = [_merged(made.merges, rows)]
        if same_rows(rows, whole, ordered=False):
            return ""
        return f"parts of {number} of seed {SEED}: {way}{made.parts[0]}"

    count = PARTITIONED_LONG if pytestconfig.getoption("--long") else PARTITIONED
    differing = loaded.checked(check, loaded.numbers(shards, count, pytestconfig))
    assert not differing, "\n".join(differing[:12])


@pytest.fixture(scope="session")
def searches(documents: list[str]) -> Searches:
    return Searches(documents)


@pytest.mark.parametrize("shards", SHARD_COUNTS)
def test_generated_searches_find_the_matching_documents(
    loaded: Loaded, searches: Searches, shards: int, pytestconfig: pytest.Config
) -> None:
    def check(connection: Connection, number: int) -> str:
        text, expected = searches.search(number)
        sql = f"SELECT id FROM {_name(shards)} WHERE search(?) ORDER BY id"
        found = [one for (one,) in connection.execute(sql, [text]).fetchall()]
        return "" if found == expected else f"search {number}: {text}"

    numbers = loaded.numbers(shards, 720, pytestconfig)[: volume.size(1, 720)]
    differing = loaded.checked(check, numbers)
    assert not differing, "\n".join(differing[:12])


def _merged(merges: Sequence[str], rows: Sequence[tuple[object, ...]]) -> tuple[object, ...]:
    """Combines partial aggregates. ``merges`` has the first three letters of each function."""
    columns = []
    for merge, values in zip(merges, zip(*rows, strict=True), strict=True):
        known = [value for value in values if isinstance(value, int)]
        of_values = {"cou": sum, "sum": sum, "min": min, "max": max}[merge]
        columns.append(of_values(known) if known else None)
    return tuple(columns)


def test_statements_are_distinct_and_cover_every_form(generator: StatementGenerator) -> None:
    templates = [generator.statement(number).template for number in range(5_220)]
    assert len(set(templates)) >= 5_000
    words = Counter(word for template in templates for word in set(template.split()))
    forms = ["JOIN", "OVER", "RECURSIVE", "EXISTS", "UNION", "ROLLUP", "QUALIFY", "PIVOT", "ON"]
    assert min(words[form] for form in forms) > 20


@pytest.mark.parametrize("shards", SHARD_COUNTS)
def test_each_document_is_returned_unchanged(
    loaded: Loaded, documents: list[str], shards: int
) -> None:
    rows = loaded.connection.execute(f"SELECT _doc FROM {_name(shards)}").fetchall()
    assert sorted(row[0] for row in rows) == sorted(documents)
    assert all(json.loads(row[0]) for row in rows)


def test_the_result_reports_its_cut_and_its_shards(loaded: Loaded) -> None:
    for shards in SHARD_COUNTS:
        name = _name(shards)
        cursor = loaded.connection.execute(f"SELECT count(*) FROM {name}")
        cursor.fetchall()
        (read,) = cursor.trailer.collections
        assert read.collection == name
        assert read.shards_asked == read.shards_answered == tuple(range(shards))
        assert read.positions == loaded.tokens[name].positions[name]


def test_events_are_counted_by_type(loaded: Loaded, truth: Reference) -> None:
    template = (
        "SELECT {type}, count(*) n, count(DISTINCT {actor.login}) u FROM docs "
        "WHERE {type} IS NOT NULL GROUP BY 1 ORDER BY 2 DESC, 1"
    )
    for shards in SHARD_COUNTS:
        rows = rows_of(loaded.connection, template, shards)
        assert rows == truth.rows(template)
        assert len(rows) > 5
