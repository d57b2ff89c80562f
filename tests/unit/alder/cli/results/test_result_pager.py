"""Rows are shown even if the pager does not work."""

import pytest

from alder.cli.results.layout import Rows
from alder.cli.results.tables import print_rows


@pytest.mark.parametrize("pager", ["cat", "false", "cat 'unclosed", "no-such-pager", ""])
def test_rows_are_shown_once(pager, monkeypatch, capfd) -> None:
    monkeypatch.setenv("PAGER", pager)
    monkeypatch.setenv("LINES", "10")
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    print_rows(Rows(["a"], [False], [["value"]] * 30, 30), None, False)
    assert capfd.readouterr().out.count("value") == 30
