"""The documents of the equivalence tests, and the kinds of values that the generator tracks.

Numbers are multiples of 1/4, so sums are exact in any order. They have different numbers of digits,
and times have different offsets, so the order of their texts is wrong.
"""

import random
from datetime import UTC, datetime, timedelta, timezone

INT = "int"
"""An integer that has an integer type in Alder too."""
FLOAT = "float"
"""A number that may be a DOUBLE in Alder, even if it is an integer in DuckDB."""
MIXED = "mixed"
"""A number that may have been sent as a string. It is never grouped."""
TEXT, BOOL, DATE, INTERVAL = "text", "bool", "date", "interval"
TIME = "time"
"""A time that may be a TIMESTAMP in Alder and a TIMESTAMPTZ in DuckDB."""
SENT_TIME = "sent time"
"""A time in text, as it was sent. Each instant has one spelling."""
ANY_TIME = "any time"
"""A time in text whose instant has another spelling elsewhere. It is never grouped or sorted."""
USER, HOME, ITEM, MAKER = "user", "home", "item", "maker"

MEMBERS = {
    USER: {
        "name": TEXT,
        "age": INT,
        "score": FLOAT,
        "vip": BOOL,
        "spent": MIXED,
        "since": SENT_TIME,
        "home": HOME,
        "marks": f"{INT}[]",
    },
    HOME: {"city": TEXT, "floor": INT, "lat": FLOAT},
    ITEM: {
        "sku": TEXT,
        "price": FLOAT,
        "qty": FLOAT,
        "gift": BOOL,
        "due": SENT_TIME,
        "maker": MAKER,
    },
    MAKER: {"land": TEXT, "size": FLOAT},
}
"""The members of each kind of object."""
PLAIN_COLUMNS = {"id": INT, "g": TEXT, "s": TEXT, "n": INT, "x": FLOAT, "b": BOOL}
COLUMNS = PLAIN_COLUMNS | {
    "m": MIXED,
    "k": MIXED,
    "ts": SENT_TIME,
    "ended": SENT_TIME,
    "logged": SENT_TIME,
    "seen": ANY_TIME,
    "u": USER,
    "tags": f"{TEXT}[]",
    "sizes": f"{INT}[]",
    "stops": f"{SENT_TIME}[]",
    "items": f"{ITEM}[]",
}

SQL_TYPES = {
    INT: "BIGINT",
    FLOAT: "DOUBLE",
    MIXED: "DOUBLE",
    TEXT: "VARCHAR",
    BOOL: "BOOLEAN",
    DATE: "DATE",
    INTERVAL: "INTERVAL",
    TIME: "TIMESTAMPTZ",
    SENT_TIME: "TIMESTAMPTZ",
    ANY_TIME: "TIMESTAMPTZ",
}
COERCED_INTEGERS = ("k", "qty")
"""Fields that are BIGINT in DuckDB, and have no single integer type in Alder."""

WORDS = ("ann", "Bob", "a b", "a", "cy-d", 'say "hi"', "zoë", "a!")
INTEGERS = (1, 2, 3, 9, 10, 12, 25, 100)
FRACTIONS = (0.25, 0.75, 2.5, 9.5, 10.0, 12.0, 100.25)
SENT_AS_STRING = {"m": 37.25, "k": 7, "spent": 8.5}
"""Each of these numbers occurs once in a collection."""
_START = datetime(2026, 2, 28, 22, 30, tzinfo=UTC)
INSTANTS = tuple(
    _START + timedelta(seconds=seconds)
    for seconds in (0, 0.5, 0.55, 1, 1800.123456, 5400, 9000.25, 30_000, 86_400, 100_000, 200_000)
)
_OFFSET_HOURS = (0, 0, 0, 9, -8, 5.5, -3, 2, 0, -11, 13)
_ODD_VALUES = ("timeout", "12", "1e2", True, "", "2026-03-01", 3)


def sql_type(kind, name=""):
    """The type of a field in DuckDB's typed tables."""
    if kind.endswith("[]"):
        return f"{sql_type(kind[:-2])}[]"
    if kind in MEMBERS:
        members = (f'"{key}" {sql_type(one, key)}' for key, one in MEMBERS[kind].items())
        return f"STRUCT({', '.join(members)})"
    return "BIGINT" if name in COERCED_INTEGERS else SQL_TYPES[kind]


def spelled(instant, shift=0):
    """An instant in ISO 8601. Each ``shift`` gives it another offset."""
    hours = _OFFSET_HOURS[(INSTANTS.index(instant) + shift) % len(INSTANTS)]
    text = instant.astimezone(timezone(timedelta(hours=hours))).isoformat(timespec="microseconds")
    return text[:-6].rstrip("0").rstrip(".") + (text[-6:] if hours else "Z")


def clean(seed, count):
    """Documents in which every field has one type. The first has every field."""
    rng = random.Random(seed)
    documents = [_object(rng, COLUMNS, 0.15 if number else 0) for number in range(count)]
    for number, document in enumerate(documents):
        document["id"] = number + 1
    documents[1].update(m=SENT_AS_STRING["m"], k=SENT_AS_STRING["k"])
    documents[0]["u"]["spent"] = SENT_AS_STRING["spent"]
    return documents


def with_strings(documents):
    """The same documents, with one number of each mixed field sent as a string."""

    def sent(key, value):
        if isinstance(value, dict):
            return {name: sent(name, one) for name, one in value.items()}
        return str(value) if key in SENT_AS_STRING and value == SENT_AS_STRING[key] else value

    return [sent("", document) for document in documents]


def with_odd_values(documents):
    """The same documents, with values that no typed column can hold."""
    changed = with_strings(documents)
    for number, value in enumerate(_ODD_VALUES):
        changed[2 + number]["m"] = value
    changed[3]["ts"], changed[5]["ts"], changed[4]["ended"] = "never", "2026-03-01 12:30", 5
    changed[6]["u"] = {"name": 80010, "age": "old", "home": {"floor": "2"}}
    changed[7]["items"] = [{"sku": "a", "price": "free"}, {"sku": "b", "price": "4.5", "due": 1}]
    return changed


def _object(rng, members, absent):
    made = {}
    for place, (name, kind) in enumerate(members.items()):
        # An object keeps its first member, because an empty object is not clean data.
        if place == 0 or rng.random() >= absent:
            made[name] = _value(rng, name, kind, absent)
        elif members is not MEMBERS[HOME] and rng.random() < 0.5:
            # Homes are grouped, and a null member is not the same document as a missing one.
            made[name] = None
    return made


def _value(rng, name, kind, absent):
    if kind.endswith("[]"):
        count = rng.randrange(4) if absent else 3
        made = [_value(rng, name, kind[:-2], absent) for _ in range(count)]
        # Distinct elements, or distinct first members, give unnested rows a total order.
        return list({one["sku"] if name == "items" else one: one for one in made}.values())
    if kind in MEMBERS:
        return _object(rng, MEMBERS[kind], absent)
    if name == "logged":
        # One layout in UTC, which the planner may order by bytes. No other field has its instants.
        instant = rng.choice(INSTANTS) + timedelta(seconds=7)
        return instant.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    if kind in {SENT_TIME, ANY_TIME}:
        return spelled(rng.choice(INSTANTS), 3 if kind == ANY_TIME else 0)
    if kind == TEXT:
        return rng.choice(WORDS[:3] if name in {"g", "city"} else WORDS)
    if kind == BOOL:
        return rng.random() < 0.5
    return rng.choice(INTEGERS if kind == INT or name in COERCED_INTEGERS else FRACTIONS)
