"""Generates the small nested events of a web application, each with a random user."""

import random
from pathlib import Path
from typing import Final

import orjson

from bench.generators import files

USERS: Final = 20_000
_ACTIONS: Final = ("open", "scroll", "order", "filter")
_LABELS: Final = ("web", "app", "new", "ad")


def user_id(rng: random.Random) -> str:
    """Draws a user, all with the same probability."""
    return f"u{rng.randrange(USERS)}"


def event(rng: random.Random, number: int) -> dict[str, object]:
    """Returns an event of about 160 bytes as JSON. A higher ``number`` means a newer event."""
    return {
        "number": number,
        "action": rng.choice(_ACTIONS),
        "visitor": {"id": user_id(rng), "tier": "paid" if rng.random() < 0.5 else "trial"},
        "page": {"url": f"/item/{rng.randrange(5_000)}", "load_ms": rng.randrange(1_000)},
        "labels": rng.sample(_LABELS, 2),
        "trace": rng.randbytes(8).hex(),
    }


def write(path: Path, events: int) -> Path:
    """Writes a file of JSON lines, unless it exists."""
    return files.write(path, events, _chunk)


def _chunk(first: int, events: int) -> bytes:
    rng = random.Random(first)
    return b"".join(orjson.dumps(event(rng, n)) + b"\n" for n in range(first, first + events))
