"""Unit test folders mirror the source folders, and test files do not import each other."""

import re
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
UNIT: Final = ROOT / "tests" / "unit"


def test_every_folder_of_unit_tests_matches_a_source_folder() -> None:
    folders = {test.parent.relative_to(UNIT) for test in UNIT.rglob("test_*.py")}
    assert Path("leaf/verify") in folders
    assert [str(folder) for folder in folders if not (ROOT / folder).is_dir()] == []


def test_no_test_file_is_imported() -> None:
    """Code that two test files share belongs in a folder on `pythonpath` in pyproject.toml."""
    importing = re.compile(r"^\s*(?:from|import) test_\w+", re.MULTILINE)
    files = list((ROOT / "tests").rglob("*.py"))
    assert Path(__file__) in files
    assert [str(file) for file in files if importing.search(file.read_text())] == []


def test_only_the_syntax_package_sees_the_json_of_the_parser() -> None:
    """All other code gets typed nodes, and so can't reach into a tree by key."""
    using = re.compile(r"json_(de)?serialize_sql|syntax\.decoding")
    files = [
        file for package in ROOT.glob("*/__init__.py") for file in package.parent.rglob("*.py")
    ]
    folders = {file.parent for file in files if using.search(file.read_text())}
    assert folders == {ROOT / "alder_common" / "syntax"}
