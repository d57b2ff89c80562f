"""Validates a request to create a collection, and builds the list of sources. Does no I/O."""

import difflib
import itertools
import time
from collections.abc import Iterable, Sequence
from typing import Final

from alder.catalog import paths
from alder.catalog.file_url import FileUrl
from alder.catalog.index_settings import check_index_settings
from alder.catalog.kafka_url import KAFKA_SCHEME
from alder.catalog.lake_url import LakeUrl
from alder.catalog.model import (
    DEBEZIUM,
    DEBEZIUM_DELETED,
    LOG_SOURCE,
    PRIVATE,
    Collection,
    CollectionSettings,
    Snapshot,
    check_collection_name,
)
from alder.catalog.paths import RECORD_FIELDS, split
from alder.catalog.periods import PERIOD_US_MAX
from alder.catalog.positions import HISTORY
from alder.catalog.source_kinds import is_file_url, kind_of
from alder.catalog.sources import Source, SourcePartition
from alder.common_errors import conflict, invalid, over_limit, unsupported
from alder.errors import AlderError, Reason
from alder.sql.tokens import name_of, tokens
from alder.v1 import catalog_pb2
from alder_common.catalog.sharding import Sharding
from alder_common.catalog.slots import SLOTS
from alder_common.rpc.caller import IDENTITY
from alder_common.sql.zone_names import checked_zone
from controller.settings import ControllerSettings

PERIOD_US_MIN: Final = 60_000_000
REPLICAS_MAX: Final = 16
CLUSTER_BY_MAX: Final = 8
INDEX_SETTINGS_MAX: Final = 1_000
TEXT_CHARACTERS_MAX: Final = 4_096
"""The maximum length of a path, a source URL, a file name or a node address."""


def check_create(
    request: catalog_pb2.CreateCollectionRequest, settings: ControllerSettings
) -> None:
    """Raises AlderError(INVALID_ARGUMENT, LIMIT) if the request is invalid."""
    check_collection_name(request.name)
    check_shard_count(request.shards)
    check_replicas(request.replicas or settings.replicas_default)
    if request.log_partitions < 0:
        raise invalid("the number of log partitions is negative; a topic has at least 1 partition")
    for what, path in (
        ("key", request.key_path),
        ("time", request.time_path),
        ("shard-by", request.shard_by_path),
    ):
        check_path(what, path)
    check_sharding(request.key_path, request.shard_by_path)
    _check_keyed(request)
    _check_sharded_changes(request)
    _check_cluster_by(request.settings.cluster_by_paths)
    check_storage(CollectionSettings.from_proto(request.settings))
    check_source_count(len(request.source_urls), settings)
    check_urls(request.source_urls)


def colocated_with(snapshot: Snapshot, name: str, shards: int) -> Collection:
    """The collection whose group another joins. ``shards`` must be 0 or equal to its count."""
    other = snapshot.collections.get(name)
    if other is None or other.topic:
        raise unknown_collection(name, snapshot.collections)
    if shards not in (0, len(other.shards)):
        raise invalid(
            f"a collection that is colocated with {name} gets its {len(other.shards)} shards; "
            "leave --shards out"
        )
    return other


def check_shard_count(shards: int) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if the number is out of range. 0 selects a default."""
    if not 0 <= shards <= SLOTS:
        raise invalid(f"a collection must have 1 to {SLOTS} shards, not {shards}")


def check_sharding(key_path: str, shard_by_path: str) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if the shard key can't be a part of the key."""
    if not Sharding(key_path, shard_by_path).is_composite:
        return
    if key_path.startswith(f"{shard_by_path}.") or split(shard_by_path)[0] in RECORD_FIELDS:
        raise invalid(
            f"{shard_by_path} can't be a part of the key {key_path}; shard by a field of the "
            "document that is a string or a number, or leave --shard-by out"
        )


def check_storage(kept: CollectionSettings) -> None:
    """Raises AlderError(INVALID_ARGUMENT, LIMIT) for invalid indexes, periods or time zone."""
    checked_zone(kept.time_zone)
    check_index_settings(kept.indexes, INDEX_SETTINGS_MAX, TEXT_CHARACTERS_MAX)
    _check_period("the retention period", kept.retain_us)
    _check_period("the history period", kept.history_us)


