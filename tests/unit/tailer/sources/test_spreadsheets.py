"""Spreadsheets: the right sheet, its header, and values with the types of their cells."""

import datetime
import io
import zipfile
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import xlsxwriter
from file_reading import LIMITS, read_all

from alder.catalog.file_blocks import ListedFile
from alder.catalog.read_options import ReadOptions
from alder_common.file_identity import identity_of
from tailer.sources.files.formats import choose_format
from tailer.sources.files.partition import FileSource
from tailer.sources.files.reader import FileReader
from tailer.sources.files.storage import LocalFile
from tailer.sources.files.text import spreadsheets

DAY = datetime.date(2024, 1, 2)
NOON = datetime.datetime(2024, 1, 2, 12, 30)
TABLE = [
    ["id", "price", "day", "at", "zip", "ok", "none"],
    [1, 1.234, DAY, NOON, "00123", True],
    [2, 2.345, DAY, datetime.datetime(2024, 1, 3), "17", False],
]
ROWS = [
    {"id": 1, "price": 1.234, "day": DAY, "at": NOON, "zip": "00123", "ok": True, "none": None},
    {
        "id": 2,
        "price": 2.345,
        "day": DAY,
        "at": datetime.datetime(2024, 1, 3),
        "zip": "17",
        "ok": False,
        "none": None,
    },
]


@pytest.fixture
def executor() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor(1) as pool:
        yield pool


def saved(path: Path, **sheets: Sequence[Sequence[object]]) -> Path:
    with xlsxwriter.Workbook(str(path)) as book:
        day = book.add_format({"num_format": "dd/mm/yyyy"})
        clock = book.add_format({"num_format": "yyyy-mm-dd hh:mm"})
        for name, rows in sheets.items():
            sheet = book.add_worksheet(name)
            for row, cells in enumerate(rows):
                for column, cell in enumerate(cells):
                    if isinstance(cell, datetime.date):
                        form = clock if isinstance(cell, datetime.datetime) else day
                        sheet.write_datetime(row, column, cell, form)
                    elif isinstance(cell, str):
                        sheet.write_string(row, column, cell)
                    else:
                        sheet.write(row, column, cell)
    return path


def read(path: Path, pool: ThreadPoolExecutor, **options: str) -> list[object]:
    source = FileSource(
        ListedFile(str(path), identity_of(path.stat())),
        FileReader(LIMITS, ReadOptions.parse(options)),
        pool,
    )
    rows, refused, _ = read_all(source)
    assert refused == []
    return [row for _, row in rows]


def refused(path: Path, pool: ThreadPoolExecutor, **options: str) -> str:
    source = FileSource(
        ListedFile(str(path), identity_of(path.stat())),
        FileReader(LIMITS, ReadOptions.parse(options)),
        pool,
    )
    rows, [entry], end = read_all(source)
    assert (rows, end) == ([], 1)
    return entry.reason


@pytest.mark.parametrize("name", ["a.xlsx", "a"])
def test_cells_keep_their_types(tmp_path: Path, executor: ThreadPoolExecutor, name: str) -> None:
    assert read(saved(tmp_path / name, Data=TABLE), executor) == ROWS


def test_titles_and_empty_rows_are_left_out(tmp_path: Path, executor: ThreadPoolExecutor) -> None:
    rows = [["Sales of 2024"], [], *TABLE[:2], [], TABLE[2], []]
    assert read(saved(tmp_path / "a.xlsx", Data=rows), executor) == ROWS
    assert read(saved(tmp_path / "a.xlsx", Data=rows), executor, skip="2") == ROWS


def test_a_sheet_of_texts_is_read_like_a_text_table(
    tmp_path: Path, executor: ThreadPoolExecutor
) -> None:
    path = saved(tmp_path / "a.xlsx", Data=[["zip", "price"], ["00123", "1,5"], ["00124", "12,25"]])
    assert read(path, executor) == [
        {"zip": "00123", "price": 1.5},
        {"zip": "00124", "price": 12.25},
    ]


def test_options_read_texts_and_leave_numbers_alone(
    tmp_path: Path, executor: ThreadPoolExecutor
) -> None:
    rows = [["n", "price", "day"], [1.234, "1,234", "02/01/2024"], [2.345, "2,5", "03/01/2024"]]
    path = saved(tmp_path / "a.xlsx", Data=rows)
    texts = [dict(zip(rows[0], row, strict=True)) for row in rows[1:]]
    assert read(path, executor) == texts
    types = {"types": "price:number,day:date", "dates": "day-first"}
    for told in ({"decimal": "comma"}, {"thousands": "point"}):
        assert read(path, executor, **types, **told) == [
            {"n": 1.234, "price": 1.234, "day": DAY},
            {"n": 2.345, "price": 2.5, "day": datetime.date(2024, 1, 3)},
        ]


