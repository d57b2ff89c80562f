"""Text tables as people and spreadsheets save them, and notes on what is ambiguous in them."""

import datetime as dt
import itertools
from dataclasses import replace
from pathlib import Path

import pytest
from file_reading import LIMITS

from alder.catalog.read_options import ReadOptions
from alder.errors import AlderError
from tailer.sources.files.storage import LocalFile
from tailer.sources.files.text.column_readings import Rules
from tailer.sources.files.text.csv import CsvRows

DAY, TIME = dt.date(2026, 12, 31), dt.datetime(2026, 2, 1, 17, 5)
NAMES = ["id", "name", "price", "day", "at", "zip"]
ROWS = [
    dict(zip(NAMES, row, strict=True))
    for row in (
        [1, "Müller", 1234.5, DAY, TIME, "08001"],
        [2, 'a "b"; c,\td|', 0.75, dt.date(2026, 1, 2), None, "1"],
        [3, "two\nlines", None, None, TIME, None],
    )
]
ENCODINGS = {
    "utf-8": "utf-8",
    "with a mark": "utf-8-sig",
    "windows": "cp1252",
    "unicode text": "utf-16",
    "without a mark": "utf-16-le",
    "big": "utf-16-be",
    "wide": "utf-32",
}
SPELLINGS = {
    "iso": ("{:.2f}", "%Y-%m-%d", "%Y-%m-%d %H:%M:%S"),
    "german": ("{:_.2f}", "%d.%m.%Y", "%d.%m.%Y %H:%M"),
    "american": ("{:,.2f}", "%m/%d/%Y", "%m/%d/%Y %I:%M %p"),
}


def spelled(value: object, spelling: str) -> str:
    number, day, time = SPELLINGS[spelling]
    if isinstance(value, float):
        text = number.format(value)
        return text.replace(".", ",").replace("_", ".") if spelling == "german" else text
    if isinstance(value, dt.date):
        return value.strftime(time if isinstance(value, dt.datetime) else day)
    return "" if value is None else str(value)


def written(delimiter: str, line_end: str, spelling: str) -> str:
    def cell(text: str) -> str:
        quoted = text.replace('"', '""')
        return f'"{quoted}"' if any(sign in text for sign in f'{delimiter}"\n') else text

    table = [NAMES, *([spelled(value, spelling) for value in row.values()] for row in ROWS)]
    return "".join(delimiter.join(map(cell, row)) + line_end for row in table)


def read(path: Path, options: dict[str, str] | None = None) -> tuple[list[object], tuple[str, ...]]:
    """The rows, and the notes."""
    subject = CsvRows(LocalFile(str(path)), 0, LIMITS, Rules(ReadOptions.parse(options or {})))
    batches = list(subject.batches(0))
    assert not any(batch.quarantined for batch in batches)
    return [row for batch in batches for row in batch.records.to_pylist()], subject.notes


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ENCODINGS)
@pytest.mark.parametrize("delimiter", [",", ";", "\t", "|"])
def test_a_table_is_the_same_however_it_is_saved(
    tmp_path: Path, encoding: str, delimiter: str
) -> None:
    path = tmp_path / "a.csv"
    for line_end, spelling in itertools.product(["\n", "\r\n", "\r"], SPELLINGS):
        text = written(delimiter, line_end, spelling)
        path.write_bytes(text.encode(ENCODINGS[encoding]))
        rows, notes = read(path)
        assert rows == ROWS, (line_end, spelling)
        assert [note for note in notes if "Windows-1252" not in note] == []
        assert bool(notes) == (encoding == "windows")


def table(tmp_path: Path, text: str, **options: str) -> tuple[list[object], tuple[str, ...]]:
    (tmp_path / "a.csv").write_bytes(text.encode())
    return read(tmp_path / "a.csv", options)


@pytest.mark.parametrize(
    "text",
    [
        "id,v\n1,2\n3,4",
        "id,v\n1,2\r\n3,4\r\n\r\n\n",
        "id,v\n1,2\n3,4\n,\n,\n",
        "id,v\n1,2\n,\n3,4\n",
        "id,v\n1,2\n   \n3,4\n",
        "id,v,\n1,2,\n3,4,\n",
        "id,v\n1,2,\n3,4,\n",
        "sep=;\nid;v\n1;2\n3;4\n",
        "Monthly report,\n,\nid,v\n1,2\n3,4\n",
        "Monthly report\n\nid,v\n1,2\n3,4\n",
        "# exported today\n# by hand, or not\nid;v\n1;2\n3;4\n",
        "id, v\n1, 2\n3, 4\n",
        " id ,v \n1,2\n3,4\n",
        '"id","v"\n"1","2"\n"3","4"\n',
    ],
)
def test_what_surrounds_a_table_does_not_change_it(tmp_path: Path, text: str) -> None:
    assert table(tmp_path, text)[0] == [{"id": 1, "v": 2}, {"id": 3, "v": 4}]


