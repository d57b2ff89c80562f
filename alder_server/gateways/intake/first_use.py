"""Defines a collection that is created by the first request that writes to it."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from alder.catalog import paths
from alder.catalog.time_paths import AUTO
from alder.common_errors import invalid
from alder.v1.catalog_pb2 import CreateCollectionRequest
from alder_server.index_rules import IndexRule
from alder_server.ingest.event_times import TimeOptions

ID_PATH: Final = paths.join(["_id"])
TIME_PARAMETERS: Final = ("time_path", "time_zone")
TIME_HEADERS: Final = ("alder-time-path", "alder-time-zone")


def check_own_headers(names: Iterable[str], known: Sequence[str]) -> None:
    """Refuses a header that begins with ``alder-`` and is not among the ``known`` ones."""
    for name in names:
        if name.startswith("alder-") and name not in known:
            others = f"; it takes {', '.join(known)}" if known else ""
            raise invalid(
                f"this request can't have the header {name[:40]}, so leave it out{others}"
            )


def requested_time(headers: Mapping[str, str], parameters: Mapping[str, str]) -> TimeOptions:
    """The time options of a request. Headers serve the shippers that can't set URL parameters."""
    return TimeOptions(
        parameters.get("time_path", headers.get("alder-time-path")),
        parameters.get("time_zone", headers.get("alder-time-zone")),
    )


def new_collection(
    name: str, rule: IndexRule, time: TimeOptions, found_path: str, has_ids: bool = False
) -> CreateCollectionRequest:
    """The definition of a missing collection. ``found_path`` is the time path that its data has.

    The operator's rule counts before the request's options, and those before the data. Logs have
    no ids, and are far cheaper without a key.
    """
    request = CreateCollectionRequest(name=name)
    found_path = AUTO if rule.retain else found_path  # A wrong guess would delete the events.
    request.time_path = rule.time or (found_path if time.path is None else time.path)
    request.settings.time_zone = rule.time_zone or time.zone or ""
    request.settings.retain_us = rule.retain_us
    if has_ids:
        request.key_path, request.settings.merge = ID_PATH, True
    return request
