"""A typed table gives the same collection as a source, through ``alder ingest``, or appended."""

import datetime as dt
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path

import fastavro
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deployment import Deployment, standalone
from waiting import eventually

from alder.catalog.field_types import quote
from alder.catalog.paths import split
from alder.client import Connection

DAY = dt.date(2020, 2, 29)
NOON = dt.datetime(2020, 2, 29, 12, 0, 0, 5)
NANOSECONDS = 1_582_977_600_000_000_001
DIGITS = Decimal("123456789012345678901234567890.12345678")
COLUMNS = {
    "n": pa.array([1, 2, 3], pa.int8()),
    "unsigned": pa.array([1, 2**64 - 1, None], pa.uint64()),
    "double": pa.array([0.1, None, 1e300]),
    "single": pa.array([0.5, None, -2.25], pa.float32()),
    "bool": pa.array([True, None, False]),
    "text": pa.array(["2020-02-29", None, "é\n"]),
    "category": pa.array(["x", None, "x"]).dictionary_encode(),
    "binary": pa.array([b"\xff\x00'\\", None, b"abc"]),
    "date": pa.array([DAY, None, dt.date(1, 1, 1)]),
    "timestamp": pa.array([NOON, None, dt.datetime(9999, 12, 31, 23, 59, 59, 999_999)]),
    "zoned": pa.array([NOON, None, NOON], pa.timestamp("us", "Asia/Tokyo")),
    "nanoseconds": pa.array([NANOSECONDS, None, 1], pa.timestamp("ns")),
    "zoned_ns": pa.array([NANOSECONDS, None, 1], pa.timestamp("ns", "UTC")),
    "time": pa.array([dt.time(23, 59, 59, 999_999), None, dt.time(0)]),
    "fine_time": pa.array([1_000, None, 1_001], pa.time64("ns")),
    "price": pa.array([Decimal("1.10"), None, Decimal("-9999999999999.99")], pa.decimal128(15, 2)),
    "whole": pa.array([Decimal(5), None, Decimal(-7)], pa.decimal128(9, 0)),
    "digits": pa.array([DIGITS, None, Decimal("0.00000001")], pa.decimal128(38, 8)),
    "huge": pa.array([Decimal(10**38 - 1), None, Decimal(3)], pa.decimal128(38, 0)),
    "fraction": pa.array([Decimal("0." + "9" * 38), None, Decimal("0.1")], pa.decimal128(38, 38)),
    "inside": pa.array(
        [
            {"day": DAY, "a.b": {"at": NOON, "cost": Decimal("0.05")}},
            None,
            {"day": None, "a.b": {"at": None, "cost": DIGITS}},
        ],
        pa.struct(
            [
                ("day", pa.date32()),
                ("a.b", pa.struct([("at", pa.timestamp("us")), ("cost", pa.decimal128(38, 8))])),
            ]
        ),
    ),
    "ints": pa.array([[1, None], [], None]),
    "no_int": pa.array([[], None, [None]], pa.list_(pa.int32())),
    "days": pa.array([[DAY, None], [], None]),
    "prices": pa.array([[DIGITS], [], [Decimal("1.50"), None]], pa.list_(pa.decimal128(38, 8))),
    "binaries": pa.array([[b"\xff", None], [], None]),
    "map": pa.array(
        [[("k", 1.5), ("a.b", None)], None, [("j", None)]], pa.map_(pa.string(), pa.float64())
    ),
    "objects": pa.array([[{"a": 1}], [], None]),
}
CSV = """n;day;at;price;zip
1;31.12.2026;2026-12-31 10:11:12;1.234,50;08001
2;;;;
3;01.02.2026;;2;1
"""


@pytest.fixture(scope="module", params=[False, True], ids=["live", "sealed"])
def is_sealed(request: pytest.FixtureRequest) -> bool:
    return bool(request.param)


