"""Filters responses so that they contain only what the caller may see.

Each function edits the given message in place.
"""

from collections.abc import Callable
from typing import Any

from alder.auth.model import ALL, Identity, Right
from alder.catalog.definitions import unpinned
from alder.catalog.model import PRIVATE
from alder.catalog.sources import Source
from alder.v1 import catalog_pb2, cluster_pb2, common_pb2, query_pb2
from alder_common.cluster.work_states import ALERT_PART, ERASURE_PART, SINK_PART
from alder_server.index_rules import daily_index_hints


def snapshot(message: catalog_pb2.CatalogSnapshot, caller: Identity) -> None:
    """Filters a catalog snapshot so that it contains only what the caller may see.

    The SQL text of a view can reveal data that the view is meant to hide. The text is therefore
    removed for a caller who may query the view but not the collections behind it.
    """
    message.ClearField("access")
    _keep(message.collections, lambda one: caller.sees(one.name) and PRIVATE not in one.name)
    _keep(message.definitions, lambda one: caller.sees(one.name))
    for one in message.collections:
        _hide_logins(one, caller)
        _hide_internals(one, caller)
    for definition in message.definitions:
        if not caller.may(Right.DEFINE, definition.name):
            for version in definition.versions:
                names = definition.name, *version.reads
                if not all(caller.may(Right.QUERY, unpinned(one)[0]) for one in names):
                    version.ClearField("sql")
                    version.ClearField("reads")
                    version.ClearField("tables")


def status(message: query_pb2.StatusResponse, caller: Identity) -> None:
    """Filters a status response so that it contains only collections that the caller may see.

    All nodes remain visible. Problems that concern no particular collection are shown only to
    callers with the OPERATE privilege.
    """
    hints = set(daily_index_hints(message.catalog.collections))
    snapshot(message.catalog, caller)
    others = [one for one in message.warnings if one not in hints]
    message.warnings[:] = [*others, *daily_index_hints(message.catalog.collections)]
    _of_collections(message.lags, caller)
    if not caller.may(Right.OPERATE):
        message.ClearField("saved")
    _keep(message.problems, lambda one: _sees_problem(one, caller))
    for leaf in message.leaves:
        _of_collections(leaf.shards, caller)
        _of_collections(leaf.problems, caller)
    for tailer in message.tailers:
        _of_collections(tailer.partitions, caller)


def cluster(message: cluster_pb2.DescribeClusterResponse, caller: Identity) -> None:
    """Filters a cluster description so that it contains only what the caller may see.

    The details of leaves and machines are shown only to callers with the OPERATE privilege.
    """
    snapshot(message.catalog, caller)
    _keep(message.problems, lambda one: _sees_problem(one, caller))
    if not caller.may(Right.OPERATE):
        message.ClearField("leaves")
        message.ClearField("machine")
        message.ClearField("saved")


def collection(message: Any, caller: Identity) -> None:
    """Removes what the caller may not see from the collection in a response."""
    _hide_logins(message.collection, caller)
    _hide_internals(message.collection, caller)


def _hide_internals(message: catalog_pb2.Collection, caller: Identity) -> None:
    """Verdicts have checksums of original records, so they need the privileges to read those.

    Erasures and backup stores are for operators.
    """
    if not caller.may(Right.OPERATE, message.name):
        message.ClearField("erasures")
        message.ClearField("backup_stores")
        message.ClearField("backed_up_us")
    if message.HasField("table") and not caller.may(Right.QUERY, message.name):
        message.table.ClearField("columns")  # Labels and defaults are values of rows.
    for pin in message.settings.pins:
        pin.ClearField("columns")
    if message.verdicts and not all(
        caller.may(right, message.name) for right in (Right.QUERY, Right.OPERATE)
    ):
        message.ClearField("verdicts")


def _hide_logins(message: catalog_pb2.Collection, caller: Identity) -> None:
    """Removes credentials from a collection's source URLs, unless the caller is an admin.

    Earlier releases allowed credentials in these URLs. Admins get the full URLs, because `alder
    verify` needs the credentials to read the sources.
    """
    if not caller.is_admin:
        for source in message.sources:
            source.url = Source(source.name, source.url).shown_url


def _sees_problem(problem: common_pb2.Problem, caller: Identity) -> bool:
    if problem.part.startswith((ALERT_PART, SINK_PART)):
        return caller.sees(problem.part.partition(" ")[2])
    if problem.part.startswith(ERASURE_PART) or not problem.collection:
        return caller.may(Right.OPERATE, problem.collection or ALL)
    return caller.sees(problem.collection)


def _of_collections(entries: Any, caller: Identity) -> None:
    if not caller.may(Right.OPERATE):
        seen = {name for name in {one.collection for one in entries} if name and caller.sees(name)}
        _keep(entries, lambda one: one.collection in seen)


def _keep(entries: Any, wanted: Callable[[Any], bool]) -> None:
    for index in reversed(range(len(entries))):
        if not wanted(entries[index]):
            del entries[index]
