"""Audit events with many sparse fields, like those of a cloud provider's API.

Every event has a dozen common fields. Each operation has six fields of its own: five under
``params``, of which one is optional, and one under ``result``. The result of a failed call is
null. ``params.target`` is a string in one operation, and an object in another.
"""

from datetime import datetime, timedelta
from pathlib import Path
from random import Random
from typing import Final
from uuid import UUID

import orjson

from bench.generators.tables import word

PATHS_PER_OPERATION: Final = 6
DENIED: Final = "AccessDenied"
"""The error of one event in 200."""
_START: Final = datetime(2025, 6, 2)
_REGIONS: Final = ("eu-central-1", "eu-west-1", "us-east-1", "us-west-2", "ap-south-1")
_VERBS: Final = ("Create", "Describe", "List", "Update", "Delete", "Get", "Put")
_AGENTS: Final = ("cli/2.15 Python/3.11 Linux/6.1", "console", "sdk-go/1.50 (go1.22; linux; amd64)")


def write(folder: Path, events: int, paths: int) -> Path:
    """Returns a JSON Lines file with about that many paths, generating it unless it exists."""
    path = folder / f"audit-{events}-{paths}.jsonl"
    if not path.exists():
        chance, unfinished = Random(1), path.with_suffix(".unfinished")
        # Some paths are left for the common fields, so that a collection's limit is not exceeded.
        operations = (paths - 20) // PATHS_PER_OPERATION
        with unfinished.open("wb") as file:
            for number in range(events):
                event = _event(number, chance.randrange(operations), chance)
                file.write(orjson.dumps(event) + b"\n")
        unfinished.rename(path)
    return path


def _event(number: int, operation: int, chance: Random) -> dict[str, object]:
    user, outcome = word(chance.randrange(300)), chance.random()
    first = operation * PATHS_PER_OPERATION
    own = {f"{word(at)}Name": _value(at, chance) for at in range(first, first + 5)}
    if chance.random() < 0.3:
        own.popitem()
    if operation < 2:
        own["target"] = {"id": user, "kind": "user"} if operation else user
    failure = DENIED if outcome < 0.005 else "Throttled" if outcome < 0.1 else None
    return {
        "time": f"{_START + timedelta(seconds=number):%Y-%m-%dT%H:%M:%SZ}",
        "id": str(UUID(int=chance.getrandbits(128))),
        "service": f"{word(operation // 8)}.cloud.example",
        "operation": _VERBS[operation % len(_VERBS)] + word(operation).title(),
        "region": chance.choice(_REGIONS),
        "address": f"10.{chance.randrange(4)}.{chance.randrange(256)}.{chance.randrange(256)}",
        "agent": chance.choice(_AGENTS),
        "caller": {"kind": "User", "name": user, "path": f"accounts/4711/users/{user}"},
        **({"error": failure, "message": f"{user} may not call this now"} if failure else {}),
        "params": own,
        "result": None if failure else {f"{word(first)}Id": f"r-{chance.getrandbits(48):012x}"},
        "readOnly": operation % 3 > 0,
    }


def _value(field: int, chance: Random) -> object:
    match field % 7:
        case 0:
            return chance.randrange(10_000)
        case 1:
            return chance.random() < 0.5
        case 2:
            return f"{word(field)}-{chance.getrandbits(40):010x}"
        case 3 if field % 5 == 0:
            return [word(chance.randrange(50)) for _ in range(chance.randint(1, 3))]
    return word(chance.randrange(2_000))
