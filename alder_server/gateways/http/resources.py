"""The endpoints that return one small JSON object: catalog, cluster, queries, quarantine."""

import asyncio
import enum
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final, cast

from alder import __version__
from alder.catalog.model import Snapshot
from alder.client.calls import checked_count
from alder.client.cluster.model import ClusterDescription
from alder.client.cluster.status import ClusterStatus
from alder.client.model import QuarantinedRecord, RecordPosition
from alder.common_errors import invalid, unavailable
from alder.sql import vocabulary
from alder.states.jobs import Job
from alder.v1 import catalog_pb2, cluster_pb2, quarantine_pb2, query_pb2
from alder_server.gateways.backend import TIMEOUT_S
from alder_server.gateways.http.call import Call, members

QUARANTINE_PAGE: Final = 100
COLLECTION_MEMBERS: Final = {
    "key_path": "string",
    "time_path": "string",
    "time_zone": "string",
    "shards": "integer",
}
_PROBLEM: Final = "collection part state message"


async def session(call: Call) -> None:
    """Responds with the caller's user name and the server's version."""
    user = call.identity.user if call.backend.login else None
    await call.reply({"user": user, "version": __version__})


async def catalog(call: Call) -> None:
    """Responds with the collections, views and saved queries that the caller may see."""
    watching = call.backend.catalog.watch(catalog_pb2.WatchRequest(), TIMEOUT_S)
    async with aclosing(cast("AsyncGenerator[catalog_pb2.CatalogSnapshot]", watching)) as snapshots:
        first = await anext(snapshots, None)
    if first is None:
        raise unavailable("the server is shutting down")
    snapshot = Snapshot.from_proto(first).without_private()
    views = {one.name for one in first.definitions if one.kind == catalog_pb2.DEFINITION_KIND_VIEW}
    collections = [
        _fields(one, "name key_path time_path replicas", shards=len(one.shards))
        for _, one in sorted(snapshot.collections.items())
    ]
    saved = sorted(snapshot.definitions.keys() - views)
    await call.reply({"collections": collections, "views": sorted(views), "saved_queries": saved})


async def functions(call: Call) -> None:
    """Responds with the SQL functions and keywords, for autocompletion."""
    names = await asyncio.to_thread(vocabulary.functions)
    keywords = await asyncio.to_thread(vocabulary.keywords)
    await call.reply({"functions": names, "keywords": sorted(keywords)})


async def create_collection(call: Call) -> None:
    """Creates a collection that receives its documents through appends."""
    given = members(await call.text(), COLLECTION_MEMBERS)
    given["shards"] = checked_count("shards", given.get("shards"))
    settings = catalog_pb2.CollectionSettings(time_zone=given.pop("time_zone", ""))
    request = catalog_pb2.CreateCollectionRequest(name=call.name, settings=settings, **given)
    await call.backend.catalog.create_collection(request, TIMEOUT_S)
    await call.reply({"name": call.name}, 201)


async def status(call: Call) -> None:
    """Responds with the size and lag of each collection, and any problems."""
    response = await call.backend.query.status(query_pb2.StatusRequest(), TIMEOUT_S)

    def described() -> object:
        state = ClusterStatus.from_proto(response)
        times_us = _last_record_times(response)
        return {
            "collections": [
                _figures(state, name, times_us.get(name))
                for name in sorted(state.catalog.collections)
            ],
            "problems": [_fields(one, _PROBLEM) for one in state.problems],
            "unreachable": state.unreachable,
            "warnings": list(response.warnings),
        }

    await call.reply(await asyncio.to_thread(described))


def _last_record_times(response: query_pb2.StatusResponse) -> dict[str, int]:
    """The log time of each collection's newest record, if it is known.

    A tailer knows only the records that it has read since its start. A leaf knows only the records
    that are stored as rows, which excludes deletions.
    """
    times = [(one.collection, one.applied_log_time_us) for one in response.lags]
    for leaf in response.leaves:
        times += [(one.collection, one.newest_log_time_us) for one in leaf.shards]
    return {name: time_us for name, time_us in sorted(times) if time_us}


