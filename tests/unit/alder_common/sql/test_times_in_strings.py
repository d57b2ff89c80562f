"""SQL, Python, the spellings of columns and `--time` agree on which strings are which times."""

import random
import re
from collections import defaultdict
from functools import reduce

import duckdb
import numpy as np
import pyarrow as pa
import pytest
from volume import IS_LONG

from aggregator.values.coercions import spelled_number
from alder_common.sql import spellings as spellings_module
from alder_common.sql.text_times import (
    ANY,
    begins_with_date,
    covers,
    has_numbers,
    has_times,
    key_of,
    key_sql,
    merged,
    sorts_as_bytes,
    spellings_of,
    spellings_of_text,
    timestamp_sql,
)
from tailer.decode.engine import Engine
from tailer.rows.text_times import times_in_texts

FORMATS = [
    "{Y}-{m}-{d}",
    "{Y}-{m}-{d}T{H}:{M}:{S}Z",
    "{Y}-{m}-{d}T{H}:{M}:{S}.{f}{z}",
    "{Y}-{m}-{d} {H}:{M}:{S}{z}",
    "{Y}-{m}-{d} {H}:{M}{z}",
    "{Y}-{m}-{d} {H}:{M}:{S}.{f} UTC",
    "{Y}-{m}-{d} {H}:{M} UTC",
    "{Y}-{m}-{d} {H}:{M}:{S} GMT",
    "{Y}-{m}-{d}T{H}{z}",
    "{Y}-{m}-{d} {H}:{M}:{S},{f}",
    "{Y}-{m}-{d} {H}:{M}:{S}.{f} {o} UTC",
    "{Y}-{m}-{d}T{H}:{M}:{S}{o}[Europe/Zurich.1234567]",
    "{Y}-{n}-{e} {h}:{M}:{S}.{f}{z}",
    "{Y}-{m}-{d} {H}:{M}:{S} {N}",
    "{Y}-{n}-{e}T{h}:{M}:{S}.{f} {N} ",
    "{Y}-{m}-{d} {H}:{M} {N}",
    "{Y}-{m}-{d}T{H}:{M}:{S}-00:19:32",
    "{Y}-{m}-{d}  {h}:{M}:{S}{z} ",
    "{Y}-{m}-{d}\t{H}:{M}:{S}",
    "{Y}-{n}-{e}",
    "{Y}-{m}",
    "{Y}/{m}",
    "{Y}/{m}/{d}",
    "{Y}/{m}/{d} {H}:{M}:{S}",
    "{Y}{m}{d}T{H}{M}{S}.{f}{z}",
    "{Y}{m}{d} {H}{M}",
    " {Y}-{m}-{d}T{H}:{M}:{S}{z}\n",
    "{Y}-{m}-{d} ",
    "Mon, {d} {b} {Y} {H}:{M}:{S} {Z}",
    "Wednesday, {e}-{b}-{y} {h}:{M}:{S}.{f} {Z} (EST)",
    "Mon,{e} {b} {y} {h}:{M}",
    "{e} {b} {Y} {H}:{M}",
    "{d}/{b}/{Y}:{H}:{M}:{S} {Z}",
    "Mon {b}  {e} {H}:{M}:{S} {Y}",
    "\tTue {b} {d} {h}:{M}:{S}.{f} {Z} {Y} ",
]
ZONES = ["GMT", "UT", "utc", "z", "EDT", "EST", "CDT", "cst", "MDT", "MST", "PDT", "PST", "CEST"]
NAMES = ["EST", "utc", "CET", "Europe/Paris", "America/Port-au-Prince", "GMT+02:00", "CEST", "PM"]
OTHERS = [
    *["", " ", "a", "epoch", "infinity", "today", "10:11:12", "05/06/2024", "é" * 20, "nan", "."],
    *["20240520", "20240520101112", "1716199872", " 1.5e3\n", "-.5", "+7.", "1e999", "1_000", "-"],
    *["Hello, it is 10:11 now", "https://example.com/a", "3f2a-11", "1234e-05", "12345678 "],
    "2024-05-20T10:11:12Z[" + "a" * 60 + "]",
]
LEFT_OUT = [
    "2024-05-20T10:11:12+99:99",
    "2024-05-20T10:",
    "2024-05-20 (BC)",
    "0000-01-01",
]


