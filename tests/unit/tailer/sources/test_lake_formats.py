"""Data files read as their libraries read the table, and nothing outside of its folder is read."""

import json
import os
import shutil
import struct
import sys
import uuid
import zlib
from base64 import z85encode
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from unittest.mock import Mock

import deltalake
import fastavro
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from lake_tables import Delta, Iceberg, rows_of
from pyarrow import orc
from pyiceberg.catalog.memory import InMemoryCatalog
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.partitioning import PartitionField, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.transforms import IdentityTransform
from pyiceberg.typedef import Record
from pyiceberg.types import ListType, MapType, NestedField, StringType, StructType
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


FAR = datetime(9999, 12, 31, 23, 59, 59)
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


def deletion_vector(*rows):
    return struct.pack("<IQI", 1681511377, 1, 0) + BitMap(rows).serialize()


def framed(vector):
    return struct.pack(">I", len(vector)) + vector + struct.pack(">I", zlib.crc32(vector))


@pytest.mark.parametrize("storage", ["u", "p", "i"])
def test_delta_deletion_vectors_are_applied(tmp_path, storage):
    root = tmp_path / "a table%"
    (root / "p=x y").mkdir(parents=True)
    pq.write_table(pa.table({"id": range(10)}), file := root / "p=x y/a.parquet", row_group_size=4)
    data, name = deletion_vector(0, 5), uuid.UUID("d2c639aa-8816-431a-aaf6-d3fe2512ff61")
    (root / "ab").mkdir()
    before = b"\1" + framed(deletion_vector(1))
    (vector_file := root / f"ab/deletion_vector_{name}.bin").write_bytes(before + framed(data))
    vector = {
        "u": {"pathOrInlineDv": f"ab{z85encode(name.bytes).decode()}", "offset": len(before)},
        "p": {"pathOrInlineDv": vector_file.as_uri(), "offset": len(before)},
        "i": {"pathOrInlineDv": z85encode(data + bytes(-len(data) % 4)).decode()},
    }[storage] | {"storageType": storage, "sizeInBytes": len(data), "cardinality": 2}
    add = added(file, "p=x%20y/a.parquet", stats='{"numRecords":10}', deletionVector=vector)
    commit(root, 0, *definition(PLAIN, ["deletionVectors"]), add)
    url = f"{root.as_uri()}?format=delta"
    assert [one["id"] for one in read(url)] == [1, 2, 3, 4, 6, 7, 8, 9]
    [mask] = pa.table(deltalake.DeltaTable(root).deletion_vectors())["selection_vector"].to_pylist()
    assert [row for row, is_kept in enumerate(mask) if not is_kept] == [0, 5]
    (tmp_path / "link").symlink_to(tmp_path)
    if storage != "p":
        assert read(f"{(tmp_path / 'link' / root.name).as_uri()}?format=delta") == read(url)
    if storage != "i":
        vector_file.write_bytes(before + framed(data).replace(b"\5\0", b"\6\0"))
        with pytest.raises(AlderError, match="deletion vectors is damaged"):
            read(url)
    vector |= {"storageType": "u", "pathOrInlineDv": "../" + "0" * 20}
    commit(root, 0, *definition(PLAIN, ["deletionVectors"]), add)
    with pytest.raises(PermissionError, match="outside of its folder"):
        read(url)


def test_a_delta_file_in_the_legacy_calendar_keeps_its_dates(tmp_path):
    marks = {"org.apache.spark.version": "3.5.1", "org.apache.spark.legacyDateTime": ""}
    days = pa.array([-719_164, 20_000], pa.date32())
    table = pa.table({"day": days, "until": [FAR, datetime(1960, 1, 1)]}, metadata=marks)
    pq.write_table(table, file := tmp_path / "a.parquet", use_deprecated_int96_timestamps=True)
    fields = [PLAIN[0] | {"name": "DAY", "type": "date"}]
    fields += [PLAIN[0] | {"name": "until", "type": "timestamp"}]
    commit(tmp_path, 0, *definition(fields, []), added(file))
    assert read(f"file://{tmp_path}?format=delta") == [
        {"DAY": date(1, 1, 1), "until": FAR.replace(tzinfo=UTC)},
        {"DAY": date(2024, 10, 4), "until": datetime(1960, 1, 1, tzinfo=UTC)},
    ]


