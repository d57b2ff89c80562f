"""Computes the catalog change that sets how a collection's log is trimmed. Does no I/O."""

from collections.abc import Sequence
from dataclasses import replace

from alder.catalog.model import Collection, LogTrimming, Snapshot
from alder.common_errors import invalid
from controller.changes import Change, PutCollection
from controller.collections.rebuild import check_serves


def chosen(snapshot: Snapshot, serving: Collection, trimming: int) -> Sequence[Change]:
    """Sets the choice on a collection, and on the copy that a running rebuild will swap in.

    Raises AlderError(INVALID_ARGUMENT).
    """
    check_serves(serving)
    if trimming not in (LogTrimming.KEEP, LogTrimming.EXPIRED, LogTrimming.CHECKPOINTED):
        raise invalid(f"{trimming} is no way to trim a log; use KEEP, EXPIRED or CHECKPOINTED")
    return [
        PutCollection(replace(one, log_trimming=LogTrimming(trimming)))
        for one in snapshot.collections.values()
        if one.log_topic == serving.name and one.log_trimming != trimming
    ]
