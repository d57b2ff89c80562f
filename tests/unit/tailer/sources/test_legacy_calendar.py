"""Dates and times that Spark and Hive wrote in the legacy calendar."""

import datetime as dt
import io
import json
from random import Random

import fastavro
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from local_spark import run_script
from pyarrow import orc
from text_files import reader

from tailer.sources.files.typed.legacy_calendar import LegacyCalendar

SPARK = "org.apache.spark."
LEGACY = {f"{SPARK}version": "3.5.1", f"{SPARK}legacyDateTime": ""}
FIRST, STORED = dt.date(1, 1, 1), -719_164
DAY_US = 86_400 * 10**6
UTC = pa.timestamp("us", "UTC")


def julian_days(year, month, day):
    """Counts the days from 1970 to a date in the Julian calendar."""
    months = [31, 28 + (year % 4 == 0), 31, 30, 31, 30, 31, 31, 30, 31, 30]
    return STORED + 365 * (year - 1) + (year - 1) // 4 + sum(months[: month - 1]) + day - 1


def records(data, name, **options):
    (batch,) = reader(data, name=name, **options).batches(0)
    assert not batch.quarantined
    return batch.records


def parquet(columns, metadata, **options):
    sink = io.BytesIO()
    pq.write_table(pa.table(columns, metadata=metadata), sink, **options)
    return sink.getvalue()


def test_dates_keep_their_year_month_and_day():
    random = Random(1)
    dates = [FIRST + dt.timedelta(random.randrange(577_725)) for _ in range(2_000)]
    dates += [
        dt.date(year, 3, 1) - dt.timedelta(n) for year in range(100, 1600, 100) for n in (0, 1)
    ]
    stored = [julian_days(one.year, one.month, one.day) for one in dates]
    stored += [julian_days(1000, 2, 29), julian_days(1582, 10, 4), julian_days(1582, 10, 5), None]
    dates += [dt.date(1000, 3, 1), dt.date(1582, 10, 4), dt.date(1582, 10, 15), None]
    assert LegacyCalendar(dates=True).rebase(pa.array(stored, pa.date32())).to_pylist() == dates


@pytest.mark.parametrize(
    ("zone", "standard_s", "mean_time_s"),
    [("UTC", 0, 0), ("-08:00", -28_800, -28_800), ("America/Los_Angeles", -28_800, -28_378)],
)
def test_times_keep_their_local_time(zone, standard_s, mean_time_s):
    local_us = [julian_days(100, 3, 1) * DAY_US - 1, -30_000 * DAY_US]
    stored = pa.array([one - standard_s * 10**6 for one in local_us] + [0], UTC)
    local = [dt.datetime(100, 3, 1, 23, 59, 59, 999_999), dt.datetime(1887, 11, 12)]
    offsets = mean_time_s, standard_s
    expected = [one - dt.timedelta(seconds=s) for one, s in zip(local, offsets, strict=True)]
    rebased = LegacyCalendar(instants=True, zone=zone).rebase(stored)
    assert rebased.cast(pa.timestamp("us")).to_pylist() == [*expected, dt.datetime(1970, 1, 1)]


@pytest.mark.parametrize(
    ("metadata", "dates", "int96"),
    [
        (LEGACY, True, False),
        ({f"{SPARK}version": "2.4.8"}, True, True),
        ({f"{SPARK}version": "3.0.3"}, False, True),
        ({f"{SPARK}version": "10.0.0"}, False, False),
        ({f"{SPARK}version": "4.0.0", f"{SPARK}legacyINT96": ""}, False, True),
        ({"writer.date.proleptic": "false"}, True, True),
        ({}, False, False),
    ],
)
def test_the_metadata_of_parquet_decides(metadata, dates, int96):
    kind = pa.list_(pa.struct({"day": pa.date32(), "at": pa.map_(pa.string(), pa.timestamp("us"))}))

    def column(day, time_day):
        return pa.array([None, [None, {"day": day, "at": {"k": time_day * DAY_US}}]], kind)

    options = {"use_deprecated_int96_timestamps": True}
    data = parquet({"n": [1, 2], "nested": column(STORED, STORED)}, metadata, **options)
    nested = records(data, "a.parquet")["nested"].combine_chunks()
    assert nested.cast(kind).equals(column(STORED + 2 * dates, STORED + 2 * int96))


