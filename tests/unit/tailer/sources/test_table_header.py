"""Detection of the header row, and the notes about rows that are skipped."""

from pathlib import Path

import pytest
from file_reading import LIMITS

from alder.catalog.read_options import ReadOptions
from tailer.sources.files.storage import LocalFile
from tailer.sources.files.text.column_readings import Rules
from tailer.sources.files.text.csv import CsvRows

CITIES = "city,state,open\nFulda,Hessen,no\nSoest,NRW,yes\n"
CITY_ROWS = [("Fulda", "Hessen", "no"), ("Soest", "NRW", "yes")]
NUMBERED = ("column0", "column1", "column2")


def table(path: Path, text: str, **options: str) -> tuple[tuple[str, ...], list[object], str]:
    """The names, the rows and the notes."""
    path.write_text(text)
    subject = CsvRows(LocalFile(str(path)), 0, LIMITS, Rules(ReadOptions.parse(options)))
    (batch,) = subject.batches(0)
    assert batch.quarantined == ()
    rows = [tuple(row.values()) for row in batch.records.to_pylist()]
    return tuple(batch.records.column_names), rows, "\n".join(subject.notes)


@pytest.mark.parametrize(
    "above", ["Cities", "Cities\n\n", "# by hand, today\n# cities", "Cities,,"]
)
def test_a_title_is_left_out_of_a_table_of_texts(tmp_path: Path, above: str) -> None:
    names, rows, note = table(tmp_path / "a.csv", f"{above}\n{CITIES}")
    assert (names, rows) == (("city", "state", "open"), CITY_ROWS)
    assert "which was left out; if that is the header, use skip=0" in note


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("city,2025,2026\nFulda,1,2\n", ("city", "2025", "2026")),
        ("hour,0,1,2\nFulda,7,8,9\n", ("hour", "0", "1", "2")),
        ("name,1,2\nEva,7,8\n", ("name", "1", "2")),
        ("city,2026-01-01\nFulda,7\n", ("city", "2026-01-01")),
        ("1,2\n", ("1", "2")),
    ],
)
def test_numbers_can_be_names(tmp_path: Path, text: str, names: tuple[str, ...]) -> None:
    (tmp_path / "a.csv").write_text(text)
    subject = CsvRows(LocalFile(str(tmp_path / "a.csv")), 0, LIMITS)
    found = [batch.records.column_names for batch in subject.batches(0)]
    assert found == ([list(names)] if text.count("\n") > 1 else [])
    assert subject.notes == ()


def test_a_header_of_only_numbers_gets_a_note(tmp_path: Path) -> None:
    text = "1,2,3\n7,8,9\n"
    names, rows, note = table(tmp_path / "a.csv", text)
    assert (names, rows) == (("1", "2", "3"), [(7, 8, 9)])
    assert note.endswith("use header=no")
    assert table(tmp_path / "a.csv", text, header="no") == (NUMBERED, [(1, 2, 3), (7, 8, 9)], "")


def test_a_table_may_have_no_names(tmp_path: Path) -> None:
    text = "7,Fulda,2.5\n9,Soest,3.5\n"
    rows = [(7, "Fulda", 2.5), (9, "Soest", 3.5)]
    names, found, note = table(tmp_path / "a.csv", text)
    assert (names, found) == (NUMBERED, rows)
    assert "'7' is not a column name; if it is one, use header=yes" in note
    assert table(tmp_path / "a.csv", text, header="no") == (NUMBERED, rows, "")
    assert table(tmp_path / "a.csv", text, header="yes") == (("7", "Fulda", "2.5"), rows[1:], "")


def test_a_row_of_units_below_the_header_is_skipped(tmp_path: Path) -> None:
    text = "city,way,price\n,km,€\nFulda,7,2.5\nSoest,9,3.5\n"
    names, rows, note = table(tmp_path / "a.csv", text)
    assert (names, rows) == (("city", "way", "price"), [("Fulda", 7, 2.5), ("Soest", 9, 3.5)])
    assert "since 'km' is a unit; if it holds values, use skip=0" in note
    assert len(table(tmp_path / "a.csv", text, skip="0")[1]) == 3
    # Without an empty field, or with other words, it is a row like all others.
    for other in ("Ulm,km,€", ",late,€"):
        assert len(table(tmp_path / "a.csv", text.replace(",km,€", other))[1]) == 3


def test_a_single_column_with_commas_gets_a_note(tmp_path: Path) -> None:
    text = "name\nMeyer, Eva\nWolf, Jan\n"
    names, rows, note = table(tmp_path / "a.csv", text)
    assert (names, rows) == (("name",), [("Meyer, Eva",), ("Wolf, Jan",)])
    assert note.endswith("if it separates columns, use delimiter=comma")