def check_replicas(replicas: int) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if the number of replicas is out of range."""
    if not 1 <= replicas <= REPLICAS_MAX:
        raise invalid(f"a shard must have 1 to {REPLICAS_MAX} replicas, not {replicas}")


def _check_sharded_changes(request: catalog_pb2.CreateCollectionRequest) -> None:
    """Only the keys of Kafka records show whether a database's primary key has the shard key."""
    kept, key, shard_key = request.settings, request.key_path, request.shard_by_path
    is_change_feed = kept.envelope or kept.deleted_path == DEBEZIUM_DELETED
    reads_kafka = any(url.startswith(KAFKA_SCHEME) for url in request.source_urls)
    if is_change_feed and Sharding(key, shard_key).is_paired and not reads_kafka:
        raise invalid(
            f"the change feed can't be sharded by {shard_key}, which is not a part of its key "
            f"{key}: a change of {shard_key} would leave two rows; leave --shard-by out, or, if "
            "both fields are in the table's primary key, give its Kafka topic with --source"
        )


def _check_keyed(request: catalog_pb2.CreateCollectionRequest) -> None:
    kept = request.settings
    check_path("version", kept.version_path)
    check_path("deleted", kept.deleted_path)
    if kept.envelope not in {"", DEBEZIUM}:
        raise invalid(f"{kept.envelope!r} is not a supported envelope; use {DEBEZIUM}")
    wanted = {
        "--version": kept.version_path,
        "--deleted": kept.deleted_path,
        "--merge": kept.merge,
        "--envelope": kept.envelope,
    }
    given = [option for option, value in wanted.items() if value]
    if given and not request.key_path:
        raise invalid(f"{given[0]} is for collections with a key; specify the key field with --key")
    if kept.envelope and (kept.merge or kept.deleted_path):
        raise invalid(
            "change events in an envelope contain whole documents and mark their own deletions, "
            "so --merge and --deleted do not apply; leave --merge and --deleted out"
        )
    check_has_no_reader(kept.transform_sql)
    if kept.merge and request.log_partitions > 1:
        raise invalid(
            "--merge can't be used with several log partitions, because all patches of a key "
            "must be in one partition; leave --partitions out to get a single partition"
        )


def check_has_no_reader(transform_sql: str) -> None:
    """Raises AlderError(UNSUPPORTED) if a new transformation uses ``current_user``.

    DuckDB would return its own name. The other checks of transformations can't refuse this, because
    they also apply to stored transformations, which must keep running.
    """
    if "current_user" not in transform_sql.lower():
        return
    words = ["", *((name_of(one) or one.text).lower() for one in tokens(transform_sql)), "", ""]
    places = [at for at, word in enumerate(words) if word == "current_user"]
    # Once the text defines the name, as an alias or a struct's key, it may also refer to it.
    is_defined = any(
        words[at - 1] == "as" or words[at + 1] == ":" != words[at + 2] for at in places
    )
    if not is_defined and any(words[at - 1] != "." and words[at + 1] != "(" for at in places):
        raise unsupported(
            "current_user is not available to a transformation, which runs without a user; use it "
            "in a view, or write AS current_user to name a column"
        )


def check_transformed(kept: CollectionSettings) -> None:
    """Raises AlderError(UNSUPPORTED) if the transformation conflicts with other settings."""
    if kept.envelope and kept.transform_sql:
        raise unsupported(
            "a transformation can't be combined with an envelope; leave the transformation out "
            "and use a view"
        )
    if kept.merge and kept.ordinal_bits:
        raise unsupported(
            "--merge can't be combined with a transformation that makes several documents from "
            "one record, because those documents can't be rejected atomically; leave "
            "--merge out, or unnest in a view"
        )


def _check_period(what: str, period_us: int) -> None:
    if period_us and not PERIOD_US_MIN <= period_us <= PERIOD_US_MAX:
        raise invalid(f"{what} must be between a minute and 1,000 years")


def _check_cluster_by(cluster_by: Sequence[str]) -> None:
    if len(cluster_by) > CLUSTER_BY_MAX:
        raise over_limit(
            f"too many cluster-by paths: rows can be ordered by at most {CLUSTER_BY_MAX} paths"
        )
    if len(set(cluster_by)) < len(cluster_by):
        raise invalid("a cluster-by path is given twice")
    for path in cluster_by:
        if not path:
            raise invalid("a cluster-by path is empty")
        if path in paths.SYSTEM_FIELDS and path != "_time":
            raise invalid(f"rows can't be ordered by {path}; use fields of the documents, or _time")
        check_path("cluster-by", path)


def check_path(what: str, path: str) -> None:
    """Raises AlderError(INVALID_ARGUMENT, LIMIT) for a malformed path. ``what`` names its use."""
    if len(path) > TEXT_CHARACTERS_MAX:
        raise over_limit(f"the path is too long; use at most {TEXT_CHARACTERS_MAX} characters")
    if path:
        try:
            paths.split(path)
        except ValueError as error:
            raise invalid(f"invalid {what} path: {error}") from error


