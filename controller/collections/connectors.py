"""The conditions for adding and removing sources whose records a tailer appends to the log."""

from collections.abc import Container, Iterator, Sequence
from typing import Final

from alder.catalog.lake_url import LakeUrl
from alder.catalog.model import (
    DEBEZIUM,
    LOG_SOURCE,
    Collection,
    Snapshot,
)
from alder.catalog.postgres_url import TableUrl
from alder.catalog.source_kinds import kind_of
from alder.common_errors import conflict, invalid
from alder.errors import AlderError
from alder.v1 import catalog_pb2
from alder_common.cluster.connectors import connector_id, slot_name
from alder_common.interfaces.tiers import SourceReach
from controller.collections.totals import check_can_keep

_RECORD_KEY: Final = "_key"
_RELEASE_S_MAX: Final = 20.0
_OWN_COLLECTION: Final = (
    "a PostgreSQL table needs a collection of its own; create one with `alder collection "
    "create NAME --source URL`"
)


def complete_request(request: catalog_pb2.CreateCollectionRequest) -> None:
    """Sets the options that a database's changes need. Raises AlderError for contrary ones."""
    if not any(kind_of(url).is_database for url in request.source_urls):
        return
    if len(request.source_urls) > 1:
        raise invalid(_OWN_COLLECTION)
    kept = request.settings
    is_contrary = kept.version_path or kept.deleted_path or kept.merge or kept.transform_sql
    if is_contrary or request.key_path not in ("", _RECORD_KEY) or request.log_partitions > 1:
        raise invalid(
            "a PostgreSQL source uses the key and the order of its table; leave out --key, "
            "--version, --deleted, --merge and --partitions, and use a view instead of --transform"
        )
    request.key_path, kept.envelope = _RECORD_KEY, kept.envelope or DEBEZIUM


def check_added(snapshot: Snapshot, collection: Collection, urls: Sequence[str]) -> None:
    """Raises AlderError if a collection can't have its new sources, which have these URLs."""
    added = [one for one in collection.sources if one.url in urls]
    if collection.settings.merge and any(one.is_history for one in added):
        raise invalid("all patches of a key must be in one source, so --merge can't have history")
    if urls and collection.settings.kept_rows:
        check_can_keep(collection)
    if urls and collection.has_lake_sources:
        check_lake_tables(collection)
    if not any(one.kind.is_database for one in collection.sources):
        return
    kept = collection.settings
    fits = (collection.key_path, kept.envelope, kept.version_path) == (_RECORD_KEY, DEBEZIUM, "")
    fits &= collection.source(LOG_SOURCE).is_sole(0)
    if not fits or len(collection.sources) > 2:
        raise invalid(_OWN_COLLECTION)
    for source in (one for one in collection.sources if one.url in urls):
        other = next(_sharing_slot(snapshot, collection, source.name), source.url)
        if not TableUrl.parse(other).shares_slot_with(TableUrl.parse(source.url)):
            raise invalid("the URLs of a mirror may differ only in the options table and exclude")


def check_lake_tables(collection: Collection) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if a Delta or Iceberg source would give wrong rows."""
    tables = {one.url: LakeUrl.parse(one.url) for one in collection.sources if one.kind.is_lake}
    if not tables:
        return
    if len({one.producer for one in tables.values()}) < len(tables):
        raise invalid("the collection reads this table already; remove that source first")
    if collection.builds_on_earlier or collection.settings.envelope:
        raise invalid(
            "a Delta or Iceberg table has whole rows, and they can be deleted, so it can't be a "
            "source of patches or change events; give the table a collection of its own, and "
            "combine the two in a view"
        )
    if collection.key_path == _RECORD_KEY:
        raise invalid(f"the rows of a Delta or Iceberg table have no {_RECORD_KEY}; name a column")


def _sharing_slot(snapshot: Snapshot, collection: Collection, source: str) -> Iterator[str]:
    """The URLs of the other collections' sources that use the slot of this one."""
    key = connector_id(collection, source)
    for other in snapshot.collections.values():
        if other.log_topic != collection.log_topic and not other.is_private:
            tables = (one for one in other.sources if one.kind.is_database)
            yield from (one.url for one in tables if connector_id(other, one.name) == key)


def check_none_removed(collection: Collection, names: Container[str]) -> None:
    """Raises AlderError if a rebuild should remove the rows of a connector, which it can't."""
    for source in collection.with_found(names):
        if source.kind.is_connector:
            raise invalid(
                f"the rows of {source.name} are in the log, so a rebuild would keep them; run "
                f"`alder source {collection.name} remove {source.name}` on its own"
            )


async def release(
    reach: SourceReach | None, snapshot: Snapshot, collection: Collection, names: Container[str]
) -> None:
    """Drops the replication slots of the named sources. Raises AlderError(CONFLICT) if it can't.

    A forgotten slot would fill the database's disk, so the source must stay until it is dropped.
    A slot that other tables use stays, and its connector takes the table out of the publication.
    """
    for source in collection.with_found(names):
        # A private collection has no slot, because its connector starts once it is published.
        if reach is None or not source.kind.is_database or collection.is_private:
            continue
        if any(_sharing_slot(snapshot, collection, source.name)):
            continue
        try:
            await reach.release(collection, source.name, _RELEASE_S_MAX)
        except AlderError as error:
            raise conflict(
                f"the replication slot {slot_name(collection, source.name)} can't be dropped: "
                f"{error.message}. Try again, or run `alder source {collection.name} remove "
                f"{source.name} --keep-slot` and drop the slot and its publication yourself"
            ) from error
