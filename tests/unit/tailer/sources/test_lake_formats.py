"""Data files read as their libraries read the table, and nothing outside of its folder is read."""

import json
import shutil
import struct
import sys
import zlib
from decimal import Decimal

import deltalake
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from lake_tables import Delta, Iceberg, rows_of
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.typedef import Record
from pyroaring import BitMap

from alder.catalog.lake_url import LakeUrl
from alder.errors import AlderError
from tailer.sources.files.links import Links
from tailer.sources.lake.driver import open_table

pytestmark = pytest.mark.slow


def opened(url):
    return open_table(LakeUrl.parse(url), Links(url, True))


def read(url):
    files = opened(url).newer_than("").files.values()
    return [row for one in files for batch in one() for row in batch.to_pylist()]


def commit(root, number, *actions):
    """Writes what only other engines can, as the Delta protocol describes it."""
    (root / "_delta_log").mkdir(parents=True, exist_ok=True)
    (root / f"_delta_log/{number:020}.json").write_text("\n".join(map(json.dumps, actions)))


def field(name, kind, number):
    mapping = {"physicalName": f"col-{number}", "id": number}
    metadata = {f"delta.columnMapping.{key}": value for key, value in mapping.items()}
    return {"name": name, "type": kind, "nullable": True, "metadata": metadata}


def definition(fields, features, mode="none", partitions=()):
    versions = {"minReaderVersion": 3, "minWriterVersion": 7}
    yield {"protocol": versions | {"readerFeatures": features, "writerFeatures": features}}
    yield {
        "metaData": {
            "id": "5fba94ed-9794-4965-ba6e-6ee3c0d22af9",
            "format": {"provider": "parquet", "options": {}},
            "schemaString": json.dumps({"type": "struct", "fields": fields}),
            "partitionColumns": partitions,
            "configuration": {"delta.columnMapping.mode": mode},
        }
    }


def added(file, path="", **members):
    common = {"size": file.stat().st_size, "modificationTime": 1, "dataChange": True}
    return {"add": {"path": path or file.name, "partitionValues": {}} | common | members}


PLAIN = [{"name": "id", "type": "long", "nullable": True, "metadata": {}}]


@pytest.mark.parametrize("mode", ["name", "id"])
def test_delta_columns_are_mapped_at_any_depth(tmp_path, mode):
    def stored(number, kind):
        return pa.field(f"col-{number}", kind, metadata={"PARQUET:field_id": str(number)})

    def fields(name, inner, *more):
        item = {"type": "struct", "fields": [field(inner, "decimal(5,2)", 5), *more]}
        items = {"type": "array", "elementType": item, "containsNull": True}
        return [field(name, "long", 1), field("items", items, 2), field("day", "date", 3)]

    item = pa.struct([stored(5, pa.decimal128(5, 2))])
    schema = pa.schema([stored(1, pa.int64()), stored(2, pa.list_(item)), stored(4, pa.string())])
    items = [None, [{"col-5": Decimal("1.50")}, None], []]
    table = pa.table([[1, 2, 3], items, ["dropped"] * 3], schema=schema)
    pq.write_table(table, file := tmp_path / "a.parquet", row_group_size=2)
    first = definition(fields("id", "cost"), ["columnMapping"], mode, ["day"])
    commit(tmp_path, 0, *first, added(file, partitionValues={"col-3": "2024-02-29"}))
    source = opened(url := f"file://{tmp_path}?format=delta")
    before = source.newer_than("")
    assert source.newer_than(before.name) is None
    renamed = fields("number", "price", field("unit", "string", 6))
    commit(tmp_path, 1, *definition(renamed, ["columnMapping"], mode, ["day"]))
    after = source.newer_than(before.name)
    assert after.files.keys() == before.files.keys()
    assert [one == other for one, other in zip(before.columns, after.columns, strict=True)] == [
        False,
        False,
        True,
    ]
    found = read(url)
    assert found[1]["items"] == [{"price": Decimal("1.50"), "unit": None}, None]
    wanted = deltalake.DeltaTable(tmp_path).to_pyarrow_table(engine="datafusion")
    assert found == wanted.sort_by("number").to_pylist()


def test_delta_deletion_vectors_are_applied(tmp_path):
    root = tmp_path / "a table%"
    (root / "p=x y").mkdir(parents=True)
    pq.write_table(pa.table({"id": range(10)}), file := root / "p=x y/a.parquet", row_group_size=4)
    data = struct.pack("<IQI", 1681511377, 1, 0) + BitMap([0, 5]).serialize()
    framed = b"\1" + struct.pack(">I", len(data)) + data + struct.pack(">I", zlib.crc32(data))
    (root / "deletion_vector_00000000-0000-0000-0000-000000000000.bin").write_bytes(framed)
    vector = {"storageType": "u", "pathOrInlineDv": "0" * 20, "offset": 1}
    vector |= {"sizeInBytes": len(data), "cardinality": 2}
    add = added(file, "p=x%20y/a.parquet", stats='{"numRecords":10}', deletionVector=vector)
    commit(root, 0, *definition(PLAIN, ["deletionVectors"]), add)
    url = f"{root.as_uri()}?format=delta"
    assert [one["id"] for one in read(url)] == [1, 2, 3, 4, 6, 7, 8, 9]
    vector["pathOrInlineDv"] = "../" + "0" * 20
    commit(root, 0, *definition(PLAIN, ["deletionVectors"]), add)
    with pytest.raises(PermissionError, match="outside of its folder"):
        read(url)


def test_a_replaced_delta_table_is_noticed(tmp_path):
    deltalake.write_deltalake(tmp_path / "t", pa.table({"id": [1]}))
    source = opened(f"file://{tmp_path}/t?format=delta")
    before = source.newer_than("")
    shutil.rmtree(tmp_path / "t")
    deltalake.write_deltalake(tmp_path / "t", pa.table({"id": [2]}))
    assert source.newer_than(before.name).files.keys().isdisjoint(before.files)