@pytest.fixture(scope="module")
def deployment(is_sealed: bool, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    at_once = {"seal_age_s": 0, "seal_rows_min": 1, "sync_interval_s": 0.1}
    running = standalone(tmp_path_factory.mktemp("deployment"), at_once if is_sealed else {})
    running.start()
    try:
        yield running
    finally:
        codes = running.stop()
    assert set(codes.values()) == {0}


def load(
    deployment: Deployment, connection: Connection, is_sealed: bool, file: Path, table: pa.Table
) -> list[str]:
    """Loads a file into three collections: as a source, by ``alder ingest``, and by append."""
    names = [f"{file.stem}_{way}" for way in ("source", "ingested", "appended")]
    connection.create_collection(names[0], source_urls=[f"file://{file}"])
    ingested = deployment.alder("ingest", names[1], str(file), "--create", "--wait")
    assert ingested.returncode == 0, ingested.stderr
    connection.create_collection(names[2])
    connection.append(names[2], table)

    def is_there() -> bool:
        shards = [shard for leaf in connection.status().leaves for shard in leaf.shards]
        if is_sealed and any(shard.tail_rows for shard in shards):
            return False
        counts = [connection.execute(f"SELECT count(*) FROM {one}").fetchone() for one in names]
        return counts == [(table.num_rows,)] * 3

    eventually(is_there, "all rows")
    return names


def columns(connection: Connection, name: str) -> list[tuple[str, str, list[str]]]:
    """The document fields of a collection, with their types."""
    found = connection.execute(f"DESCRIBE {name}").fetchall()
    return [column for column in found if column[2]]


def check_equal(connection: Connection, names: list[str], order: str) -> None:
    """Asserts that the collections have the same columns, types and values."""
    wanted = columns(connection, names[0])
    fields = ", ".join(
        ".".join(map(quote, split(path))) + f" AS {quote(path)}" for path, _, _ in wanted
    )
    tables = []
    for name in names:
        assert columns(connection, name) == wanted
        cursor = connection.execute(f"SELECT {fields} FROM {name} ORDER BY {order}")
        tables.append(cursor.fetch_arrow_table())
    for table in tables[1:]:
        assert table.schema.equals(tables[0].schema, check_metadata=True)
        for path in table.column_names:
            assert table[path].equals(tables[0][path]), (path, table[path], tables[0][path])


def test_parquet_gives_the_same_collection_by_every_ingest_path(
    deployment: Deployment, is_sealed: bool, tmp_path: Path
) -> None:
    file = tmp_path / "typed.parquet"
    pq.write_table(pa.table(COLUMNS), file)
    with deployment.connect() as connection:
        names = load(deployment, connection, is_sealed, file, pq.read_table(file))
        check_equal(connection, names, "n")
        types = {path: kind for path, kind, _ in columns(connection, names[2])}
        assert types["date"] == "DATE"
        assert types["inside.a\\.b.cost"] == "DECIMAL(38,8)"
        digits = connection.execute(f"SELECT digits FROM {names[2]} WHERE n = 1").fetchone()
        assert digits == (DIGITS,)
        everything = "SELECT * FROM {} ORDER BY n"
        assert (
            connection.execute(everything.format(names[0])).fetchall()
            == connection.execute(everything.format(names[1])).fetchall()
        )
        proof = deployment.alder("verify", names[1])
        assert proof.returncode == 0, proof.stderr


def test_csv_gives_the_same_collection_by_every_ingest_path(
    deployment: Deployment, is_sealed: bool, tmp_path: Path
) -> None:
    file = tmp_path / "rows.csv"
    file.write_text(CSV)
    read = pa.table(
        {
            "n": [1, 2, 3],
            "day": [dt.date(2026, 12, 31), None, dt.date(2026, 2, 1)],
            "at": [dt.datetime(2026, 12, 31, 10, 11, 12), None, None],
            "price": [1234.5, None, 2.0],
            "zip": ["08001", None, "1"],
        }
    )
    with deployment.connect() as connection:
        names = load(deployment, connection, is_sealed, file, read)
        check_equal(connection, names, "n")
        assert [kind for _, kind, _ in columns(connection, names[1])][:3] == [
            "BIGINT",
            "DATE",
            "TIMESTAMP",
        ]


def test_min_and_max_work_on_times_alongside_strings(
    deployment: Deployment, is_sealed: bool, tmp_path: Path
) -> None:
    file = tmp_path / "few.parquet"
    kinds = ["text", "date", "timestamp", "zoned", "time", "binary", "price", "n"]
    table = pa.table({kind: COLUMNS[kind] for kind in kinds})
    pq.write_table(table, file)
    wanted = ", ".join(f'min("{kind}"), max("{kind}")' for kind in kinds)
    with deployment.connect() as connection:
        names = load(deployment, connection, is_sealed, file, table)
        for sql in (
            f"SELECT {wanted} FROM {names[0]}",
            f"SELECT {wanted} FROM {names[0]} GROUP BY n",
        ):
            for settings in ("", "SET code_kernels = false; "):
                gathered = connection.execute(f"SET plan_class = gather; {sql}").fetchall()
                connection.execute("RESET ALL")
                found = connection.execute(settings + sql).fetchall()
                assert sorted(found, key=repr) == sorted(gathered, key=repr)
                connection.execute("RESET ALL")


def test_an_export_keeps_objects_and_mixed_columns(
    deployment: Deployment, is_sealed: bool, tmp_path: Path
) -> None:
    documents = [
        {"n": 1, "u": {"name": "ann", "age": 9}, "items": [{"price": 1.5}], "mixed": 12},
        {"n": 2, "u": {"name": "bob", "tags": ["x"]}, "items": [], "mixed": "12"},
        {"n": 3, "items": [{"price": "free"}, {}], "mixed": 0.5, "text": '{"a":1}'},
    ]
    file = tmp_path / "exported.parquet"
    select = "SELECT *, DATE '2020-02-29' AS day, items::JSON[] AS listed FROM original ORDER BY n"
    with deployment.connect() as connection:
        connection.create_collection("original")
        connection.append("original", documents)
        eventually(lambda: len(connection.execute("FROM original").fetchall()) == 3, "all rows")
        exported = deployment.alder("sql", select, "--output", str(file))
        assert exported.returncode == 0, exported.stderr
        names = load(deployment, connection, is_sealed, file, pq.read_table(file))
        check_equal(connection, names, "n")
        read_back = columns(connection, names[0])
        assert all(column in read_back for column in columns(connection, "original"))
        query = "SELECT u.name, u.age, u.tags, items, mixed, text, {} FROM {} ORDER BY n"
        expected = connection.execute(query.format("DATE '2020-02-29', items", "original"))
        assert (
            expected.fetchall()
            == connection.execute(query.format("day, listed", names[0])).fetchall()
        )


def test_avro_with_a_uuid_keeps_its_types_by_every_ingest_path(deployment, is_sealed, tmp_path):
    types = {
        "u": {"type": "string", "logicalType": "uuid"},
        "day": {"type": "int", "logicalType": "date"},
        "sum": {"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": 8},
    }
    fields = [{"name": name, "type": kind} for name, kind in types.items()]
    row = {"u": "140ed813-35e0-4174-97f4-ec66ce5947db", "day": DAY, "sum": DIGITS}
    with (file := tmp_path / "uuids.avro").open("wb") as stream:
        fastavro.writer(stream, {"type": "record", "name": "Row", "fields": fields}, [row])
    table = pa.Table.from_pylist([row])
    with deployment.connect() as connection:
        check_equal(connection, load(deployment, connection, is_sealed, file, table), "u")
