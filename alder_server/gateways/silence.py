"""Chooses the silent client that makes way for a new one when a gateway is full.

Pooled sessions and streamed uploads may be silent for hours, so silence alone closes nothing.
"""

import time
from collections import Counter
from collections.abc import Mapping
from typing import Final

SILENT_S_MIN: Final = 60.0
"""A client is never closed before it has been silent for this long."""


class Silence:
    """Measures how long the server has been waiting for a client. Wrap each wait in ``with``."""

    def __init__(self) -> None:
        self.since_s: float | None = None

    def __enter__(self) -> None:
        self.since_s = time.monotonic()

    def __exit__(self, *_: object) -> None:
        self.since_s = None


def to_evict[T](clients: Mapping[T, tuple[str, Silence]], new_user: str) -> T | None:
    """The client to close, if any. ``clients`` has the user and the silence of each.

    The user with the most connections loses the one that has been silent longest. Nobody can evict
    a user who has fewer connections than they have.
    """
    counts = Counter(user for user, _ in clients.values())
    latest_s = time.monotonic() - SILENT_S_MIN
    ranks = {
        client: (-counts[user], since_s)
        for client, (user, silence) in clients.items()
        if (since_s := silence.since_s) is not None
        and since_s <= latest_s
        and counts[user] >= counts[new_user]
    }
    return min(ranks, key=ranks.__getitem__, default=None)
