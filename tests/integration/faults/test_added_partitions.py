"""Partitions that are added to a log get rows, also if only the log or the catalog had them."""

import shutil

import pytest
from manual import terminal

TOTALS = "SELECT count(*), count(DISTINCT _partition) FROM events"


@pytest.mark.parametrize("older", ["catalog.sqlite*", "log"])
def test_the_log_and_the_catalog_agree_after_one_was_put_back(tmp_path, older):
    data = tmp_path / "data"
    with terminal(tmp_path) as shell, shell.connect() as connection:
        shell.run("alder serve --data data &")
        connection.create_collection("events", log_partitions=1)
        connection.execute(TOTALS, min_positions=connection.append("events", [{"n": 0}])).fetchall()
        shell.stop_server()
        shutil.copytree(data, tmp_path / "before")
        shell.run("alder serve --data data &")
        shell.run("alder log partitions events 3")
        assert "can't get fewer" in shell.run("alder log partitions events 2", check=False).stderr
        shell.stop_server()
        shell.run(f"rm -r data/{older} && cp -r before/{older} data/")
        shell.run("alder serve --data data &")
        for _ in range(3):  # Each is large enough to end a partition's turn.
            token = connection.append("events", [{"text": "x" * 300_000}])
            connection.execute(TOTALS, min_positions=token).fetchall()
        assert connection.execute(TOTALS).fetchall() == [(4, 3)]
        shell.stop_server()