def test_timestamps_without_a_zone_never_have_the_legacy_calendar():
    stored = pa.array([STORED * DAY_US], UTC)
    columns = {"local": stored.view(pa.timestamp("us")), "instant": stored}
    table = records(parquet(columns, LEGACY | {f"{SPARK}legacyINT96": ""}), "a.parquet")
    assert [one[0].value // DAY_US for one in table.columns] == [STORED, STORED + 2]


def test_old_times_in_an_unknown_zone_go_to_quarantine():
    columns = {"at": pa.array([STORED * DAY_US], UTC)}
    data = parquet(columns, LEGACY | {f"{SPARK}timeZone": "Moon/Base"})
    ((entry,),) = (batch.quarantined for batch in reader(data, name="a.parquet").batches(0))
    assert "Moon/Base" in entry.reason


@pytest.mark.parametrize("metadata", [LEGACY, {"writer.proleptic": "false"}])
@pytest.mark.parametrize("other", ["int", ["int", "string"]])
def test_avro(metadata, other):
    day = {"type": "int", "logicalType": "date"}
    time = {"type": "long", "logicalType": "timestamp-micros"}
    types = {"days": {"type": "array", "items": day}, "at": ["null", time], "other": other}
    fields = [{"name": name, "type": kind} for name, kind in types.items()]
    row, sink = {"days": [STORED, 0], "at": STORED * DAY_US, "other": 1}, io.BytesIO()
    schema = {"type": "record", "name": "r", "fields": fields}
    fastavro.writer(sink, schema, [row], metadata=dict(metadata))
    (read,) = records(sink.getvalue(), "a.avro").to_pylist()
    read = json.loads(read if isinstance(read, bytes) else json.dumps(read, default=str))
    assert (read["days"], read["at"][:13:12]) == (["0001-01-01", "1970-01-01"], "00")
    assert read["at"].startswith("0001-01-01")


def test_spark_s_local_times_in_orc_are_timestamps():
    field = pa.field("at", pa.int64(), metadata={"spark.sql.catalyst.type": "timestamp_ntz"})
    orc.write_table(pa.table([[1_716_199_868_123_456]], pa.schema([field])), sink := io.BytesIO())
    assert str(records(sink.getvalue(), "a.orc")["at"][0]) == "2024-05-20 10:11:08.123456"


@pytest.mark.parametrize(("fields", "shift"), [(b"", 0), (b"H\0X\1", 2), (b"H\0X\2", 0)])
def test_the_footer_of_orc_decides(fields, shift):
    """The fields, which name the Java library and a calendar, override those of the footer."""
    sink = io.BytesIO()
    orc.write_table(pa.table({"day": pa.array([STORED], pa.date32())}), sink)
    data = sink.getvalue()
    length = orc.ORCFile(io.BytesIO(data)).file_footer_length + len(fields)
    start = len(data) - 1 - data[-1]
    assert (data[start], data[start + 1]) == (8, length - len(fields))
    data = data[:start] + fields + bytes([8, length]) + data[start + 2 :]
    assert records(data, "a.orc")["day"][0].value == STORED + shift


WRITE = """
import sys
folder, *times = sys.argv[1:]
for kind in ("datetime", "int96"):
    spark.conf.set(f"spark.sql.parquet.{kind}RebaseModeInWrite", "LEGACY")
for at, zone in enumerate(["UTC", "America/Los_Angeles", "Asia/Kolkata"]):
    spark.conf.set("spark.sql.session.timeZone", zone)
    zones = spark._jvm.java.util.TimeZone
    zones.setDefault(zones.getTimeZone(zone))
    rows = spark.createDataFrame([(one,) for one in times], "text string").coalesce(1).selectExpr(
        "unix_micros(timestamp(text)) us",
        "array(struct(date(text) day, timestamp(text) at)) nested"
    )
    for kind in ("INT96", "TIMESTAMP_MICROS"):
        spark.conf.set("spark.sql.parquet.outputTimestampType", kind)
        rows.write.parquet(f"{folder}/times/{kind}{at}")
    rows.write.orc(f"{folder}/times/orc{at}", compression=["zlib", "snappy", "zstd"][at])
for codec in ("bzip2", "deflate", "snappy", "lz4"):
    lines = spark.range(30000).selectExpr("id", "md5(string(id))").coalesce(1)
    lines.write.json(f"{folder}/json/{codec}", compression=codec)
"""


@pytest.mark.long
def test_the_files_of_a_real_spark(tmp_path):
    times = ["0001-01-01 00:00:00", "0100-02-28 23:59:59.999999", "1582-10-04 23:59:59"]
    times += ["1582-10-15 00:00:00", "1890-06-01 00:00:00", "1900-01-02 00:00:00", "2020-07-01"]
    run_script(WRITE, tmp_path, *times)
    expected, files = list(map(dt.datetime.fromisoformat, times)), [*tmp_path.glob("*/*/part-*")]
    assert len(files) == 13
    for file in files:
        if file.parent.parent.name == "json":
            batches = reader(file.read_bytes(), name=file.name).batches(0)
            lines = [line for batch in batches for line in batch.records.to_pylist()]
            assert [json.loads(line)["id"] for line in lines] == list(range(30_000))
            continue
        table = records(file.read_bytes(), file.name)
        days, instants = table["nested"].combine_chunks().flatten().flatten()
        assert days.to_pylist() == [one.date() for one in expected], file
        if file.suffix == ".orc":  # It has local times.
            assert instants.to_pylist() == expected, file
        else:
            assert instants.cast(pa.int64()).to_pylist() == table["us"].to_pylist(), file
