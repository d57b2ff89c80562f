"""Generated documents whose paths hold one type or a mix of types.

Each mix appears at the top level, in an object and in a list of objects: ``spelled``, ``o.spelled``
and ``items[1].spelled``.
"""

import json
import random
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from awkward import ID
from values import MIXED, Value, kinds

MIXES: Final[dict[str, list[Value]]] = {
    "whole": [0, 1, 12, 12, 250, -3, 1000],
    "numbers": [0, -0.0, 1, 12, 12.0, 12.5, 250, 250.0, -3, 0.4, 1e3],
    "exact": [2**53, 2**53 + 1, 2**53 + 3, 1.5, 12, ID, ID + 1],
    "huge": [12.5, 250, 2**64, -(2**70), 12],
    "spelled": [
        *[12, 12.5, 250, 250.0, 30.45],
        *["12", "12.50", "250", "1e3", "-3", "08001"],
    ],
    "failed": [12, 12.5, 250, 9, "timeout", "nan", "inf", "", "12 ms"],
    "codes": ["80010", "08001", "12", "9", "10", "ann", "", "12.0"],
    "times": [
        *["2026-03-01T08:00:00Z", "2026-03-01 08:00:00", "2026-03-01T10:00:00+02:00"],
        *["2026-03-01", "2026-03-01T12:30", "2026-02-28T23:30:00-05:00"],
        "2026-03-02 00:00:00.5",
    ],
    "stamps": [f"2026-03-0{day} {hour}:00:00" for day in (1, 2) for hour in ("08", "10", "23")],
    "noted": ["2026-03-01T08:00:00Z", "2026-03-01 10:00", "unknown", "2026", 202603, 12],
    "names": ["ann", "bob", "Ann", {"name": "eve"}, {"name": "ann"}],
    "anything": [12, 250.0, "12", "ann", True, False, [1, 2], {"a": 1}, "2026-03-01"],
    "large": [2**53, 2**53 + 1, "9007199254740993", "ann", 12, ID, str(ID + 1)],
    "odd": ["1_0", "0b11", " 7 ", "infinity", "2026-03-01T10", "epoch", "2026-3-1", "2026", 12],
}
"""The values of each mix. In a document the field can also be null or missing."""
APART: Final = {"exact", "large", "odd"}
"""Mixes that are queried only by dedicated kinds of statements."""
INDEXES: Final = ("terms", "hashes", "sorted", "auto")
GROUPS: Final = ("a", "b", "c")
Document = dict[str, Value]


@dataclass(frozen=True)
class Field:
    """A path: its name in SQL, and the kinds of values that a server knows it to hold.

    ``held``: the kinds that it really has. ``is_key``: its values have passed through DISTINCT.
    """

    sql: str
    mix: str
    place: str
    kinds: frozenset[str]
    held: frozenset[str] = MIXED
    is_key: bool = False

    @property
    def order_kinds(self) -> frozenset[str]:
        """A member with only strings is ordered as strings, since no such mix is all numerals."""
        return self.held if self.held == {"text"} else self.kinds

    def of(self, document: Document) -> Value:
        """The value at this path in a document."""
        within = document if self.place == "" else document.get(self.place)
        if isinstance(within, list):
            within = within[0] if within else None
        value = within.get(self.mix) if isinstance(within, dict) else None
        is_whole = isinstance(value, float) and value.is_integer()
        return int(value) if is_whole and self.is_key and self.kinds != {"number"} else value


def generated(rng: random.Random, count: int) -> list[Document]:
    """Generates ``count`` documents. ``id`` numbers them, and ``part`` groups them."""
    return [
        {
            "id": number,
            "part": rng.choice(GROUPS),
            **_one_of_each(rng),
            "o": _one_of_each(rng),
            "items": [_one_of_each(rng), {"spelled": 1}],
        }
        for number in range(count)
    ]


def _one_of_each(rng: random.Random) -> Document:
    chosen = {mix: rng.choice([*values, None]) for mix, values in MIXES.items()}
    return {mix: value for mix, value in chosen.items() if rng.random() > 0.05}


def fields(documents: Sequence[Document]) -> list[Field]:
    """Every path of the documents. A member of a list is mixed unless it has only numbers."""
    found = []
    for mix in MIXES:
        for place, sql in (("", mix), ("o", f"o.{mix}"), ("items", f"items[1].{mix}")):
            field = Field(sql, mix, place, MIXED)
            held = kinds(map(field.of, documents))
            is_known = place != "items" or held == {"number"}
            found.append(Field(sql, mix, place, held if is_known else MIXED, held))
    return found


def indexes(rng: random.Random) -> list[str]:
    """An index for each path at the top level, in the form of ``--index``."""
    return [f"{mix}={rng.choice(INDEXES)}" for mix in MIXES]


def texts(documents: Sequence[Document], mixes: Collection[str] = MIXES) -> list[str]:
    """The documents as JSON strings, reduced to these mixes."""
    return [json.dumps(_only(document, mixes)) for document in documents]


def _only(value: Value, mixes: Collection[str]) -> Value:
    if isinstance(value, list):
        return [_only(one, mixes) for one in value]
    if not isinstance(value, dict):
        return value
    return {
        key: _only(one, mixes) if key in ("o", "items") else one
        for key, one in value.items()
        if key in mixes or key not in MIXES
    }