def column(tmp_path: Path, values: list[str], delimiter: str, **options: str) -> list[object]:
    text = "\n".join(["c;d".replace(";", delimiter), *(f"{v}{delimiter}x" for v in values)])
    return [row["c"] for row in table(tmp_path, text, **options)[0]]


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        (["1.234,5", "12"], [1234.5, 12.0]),
        (["1.234.567", "12"], [1234567, 12]),
        (["1 234,5", "-12"], [1234.5, -12.0]),
        (["1\u202f234", "12"], [1234, 12]),
        (["1'234.5", "7"], [1234.5, 7.0]),
        (["1,5", "-0,25"], [1.5, -0.25]),
        (["1,5E+3", "2"], [1500.0, 2.0]),
        (["2026/1/5", "2026/12/31"], [dt.date(2026, 1, 5), dt.date(2026, 12, 31)]),
        (["31 Jan 2026", "1 Feb 2026"], [dt.date(2026, 1, 31), dt.date(2026, 2, 1)]),
        (["31/12/2026", "n/a"], [dt.date(2026, 12, 31), None]),
        (["31/12/2026 12:05 AM", "-"], [dt.datetime(2026, 12, 31, 0, 5), None]),
        (["1,5", "NULL"], [1.5, None]),
        (["1,5", "#DIV/0!", "."], [1.5, None, None]),
        ([" 1,5", "12,5  ", " "], [1.5, 12.5, None]),
        (["−1,5", "+2,5", ",5"], [-1.5, 2.5, 0.5]),
        (["(1.234,50)", "1,5-", "7"], [-1234.5, -1.5, 7.0]),
        (["1.234,50 €", "-9,99 €"], [1234.5, -9.99]),
        (["31.01.26", "01.02.26"], [dt.date(2026, 1, 31), dt.date(2026, 2, 1)]),
        (["2026-02-01 17:05", "2026-02-01T17:05:00,5"], [TIME, TIME.replace(microsecond=500_000)]),
        (["2026-02-01 17:05 UTC", "2026-02-01T18:05:00+0100"], [TIME.replace(tzinfo=dt.UTC)] * 2),
        (["12 %", "7,5 %"], [12.0, 7.5]),
        (["-$5", "$-1,5", "($2)"], [-5.0, -1.5, -2.0]),
        (["(3)", "4"], [-3, 4]),
        (["WAHR", "FALSCH"], [True, False]),
        (['="08001"', '="1"'], ["08001", "1"]),
    ],
)
def test_localised_formats_are_parsed(
    tmp_path: Path, values: list[str], expected: list[object]
) -> None:
    assert column(tmp_path, values, ";") == expected


@pytest.mark.parametrize(
    "values",
    [
        ["08001", "1.234"],
        ["777 123 456", "602 111 222"],
        ["192.168.100.200", "10.100.200.101"],
        ["1.2.3", "1.234"],
        ["1,2,3", "4"],
        ["1.234,5", "1,234.5"],
        ["31.02.2026", "01.01.2026"],
        ["31/12/2026", "12/31/2026"],
        ["31.12.2026", "soon"],
        ["31/12/2026 13:05 PM", "31/12/2026 1:05 PM"],
        ["0123.5", "1"],
        ["NULL", "NULL"],
        ["(1)", "(2)"],
        ["1.", "2."],
        ["+1", "49"],
        ["7", "9g", "12"],
        ["5 €", "7 $"],
        ["5 €", "7"],
        ["12 kg", "3.5 kg"],
        ["5 EUR", "7 EUR"],
        ["A-1001", "A-1002"],
        ["12A", "14A"],
        ["V1.10", "V1.2"],
        ["1.2.10", "1.11.12"],
    ],
)
def test_a_column_stays_text_unless_all_rows_are_numbers_or_dates(
    tmp_path: Path, values: list[str]
) -> None:
    assert column(tmp_path, values, ";") == values


DAYS = [dt.date(2026, 1, 2), dt.date(2026, 2, 1)]


