"""Rewrites JSON events so that their keys vary, or so that their times are out of order."""

from pathlib import Path
from random import Random
from typing import Final

import orjson

from bench.generators.jsonbench import FIRST_EVENT_US

_ABSENT_SHARE: Final = 0.1
_EXTRA_KEYS: Final = 20


def write(events: Path, path: Path) -> Path:
    """Shuffles the keys of each object, omits some, and adds one to each event.

    An existing file is reused.
    """
    if not path.exists():
        chance, unfinished = Random(1), path.with_suffix(".unfinished")
        with events.open("rb") as lines, unfinished.open("wb") as file:
            for line in lines:
                extra = {f"extra{chance.randrange(_EXTRA_KEYS)}": chance.randrange(1_000)}
                file.write(orjson.dumps(_varied(orjson.loads(line) | extra, chance)) + b"\n")
        unfinished.rename(path)
    return path


def _varied(event: dict[str, object], chance: Random) -> dict[str, object]:
    entries = [
        (key, _varied(value, chance) if isinstance(value, dict) else value)
        for key, value in event.items()
        if isinstance(value, dict) or chance.random() >= _ABSENT_SHARE
    ]
    chance.shuffle(entries)
    return dict(entries)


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