def _figures(state: ClusterStatus, name: str, last_record_us: int | None) -> dict[str, object]:
    lags = [one for one in state.lags if one.collection == name]
    progress = [one for one in state.progress() if one.collection == name]
    return {
        "name": name,
        "rows": state.rows(name),
        "disk_bytes": sum(one.disk_bytes for one in state.replicas(name).values()),
        "quarantined": state.quarantined(name),
        "lag_records": state.lag_records(name),
        "lag_s": max((one.lag_s for one in lags if one.lag_s is not None), default=None),
        "last_record_us": last_record_us,
        "end_known": all(one.end_offset is not None for one in lags),
        "paused": any(one.paused for one in progress),
        "source_error": next((one.error for one in progress if one.error), None),
    }


async def cluster(call: Call) -> None:
    """Responds with the nodes, and the shards with their replicas."""
    request = cluster_pb2.DescribeClusterRequest()
    response = await call.backend.cluster.describe_cluster(request, TIMEOUT_S)
    found = ClusterDescription.from_proto(response)
    node = "node_id role address zone live drained replicas disk_bytes disk_free_bytes"
    shards = [
        _fields(
            shard,
            "collection shard state serving replicas_wanted rows disk_bytes",
            replicas=[_fields(one, "leaf state problem") for one in shard.replicas],
        )
        for shard in found.shards
    ]
    await call.reply({"nodes": [_fields(one, node) for one in found.nodes], "shards": shards})


async def jobs(call: Call) -> None:
    """Responds with the jobs that move, split or merge shards."""
    response = await call.backend.cluster.list_jobs(cluster_pb2.ListJobsRequest(), TIMEOUT_S)
    found = [
        _fields(
            job,
            "job_id kind state automatic created_us",
            operations=[_fields(one, "collection step detail") for one in job.operations],
        )
        for job in map(Job.from_proto, response.jobs)
    ]
    await call.reply({"jobs": found})


async def queries(call: Call) -> None:
    """Responds with the running and queued queries."""
    response = await call.backend.query.list_queries(query_pb2.ListQueriesRequest(), TIMEOUT_S)
    names = "query_id sql user client started_us stage shards_done shards_total rows_read"
    await call.reply({"queries": [_fields(one, names) for one in response.queries]})


async def cancel(call: Call) -> None:
    """Cancels the query whose id is in the URL path."""
    request = query_pb2.CancelQueryRequest(query_id=call.request.path_params["query_id"])
    await call.backend.query.cancel_query(request, TIMEOUT_S)
    await call.reply({"query_id": request.query_id})


async def quarantine(call: Call) -> None:
    """Responds with one page of a collection's quarantined records."""
    records = []
    async for message in call.backend.query.list_quarantine(_page(call), TIMEOUT_S):
        one = QuarantinedRecord.from_proto(message)
        value = one.value.decode(errors="backslashreplace")
        records.append(_fields(one, "reason size_bytes", position=str(one.position), value=value))
    await call.reply({"records": records})


async def redrive(call: Call) -> None:
    """Decodes one page of quarantined records again, and responds with each record's outcome."""
    await _refuse_body(call)
    response = await call.backend.query.redrive_quarantine(_page(call), TIMEOUT_S)
    records = [
        {"position": str(RecordPosition.from_proto(one.position)), "reason": one.reason or None}
        for one in response.records
    ]
    await call.reply({"records": records})


async def drop_records(call: Call) -> None:
    """Drops one page of quarantined records, and responds with their positions."""
    await _refuse_body(call)
    response = await call.backend.query.drop_quarantined(_page(call), TIMEOUT_S)
    records = [{"position": str(RecordPosition.from_proto(one))} for one in response.records]
    await call.reply({"records": records})


async def _refuse_body(call: Call) -> None:
    if (await call.text()).strip() not in ("", "{}"):
        raise invalid("this request takes no body; choose records with the URL parameter only")


def _page(call: Call) -> quarantine_pb2.QuarantineRequest:
    request = quarantine_pb2.QuarantineRequest(collection=call.name, records_max=QUARANTINE_PAGE)
    for name, position in (("after", request.after), ("only", request.only)):
        if (text := call.request.query_params.get(name)) is not None:
            position.CopyFrom(RecordPosition.parse(text[:1000]).to_proto())
    return request


def _fields(source: object, names: str, **more: object) -> dict[str, object]:
    """Copies selected attributes of ``source`` into a dict for a JSON response.

    ``names`` contains the attribute names, separated by spaces. Because the list is explicit, a new
    attribute is never exposed by accident.
    """
    values = {name: getattr(source, name) for name in names.split()}
    words = {name: one.name.lower() for name, one in values.items() if isinstance(one, enum.Enum)}
    return values | words | more