def test_numbers_stored_as_text_get_a_note(tmp_path: Path, executor: ThreadPoolExecutor) -> None:
    """Queries would coerce the text 1.200 to 1.2."""
    rows = [["n", "count", "price", "zip"], [1.234, "1.200", "1.234,5", "80010"]]
    path = saved(tmp_path / "a.xlsx", Data=rows)
    reader = choose_format(LocalFile(str(path)), 0, LIMITS)
    (batch,) = reader.batches(0)
    assert list(batch.records.to_pylist()[0].values()) == rows[1]
    assert [note.partition("use ")[2] for note in reader.notes] == [
        "types=count:number",
        "types=price:number",
    ]
    assert list(read(path, executor, types="count:number,price:number")[0].values()) == [
        1.234,
        1200,
        1234.5,
        "80010",
    ]


def test_text_among_numbers_gets_a_note(tmp_path: Path) -> None:
    path = saved(tmp_path / "a.xlsx", Data=[["n"], *[[n] for n in range(9)], ["about 9"]])
    reader = choose_format(LocalFile(str(path)), 0, LIMITS)
    assert sum(len(batch.records) for batch in reader.batches(0)) == 10
    assert "since 'about 9' is not a number or time" in reader.notes[0]


def test_a_sheet_can_be_chosen_and_other_sheets_get_a_note(
    tmp_path: Path, executor: ThreadPoolExecutor
) -> None:
    path = saved(tmp_path / "a.xlsx", Cover=[], Data=TABLE, More=[["n"], [1]])
    assert read(path, executor) == ROWS
    assert read(path, executor, sheet="More") == read(path, executor, sheet="3") == [{"n": 1}]
    assert "no sheet 'Mor'; it has 'Cover', 'Data', 'More'" in refused(path, executor, sheet="Mor")
    reader = choose_format(LocalFile(str(path)), 0, LIMITS)
    assert len(list(reader.batches(0))) == 1
    assert reader.notes == ("sheet 'Data' was read; for 'Cover', 'More' use sheet=NAME",)


def test_unreadable_spreadsheets_are_refused_with_advice(
    tmp_path: Path, executor: ThreadPoolExecutor, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = saved(tmp_path / "a.xlsx", Data=TABLE)
    (tmp_path / "b.xlsx").write_bytes(path.read_bytes()[:-100])
    assert "no whole spreadsheet" in refused(tmp_path / "b.xlsx", executor)
    assert "no sheet has a value" in refused(saved(tmp_path / "c.xlsx", Data=[]), executor)
    monkeypatch.setattr(spreadsheets, "SIZE_BYTES_MAX", path.stat().st_size)
    assert "save the sheet as CSV" in refused(path, executor)


def test_spreadsheets_of_libreoffice(tmp_path: Path, executor: ThreadPoolExecutor) -> None:
    def cell(kind: str, value: object) -> str:
        attribute = {"date": "date-value", "float": "value"}.get(kind, "string-value")
        return (
            f'<table:table-cell office:value-type="{kind}" office:{attribute}="{value}">'
            f"<text:p>{value}</text:p></table:table-cell>"
        )

    rows = [
        [cell("string", "n"), cell("string", "day")],
        [cell("float", 1), cell("date", "2024-01-02")],
        [cell("float", 2), cell("date", "2024-01-02")],
    ]
    spaces = "".join(
        f' xmlns:{name}="urn:oasis:names:tc:opendocument:xmlns:{name}:1.0"'
        for name in ("office", "table", "text")
    )
    table = "".join(f"<table:table-row>{''.join(row)}</table:table-row>" for row in rows)
    content = (
        f'<office:document-content{spaces} office:version="1.2"><office:body><office:spreadsheet>'
        f'<table:table table:name="Data">{table}</table:table>'
        "</office:spreadsheet></office:body></office:document-content>"
    )
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        archive.writestr("mimetype", "application/vnd.oasis.opendocument.spreadsheet")
        archive.writestr("META-INF/manifest.xml", "<manifest/>")
        archive.writestr("content.xml", content)
    for name in ("a.ods", "a"):
        (tmp_path / name).write_bytes(buffer.getvalue())
        assert read(tmp_path / name, executor) == [{"n": 1, "day": DAY}, {"n": 2, "day": DAY}]
