"""Computes the new settings and sources of a collection. Does no I/O.

What decides which rows a record gives can't change in place: replicas would apply the change at
different positions, and would then differ. The new copy of a rebuild has it from its first record,
so it is a pure function of its sources like any collection (invariant I1).

A retention can change in place, because it takes effect at a clock record in the log. The history
and the indexes change no result.
"""

from dataclasses import replace

from alder.auth.model import Identity, Right
from alder.catalog.index_settings import IndexSetting, with_index_settings
from alder.catalog.model import LOG_SOURCE, Collection, CollectionSettings, Snapshot, next_name
from alder.catalog.positions import PositionVector
from alder.catalog.time_paths import stored_time_path
from alder.common_errors import conflict, forbidden, invalid, unsupported
from alder.v1 import catalog_pb2
from alder_common.catalog.sharding import Sharding
from alder_common.sql.zone_names import checked_zone
from controller.collections import connectors
from controller.collections.requests import (
    check_has_no_reader,
    check_path,
    check_sharding,
    check_storage,
    check_transformed,
)
from controller.collections.sources import without_sources


def altered(
    snapshot: Snapshot,
    serving: Collection,
    request: catalog_pb2.AlterCollectionRequest,
    now_us: int,
) -> Collection:
    """Returns the collection with the settings that the request changes in place.

    Raises AlderError(INVALID_ARGUMENT, LIMIT, CONFLICT).
    """
    if next_name(serving.name) in snapshot.collections:
        raise conflict(
            f"{serving.name} can't be altered while it is being rebuilt; wait until that is done, "
            f"or abort it with `alder rebuild {serving.name} --abort`"
        )
    old = serving.settings
    new = _with_periods_and_indexes(old, request)
    check_storage(new)
    if new.retain_us != old.retain_us and serving.source(LOG_SOURCE).paused:
        raise conflict(
            f"the retention of {serving.name} can't change while its log is paused; resume it first"
        )
    if request.HasField("retain_us") and not request.HasField("at"):
        raise invalid("a change of the retention needs the collection's cut; use ALTER TABLE")
    at = PositionVector.from_proto(request.at)
    settings = replace(
        new,
        retention=old.retention.after_change(old.periods, new.periods, now_us, at),
        has_changed_indexes=old.has_changed_indexes or set(new.indexes) != set(old.indexes),
    )
    return replace(serving, settings=settings)


def _with_periods_and_indexes(
    settings: CollectionSettings,
    request: catalog_pb2.RebuildRequest | catalog_pb2.AlterCollectionRequest,
) -> CollectionSettings:
    if request.HasField("retain_us"):
        settings = replace(settings, retain_us=request.retain_us)
    if request.HasField("history_us"):
        settings = replace(settings, history_us=request.history_us)
    indexes = [IndexSetting(one.path, one.kind) for one in request.indexes]
    return replace(settings, indexes=with_index_settings(settings.indexes, indexes))


def redefined(
    serving: Collection, request: catalog_pb2.RebuildRequest, ordinal_bits: int
) -> Collection:
    """Returns the collection with the changes that the request names.

    ``ordinal_bits`` belongs to the request's transformation, and is ignored without one. Raises
    AlderError(INVALID_ARGUMENT, LIMIT, UNSUPPORTED).
    """
    settings = _with_periods_and_indexes(serving.settings, request)
    if settings.periods != serving.settings.periods:
        settings = replace(settings, retention=settings.retention.after_rebuild())
    if request.HasField("transform_sql"):
        check_has_no_reader(request.transform_sql)
        settings = replace(settings, transform_sql=request.transform_sql, ordinal_bits=ordinal_bits)
    if request.HasField("time_zone"):
        settings = replace(settings, time_zone=checked_zone(request.time_zone))
    if request.HasField("time_path"):
        check_path("time", request.time_path)
        serving = replace(serving, time_path=stored_time_path(request.time_path))
    if request.HasField("shard_by_path"):
        serving = _with_shard_key(serving, request.shard_by_path)
    if settings != serving.settings:
        check_storage(settings)
        check_transformed(settings)
    connectors.check_none_removed(serving, request.remove_sources)
    return replace(without_sources(serving, request.remove_sources), settings=settings)


def _with_shard_key(serving: Collection, path: str) -> Collection:
    check_path("shard-by", path)
    check_sharding(serving.key_path, path)
    wanted = replace(serving, shard_by_path=path)
    is_paired = any(Sharding.of(one).is_paired for one in (serving, wanted))
    if is_paired and wanted.sharded_by != serving.sharded_by:
        # Deletions in the log name the old keys, and would then delete nothing.
        raise unsupported(
            f"another shard key would change which documents of {serving.name} replace each "
            "other; copy its rows with CREATE TABLE ... WITH (key = ..., shard_by = ...) AS"
        )
    return wanted


def check_reveals_nothing(caller: Identity, serving: Collection, wanted: Collection) -> None:
    """Requires the privilege to read original records if a rebuild can reveal hidden ones.

    Only the serving settings matter, not earlier ones: the rebuild that removed a retention has
    already shown all records that any later rebuild can read. Raises AlderError(FORBIDDEN).
    """
    old, new = serving.settings, wanted.settings
    hides = old.transform_sql or serving.key_path or old.expires_rows
    if hides and new.transform_sql != old.transform_sql:
        what = "change its transformation, because that can reveal dropped fields and deleted rows"
    elif _is_longer(new.retain_us, old.retain_us):
        what = "lengthen or remove its retention, because that can bring back expired rows"
    elif old.retention.first_change_us and new.periods != old.periods:
        what = "rebuild it with other periods, because that can undo its earlier ones"
    elif old.expires_rows and (wanted.time_path, new.time_zone) != (
        serving.time_path,
        old.time_zone,
    ):
        what = "change its event time, because that can bring back expired rows"
    elif _is_longer(new.effective_history_us, old.effective_history_us):
        what = "lengthen its history, because that can reveal deleted and expired rows"
    else:
        return
    if not caller.may(Right.OPERATE, serving.name):
        raise forbidden(
            f"{caller.user} needs the privilege operate on {serving.name!r} to {what}; ask an "
            "operator to grant it"
        )


def _is_longer(new_us: int, old_us: int) -> bool:
    """Compares two periods, of which 0 is unlimited."""
    return old_us > 0 and (new_us == 0 or new_us > old_us)
