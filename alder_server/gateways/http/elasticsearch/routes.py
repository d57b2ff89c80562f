"""Elasticsearch's routes, and the responses to what clients request before they write."""

from collections.abc import Mapping
from functools import partial
from typing import Final

import orjson
from starlette.convertors import StringConvertor, register_url_convertor

from alder.catalog.model import LOG_SOURCE
from alder.catalog.positions import PositionVector
from alder.catalog.time_paths import AUTO
from alder.common_errors import unsupported
from alder.v1 import log_pb2
from alder_server.gateways.backend import TIMEOUT_S
from alder_server.gateways.http.call import Answer, Call, Endpoint
from alder_server.gateways.http.elasticsearch.responses import error_response, reply
from alder_server.gateways.http.elasticsearch.writes import bulk, single
from alder_server.gateways.intake import collections
from alder_server.gateways.intake.first_use import TIME_PARAMETERS
from alder_server.index_rules import default_collection

VERSION: Final = "8.19.0"
"""Clients choose their request format by the server's version."""
_ABOUT: Final = {
    "name": "alder",
    "cluster_name": "alder",
    "cluster_uuid": "alder",
    "version": {"number": VERSION, "build_flavor": "default"},
    "tagline": "You Know, for Search",  # Some clients compare it.
}
_LICENSE: Final = {"license": {"uid": "alder", "type": "basic", "status": "active"}}
_HEALTH: Final = {"cluster_name": "alder", "status": "green", "timed_out": False}
_CREATED: Final = {"acknowledged": True, "shards_acknowledged": True}
_PARAMETERS: Final = (
    *TIME_PARAMETERS, "refresh", "op_type",
    "timeout", "master_timeout", "filter_path", "pretty", "human", "format",
    "error_trace", "routing", "retry_on_conflict", "wait_for_active_shards", "wait_for_status",
    "require_alias", "require_data_stream", "include_source_on_error", "create",
    "wait_for_nodes", "ignore_unavailable",
)  # fmt: skip
"""Only the first line has an effect. One that would change the stored documents is refused."""


class _Index(StringConvertor):
    regex = r"(?!_|(?:v1|console)(?:/|$))[^/]+"


register_url_convertor("index", _Index())


def is_handshake(headers: Mapping[str, str], needs_token: bool) -> bool:
    """True if a request for ``/`` wants the server's version rather than the web console.

    The console is public, so a request that lacks a needed token gets the console, not an error.
    """
    accept = headers.get("accept", "")
    wants_json = "json" in accept + headers.get("content-type", "")
    return "html" not in accept and ("authorization" in headers or (wants_json and not needs_token))


def _name(call: Call) -> str:
    return call.backend.index_rules.collection_of(call.request.path_params["index"])


async def _exists(call: Call) -> None:
    await reply(call, {}, 200 if await collections.exists(call.backend, _name(call)) else 404)


async def _create(call: Call) -> None:
    await call.data()
    backend, name, index_name = call.backend, _name(call), call.request.path_params["index"]
    if name == default_collection(index_name):
        await collections.create(backend, name, call.time, AUTO, True, index_name)
    else:  # Other indexes share the collection, so it may exist already.
        await collections.opened(
            backend, call.identity, name, call.time, AUTO, has_ids=True, index_name=index_name
        )
    await reply(call, _CREATED | {"index": index_name})


async def _create_dated(call: Call) -> None:
    """Logstash creates ``<logs-{now/d}-000001>`` only to give it an alias, and writes to that."""
    try:
        [alias] = orjson.loads(await call.data())["aliases"]
    except (ValueError, KeyError, TypeError):
        raise unsupported("an index name with date math needs exactly one alias") from None
    await reply(call, _CREATED | {"index": alias})


async def _refresh(call: Call) -> None:
    found = await call.backend.log.offsets(log_pb2.OffsetsRequest(topic=_name(call)), TIMEOUT_S)
    ends = PositionVector({(LOG_SOURCE, one.partition): one.end_offset for one in found.partitions})
    await collections.wait_until_visible(call.backend, _name(call), ends)
    await reply(call, {"_shards": {"total": 1, "successful": 1, "failed": 0}})


async def _ignore(call: Call) -> None:
    await call.data(16 << 20)
    warning = '299 Alder "templates and lifecycle policies have no effect"'
    await reply(call, {"acknowledged": True}, warning=warning)


async def _refuse(_: Call) -> None:
    raise unsupported("Alder only ingests through Elasticsearch's API; send SQL to /v1/query")


def _routes(methods: str, paths: str, answer: Answer) -> list[Endpoint]:
    return [
        Endpoint(method, path, answer, _PARAMETERS, error_response)
        for method in methods.split()
        for path in paths.replace("INDEX", "{index:index}").replace("ID", "{id:path}").split()
    ]


_SETUP: Final = (
    "/_template/ID /_index_template/ID /_component_template/ID /_ilm/policy/ID /_data_stream/ID"
)
[HANDSHAKE] = _routes("GET", "/", partial(reply, value=_ABOUT))
ROUTES: Final = (
    *_routes("POST PUT", "/_bulk /INDEX/_bulk /INDEX/_doc/_bulk", bulk),
    # "events" is the document type that rsyslog sends by default.
    *_routes("POST", "/INDEX/_doc /INDEX/events", partial(single, "index")),
    *_routes("POST PUT", "/INDEX/_doc/ID", partial(single, "index")),
    *_routes("POST PUT", "/INDEX/_create/ID", partial(single, "create")),
    *_routes("POST", "/INDEX/_update/ID", partial(single, "update")),
    *_routes("DELETE", "/INDEX/_doc/ID", partial(single, "delete")),
    *_routes("HEAD", "/INDEX", _exists),
    *_routes("PUT", "/<ID>", _create_dated),
    *_routes("PUT", "/INDEX", _create),
    *_routes("GET POST", "/INDEX/_refresh", _refresh),
    *_routes("GET", "/_license", partial(reply, value=_LICENSE)),
    *_routes("GET", "/_xpack", partial(reply, value=_LICENSE | {"features": {}})),
    *_routes("GET", "/_cluster/health", partial(reply, value=_HEALTH)),
    *_routes("GET", "/_cat/health", partial(reply, value=[_HEALTH])),
    *_routes("GET", _SETUP, partial(reply, value={})),
    *_routes("POST PUT", _SETUP, _ignore),
    *_routes("GET POST", "/_search /INDEX/_search /INDEX/_count", _refuse),
    *_routes("GET", "/INDEX/_doc/ID", _refuse),
    *_routes("DELETE", "/INDEX", _refuse),
)
