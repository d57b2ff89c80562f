"""Under SET TimeZone, generated statements return what DuckDB does over TIMESTAMPTZ columns.

``make test`` runs a sample on a standalone server. ``--long`` runs all statements, also on a
cluster, and ``--statement NUMBER`` runs one with every setting.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import pairwise

import duckdb
import pyarrow as pa
import pytest
import volume
from deployment import Deployment, cluster, standalone
from generated_time_expressions import EXCLUDED, ZONES, catalog
from generated_times import Statement, model, rows, statement
from waiting import eventually

from alder.client import Connection, Error, NotSupportedError
from alder.sql.refused_functions import is_refused

STATEMENTS = 150
STATEMENTS_LONG = 5_000
CLUSTER_STRIDE = 5
"""A cluster is slower, so it gets every fifth statement."""
ATTEMPTS = 10
CONNECTIONS = 2
SHARDS = 3
SETTINGS = ("SET plan_class = gather", "SET code_kernels = false")
UNTYPED_FUNCTIONS = {
    "||", "array_to_json", "array_to_string", "array_to_string_comma_default", "concat",
    "concat_ws", "date_add", "days_in_month", "format", "group_concat", "json_array",
    "json_group_array", "json_group_object", "json_object", "json_quote", "list_string_agg",
    "listagg", "printf", "row_to_json", "string_agg", "to_json", "typeof",
}  # fmt: skip
"""Functions that format any type, and macros for dates. Their signatures name no time type."""


@pytest.fixture(scope="module")
def server(request, tmp_path_factory) -> Iterator[Deployment]:
    start = {"standalone": standalone, "cluster": cluster}[request.param]
    deployment = start(tmp_path_factory.mktemp("times"), {"seal_rows": 40, "seal_age_s": 3600.0})
    deployment.start()
    try:
        with deployment.connect() as connection:
            load(connection)
        yield deployment
    finally:
        deployment.stop()


def load(connection: Connection) -> None:
    """Leaves every sixth row in the live tails, so that they have rows of every period."""
    connection.create_collection("t", time_path="happened", shards=SHARDS, shard_by_path="n")
    table = rows()

    def append(is_live: bool) -> None:
        part = table.filter([(n % 6 == 0) == is_live for n in range(table.num_rows)])
        token = connection.append("t", part)
        connection.execute("SELECT count(*) FROM t", min_positions=token).fetchall()

    def shards() -> list:
        return list(connection.status().shards("t"))

    append(is_live=False)
    eventually(lambda: sum(bool(one.segments) for one in shards()) >= SHARDS, "sealed segments")
    append(is_live=True)
    eventually(lambda: any(one.tail_rows for one in shards()), "rows in a live tail")


def type_name(of: pa.DataType) -> str:
    """What must be equal about a result type: not the width of a number or the unit of a time."""
    if pa.types.is_timestamp(of):
        return f"timestamp in {of.tz}" if of.tz else "timestamp"
    if pa.types.is_nested(of):
        members = ", ".join(type_name(of.field(index).type) for index in range(of.num_fields))
        return f"{'struct' if pa.types.is_struct(of) else 'list'}({members})"
    if pa.types.is_integer(of) or (pa.types.is_decimal(of) and of.scale == 0):
        return "integer"
    if isinstance(of, pa.BaseExtensionType):
        return type_name(of.storage_type)
    return re.sub(r"^large_|\d*\[.*", "", str(of))


def printed(array: pa.Array) -> list[str]:
    """The values as text, instants in UTC. Python's own types lack some of DuckDB's range."""
    of = array.type
    if pa.types.is_struct(of):
        members = zip(*map(printed, array.flatten()), strict=True)
        values = [dict(zip(of.names, one, strict=True)) for one in members]
    elif pa.types.is_nested(of):
        elements, ends = printed(array.values), array.offsets.to_pylist()
        values = [f"[{', '.join(elements[begin:end])}]" for begin, end in pairwise(ends)]
    elif pa.types.is_timestamp(of):
        values = array.cast(pa.timestamp(of.unit)).cast(pa.string()).to_pylist()
        values = [one and re.sub(r"\.0+$|(\.\d*?)0+$", r"\1", one) for one in values]
    elif pa.types.is_date(of) or pa.types.is_time(of):
        values = array.cast(pa.string()).to_pylist()
    else:
        values = array.to_pylist()
    pairs = zip(values, array.is_valid().to_pylist(), strict=True)
    return [str(value) if is_valid else "NULL" for value, is_valid in pairs]


@dataclass(frozen=True)
class Result:
    types: list[str]
    rows: list[tuple[str, ...]]
    names: list[str]
    """Only of a PIVOT, whose column names are values."""

    @staticmethod
    def of(table: pa.Table, made: Statement) -> Result:
        found = list(zip(*(printed(one.combine_chunks()) for one in table.columns), strict=True))
        return Result(
            [type_name(one) for one in table.schema.types],
            found if made.is_ordered else sorted(found),
            table.column_names if made.template.startswith("PIVOT") else [],
        )

    def difference(self, expected: Result) -> str:
        """The first thing that differs, or nothing."""
        if self == expected:
            return ""
        if self.names != expected.names:
            return f"columns {self.names!s:.200}, expected {expected.names!s:.200}"
        if self.types != expected.types:
            return f"types {self.types!s:.200}, expected {expected.types!s:.200}"
        extra, missing = Counter(self.rows), Counter(expected.rows)
        extra, missing = list(extra - missing), list(missing - extra)
        if not extra and not missing:
            pairs = zip(self.rows, expected.rows, strict=True)
            return next(f"order: {one}, expected {other}" for one, other in pairs if one != other)
        one, other = (" | ".join(part[0]) if part else "no row" for part in (extra, missing))
        counts = f"{len(extra)} extra and {len(missing)} missing of {len(expected.rows)} rows"
        return f"{one:.250}, expected {other:.250} ({counts})"


@dataclass(frozen=True)
class Outcome:
    number: int
    made: Statement
    is_replacement: bool
    """DuckDB rejected the first statement of this number."""
    problem: str = ""
    is_refusal: bool = False

    def __str__(self) -> str:
        parameters = "".join(f" -- {one}" for one in self.made.parameters)
        return f"{self.number}: {self.made.for_alder()}{parameters}\n    {self.problem}"


def accepted(
    truth: duckdb.DuckDBPyConnection, number: int, zone_count: int
) -> tuple[Statement, int, dict[str, Result]]:
    """The first attempt that DuckDB accepts, and its result in each zone."""
    for attempt in range(ATTEMPTS):
        made = statement(number, attempt)
        expected = {}
        try:
            for shift in range(zone_count):
                zone = ZONES[ZONES.index(made.zone) - shift]
                truth.execute(f"SET TimeZone = '{zone}'")
                expected[zone] = Result.of(truth.sql(made.for_model()).to_arrow_table(), made)
        except duckdb.Error as error:
            rejection = error
        else:
            return made, attempt, expected
    raise AssertionError(f"DuckDB rejects statement {number}: {made.for_model()}: {rejection}")


def check(
    connection: Connection, truth: duckdb.DuckDBPyConnection, number: int, is_alone: bool
) -> Outcome:
    # The moduli share no factor with the number of shapes or with CLUSTER_STRIDE.
    has_two_zones = number % 11 == 0
    made, attempt, expected = accepted(truth, number, 2 if has_two_zones else 1)
    # A cache whose key lacks the zone would return the result of the run before.
    runs = [(zone, "") for zone in expected for _ in expected]
    runs += [
        (made.zone, setting)
        for index, setting in enumerate(SETTINGS)
        if is_alone or number % 7 == index
    ]
    for zone, setting in runs:
        for command in filter(None, ("RESET ALL", f"SET TimeZone = '{zone}'", setting)):
            connection.execute(command)
        is_refusal = False
        try:
            table = connection.execute(made.for_alder(), made.parameters).fetch_arrow_table()
            problem = Result.of(table, made).difference(expected[zone])
        except Error as error:
            problem = f"{error.reason}: {' '.join(error.message.split()):.300}"
            is_refusal = isinstance(error, NotSupportedError)
        if problem:
            where = f"{zone}, {setting}" if setting else zone
            return Outcome(number, made, attempt > 0, f"{where}: {problem}", is_refusal)
    return Outcome(number, made, attempt > 0)


def report(title: str, outcomes: Sequence[Outcome]) -> str:
    shortest_first = sorted(outcomes, key=lambda one: len(one.made.for_alder()))
    return "\n".join([f"{len(outcomes)} {title}", *map(str, shortest_first)])


@pytest.mark.parametrize(
    ("server", "stride"),
    [
        pytest.param("standalone", 1, marks=pytest.mark.smoke, id="standalone"),
        pytest.param("cluster", CLUSTER_STRIDE, id="cluster"),
    ],
    indirect=["server"],
)
def test_generated_statements_equal_duckdb_in_the_same_zone(server, stride, pytestconfig):
    alone = pytestconfig.getoption("--statement")
    count = volume.size(STATEMENTS, STATEMENTS_LONG)
    numbers = range(0, count, stride) if alone is None else [alone]

    def run(first: int) -> list[Outcome]:
        with server.connect() as connection, model() as truth:
            own = numbers[first::CONNECTIONS]
            return [check(connection, truth, number, alone is not None) for number in own]

    with ThreadPoolExecutor(CONNECTIONS) as threads:
        outcomes = [one for part in threads.map(run, range(CONNECTIONS)) for one in part]
    differing = [one for one in outcomes if one.problem and not one.is_refusal]
    refused = [one for one in outcomes if one.is_refusal]
    # The limit is for all statements. A sample may contain one refusal by chance.
    allowed = 0 if alone is not None else max(1, (len(numbers) - 1) // 100)
    if differing or len(refused) > allowed:
        title = f"of {len(numbers)} statements differ; --statement NUMBER runs one alone"
        refusals = report(f"are refused, and {allowed} may be", refused)
        pytest.fail(f"{report(title, differing)}\n{refusals}", pytrace=False)
    replaced = [one.number for one in outcomes if one.is_replacement]
    assert len(replaced) <= 2 + len(numbers) // 20, "DuckDB rejects too many statements"


@pytest.mark.quick
def test_every_time_function_of_the_catalog_is_generated_or_excluded():
    statements = {statement(number).for_alder() for number in range(STATEMENTS_LONG)}
    assert len(statements) > 0.8 * STATEMENTS_LONG
    text = "\n".join(statements)
    generated = {*re.findall(r"(\w+)\(", text), *re.findall(r" ([-+*/]|\|\|) ", text)}
    typed = {name for name, *_ in catalog() if not is_refused(name)}
    assert (typed | UNTYPED_FUNCTIONS) - generated == set(EXCLUDED)
