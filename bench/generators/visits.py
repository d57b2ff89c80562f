"""Generates the nested events of a shop with many tenants, about 25 for each user.

No event is between 22:00 and 06:00. A bound that is computed from ``now()`` and falls just after
midnight therefore selects the same rows for hours, in every system.
"""

import random
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import orjson

from bench.generators import files

EVENTS_PER_USER: Final = 25
FIRST_DAY: Final = datetime(2024, 3, 1, tzinfo=UTC)
DAYS: Final = 30
PRODUCTS: Final = 500
KINDS: Final = ("view", "click", "buy", "search")
PLANS: Final = ("free", "pro", "team")
TAGS: Final = ("web", "app", "new", "ad", "gift")
SECTIONS: Final = ("shop", "help", "blog")
_HOSTS: Final = ("search.example", "mail.example", "news.example")
_OPENS_S: Final = 6 * 3600
_OPEN_S: Final = 16 * 3600


class Size(NamedTuple):
    """The size of a data set. User ``n`` belongs to tenant ``n % tenants``."""

    events: int
    tenants: int

    @property
    def users(self) -> int:
        """The number of users, at least one for each tenant."""
        return max(self.events // EVENTS_PER_USER, self.tenants)


def account_id(user: int) -> str:
    """The value of ``account.id`` in a user's events."""
    return f"u{user}"


def device_serial(user: int) -> int:
    """The value of ``device.serial`` in a user's events."""
    return 1_000_003 + 7 * user


def tenant_name(tenant: int) -> str:
    """The value of ``tenant``, which is also the name under which the tenant signs in."""
    return f"t{tenant}"


def event(rng: random.Random, number: int, size: Size) -> dict[str, Any]:
    """Returns an event of about 350 bytes as JSON. A higher ``number`` means a newer event."""
    user = rng.randrange(size.users)
    day, second = divmod(number * DAYS * _OPEN_S // size.events, _OPEN_S)
    time = FIRST_DAY + timedelta(days=day, seconds=_OPENS_S + second)
    document = {
        "id": number,
        "ts": f"{time:%Y-%m-%dT%H:%M:%SZ}",
        "tenant": tenant_name(user % size.tenants),
        "kind": rng.choice(KINDS),
        "account": {"id": account_id(user), "plan": rng.choice(PLANS)},
        "device": {"serial": device_serial(user), "mobile": rng.random() < 0.5},
        "page": {
            "path": f"/{rng.choice(SECTIONS)}/{rng.randrange(5_000)}",
            "ms": rng.randrange(900),
            "referrer": {"host": rng.choice(_HOSTS), "score": rng.randrange(1, 1_000) / 1_000},
        },
        "product": f"p{rng.randrange(PRODUCTS)}",
        "amount": rng.randrange(1, 20_000) / 100,
        "tags": rng.sample(TAGS, rng.randint(1, 3)),
        "items": [
            {"sku": f"s{rng.randrange(2_000)}", "qty": rng.randint(1, 5)}
            for _ in range(rng.randint(1, 2))
        ],
        "request": rng.randbytes(8).hex(),
    }
    if rng.random() < 0.3:
        document["coupon"] = f"c{rng.randrange(50)}"
    return document


def products() -> list[dict[str, Any]]:
    """The rows of the keyed collection. Every tenth product that events name is missing."""
    return [
        {"code": f"p{number}", "title": f"Product {number}", "brand": f"b{number % 7}"}
        for number in range(PRODUCTS)
        if number % 10
    ]


def write(path: Path, size: Size) -> Path:
    """Writes a file of JSON lines, unless it exists."""
    return files.write(path, size.events, partial(_chunk, size))


def _chunk(size: Size, first: int, events: int) -> bytes:
    rng = random.Random(first)
    return b"".join(orjson.dumps(event(rng, n, size)) + b"\n" for n in range(first, first + events))