def test_a_delta_table_in_s3_is_opened_with_the_profile(tmp_path, monkeypatch):
    (tmp_path / "config").write_text(
        "[profile lake]\nregion = eu-west-3\nendpoint_url = http://127.0.0.1:1\n"
        "aws_access_key_id = own\naws_secret_access_key = made-up\n"
    )
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_PROFILE", "lake")
    monkeypatch.setenv("AWS_CONFIG_FILE", f"{tmp_path}/config")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", f"{tmp_path}/none")
    monkeypatch.setattr("tailer.sources.lake.folder.Folder.identity", lambda *_: "")
    library = Mock(side_effect=LookupError)
    monkeypatch.setattr(deltalake, "DeltaTable", library)
    with pytest.raises(LookupError):
        read("s3://box/t?format=delta")
    assert library.call_args.kwargs["storage_options"] == {
        "aws_region": "eu-west-3",
        "aws_endpoint": "http://127.0.0.1:1",
        "aws_access_key_id": "own",
        "aws_secret_access_key": "made-up",
    }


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
    with pytest.raises(AlderError, match="equality deletes, which are not supported"):
        read(iceberg.url)


def adopt(root, schema, files, partitioned_by=(), file_format=FileFormat.PARQUET):
    """An Iceberg table of existing files, given with their partition values."""
    catalog = InMemoryCatalog("own", warehouse=f"file://{root}")
    catalog.create_namespace("own")
    spec = PartitionSpec(
        *(
            PartitionField(schema.find_field(name).field_id, 1000 + at, IdentityTransform(), name)
            for at, name in enumerate(partitioned_by)
        )
    )
    table = catalog.create_table("own.t", schema, f"file://{root}", spec)
    mapping = {"schema.name-mapping.default": table.schema().name_mapping.model_dump_json()}
    with table.transaction() as change:
        change.set_properties(mapping)
        with change.update_snapshot().fast_append() as append:
            for path, partition in files.items():
                entry = {"file_path": str(path), "file_format": file_format, "spec_id": 0}
                entry |= {"partition": Record(*partition), "content": DataFileContent.DATA}
                append.append_data_file(
                    DataFile.from_args(record_count=1, file_size_in_bytes=1, **entry)
                )
    return table, f"file://{root}?format=iceberg"


def test_iceberg_reads_the_files_of_hive(tmp_path):
    item = pa.struct({"a": pa.int32()})
    rows = {
        "until": [FAR, None],
        "items": pa.array([None, [{"a": 1}, None]], pa.list_(item)),
        "named": pa.array([None, [("k", {"a": 2})]], pa.map_(pa.string(), item)),
    }
    file = tmp_path / "a.parquet"
    pq.write_table(pa.table(rows), file, use_deprecated_int96_timestamps=True, store_schema=False)
    schema = Schema(
        NestedField(1, "until", "timestamp"),
        NestedField(2, "items", ListType(6, StructType(NestedField(7, "a", "int")), False)),
        NestedField(3, "named", MapType(8, "string", 9, StructType(NestedField(10, "a", "long")))),
        NestedField(4, "region", "string", required=True),
        NestedField(5, "day", "date"),
    )
    table, url = adopt(tmp_path, schema, {file: ["north", 20_000]}, ["region", "day"])
    partition = {"region": "north", "day": date(2024, 10, 4)}
    assert read(url) == [row | partition for row in pa.table(rows).to_pylist()]
    with table.update_schema() as change:
        change.rename_column("items.a", "b").add_column(("items", "c"), StringType())
        change.delete_column("until")
    assert [row["items"] for row in read(url)] == [None, [{"b": 1, "c": None}, None]]