def written(rng, form):
    """A string in a format; a field is out of its range now and then."""
    year = rng.choice([1, 1900, 1969, 2000, 2023, 2024, 9999, rng.randint(1, 9999)])
    month = rng.choice([1, 2, 12, rng.randint(1, 12), rng.randint(0, 13)])
    day = rng.choice([1, 29, 31, rng.randint(1, 28), rng.randint(0, 32)])
    hour = rng.choice([0, 23, rng.randint(0, 23), rng.randint(0, 25)])
    minute, second = (rng.choice([0, rng.randint(0, 60)]) for _ in range(2))
    if rng.random() < 0.03:
        hour, minute, second = 24, 0, 0
    name = "XxxJanFebMarAprMayJunJulAugSepOctNovDecMai"[month * 3 :][:3]
    offset = rng.choice(["+00:00", "+02:00", "-0830", "-23:59", "+2359"])
    return form.format(
        Y=f"{year:04}", y=f"{year % 100:02}", m=f"{month:02}", n=month, d=f"{day:02}", e=day,
        b=rng.choice([name, name.upper(), name.lower()]),
        H=f"{hour:02}", h=hour, M=f"{minute:02}", S=f"{second:02}",
        f=rng.choice(["000000123456", f"{rng.randrange(10**12):012}"])[: rng.randint(1, 12)],
        o=offset, z=rng.choice(["", "Z", "-05", offset]),
        Z=rng.choice([offset, *ZONES]), N=rng.choice(NAMES),
    )  # fmt: skip


def damaged(rng, text):
    at = rng.randrange(len(text))
    return text[:at] + rng.choice(["", *"09-/:.,+ TZaſ٣\n"]) + text[at + rng.randint(0, 1) :]


@pytest.fixture(scope="module")
def regular():
    rng = random.Random(27)
    return [
        written(rng, form) for form in FORMATS for _ in range(2_000 if IS_LONG else 60)
    ] + OTHERS


@pytest.fixture(scope="module")
def texts(regular):
    rng = random.Random(28)
    return regular + LEFT_OUT + [damaged(rng, text) for text in regular if text]


@pytest.fixture(scope="module")
def connection():
    with duckdb.connect(config={"threads": 1}) as opened:
        opened.execute("SET TimeZone = 'Asia/Kolkata'")
        yield opened


@pytest.fixture(autouse=True)
def always_vectorised(monkeypatch):
    monkeypatch.setattr(spellings_module, "_FEW", 0)


def microseconds(key):
    if key is None:
        return None
    return int(np.datetime64(key[:-4].replace("9999-12-32", "10000-01-01"), "us").astype(np.int64))


def of_all(texts):
    return reduce(merged, map(spellings_of_text, texts), frozenset())


def check_sql(connection, texts, spellings):
    connection.register("texts", pa.table({"a0": pa.array([*texts, None], pa.string())}))
    time, key = timestamp_sql("a0", spellings), key_sql("a0", spellings)
    rows = connection.execute(f"SELECT a0, epoch_us({time}), {key} FROM texts").fetchall()
    for text, found_us, found_key in rows:
        wanted = None if text is None else key_of(text)
        assert (found_key, found_us) == (wanted, microseconds(wanted)), (text, spellings)


@pytest.mark.slow
def test_a_string_is_the_time_that_the_tailer_reads(regular, texts):
    engine, strict = Engine(), set(regular)
    read = times_in_texts(pa.array(texts), engine, with_epochs=False).to_pylist()
    engine.reset()
    for text, time_us in zip(texts, read, strict=True):
        key = key_of(text)
        if text.strip().isdigit():
            assert key is None
        elif (key is not None and "ſ" not in text) or text in strict:
            assert microseconds(key) == time_us, text
    assert sum(key_of(text) is not None for text in regular) > len(regular) / 2


def test_rare_forms_of_duckdb_are_not_times():
    assert [key_of(text) for text in LEFT_OUT] == [None] * len(LEFT_OUT)


def test_a_zone_name_applies_to_its_own_row_only(connection):
    hours = {" EST": 15, "": 10, " Europe/Paris": 9, " Nowhere": None, " UTC": 10, ".0 ": 10}
    column = [f"2026-03-01 10:00:00{zone}" for zone in hours]
    assert [key and int(key[11:13]) for key in map(key_of, column)] == list(hours.values())
    for spellings in (ANY, spellings_of(pa.array(column[1:]))):
        check_sql(connection, column * 2, spellings)
    assert not has_times(spellings_of(pa.array(column[3:4] * 2)))


def test_keys_are_in_utc_with_nanoseconds_and_sort_by_time():
    assert key_of("2024-05-20 01:02:03.1234567+02:00") == "2024-05-19T23:02:03.123456700Z"
    assert key_of("9999-12-31T23:59:59-08:00") > key_of("9999-12-31T23:59:59Z")
    assert key_of("0001-01-01T00:00:00+08:00") < key_of("0001-01-01")


