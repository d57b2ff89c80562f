"""Extreme values lose no rows."""

import datetime as dt
import math
import zipfile
from pathlib import Path

import fastavro
import pyarrow as pa
import pytest
from file_reading import LIMITS
from pyarrow import orc

from tailer.decode import TableDecoder
from tailer.sources.files.formats import choose_format
from tailer.sources.files.storage import LocalFile
from tailer.sources.model import RawBatch

MILLIS = {"type": "long", "logicalType": "timestamp-millis"}


def batches(path: Path) -> list[RawBatch]:
    return list(choose_format(LocalFile(str(path)), 0, LIMITS).batches(0))


def rows(path: Path) -> list[object]:
    found = batches(path)
    assert not any(batch.quarantined for batch in found)
    return [row for batch in found for row in batch.records.to_pylist()]


def avro(folder: Path, kind: object, values: list[object]) -> Path:
    schema = {"type": "record", "name": "R", "fields": [{"name": "v", "type": kind}]}
    with (folder / "a.avro").open("wb") as file:
        fastavro.writer(file, schema, [{"v": value} for value in values], codec="deflate")
    return folder / "a.avro"


def test_orc_times_outside_the_nanosecond_range(tmp_path: Path) -> None:
    near, kind = dt.datetime(2024, 5, 20, 10, 11, 8, 7), pa.timestamp("us")
    values = [near] * 5 + [dt.datetime.max, None, dt.datetime(1, 1, 2, 0, 0, 0, 5000)] + [near] * 4
    table = pa.table(
        {
            "s": pa.array([{"t": value, "n": 1} for value in values]),
            "n": range(len(values)),
            "t.x": pa.array(values, kind),
            "utc": pa.array(values, pa.timestamp("us", "UTC")),
            "l": pa.array([[value] for value in values]),
            "m": pa.array([{"k": value} for value in values], pa.map_(pa.string(), kind)),
        }
    )
    path = tmp_path / "a.orc"
    orc.write_table(table, path, batch_size=4, stripe_size=1)
    assert orc.ORCFile(path).nstripes == 3
    assert rows(path) == table.to_pylist()


def test_avro_times_outside_the_python_range(tmp_path: Path) -> None:
    values = [0, 253_402_300_800_000, 2**63 - 1, 5]
    path = avro(tmp_path, MILLIS, values)
    [batch] = batches(path)
    assert batch.records["v"].combine_chunks() == pa.array(values, pa.timestamp("ms", "UTC"))
    assert TableDecoder().decode(batch.records).kept.tolist() == [0, 1, 3]
    assert rows(avro(tmp_path, [MILLIS, "string"], values[:2])) == [
        b'{"v":"1970-01-01T00:00:00+00:00"}',
        b'{"v":253402300800000}',
    ]


def test_the_longest_duration_of_avro(tmp_path: Path) -> None:
    kind = {"type": "fixed", "name": "D", "size": 12, "logicalType": "duration"}
    path = avro(tmp_path, kind, [b"z" * 12, bytes(12)])
    assert rows(path) == [b'{"v":"zzzzzzzzzzzz"}', b'{"v":"0:00:00"}']


def test_nan_in_a_union_of_avro(tmp_path: Path) -> None:
    kind = {"type": "array", "items": ["null", "double", "string"]}
    path = avro(tmp_path, kind, [[math.nan, -math.inf, None, 1.5]])
    with zipfile.ZipFile(tmp_path / "a.zip", "w") as archive:
        archive.write(path, path.name)
    for file in (path, tmp_path / "a.zip"):
        assert rows(file) == [b'{"v":["NaN",-Infinity,null,1.5]}']


@pytest.mark.parametrize("text", ["größe,b\n1,2\n".encode("cp1252"), "größe,b\r1,2\r".encode()])
def test_a_windows_1252_header_with_carriage_return_line_endings(
    tmp_path: Path, text: bytes
) -> None:
    (tmp_path / "a.csv").write_bytes(text)
    assert rows(tmp_path / "a.csv") == [{"größe": 1, "b": 2}]