def test_an_unknown_delta_feature_is_refused_by_name(tmp_path):
    commit(tmp_path, 0, *definition(PLAIN, ["fromTheFuture"]))
    with pytest.raises(Exception, match="fromTheFuture"):
        read(f"file://{tmp_path}?format=delta")


@pytest.mark.parametrize("path", ["file://{}/secret.parquet", "%2E%2E/secret.parquet", "link"])
def test_a_delta_table_reads_no_file_outside_of_its_folder(tmp_path, path):
    pq.write_table(pa.table({"id": [7]}), secret := tmp_path / "secret.parquet")
    commit(tmp_path / "t", 0, *definition(PLAIN, []), added(secret, path.format(tmp_path)))
    (tmp_path / "t/link").symlink_to(secret)
    url = f"file://{tmp_path}/t?format=delta"
    with pytest.raises(PermissionError, match="folder"):
        read(url)
    if "%" not in path:
        assert read(f"{url}&links={tmp_path}") == [{"id": 7}]


def test_a_delta_log_may_not_be_a_link_to_another_table(tmp_path):
    Delta(str(tmp_path / "secret"))
    (tmp_path / "t").mkdir()
    (tmp_path / "t/_delta_log").symlink_to(tmp_path / "secret/_delta_log")
    with pytest.raises(PermissionError, match="a link leads out"):
        read(f"file://{tmp_path}/t?format=delta")


@pytest.fixture
def iceberg(tmp_path):
    table = Iceberg(str(tmp_path / "t"), tmp_path / "catalog.db")
    table.commit("append")
    return table


def test_a_moved_iceberg_table_is_read_from_its_folder(tmp_path, iceberg):
    iceberg.commit("rename")
    wanted = rows_of(iceberg.read())
    (tmp_path / "t").rename(tmp_path / "moved")
    assert rows_of(pa.Table.from_pylist(read(f"file://{tmp_path}/moved?format=iceberg"))) == wanted


def test_an_iceberg_table_is_found_in_its_catalog(tmp_path, iceberg, monkeypatch):
    catalogs = {
        "lake": {"uri": f"sqlite:///{tmp_path}/catalog.db"},
        "odd": {"uri": "postgresql+none://user:secret@127.0.0.1:1/db"},
    }
    monkeypatch.setattr("pyiceberg.catalog._ENV_CONFIG.config", {"catalog": catalogs})
    found = pa.Table.from_pylist(read(f"iceberg://lake/{iceberg.name}"))
    assert rows_of(found) == rows_of(iceberg.read())
    with pytest.raises(AlderError, match="NoSuchTableError"):
        read("iceberg://lake/shop.other")
    with pytest.raises(AlderError, match="the catalog odd") as caught:
        read(f"iceberg://odd/{iceberg.name}")
    assert "secret" not in caught.value.message


def append_entry(iceberg, path, content):
    entry = DataFile.from_args(
        content=content,
        file_path=str(path),
        file_format=FileFormat.PARQUET,
        partition=Record("a"),
        record_count=1,
        file_size_in_bytes=1,
    )
    with iceberg.table.transaction() as change, change.update_snapshot().fast_append() as append:
        append.append_data_file(entry)


def test_an_iceberg_table_reads_no_file_outside_of_its_folder(tmp_path, iceberg):
    shutil.copy(next(tmp_path.glob("t/data/*/*.parquet")), tmp_path / "secret.parquet")
    append_entry(iceberg, tmp_path / "secret.parquet", DataFileContent.DATA)
    with pytest.raises(PermissionError, match="outside of its folder"):
        read(iceberg.url)
    assert len(read(f"{iceberg.url}&links={tmp_path}")) == len(iceberg.read())


def test_iceberg_position_deletes_are_applied_and_equality_deletes_refused(tmp_path, iceberg):
    [path] = [one.file.file_path for one in iceberg.table.scan("part = 'a'").plan_files()]
    before, count = opened(iceberg.url).newer_than(""), len(iceberg.read())
    pq.write_table(pa.table({"file_path": [path], "pos": [0]}), tmp_path / "t/data/deletes")
    append_entry(iceberg, tmp_path / "t/data/deletes", DataFileContent.POSITION_DELETES)
    assert len(opened(iceberg.url).newer_than("").files.keys() - before.files.keys()) == 1
    assert len(read(iceberg.url)) == count - 1
    append_entry(iceberg, tmp_path / "t/data/keys", DataFileContent.EQUALITY_DELETES)
    with pytest.raises(AlderError, match="equality deletes, which pyiceberg can't read"):
        read(iceberg.url)


def test_an_iceberg_folder_without_one_newest_version_is_refused(tmp_path, iceberg):
    newest = max(tmp_path.glob("t/metadata/*.metadata.json"))
    shutil.copy(newest, rival := newest.with_name(f"{newest.name[:6]}rival.metadata.json"))
    with pytest.raises(AlderError, match="only its catalog knows"):
        read(iceberg.url)
    rival.unlink()
    Iceberg(iceberg.root, tmp_path / "another.db")
    with pytest.raises(AlderError, match="several tables"):
        read(iceberg.url)


@pytest.mark.parametrize(("kind", "library"), [("delta", "deltalake"), ("iceberg", "pyiceberg")])
def test_a_missing_library_names_the_extra(monkeypatch, kind, library):
    monkeypatch.setitem(sys.modules, library, None)
    with pytest.raises(AlderError, match=f"{library}; install Alder with the extra `lake`"):
        opened(f"file:///table?format={kind}")