@pytest.mark.parametrize("file_format", [FileFormat.PARQUET, FileFormat.ORC])
def test_iceberg_columns_are_found_by_id_and_have_defaults(tmp_path, file_format):
    def stored(name, kind, number):
        ids = dict.fromkeys(["PARQUET:field_id", "iceberg.id"], str(number))
        return pa.field(name, kind, metadata=ids)

    key, file = uuid.UUID(int=7), tmp_path / "data"
    fields = stored("b", pa.int32(), 1), stored("a", pa.binary(16), 2), stored("c", pa.int8(), 9)
    write = pq.write_table if file_format is FileFormat.PARQUET else orc.write_table
    write(pa.table([[1], [key.bytes], [0]], pa.schema(fields)), file)
    schema = Schema(
        NestedField(1, "a", "long"),
        NestedField(2, "b", "uuid"),
        NestedField(3, "c", "string", required=True, initial_default="none"),
    )
    _, url = adopt(tmp_path, schema, {file: ()}, (), file_format)
    newest = max(tmp_path.glob("metadata/*.metadata.json"))
    metadata = json.loads(newest.read_text())
    metadata["schemas"][0]["fields"][2]["initial-default"] = "none"
    newest.write_text(json.dumps(metadata))
    assert read(url) == [{"a": 1, "b": key, "c": "none"}]
    del metadata["schemas"][0]["fields"][2]["initial-default"]
    newest.write_text(json.dumps(metadata))
    with pytest.raises(AlderError, match="lacks the required column c"):
        read(url)


def test_an_iceberg_deletion_vector_changes_only_its_own_file(tmp_path):
    paths = [tmp_path / f"{number}.parquet" for number in range(3)]
    for number, path in enumerate(paths):
        pq.write_table(pa.table({"id": [10 * number, 10 * number + 1]}), path)
    table, url = adopt(tmp_path, Schema(NestedField(1, "id", "long")), dict.fromkeys(paths, ()))
    before, snapshot = opened(url).newer_than(""), table.current_snapshot()
    blobs = [framed(deletion_vector(1)), framed(deletion_vector(0))]
    (tmp_path / "d.puffin").write_bytes(b"PFA1" + b"".join(blobs))

    def rewrite(source, target, change):
        """The library writes no vectors, so their entries are made from those of data files."""
        with Path(source.removeprefix("file://")).open("rb") as file:
            reader = fastavro.reader(file)
            schema, records = json.loads(reader.metadata["avro.schema"]), list(reader)
        change(schema, records)
        with Path(target.removeprefix("file://")).open("wb") as file:
            fastavro.writer(file, schema, records)

    def as_vectors(schema, entries):
        schema["fields"][-1]["type"]["fields"] += [
            {"name": "referenced_data_file", "field-id": 143, "type": "string"},
            {"name": "content_offset", "field-id": 144, "type": "long"},
        ]
        for number, entry in enumerate(entries):
            vector = {"content": 1, "file_format": "PUFFIN", "file_path": f"{tmp_path}/d.puffin"}
            vector["referenced_data_file"] = str(paths[number])
            entry["data_file"] |= vector | {"content_offset": 4 + len(blobs[0]) * (number % 2)}
        entries[1]["status"] = 2  # It was deleted, although its file remains.
        del entries[2]

    def with_vectors(_, manifests):
        manifests.append(manifests[0] | {"manifest_path": f"{tmp_path}/d.avro", "content": 1})

    rewrite(snapshot.manifests(table.io)[0].manifest_path, f"{tmp_path}/d.avro", as_vectors)
    rewrite(snapshot.manifest_list, f"{tmp_path}/list.avro", with_vectors)
    newest = max(tmp_path.glob("metadata/*.metadata.json"))
    newest.write_text(newest.read_text().replace(snapshot.manifest_list, f"{tmp_path}/list.avro"))
    assert len(opened(url).newer_than("").files.keys() - before.files.keys()) == 1
    assert sorted(row["id"] for row in read(url)) == [0, 10, 11, 20, 21]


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
