"""Generates the service logs of an imaginary web shop, for ``alder dev --demo``.

Times are in seconds relative to the start of the demo, so the history has negative times.
"""

import math
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from random import Random
from typing import Final

HISTORY: Final = range(-3 * 3600, 0)
ERROR_BURST: Final = range(-42 * 60, -34 * 60)
OUTAGE: Final = range(-34 * 60, -26 * 60)

# Service, method, path, message and median duration in ms. Repetition sets the frequency.
_REQUESTS: Final = (
    *[("catalog", "GET", "/products", "product page served", 18)] * 6,
    *[("search", "GET", "/search", "search completed", 45)] * 4,
    *[("cart", "POST", "/cart/items", "item added to cart", 25)] * 3,
    *[("auth", "POST", "/login", "user signed in", 70)] * 2,
    ("cart", "DELETE", "/cart/items", "item removed from cart", 20),
    ("checkout", "POST", "/orders", "order placed", 160),
    ("payments", "POST", "/charges", "card charged", 320),
)
# Status, error type and message.
_TIMEOUT: Final = (504, "PoolTimeout", "timeout while waiting for a database connection")
_FAILURES: Final = (
    *[(404, "NotFound", "resource not found")] * 3,
    *[(401, "TokenExpired", "access token has expired")] * 2,
    (429, "RateLimited", "rate limit exceeded"),
    (500, "InternalError", "unexpected null in upstream response"),
    (502, "ConnectionReset", "connection reset by upstream"),
)
_REGIONS: Final = ("us-east", "us-east", "us-east", "eu-west", "eu-west", "ap-south")
_CLIENTS: Final = ("web", "web", "web", "ios", "ios", "android")


def demo_events(
    start_s: int, seconds: Iterable[int] = HISTORY, seed: int = 0
) -> Iterator[dict[str, object]]:
    """Yields the events of the given seconds, in order. ``start_s`` is the Unix time of second 0.

    The events of a second depend only on these arguments, and not on the other seconds.
    """
    for second in seconds:
        random = Random((seed << 32) + second - HISTORY.start)
        time = datetime.fromtimestamp(start_s + second, UTC).strftime("%Y-%m-%dT%H:%M:%S")
        count = round(_events_per_s(second) * random.uniform(0.5, 1.5))
        for ms in sorted(random.choices(range(1000), k=count)):
            yield _event(random, f"{time}.{ms:03}Z", second in ERROR_BURST)


def _events_per_s(second: int) -> float:
    """Traffic is low in the history, so that it loads quickly, and then rises to the live rate."""
    if second in OUTAGE:
        return 0
    retries = 6 if second in ERROR_BURST else 0
    return 2.5 + 0.7 * math.sin(second / 700) + 18 * math.exp(min(second, 0) / 240) + retries


def _event(random: Random, time: str, in_burst: bool) -> dict[str, object]:
    # The burst has a cause to discover: one version of one service.
    timed_out = in_burst and random.random() < 0.7
    service, method, path, message, median_ms = (
        _REQUESTS[-1] if timed_out else random.choice(_REQUESTS)
    )
    status, error = 200, ""
    if timed_out or random.random() < 0.06:
        status, error, message = _TIMEOUT if timed_out else random.choice(_FAILURES)
    event: dict[str, object] = {
        "time": time,
        "level": "error" if status >= 500 else "warn" if error else "info",
        "service": service,
        "message": message,
        "status": status,
        "duration_ms": round(median_ms * random.lognormvariate(0, 0.6) + 5000 * timed_out, 1),
        "region": random.choice(_REGIONS),
        "version": "v2.5.0" if in_burst and service == "payments" else "v2.4.1",
        "request": {"id": f"req-{random.getrandbits(40):010x}", "method": method, "path": path},
        "tags": [random.choice(_CLIENTS), *["retry"] * timed_out],
    }
    if random.random() < 0.6:
        event["user_id"] = 1000 + int(random.expovariate(1 / 150))
    if error:
        event["error"] = {"type": error, "retryable": status in (429, 502, 504)}
    elif service in ("checkout", "payments"):
        event["amount"] = round(random.lognormvariate(3.7, 0.8), 2)
    return event
