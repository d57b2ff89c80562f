"""Creates the log, in Kafka or on the controller's disk, according to the ``log`` setting."""

import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

from alder.catalog.model import Snapshot
from alder.common_errors import invalid
from alder_common.backup import manifest
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.tiers import LogClient
from alder_log import EmbeddedLog, LogSettings
from alder_log.archive.reader import ArchiveReader
from alder_log.kafka.client import KafkaLogClient
from alder_log.kafka.storage import KafkaPlace
from alder_log.kafka.url import LogUrl, is_in_kafka, new_topic_id


def log_of(
    data: Path,
    url: str,
    settings: LogSettings,
    leads: Callable[[], bool] = lambda: True,
    archive: ArchiveReader | None = None,
) -> EmbeddedLog:
    """Creates a controller's log: in Kafka if ``url`` is set, and otherwise on disk in ``data``.

    Starting a log in Kafka fences all other controllers, which means that Kafka rejects their
    writes.
    """
    if not url:
        return EmbeddedLog(data / manifest.LOG, _now_us, settings, archive=archive)
    place = KafkaPlace(LogUrl.parse(url), settings, leads)
    return EmbeddedLog(place, _now_us, settings, new_topic_id, archive)


def with_kafka(
    stack: AsyncExitStack, url: str, controller: LogClient, follower: CatalogFollower
) -> LogClient:
    """Returns the log client that a tailer or aggregator should use.

    If ``url`` is set, the log is in Kafka and a Kafka log client is returned. Otherwise the log is
    on the controller's disk, and the client passed as ``controller`` is returned.
    """
    if not url:
        return controller
    client = KafkaLogClient(LogUrl.parse(url), controller, lambda: follower.snapshot)
    stack.push_async_callback(client.close)
    return client


def check_kind(snapshot: Snapshot, url: str) -> None:
    """Checks that every collection's log is where the ``log`` setting says: in Kafka or on disk.

    Raises AlderError(INVALID_ARGUMENT) otherwise.
    """
    for name, collection in sorted(snapshot.collections.items()):
        if is_in_kafka(collection) != bool(url):
            where = "on the controller's disk" if url else "in Kafka"
            back = "remove the log setting from" if url else "restore the log setting in"
            raise invalid(
                f"the collection {name} has its log {where}; {back} the controller's "
                "configuration file. `alder log move` moves a log to Kafka: see 'The log in "
                "Kafka' in the manual"
            )


def _now_us() -> int:
    return time.time_ns() // 1_000
