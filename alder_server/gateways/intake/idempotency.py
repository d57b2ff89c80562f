"""Implements the header Idempotency-Key with the log's producers.

The log tracks how many records each named producer has appended, and compares a repeated record
with the stored one. So a retried request stores nothing twice, on whichever aggregator it arrives.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Final

from alder.auth.model import Identity
from alder.common_errors import conflict, invalid
from alder.v1 import log_pb2
from alder_server.gateways.backend import TIMEOUT_S, Backend

HEADER: Final = "idempotency-key"
KEY_CHARACTERS_MAX: Final = 255


def producer_of(caller: Identity, headers: Mapping[str, str]) -> str:
    """The producer's name for a request's key; "" if the request has none."""
    key = headers.get(HEADER)
    if key is None:
        return ""
    if not 0 < len(key) <= KEY_CHARACTERS_MAX:
        raise invalid(f"an Idempotency-Key must have 1 to {KEY_CHARACTERS_MAX} characters")
    return "http-" + hashlib.sha256(f"{caller.user}\n{key}".encode()).hexdigest()


async def count_stored(backend: Backend, name: str, producer: str) -> int:
    """How many records earlier requests with the same key have appended to a collection."""
    if not producer:
        return 0
    request = log_pb2.ProducerRequest(topic=name, producer=producer)
    return (await backend.log.producer(request, TIMEOUT_S)).next_sequence


def check_not_shorter(records: int, stored: int) -> None:
    """Raises AlderError(CONFLICT) if an earlier request with the same key had more records."""
    if records < stored:
        raise conflict(
            "nothing was stored, because this Idempotency-Key was already used for a different "
            "request, which had more documents; use a new key"
        )


async def number_messages(
    backend: Backend, producer: str, messages: Sequence[tuple[log_pb2.AppendRequest, int]]
) -> int:
    """Marks all messages of a request to one collection as the producer's.

    Each message comes with its number of records. Returns how many of them are stored already.
    """
    if not (producer and messages):
        return 0
    sequence = 0
    for message, count in messages:
        message.producer, message.sequence = producer, sequence
        sequence += count
    stored = await count_stored(backend, messages[0][0].topic, producer)
    check_not_shorter(sequence, stored)
    return stored
