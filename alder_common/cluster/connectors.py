"""Assigns each connector to a tailer, by the catalog alone."""

from collections.abc import Sequence
from functools import lru_cache

from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.postgres_url import TableUrl
from alder.common_errors import unavailable
from alder_common.cluster.rendezvous import owner

ConnectorId = tuple[str, ...]
"""The mirror of tables that share a slot, or else :func:`target_id`."""


def target_id(collection: Collection, source: str) -> tuple[str, str]:
    """The id of a collection's log, which a rebuild does not change, and the name of a source."""
    return collection.source(LOG_SOURCE).topic_id, source


def connector_id(collection: Collection, source: str) -> ConnectorId:
    """Identifies the connector of a source."""
    found = collection.source(source)
    mirror = _mirror_of(found.url) if found.kind.is_database else ""
    return (mirror,) if mirror else target_id(collection, source)


def connector_owner(key: ConnectorId, tailers: Sequence[str]) -> str:
    """Chooses among the live tailers. Raises AlderError(UNAVAILABLE) if there is none."""
    if found := owner("/".join(key), tailers):
        return found
    raise unavailable("no tailer is running, so the source is not read; start a tailer")


def slot_name(collection: Collection, source: str) -> str:
    """The name of a source's replication slot and publication, unique among all installations."""
    return "_".join(("alder", *connector_id(collection, source))).replace("-", "")


@lru_cache(maxsize=4_096)
def _mirror_of(url: str) -> str:
    return TableUrl.parse(url).mirror
