"""Builds notifications of bounded size, and the JSON that webhooks get. Does no I/O."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Final

import numpy as np
import orjson

from aggregator.alerts.transitions import HASH, Changes, id_text
from alder.v1.alert_pb2 import AlertChanges, AlertNotification

DETAILS_MAX: Final = 100
DETAILS_BYTES_MAX: Final = 32 << 10
"""Beyond these limits, a notification has only the ids of what fired, or of what resolved."""
Causes = Mapping[int, Sequence[str]]
"""The records that changed the rows of a key, by the key's hash."""


def stored(changes: Changes, causes: Causes | None) -> AlertChanges:
    """The stored form of what fired or resolved. ``causes`` is None if they are unknown."""
    message = AlertChanges(count=len(changes.ids), ids=changes.ids.astype(HASH).tobytes())
    first, size_bytes = changes.rows[:DETAILS_MAX], 0
    ids = changes.ids[:DETAILS_MAX].tolist()
    for number, key, text in zip(ids, first.keys.tolist(), first.texts.to_pylist(), strict=True):
        offsets = b"" if causes is None else orjson.dumps(causes.get(key, ()))
        size_bytes += len((text or "").encode()) + len(offsets)
        if size_bytes > DETAILS_BYTES_MAX:
            break
        if text:
            message.rows[number] = text
        if offsets:
            message.offsets[number] = offsets.decode()
    return message


def type_of(notification: AlertNotification) -> str:
    """The event type. A notification in which some keys fire and others resolve counts as fired."""
    if notification.error:
        return "alert.failed"
    if notification.fired.count:
        return "alert.fired"
    return "alert.resolved" if notification.resolved.count else "alert.recovered"


def body_of(name: str, notification: AlertNotification) -> bytes:
    """The JSON for a webhook, in the structure that Standard Webhooks recommends."""
    data = {
        "alert": name,
        "sequence": notification.sequence,
        "position": notification.position or None,
        "firing": notification.firing,
        "fired": _entries(notification.fired),
        "resolved": _entries(notification.resolved),
        "error": notification.error or None,
    }
    time = datetime.fromtimestamp(notification.time_us / 1e6, UTC)
    event = {"type": type_of(notification), "timestamp": time, "data": data}
    return orjson.dumps(event, option=orjson.OPT_UTC_Z)


def _entries(changes: AlertChanges) -> list[dict[str, object]]:
    return [
        {
            "id": id_text(number),
            "row": orjson.Fragment(changes.rows.get(number, "null")),
            "offsets": orjson.Fragment(changes.offsets.get(number, "null")),
        }
        for number in np.frombuffer(changes.ids, HASH).tolist()
    ]
