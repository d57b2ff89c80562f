"""Event times that are found in each document, and times with a word after them or no zone."""

import json
from datetime import UTC, date, datetime, time

import numpy as np
import pyarrow as pa
import pytest
from log_samples import SAMPLES, line
from text_files import rows

from alder.catalog.model import Collection, CollectionSettings
from tailer.decode.headers import split_header
from tailer.decode.time_grammar import DATED_TIME
from tailer.rows.factory import builder_of
from tailer.rows.patched_documents import merged_documents
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch

ARRIVAL = "1970-01-01 00:00:00"
NO_TIME = "None"
BERLIN = "Europe/Berlin"
STRINGS = {
    "": {
        "2026-03-01 08:00:00 CET": "2026-03-01 07:00:00",
        "2026-07-01 08:00:00 CET": "2026-07-01 07:00:00",
        "2026-07-01 08:00:00,5 CEST": "2026-07-01 06:00:00.500000",
        "2026-03-01 08:00:00 +03": "2026-03-01 05:00:00",
        "2026-03-01 08:00:00 +0100 CET": "2026-03-01 07:00:00",
        "2026-03-01 08:00:00 PM": "2026-03-01 20:00:00",
        "2026-03-01 8:00pm": "2026-03-01 20:00:00",
        "2026-03-01 12:30:00 AM": "2026-03-01 00:30:00",
        "2026-03-01 12:30:00 PM -05:00": "2026-03-01 17:30:00",
        "2026-03-01 08:00:00 PM EST": "2026-03-02 01:00:00",
        "2026-03-01T08:00:00.123 CST": "2026-03-01 14:00:00.123000",
        "2026-07-01 08:00:00 BST": "2026-07-01 07:00:00",
        "2026-03-01 08:00:00 UTC": "2026-03-01 08:00:00",
        "2026-03-01 08:00:00 GMT+3": "2026-03-01 05:00:00",
        "Sun Mar  1 08:00:00 CET 2026": "2026-03-01 07:00:00",
        "Sun, 1 Mar 2026 08:00:00 JST": "2026-02-28 23:00:00",
        "2026-03-01 08:00:00 soon": NO_TIME,
        "12:30 PM": NO_TIME,
        "2016-12-31T23:59:60Z": "2016-12-31 23:59:59.999999",
        "2017-01-01 05:29:60,5 +05:30": "2016-12-31 23:59:59.999999",
        "20161231T235960Z": "2016-12-31 23:59:59.999999",
        "Sat, 31 Dec 2016 23:59:60 GMT": "2016-12-31 23:59:59.999999",
        "Dec 31, 2016 11:59:60 PM": "2016-12-31 23:59:59.999999",
        "2016-12-31T23:10:60Z": NO_TIME,
        "2016-12-31T23:59:61Z": NO_TIME,
        "2016-02-30T23:59:60Z": NO_TIME,
    },
    BERLIN: {
        "2026-03-01 08:00:00 Asia/Tokyo": "2026-02-28 23:00:00",
        "2026-03-01T08:00:00": "2026-03-01 07:00:00",
        "2026-07-01 08:00:00,5": "2026-07-01 06:00:00.500000",
        "2026-07-01 08:00:00 PM": "2026-07-01 18:00:00",
        "Sun Mar  1 08:00:00 2026": "2026-03-01 07:00:00",
        "2026-03-01": "2026-02-28 23:00:00",
        "2026-03-29 01:59:59": "2026-03-29 00:59:59",
        "2026-03-29 03:00:00": "2026-03-29 01:00:00",
        "2026-10-25 02:30:00": "2026-10-25 01:30:00",
        "2026-10-25 02:30:00 CEST": "2026-10-25 00:30:00",
        "2026-03-01T08:00:00Z": "2026-03-01 08:00:00",
        "01/Mar/2026:08:00:00 +0000": "2026-03-01 08:00:00",
        "2026-03-01T08:00:00 CST": "2026-03-01 14:00:00",
        "1772352000": "2026-03-01 08:00:00",
    },
    "Asia/Shanghai": {"2026-03-01T08:00:00.123 CST": "2026-03-01 00:00:00.123000"},
    "Europe/Dublin": {"2026-07-01 08:00:00 IST": "2026-07-01 07:00:00"},
}


def collection(path: str, zone: str = "") -> Collection:
    settings = CollectionSettings(time_zone=zone)
    return Collection("c", 1, time_path=path, settings=settings)


def texts_of(documents: list[dict]) -> pa.Array:
    return pa.array([json.dumps(one).encode() for one in documents], pa.binary())


def times(of: Collection, records: list[dict] | pa.Table) -> list[str]:
    offsets = np.arange(len(records), dtype=np.int64)
    values = records if isinstance(records, pa.Table) else texts_of(records)
    raw = RawBatch(0, len(records), values, offsets, offsets * 0)
    (built,) = builder_of(of, "log", 0, TailerSettings(), ()).build(raw)
    return [str(one) for one in built.table["_time"].to_pylist()]


@pytest.mark.parametrize("zone", STRINGS)
def test_strings_in_any_order(zone):
    documents, expected = [{"t": one} for one in STRINGS[zone]], list(STRINGS[zone].values())
    assert times(collection("t", zone), documents) == expected
    assert times(collection("t", zone), documents[::-1]) == expected[::-1]


