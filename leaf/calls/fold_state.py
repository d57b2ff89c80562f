"""Reports what the next fold needs to know about a shard (:mod:`alder_common.records.folds`)."""

from collections.abc import Callable

import numpy as np

from alder.catalog.positions import PositionVector
from alder.v1.erasure_pb2 import FindRecordsRequest, FindRecordsResponse
from alder_common.records.clock_records import CLOCK_PARTITION, NOTHING_EXPIRED
from leaf.query.shard_read import visibility_of
from leaf.rows.erasure_state import records_of
from leaf.rows.fold_marks import closed_rows, settled_rows
from leaf.shard.shard import Shard
from leaf.snapshot.repeats import Repeats
from leaf.snapshot.restricted import mask_of
from leaf.snapshot.selection import parts_of


def report_fold_state(
    shard: Shard,
    request: FindRecordsRequest,
    response: FindRecordsResponse,
    check: Callable[[], None],
) -> None:
    """Adds a shard to a response. Raises AlderError(OUT_OF_RANGE, CORRUPT)."""
    view, at = shard.view, PositionVector.from_proto(request.at)
    visible, state = visibility_of(view, at, keeps=False), response.fold_state
    oldest_us = NOTHING_EXPIRED if visible.oldest_us is None else visible.oldest_us
    state.oldest_us = max(state.oldest_us, oldest_us) if state.shards else oldest_us
    state.time_us, state.shards = view.log_time.time_us(visible.ends), state.shards + 1
    state.pins.extend(pin.created_us for pin in view.pins)
    if view.folds.kept is None:
        return
    fold = view.folds.last_before(at[CLOCK_PARTITION])
    state.last = fold.encode()
    state.shards_keeping += 1
    repeats = Repeats(view, fold)
    later = repeats.later(visible.ends)
    listed = np.concatenate([repeats.still_needed(), later])
    state.repeats.MergeFrom(records_of(view.streams, listed).to_proto())
    state.uncounted += len(later)
    closed, settled = closed_rows(fold, view.streams), settled_rows(fold, view.streams)
    closed = closed._replace(ends=np.minimum(closed.ends, visible.ends))
    for part in parts_of(view) if fold.closed_sources else ():
        check()
        state.uncounted += int((mask_of(part, closed) & ~mask_of(part, settled)).sum())
