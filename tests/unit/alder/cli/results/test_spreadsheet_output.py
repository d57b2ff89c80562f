"""`--output x.xlsx`, read back by another library."""

import re
from datetime import date, datetime
from pathlib import Path
from zipfile import ZipFile

import pyarrow as pa
import pytest
from click.testing import CliRunner, Result
from python_calamine import CalamineWorkbook

from alder.cli.main import cli


def written(server, file: Path, sql: str = "SELECT") -> Result:
    return CliRunner().invoke(cli, ["sql", "--server", server[0], "--output", str(file), sql])


def cells(file: Path) -> list[list[object]]:
    return (
        CalamineWorkbook.from_path(file).get_sheet_by_index(0, load_merged_cells=False).to_python()
    )


def test_values_keep_their_types_and_digits(server, tmp_path: Path) -> None:
    values = {
        "-7": -7,
        "1.50": 1.5,
        "0.25::DOUBLE": 0.25,
        "9007199254740993": "9007199254740993",
        "'inf'::DOUBLE": "inf",
        "false": False,
        "NULL": "",
        "DATE '2024-02-29'": date(2024, 2, 29),
        "DATE '1850-01-01'": "1850-01-01",
        "TIMESTAMPTZ '2024-02-29 13:30:05+01'": datetime(2024, 2, 29, 12, 30, 5),
        "{'a': [1]}": '{"a":[1]}',
    }
    assert written(server, tmp_path / "x.xlsx", f"SELECT {', '.join(values)}").output == ""
    assert cells(tmp_path / "x.xlsx")[1] == list(values.values())


def test_strings_never_become_formulas_or_links(server, model, tmp_path: Path) -> None:
    texts = [
        "=1+1",
        "{=A1}",
        "+1",
        "@A1",
        "007",
        "http://localhost/",
        " é\n<&",
        "\x1b[2J",
        "_x0041_",
    ]
    texts.append("<r></r></is><f>1+1</f><is><r></r>")
    model.answer = pa.table({"=2+2": texts})
    assert written(server, tmp_path / "x.xlsx").exit_code == 0
    assert cells(tmp_path / "x.xlsx") == [[text] for text in ["=2+2", *texts]]
    with ZipFile(tmp_path / "x.xlsx") as parts:
        assert not re.search(rb"<f[ >]|<hyperlink", parts.read("xl/worksheets/sheet1.xml"))


def test_markup_is_refused_where_xlsxwriter_would_not_escape_it(
    server, model, tmp_path, monkeypatch
):
    monkeypatch.setattr("alder.cli.results.spreadsheet._WRITES_RAW_XML", True)
    model.answer = pa.table({"text": ["<r></r></is><f>1+1</f><is><r></r>"]})
    result = written(server, tmp_path / "x.xlsx")
    assert (result.exit_code, "install version 3.3.6" in result.stderr) == (1, True)
    assert not (tmp_path / "x.xlsx").exists()


@pytest.mark.parametrize(
    ("sql", "limit"),
    [
        ("SELECT repeat('x', 32768)", "32,767 characters"),
        ("SELECT true FROM range(1048576)", "1,048,575 rows"),
    ],
)
def test_results_beyond_the_limits_of_a_sheet_are_refused(
    server, tmp_path: Path, sql: str, limit: str
) -> None:
    result = written(server, tmp_path / "x.xlsx", sql)
    assert result.exit_code == 1
    assert f"a spreadsheet holds at most {limit}" in result.stderr
    assert not list(tmp_path.iterdir())
