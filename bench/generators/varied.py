"""Rewrites JSON events so that their times are out of order."""

from pathlib import Path
from random import Random

import orjson

from bench.generators.jsonbench import FIRST_EVENT_US


def write_out_of_order(events: Path, path: Path) -> Path:
    """Writes the same events with random times, back to the first event, unless the file exists."""
    if path.exists():
        return path
    chance, unfinished = Random(1), path.with_suffix(".unfinished")
    with events.open("rb") as lines, unfinished.open("wb") as written:
        for event in map(orjson.loads, lines):
            event["time_us"] = chance.randint(FIRST_EVENT_US, event["time_us"])
            written.write(orjson.dumps(event) + b"\n")
    return unfinished.rename(path)