def check_urls(urls: Iterable[str]) -> None:
    """Raises AlderError(INVALID_ARGUMENT, LIMIT) unless the URLs are valid for new sources."""
    known: set[str] = set()
    for url in urls:
        if len(url) > TEXT_CHARACTERS_MAX:
            raise over_limit(f"a source URL may have at most {TEXT_CHARACTERS_MAX} characters")
        kind_of(url).check_url(url)
        if url in known:
            raise invalid(f"the source {url!r} is given twice")
        known.add(url)


def check_source_count(count: int, settings: ControllerSettings) -> None:
    """Raises AlderError(LIMIT) if there are too many sources, not counting the log."""
    if count > settings.sources_max:
        raise over_limit(
            f"a collection may have at most {settings.sources_max} sources; use globs for files, "
            "narrower patterns for topics, or raise the controller's sources_max"
        )


def log_partitions(
    request: catalog_pb2.CreateCollectionRequest, settings: ControllerSettings
) -> int:
    """Returns the number of log partitions for a new collection.

    For a collection with a key, the default is 1. The order in the log decides which document of a
    key is the newest, and the log keeps the order only within a partition.
    """
    default = 1 if request.key_path else settings.log_partitions_default
    return request.log_partitions or default


def sources(
    urls: Iterable[str], topic_id: str, log_partitions: int, within: Sequence[str] = ()
) -> tuple[Source, ...]:
    """Builds the sources of a new collection, and assigns a name to each source.

    The log comes first, then the file sources (``file1``, ``file2``, ...), then the Kafka sources
    (``kafka1``, ...). Each kind is numbered in the order of ``urls``.
    """
    log = Source(
        LOG_SOURCE,
        LOG_SOURCE,
        topic_id,
        tuple(SourcePartition(number) for number in range(log_partitions)),
        first_partitions=log_partitions,
    )
    found = [log]
    for url in sorted(urls, key=lambda url: kind_of(url).prefix):
        found.append(new_source(url, found, within=within))
    return tuple(found)


def new_source(
    url: str, others: Sequence[Source], removed: Sequence[str] = (), within: Sequence[str] = ()
) -> Source:
    """Creates a source for a URL, with the next free name such as ``file2`` or ``kafka1``.

    A Kafka source also stores the time at which it was added. With the option ``start=latest``,
    reading begins at that time.
    """
    kind = kind_of(url)
    taken = {*removed, *(one.name for one in others)}
    is_history = is_file_url(url) and FileUrl.parse(url).is_set("history")
    is_history |= kind.is_lake and LakeUrl.parse(url).is_history
    names = (f"{HISTORY if is_history else kind.prefix}{number}" for number in itertools.count(1))
    added_us = time.time_ns() // 1_000 if kind.is_stream else 0
    name = next(name for name in names if name not in taken)
    return Source(name, url, added_us=added_us, within=tuple(within))


def already_exists(name: str) -> AlderError:
    """The error for creating a collection whose name is taken."""
    return AlderError(
        Reason.ALREADY_EXISTS, f"the collection {name} exists; drop it first or choose another name"
    )


def unknown_collection(name: str, collections: Iterable[str]) -> AlderError:
    """Builds the error for an unknown collection.

    The error suggests a similar name, chosen among the collections that the user is allowed to see.
    """
    public = (other for other in collections if PRIVATE not in other)
    near = difflib.get_close_matches(name, sorted(filter(IDENTITY.get().sees, public)), n=1)
    hint = f"; did you mean {near[0]}?" if near else ""
    return AlderError(Reason.UNKNOWN_COLLECTION, f"there is no collection {name!r}{hint}")


def check_same(snapshot: Snapshot, name: str, collection_id: int) -> None:
    """Raises AlderError(CONFLICT) unless the name has the collection with this id, or that is 0."""
    named = snapshot.collections.get(name)
    if collection_id and (named is None or named.collection_id != collection_id):
        shown = name.partition("#")[0]
        raise conflict(f"{shown} was dropped, renamed or replaced meanwhile; try again")


def found_source(collection: Collection, name: str) -> Source:
    """Looks up a collection's file source or Kafka source by name.

    Raises AlderError(INVALID_ARGUMENT) for the embedded log, and for an unknown name.
    """
    for source in collection.sources:
        if source.name == name and source.name != LOG_SOURCE:
            return source
    raise invalid(f"the collection {collection.name} has no file or Kafka source {name!r}")
