"""Awkward but ordinary documents, from which the generated tests draw their data.

Values are as ``json.loads`` returns them, or Decimal. A *late* document has a value of a type that
its field did not have before, so it changes how the earlier values are read.
"""

import json
from dataclasses import dataclass
from decimal import Decimal

import values

from alder.conversion.documents import TypedDocument

ID = 1234567890123456789
"""A 64-bit id. It is rounded to the same float as its neighbours."""
IDS = [ID - 1, ID, ID + 1, int(float(ID)), -ID, -ID - 1, 2**53, 2**53 + 1, 2**63 - 1, 42, 7]
HUGE = [2**64, 2**64 + 1, 10**30, 10**30 + 1, int(1e30), ID, 42]
TEXTS = [*map(str, IDS), str(2**64 + 1), str(10**30), "042", "demo"]
FLOATS = [float(ID), float(2**53), float(2**64), 1e30, 42.0, 1.5, 0.25]
PRICES = [*map(Decimal, ["1.5", "1.50", "1.500", "42.00", "0.25", "7.125"]), 42, 7]
AMOUNTS = [*map(Decimal, ["1.000000000000000001", "1.0000000000000000010", "1.0", f"{ID}.0"]), 1]

SCALARS = {
    "whole": (IDS, []),
    "small": ([0, 7, 42, -3], []),
    "digits": (TEXTS, []),
    "floats": (FLOATS, []),
    "huge": (HUGE, [1.5]),
    "longest": ([2**127, 2**127 + 1, 10**38 + 1, 10**38 + 2], [42, "demo"]),
    "late_text": (IDS, ["demo", str(ID)]),
    "late_float": (IDS, [42.0, float(ID)]),
    "late_id": ([7, 42, 1.5, 42.0], [ID, ID + 1]),
    "anything": ([*IDS[:4], *TEXTS[:3], float(ID), 42, 42.0, "42", 2**64, 2**64 + 1], [True]),
}
"""The usual and the late values of each field. It is also in ``o``, and in the list ``items``."""
DECIMALS = {"price": (PRICES, [Decimal("7.1250")]), "amount": (AMOUNTS, [])}
PRECISION = {"price": 9, "amount": 38}
LISTS = {
    "ids": ([[ID], [ID + 1, 7], [ID - 1, ID], []], []),
    "late_ids": ([[ID], [ID + 1, 7], []], [[1.5, 42.0]]),
    "tags": ([[{"k": "a"}], [{"k": "b"}, {"k": "a"}], [], {}, {"team": "ops"}], [["a", "b", "c"]]),
}
NAMES = {"name": (["ann", "bob"], []), "Name": (["Ann", "cyd"], []), "a.b": (IDS[:3], [])}
"""Names that differ in case, and a key with a dot beside the object ``a`` with the member ``b``."""
DECLARED = "(id bigint, part text, note text, owner bigint)"
"""Columns for CREATE TABLE. No document has the last two."""


@dataclass(frozen=True)
class Field:
    """A path of the documents, and its name in SQL."""

    sql: str
    keys: tuple

    def of(self, document):
        if self.keys == ("a", "b") and "a" not in document:
            return document.get("a.b")
        for key in self.keys:
            if isinstance(key, int):
                document = document[key] if document else None
            else:
                document = document and document.get(key)
        return document

    def kinds(self, documents):
        """The types that a server knows the path to hold.

        In a list, strings count as mixed values. Outside of lists, integers of 39 digits do.
        """
        found = values.kinds(map(self.of, documents))
        is_known = found == {"number"} if "items" in self.keys else self.keys[-1] != "longest"
        return found if is_known else values.MIXED


FIELDS = [
    *(Field(name, (name,)) for name in (*SCALARS, *DECIMALS)),
    *(Field(f"o.{name}", ("o", name)) for name in SCALARS),
    *(Field(f"items[1].{name}", ("items", 0, name)) for name in SCALARS),
    Field('"a.b"', ("a.b",)),
    Field("a.b", ("a", "b")),
    Field("owner", ("owner",)),
]
"""The fields whose values are numbers, or may be."""


def document(rng, late=False):
    """The fields of one document. Each may be null or missing."""

    def drawn(fields):
        chosen = {
            name: rng.choice(others if late and others else [*usual, None])
            for name, (usual, others) in fields.items()
        }
        return {name: value for name, value in chosen.items() if late or rng.random() > 0.05}

    nested = {"o": drawn(SCALARS), "items": [drawn(SCALARS)]}
    nested |= rng.choice([{}, *({"a": {"b": one}} for one in IDS[:3])])
    return drawn(SCALARS | DECIMALS | LISTS | NAMES) | nested


def tenant(number, late=False):
    """An id for the document with this number. Late ones may also be strings or floats."""
    choices = [*IDS, *[str(ID), "demo", 42.0] * late]
    return choices[number % len(choices)]


def sent(document):
    """A document as a producer sends it: each decimal with its digits, and with its type."""
    decimals = {key: one for key, one in document.items() if isinstance(one, Decimal)}
    text = json.dumps({key: one for key, one in document.items() if key not in decimals})
    text = text[:-1] + "".join(f', "{key}": {one}' for key, one in decimals.items()) + "}"
    types = {
        key: f"decimal({PRECISION[key]},{-one.as_tuple().exponent})"
        for key, one in decimals.items()
    }
    return TypedDocument(text, json.dumps(types))


def documents(rng, count, first=0, late=False):
    """Documents that are numbered by ``id``, and grouped by ``part``."""
    numbers = range(first, first + count)
    return [{"id": n, "part": rng.choice("abc"), **document(rng, late)} for n in numbers]


SKEW_BYTES = 15 << 20
SKEWS = {
    "text": lambda size: {"note": "a long report " * (size // 14)},
    "escaped_text": lambda size: {"note": 'a "line"\n' * (size // 12)},
    "rare_field": lambda size: {"dump": "x" * size},
    "dictionary_term": lambda size: {"level": "x" * size},
    "other_type": lambda size: {"count": "x" * size},
    "numbers": lambda size: {"sizes": list(range(size // 15))},
    "strings": lambda size: {"labels": [f"w{n}" for n in range(size // 15)]},
    "objects": lambda size: {"parts": [{"qty": n % 9} for n in range(size // 15)]},
    "element": lambda size: {"labels": ["x" * size]},
    "member": lambda size: {"parts": [{"sku": "x" * (size // 2), "rare": "y" * (size // 2)}]},
    "text_beside_list": lambda size: {"note": "x" * (size // 2), "parts": [{"qty": 1}] * 5_000},
    "name": lambda size: {"x" * size: 1},
    "name_of_object": lambda size: {"x" * (size // 2): {f"m{n}": n for n in range(1_000)}},
    "name_in_list": lambda size: {"parts": [{"x" * size: 1}]},
    "key": lambda size: {"key": "x" * size},
}
"""Fields that give one document up to ``size`` bytes. At SKEW_BYTES, a list has 2**20 elements."""


def skewed(skew, count, first=0, size=SKEW_BYTES):
    """Small documents with a unique ``key``. The middle one has the fields of ``SKEWS[skew]``."""
    found = [
        {
            "id": n,
            "key": f"k{n}",
            "level": ("info", "warn")[n % 2],
            "note": f"request {n} served",
            "count": n % 7,
            "sizes": [n % 5],
            "labels": ["a", "b"],
            "parts": [{"sku": f"s{n % 3}", "qty": 1}],
        }
        for n in range(first, first + count)
    ]
    found[count // 2] |= SKEWS[skew](size)
    return found