@pytest.mark.parametrize(
    ("text", "readings"),
    [
        ("t;n\na;1.234\n", {"decimal=point": 1.234, "decimal=comma": 1234}),
        ("t;n\na;1,234\n", {"decimal=comma": 1.234, "thousands=comma": 1234}),
        ('t,n\na,"1,234"\n', {"decimal=point": 1234, "thousands=none": 1.234}),
        ("t,n\na,02/01/2026\n", {"dates=day-first": DAYS[0], "dates=month-first": DAYS[1]}),
        ("t;n\na;02/01/2026\n", {"dates=day-first": DAYS[0], "dates=%m/%d/%Y": DAYS[1]}),
    ],
)
def test_ambiguous_values_are_refused_with_the_option_that_settles_them(
    tmp_path: Path, text: str, readings: dict[str, object]
) -> None:
    with pytest.raises(AlderError, match=r"line 2 of .*a\.csv: \S+ in column 'n'") as refusal:
        table(tmp_path, text)
    assert next(iter(readings)) in refusal.value.message
    for option, value in readings.items():
        assert table(tmp_path, text, **dict([option.split("=")])) == ([{"t": "a", "n": value}], ())


def test_other_columns_resolve_an_ambiguous_column(tmp_path: Path) -> None:
    text = "a;b;c;d\n1.234;0,5;01/02/2026;31/12/2026\n"
    rows, notes = table(tmp_path, text)
    assert rows == [{"a": 1234, "b": 0.5, "c": dt.date(2026, 2, 1), "d": dt.date(2026, 12, 31)}]
    assert notes == ()
    assert table(tmp_path, "a;b\n1.234;47.5\n") == ([{"a": 1.234, "b": 47.5}], ())


@pytest.mark.parametrize(
    ("values", "expected", "said"),
    [
        ([*"1234", "about 5"], [*"1234", "about 5"], "since 'about 5' is not a number or time"),
        (["2026-01-31", "1.2.2026"], ["2026-01-31", "1.2.2026"], "write all in one way"),
    ],
)
def test_doubtful_values_get_a_note(
    tmp_path: Path, values: list[str], expected: list[object], said: str
) -> None:
    rows, notes = table(tmp_path, "\n".join(["c,d", *(f"{value},x" for value in values)]))
    assert [row["c"] for row in rows] == expected
    assert len(notes) == 1
    assert said in notes[0]


def test_serial_dates_are_dates_if_an_option_says_so(tmp_path: Path) -> None:
    text = "day,n\n46023,1\n46024,2\n"
    rows, (note,) = table(tmp_path, text)
    assert [row["day"] for row in rows] == [46023, 46024]
    assert "if it stands for 2026-01-01, use types=day:date" in note
    rows, notes = table(tmp_path, text, types="day:date")
    assert ([row["day"] for row in rows], notes) == ([dt.date(2026, 1, 1), dt.date(2026, 1, 2)], ())


def test_quotes_in_fields_may_follow_a_backslash(tmp_path: Path) -> None:
    """This holds next to literal backslashes."""
    values = ['a "b" c', "C:\\", '\\"', "\\\\"] * 300
    escaped = [value.replace("\\", "\\\\").replace('"', '\\"') for value in values]
    text = "".join(f'"{value}",{n}\n' for n, value in enumerate(escaped))
    assert [row["t"] for row in table(tmp_path, f"t,n\n{text}")[0]] == values


def test_rows_that_are_damaged_are_refused_with_their_bytes(tmp_path: Path) -> None:
    """This includes rows with a wrong number of fields, which the parser itself drops."""
    path = tmp_path / "a.csv"
    path.write_bytes("id,v\n1,é\n2,è\n".encode() + b"3,\xe9\n4,\xe9,\n5,x\n")
    (batch,) = CsvRows(LocalFile(str(path)), 0, LIMITS).batches(0)
    assert batch.records.to_pydict() == {"id": [1, 2, 5], "v": ["é", "è", "x"]}
    assert batch.offsets.tolist() == [0, 1, 4]
    refused = [(entry.offset, entry.value) for entry in batch.quarantined]
    assert refused == [(2, b"3,\xe9"), (3, b"4,\xe9,")]


def test_batches_respect_the_size_limits(tmp_path: Path) -> None:
    """The limits matter because a consumer may create an object for each row."""
    (tmp_path / "a.csv").write_text("n,t\n" + "".join(f"{n},x\n" for n in range(250)) + "1,2,3\n")
    limits = replace(LIMITS, size_bytes_max=1 << 20)
    batches = list(CsvRows(LocalFile(str(tmp_path / "a.csv")), 0, limits).batches(0))
    assert [len(batch.records) for batch in batches] == [100, 100, 50]
    assert [n for batch in batches for n in batch.records["n"].to_pylist()] == list(range(250))
    assert [entry.offset for entry in batches[-1].quarantined] == [250]
