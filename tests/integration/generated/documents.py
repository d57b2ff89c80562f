"""Generated documents for integration tests, and the fields that statements refer to."""

import json
import random

from reference import Field, field

OWN_FIELDS: tuple[Field, ...] = (
    field("id", "VARCHAR"),
    field("kind", "VARCHAR"),
    field("size", "BIGINT"),
    field("score", "DOUBLE"),
    field("mixed", "VARIANT"),
    field("flag", "BOOLEAN"),
    field("select", "VARCHAR"),
    field("tags", "VARCHAR[]"),
    field("numbers", "BIGINT[]"),
    field("user.name", "VARCHAR"),
    field("user.age", "BIGINT"),
    field("user.address.city", "VARCHAR"),
)
FIELDS: tuple[Field, ...] = (
    *OWN_FIELDS,
    field("type", "VARCHAR"),
    field("public", "BOOLEAN"),
    field("created_at", "VARCHAR"),
    field("actor.login", "VARCHAR"),
    field("actor.id", "BIGINT"),
    field("repo.name", "VARCHAR"),
    field("payload.ref", "VARCHAR"),
    field("payload.size", "BIGINT"),
    field("payload.action", "VARCHAR"),
    field("payload.pull_request.additions", "BIGINT"),
    field("payload.pull_request.user.login", "VARCHAR"),
)
"""The fields of ``generated`` documents and of GitHub events that statements refer to."""

REF_FIELDS: tuple[Field, ...] = (
    field("name", "VARCHAR"),
    field("kind", "VARCHAR"),
    field("level", "BIGINT"),
    field("weight", "DOUBLE"),
    field("boss", "VARCHAR"),
    field("since", "BIGINT"),
    field("labels", "VARCHAR[]"),
    field("flag", "BOOLEAN"),
    field("mixed", "VARIANT"),
    field("profile.city", "VARCHAR"),
    field("profile.age", "BIGINT"),
)
"""The fields of the joined documents. Some have the same names as fields in ``FIELDS``."""


def generated(count: int, seed: int = 7, first: int = 0) -> list[str]:
    """Nested events as JSON strings, with nulls, gaps, lists, mixed types and unusual keys."""
    rng = random.Random(seed)
    numbers = range(first, first + count)
    return [json.dumps(_event(rng, number), ensure_ascii=False) for number in numbers]


def _event(rng: random.Random, number: int) -> dict[str, object]:
    event: dict[str, object] = {
        "id": f"g{number:06d}",
        "kind": rng.choice(["click", "view", "buy", "zurück", "日本"]),
        "size": rng.choice([None, rng.randrange(10), rng.randrange(10**6), -rng.randrange(100)]),
        "score": rng.choice([rng.randrange(100), round(rng.uniform(-5, 5), 3), 1e15, None]),
        "mixed": rng.choice([rng.randrange(10), "seven", True, 2.5, "3", None]),
        "tags": rng.choice([[], ["a"], ["a", "b", "ü"], ["c", None], None]),
        "numbers": [rng.randrange(5) for _ in range(rng.randrange(4))],
    }
    if rng.random() < 0.5:
        event["flag"] = rng.random() < 0.5
    if rng.random() < 0.3:
        event["select"] = rng.choice(["from", 'quote " and \\ slash', "line\nbreak", ""])
    if rng.random() < 0.8:
        address = {"city": rng.choice(["Bern", "Basel", "Zürich"])} if rng.random() < 0.5 else None
        event["user"] = {
            "name": rng.choice(["ann", "bob", "cyd", None]),
            "age": rng.choice([rng.randrange(90), None]),
            "address": address,
        }
    return event


def generated_refs(count: int, seed: int = 11) -> list[str]:
    """JSON documents to join with events: unique names, a tree of bosses, and shared values."""
    rng = random.Random(seed)
    names = ["ann", "bob", "cyd", *(f"n{number}" for number in range(3, count))]
    return [json.dumps(_ref(rng, names, number), ensure_ascii=False) for number in range(count)]


def _ref(rng: random.Random, names: list[str], number: int) -> dict[str, object]:
    ref: dict[str, object] = {
        "name": names[number],
        "kind": rng.choice(["click", "view", "buy", "日本", "other", None]),
        "level": rng.choice([rng.randrange(10), None]),
        "weight": rng.choice([round(rng.uniform(-5, 5), 2), rng.randrange(50)]),
        "since": rng.choice([rng.randrange(10), rng.randrange(10**6), -rng.randrange(100)]),
        "labels": rng.choice([["a"], ["b", "ü"], [], None]),
        "mixed": rng.choice([rng.randrange(4), "seven", False, None]),
    }
    if number:
        ref["boss"] = names[rng.randrange(number)]
    if rng.random() < 0.6:
        ref["flag"] = rng.random() < 0.5
    if rng.random() < 0.7:
        ref["profile"] = {"city": rng.choice(["Bern", "Genf"]), "age": rng.randrange(90)}
    return ref
