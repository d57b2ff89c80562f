"""Checks, before a rebuild begins, that the sources still have the records that it needs."""

from collections.abc import Callable
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, log_pb2
from alder_common.cluster.log_reach import expired_in, missing_in_log
from alder_common.interfaces.tiers import LogClient, SourceReach
from alder_common.rpc.caller import IDENTITY
from controller.collections import gone_files, rebuild, sources, totals
from controller.collections.columns import with_columns
from controller.collections.connectors import check_lake_tables
from controller.collections.redefinition import check_reveals_nothing, redefined
from controller.collections.transformations import checked_ordinal_bits

HOLD_MS: Final = 60_000
"""How long the log's start is held while a rebuild begins. Afterwards its new copy holds it."""


async def checked_copy(
    serving: Collection,
    request: catalog_pb2.RebuildRequest,
    log: LogClient,
    reach: SourceReach | None,
    timeout_s: float | None,
) -> Callable[[Collection], Collection]:
    """Returns a function that derives the definition of the new copy from the serving collection.

    It is a function because the serving collection may change while the sources are asked. Raises
    AlderError(OUT_OF_RANGE) if the rebuild would lose rows that the request does not give up, and
    the errors of :func:`redefined` and :func:`check_reveals_nothing`.
    """
    ordinal_bits = await checked_ordinal_bits(request.transform_sql)

    def changed(collection: Collection) -> Collection:
        wanted = gone_files.without_gone(redefined(collection, request, ordinal_bits))
        check_reveals_nothing(IDENTITY.get(), collection, wanted)
        check_lake_tables(wanted)
        totals.check_same_rows(collection, wanted)
        return wanted

    wanted = changed(serving)
    asked = log_pb2.OffsetsRequest(topic=request.name, hold_ms=HOLD_MS)
    offsets = await log.offsets(asked, timeout_s)
    if not request.accept_loss:
        since = rebuild.log_begins(offsets) if request.from_earliest else expired_in(offsets)
        rebuild.check_sources(request, missing_in_log(serving, offsets, since))
    begins = PositionVector()
    if reach is not None and wanted.has_external_sources:
        if request.from_earliest:
            begins = await reach.begins(wanted, timeout_s)
        wanted = rebuild.without_lost(wanted, offsets, begins)
        rebuild.check_sources(request, await reach.missing(wanted, timeout_s))

    def copy_of(current: Collection) -> Collection:
        wanted = changed(current)
        sources.check_none_paused(wanted)
        return rebuild.without_lost(wanted, offsets, begins)

    return copy_of


async def checked_key_change(
    serving: Collection,
    request: catalog_pb2.AddColumnsRequest,
    log: LogClient,
    reach: SourceReach | None,
    timeout_s: float | None,
) -> Callable[[Collection], Collection]:
    """Like :func:`checked_copy`, for the rebuild that gives the key another declared type."""
    try:
        rebuilding = catalog_pb2.RebuildRequest(name=serving.name)
        copy_of = await checked_copy(serving, rebuilding, log, reach, timeout_s)
    except AlderError as error:
        if error.reason is not Reason.OUT_OF_RANGE:
            raise
        raise unsupported(
            f"another type for the key of {serving.name} needs a rebuild, but its sources no "
            "longer have all of its records; copy its rows with CREATE TABLE ... AS"
        ) from error
    return lambda current: with_columns(copy_of(current), request)
