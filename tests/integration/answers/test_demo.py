"""The demo runs queries as flights arrive, however late, and fails if a query fails."""

import io
import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from rich.console import Console
from waiting import eventually

from alder.client import connect
from bench.demo import stream
from bench.harness.server import server


@pytest.fixture
def target(tmp_path: Path) -> Iterator[str]:
    with server(tmp_path / "data") as started:
        with connect(started) as connection:
            connection.create_collection("flights")
        yield started


def flights(count: int) -> list[str]:
    return [json.dumps({"carrier": "UA", "dep_delay": number}) for number in range(count)]


def test_queries_start_when_the_first_flights_arrive(target: str) -> None:
    with connect(target) as connection:
        connection.create_collection("airlines")
        token = connection.append("airlines", [{"carrier": "UA", "name": "United"}])
        connection.execute("SELECT name FROM airlines", min_positions=token).fetchall()
    printed = io.StringIO()

    def late() -> Iterator[list[str]]:
        time.sleep(1.5)
        yield flights(5)
        eventually(lambda: "UA 5" in printed.getvalue(), "an answer")
        yield flights(7)

    measured = stream(target, late(), Console(file=printed, width=110))
    assert measured.events == 12
    assert measured.live_queries >= 2


def test_a_failed_query_ends_the_demo(target: str) -> None:
    with pytest.raises(SystemExit, match=r"a query failed during ingest: .*airlines"):
        stream(target, iter([flights(5)]), Console(file=io.StringIO()))