@pytest.mark.slow
def test_sql_for_unknown_spellings_agrees_with_python(connection, texts):
    check_sql(connection, texts, ANY)


@pytest.mark.slow
def test_sql_for_narrow_spellings_agrees_with_python(connection, texts):
    groups = defaultdict(list)
    for text in texts:
        groups[spellings_of_text(text)].append(text)
    layouts = sorted((one for one in groups if spellings_module.layout_of(one)), key=sorted)
    chosen = layouts if IS_LONG else random.Random(1).sample(layouts, 5)
    narrow = [*chosen, reduce(merged, layouts), frozenset({spellings_module.DATED}), frozenset()]
    for own in narrow:
        for spellings in (own, merged(own, spellings_of_text("1"))):
            covered = [text for one in groups if covers(spellings, one) for text in groups[one]]
            check_sql(connection, covered, spellings)
            if spellings_module.DATED not in spellings:
                assert "lambda" not in key_sql("a0", spellings)
            if sorts_as_bytes(spellings):
                keys = [key_of(text) or text for text in sorted(set(covered))]
                assert keys == sorted(set(keys))
            assert begins_with_date(spellings)
            assert all(re.match(r"\d{4}-\d\d-\d\d", text) for text in covered if key_of(text))


def test_the_spellings_of_a_column_are_those_of_its_strings(texts):
    rng = random.Random(29)
    by_spellings = sorted(texts, key=lambda text: sorted(spellings_of_text(text)))
    columns = [[text] for text in [*OTHERS, "Mon,1 May 24 1:11"]]
    for _ in range(20_000 if IS_LONG else 50):
        at = rng.randrange(len(texts))
        column = by_spellings[at : at + rng.choice([1, 3, 40])] + rng.sample(texts, at % 3)
        columns.append(rng.sample(column, len(column)))
    for column in columns:
        array = pa.array(["2024-05", *column, None]).slice(1)
        cut = rng.randrange(len(array))
        forms = [array, pa.chunked_array([array[:cut], array[cut:]]), array.dictionary_encode()]
        found = spellings_of(rng.choice(forms))
        assert found == of_all(column), column
        assert has_times(found) == any(map(key_of, column))
        assert has_numbers(found) == any(map(spelled_number, column))
        assert covers(ANY, found)


def test_no_time_or_number_is_missed_among_other_strings(texts):
    plain = [text for text in texts if not spellings_of_text(text)]
    assert spellings_of(pa.array(plain)) == frozenset()
    for text in random.Random(30).sample(texts, 5_000 if IS_LONG else 50):
        assert spellings_of(pa.array(["x, y" * 5, text])) == spellings_of_text(text), text


def test_near_misses_of_a_layout_are_found():
    rng = random.Random(32)
    for form in FORMATS[:7]:
        for _ in range(2_000 if IS_LONG else 8):
            column = [written(rng, form) for _ in range(2)]
            column[1] = rng.choice([column[1], damaged(rng, column[0])])
            assert spellings_of(pa.array(column)) == of_all(column), column
    for day in ("1900-02-29", "2000-02-29", "2023-02-29", "2024-02-29", "0000-01-01", "2024-04-31"):
        assert spellings_of(pa.array(["2024-01-01", day])) == of_all(["2024-01-01", day])


def test_only_one_layout_without_other_digits_sorts_as_bytes():
    one = ["2024-05-20T10:11:12+02:00", "1999-01-01T00:00:00+02:00", "unknown", ""]
    assert sorts_as_bytes(of_all(one))
    assert sorts_as_bytes(of_all(["7", "2024-02-30", "x"]))
    for other in ("2024-05-20T10:11:12+03:00", "2024-05-20", "2024-05-20T24:00:00+02:00", "7up"):
        assert not sorts_as_bytes(of_all([*one, other]))
        assert not covers(of_all(one), spellings_of_text(other))


def test_the_strings_of_a_column_are_not_parsed_one_by_one(monkeypatch):
    parsed = []
    monkeypatch.setattr(spellings_module, "key_of", lambda text: parsed.append(1) or key_of(text))
    rng = random.Random(31)
    for form in [*FORMATS, "{f}", "{Y}-{f}", "user {f}"]:
        column = [written(rng, form) for _ in range(40)]
        parsed.clear()
        spellings_of(pa.array([text for text in column if key_of(text) or "{f}" in form[-3:]]))
        assert len(parsed) < 10, form
