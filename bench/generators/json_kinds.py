"""Generates ten kinds of JSON events, each of which is awkward for a decoder in another way.

All kinds are variations of one event of an online shop, of about 320 bytes.
"""

import json
from collections.abc import Callable, Mapping
from pathlib import Path
from random import Random
from typing import Any, Final

import orjson

Event = dict[str, Any]
_WORDS: Final = [f"{head}{tail}" for head in ("al", "bo", "cri", "dun", "e") for tail in range(400)]
_FOREIGN: Final = ("größe", "привет", "東京", "😀", 'a "quote"', "two\nlines", "C:\\temp", "a\tb")
_KINDS: Final = ("view", "view", "view", "search", "cart", "purchase")
_COUNTRIES: Final = ("US", "DE", "JP", "BR", "IN", "FR", "GB", "KR")


def _text(chance: Random, words: int) -> str:
    return " ".join(chance.choices(_WORDS, k=words))


def _regular(chance: Random, number: int) -> Event:
    user = int(100_000 * chance.random() ** 2)
    return {
        "id": f"{chance.getrandbits(96):024x}",
        "time_ms": 1_790_000_000_000 + 7 * number,
        "kind": chance.choice(_KINDS),
        "user": {"id": user, "name": f"user-{user}", "country": _COUNTRIES[user % 8]},
        "session": f"s{user:x}-{number >> 14}",
        "page": f"/shop/{chance.choice(_WORDS)}/{chance.randrange(50)}",
        "title": _text(chance, 6),
        "item": {"sku": chance.randrange(20_000), "price": chance.randrange(10_000) / 100},
        "quantity": chance.randrange(1, 5),
        "duration_ms": chance.randrange(3_000),
        "is_mobile": chance.random() < 0.6,
        "version": f"4.{user % 12}.0",
    }


def _each(event: Event, change: Callable[[Event], Event]) -> Event:
    inner = {
        key: _each(one, change) if isinstance(one, dict) else one for key, one in event.items()
    }
    return change(inner)


def _nulls(chance: Random, event: Event) -> Event:
    return _each(
        event, lambda one: {k: v if chance.random() > 0.1 else None for k, v in one.items()}
    )


def _optional(chance: Random, event: Event) -> Event:
    return _each(event, lambda one: {k: v for k, v in one.items() if chance.random() > 0.2})


def _shuffled(chance: Random, event: Event) -> Event:
    return _each(event, lambda one: dict(chance.sample(list(one.items()), len(one))))


def _escapes(chance: Random, event: Event) -> Event:
    words = [*chance.choices(_FOREIGN, k=4), *chance.choices(_WORDS, k=2)]
    return event | {"title": " ".join(words), "page": f"{event['page']}?q={words[0]}"}


def _deep(chance: Random, event: Event) -> Event:
    nested: Event = {}
    for key, value in event.items():
        nested = {key: value, "inner": nested} if nested else {key: value}
    return nested


def _lists(chance: Random, event: Event) -> Event:
    def item() -> Event:
        return {"sku": chance.randrange(20_000), "price": chance.randrange(10_000) / 100}

    return event | {
        "tags": chance.choices(_WORDS, k=chance.randrange(5)),
        "sizes": [chance.randrange(50) for _ in range(chance.randrange(6))],
        "scores": [chance.randrange(1_000) / 8 for _ in range(3)],
        "basket": [item() for _ in range(chance.randrange(4))],
    }


def _sparse(chance: Random, event: Event) -> Event:
    numbers = chance.sample(range(1_500), 6)
    return event | {"labels": {f"k{n}": chance.choice(_WORDS) if n % 2 else n for n in numbers}}


def _mixed(chance: Random, event: Event) -> Event:
    def other(value: object) -> object:
        return chance.choice((value, value, value, str(value), 7, 2.5, True, [value], {"v": value}))

    return event | {key: other(event[key]) for key in ("kind", "page", "quantity", "duration_ms")}


def _long(chance: Random, event: Event) -> Event:
    return event | {"body": _text(chance, chance.randrange(100, 400))}


KINDS: Final[Mapping[str, Callable[[Random, Event], Event]]] = {
    "regular": lambda _, event: event,
    "nulls": _nulls,
    "optional fields": _optional,
    "shuffled keys": _shuffled,
    "escapes": _escapes,
    "deep nesting": _deep,
    "lists": _lists,
    "sparse fields": _sparse,
    "mixed types": _mixed,
    "long strings": _long,
}


def documents(kind: str, count: int, seed: int = 1) -> list[bytes]:
    """Events of one kind. Half of those with escapes are written in ASCII, as Python does."""
    chance = Random(seed)
    events = (KINDS[kind](chance, _regular(chance, number)) for number in range(count))
    return [
        json.dumps(event).encode() if kind == "escapes" and number % 2 else orjson.dumps(event)
        for number, event in enumerate(events)
    ]


def write(folder: Path, kind: str, count: int, seed: int = 1) -> Path:
    """Writes events of one kind as JSON lines, unless the file exists."""
    path = folder / f"{kind.replace(' ', '-')}-{count}-seed{seed}.jsonl"
    if not path.exists():
        folder.mkdir(parents=True, exist_ok=True)
        unfinished = path.with_suffix(".unfinished")
        unfinished.write_bytes(b"\n".join(documents(kind, count, seed)) + b"\n")
        unfinished.rename(path)
    return path
