"""Computes the settings and sources that a rebuild gives a collection. Does no I/O.

Settings and sources that decide which rows exist are never changed in place: replicas would apply
the change at different positions, and would then differ. The new copy of a rebuild has them from
its first record, so it is a pure function of its sources like any collection (invariant I1).
"""

from dataclasses import replace

from alder.auth.model import Identity, Right
from alder.catalog.index_settings import IndexSetting, with_index_settings
from alder.catalog.model import Collection
from alder.catalog.time_paths import stored_time_path
from alder.common_errors import forbidden, unsupported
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


def redefined(
    serving: Collection, request: catalog_pb2.RebuildRequest, ordinal_bits: int
) -> Collection:
    """Returns the collection with the changes that the request names.

    ``ordinal_bits`` belongs to the request's transformation, and is ignored without one. Raises
    AlderError(INVALID_ARGUMENT, LIMIT, UNSUPPORTED).
    """
    settings = serving.settings
    if request.HasField("transform_sql"):
        check_has_no_reader(request.transform_sql)
        settings = replace(settings, transform_sql=request.transform_sql, ordinal_bits=ordinal_bits)
    if request.HasField("retain_us"):
        settings = replace(settings, retain_us=request.retain_us)
    if request.HasField("history_us"):
        settings = replace(settings, history_us=request.history_us)
    if request.HasField("time_zone"):
        settings = replace(settings, time_zone=checked_zone(request.time_zone))
    if request.HasField("time_path"):
        check_path("time", request.time_path)
        serving = replace(serving, time_path=stored_time_path(request.time_path))
    if request.HasField("shard_by_path"):
        serving = _with_shard_key(serving, request.shard_by_path)
    indexes = [IndexSetting(one.path, one.kind) for one in request.indexes]
    settings = replace(settings, indexes=with_index_settings(settings.indexes, indexes))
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
    hides = old.transform_sql or serving.key_path or old.retain_us
    if hides and new.transform_sql != old.transform_sql:
        what = "change its transformation, because that can reveal dropped fields and deleted rows"
    elif _is_longer(new.retain_us, old.retain_us):
        what = "lengthen or remove its retention, because that can bring back expired rows"
    elif old.retain_us and (wanted.time_path, new.time_zone) != (serving.time_path, old.time_zone):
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