def test_the_first_usual_field_with_a_plausible_time_wins():
    cases = [
        ({"ts": "2020-01-01", "@timestamp": "2021-01-01"}, "2021-01-01 00:00:00"),
        ({"time": 0.25, "ts": 1772352000}, "2026-03-01 08:00:00"),
        ({"timestamp": "0001-01-01T00:00:00Z", "eventTime": "1985-01-01"}, "1985-01-01 00:00:00"),
        ({"Timestamp": 1772352000000, "auto": 1}, "2026-03-01 08:00:00"),
        ({"auto": "2022-01-01", "@timestamp": "2021-01-01"}, "2022-01-01 00:00:00"),
        ({"time": "150", "born": "2001-01-01"}, NO_TIME),
        ({"ts": None}, NO_TIME),
        ({"TS": {"seconds": 1772352000}}, NO_TIME),
        ({"inner": {"ts": None}, "word": "ts"}, ARRIVAL),
    ]
    documents, expected = map(list, zip(*cases, strict=True))
    assert times(collection("auto"), documents) == expected
    leaf = merged_documents(TailerSettings().decode)(collection("auto"), ())
    merged, _ = leaf.columns(texts_of(documents).cast(pa.string()), np.zeros(len(cases), np.int64))
    assert [str(one) for one in merged["_time"].to_pylist()] == expected


def test_a_rare_time_field_is_found_among_many_rare_fields():
    documents = [{f"f{n}": n} for n in range(400)] + [{"ts": "2026-03-01"}]
    assert times(collection("auto"), documents)[-2:] == [ARRIVAL, "2026-03-01 00:00:00"]


@pytest.mark.parametrize("unit", ["us", "ns"])
def test_only_typed_times_without_a_zone_get_that_of_the_collection(unit):
    moment = datetime(2026, 7, 1, 8, tzinfo=UTC)
    for zone, expected in ((None, "2026-07-01 06:00:00"), ("UTC", "2026-07-01 08:00:00")):
        table = pa.table({"time": pa.array([moment, None], pa.timestamp(unit, zone))})
        assert times(collection("auto", BERLIN), table) == [expected, NO_TIME]


def test_the_formats_of_logs_are_event_times_unless_their_date_is_in_doubt():
    cases = {
        "Mar 1, 2026 8:00:00 PM": "2026-03-01 19:00:00",
        "Sunday, March 1, 2026 8:00:00 a.m. EST": "2026-03-01 13:00:00",
        "2026.03.01-08.00.00.5": "2026-03-01 07:00:00.500000",
        "20260301-8:0:0:25": "2026-03-01 07:00:00.025000",
        "1 March 2026 08:00:00 Asia/Tokyo": "2026-02-28 23:00:00",
        "01/02/2026 08:00:00": NO_TIME,
        "13/02/2026 08:00:00": NO_TIME,
        "260301 08:00:00": NO_TIME,
        "Mar  1 08:00:00": NO_TIME,
        "Feb 30, 2026 08:00:00": NO_TIME,
        "Mar 1, 2026 25:00:00": NO_TIME,
    }
    documents = [{"t": text} for text in cases]
    assert times(collection("t", BERLIN), documents) == list(cases.values())


def test_a_time_means_the_same_in_a_field_as_in_the_line_of_a_log():
    names = [name for name, (text, at, _) in SAMPLES.items() if at and "2026" in text]
    lines = [line(name, "up") for name in names if name != "no zone"]
    _, parts, _ = split_header(pa.array(lines), rf"^.*?(?P<whole>{DATED_TIME})\W")
    in_lines = times(collection("timestamp"), rows("\n".join(lines)))
    assert NO_TIME not in in_lines
    assert times(collection("t"), [{"t": text} for text in parts["whole"].to_pylist()]) == in_lines


@pytest.mark.parametrize("path", ["auto", "date", "time"])
def test_a_date_and_a_time_of_day_in_two_fields(path):
    documents = [
        {"date": "2026-03-01", "time": "08:00:01.5"},
        {"Date": "Mar 1, 2026", "Time": "8:00:00 PM"},
        {"date": "2026-03-01", "time": "fast"},
    ]
    alone = "2026-02-28 23:00:00" if path == "date" else NO_TIME
    expected = ["2026-03-01 07:00:01.500000", "2026-03-01 19:00:00", alone]
    assert times(collection(path, BERLIN), documents) == expected
    sparse = [{f"f{n}": n} for n in range(400)] + documents
    assert times(collection(path, BERLIN), sparse)[-3:] == expected
    table = pa.table({"date": [date(2026, 3, 1)], "time": [time(8, 0, 1, 500_000)]})
    assert times(collection(path, BERLIN), table) == expected[:1]


def test_a_whole_time_is_preferred_to_one_in_two_fields():
    document = {"date": "2026-03-01", "time": "09:00:00", "eventtime": 1772352000}
    assert times(collection("auto"), [document]) == ["2026-03-01 08:00:00"]


def test_a_malformed_line_of_a_format_with_times_has_no_time():
    text = (
        "#Fields: date time cs-uri-stem\n2026-03-01 08:00:00 /a\n2026-03-01 08:00:01 /b c\n"
        "2026-03-01 08:00:02 /d\n"
    )
    expected = ["2026-03-01 08:00:00", NO_TIME, "2026-03-01 08:00:02"]
    assert times(collection("auto"), rows(text)) == expected
    assert times(collection("auto"), rows("just some words\n")) == [ARRIVAL]


def test_the_runtime_gives_the_time_of_a_containers_text():
    text = "2026-03-01T08:00:00.5Z stdout F 2026-03-01 09:00:00 INFO in another zone\n"
    assert times(collection("auto"), rows(text)) == ["2026-03-01 08:00:00.500000"]
