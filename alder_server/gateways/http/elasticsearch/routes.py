"""Elasticsearch's routes, and the responses to what clients request before they write."""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from starlette.convertors import StringConvertor, register_url_convertor

from alder.catalog.model import LOG_SOURCE
from alder.catalog.positions import PositionVector
from alder.catalog.time_paths import AUTO
from alder.common_errors import unsupported
from alder.v1 import log_pb2
from alder_server.gateways.backend import TIMEOUT_S, sized_work
from alder_server.gateways.http.call import Answer, Call, Endpoint
from alder_server.gateways.http.elasticsearch import definitions
from alder_server.gateways.http.elasticsearch.responses import error_response, reply
from alder_server.gateways.http.elasticsearch.writes import bulk, single
from alder_server.gateways.intake import collections
from alder_server.gateways.intake.first_use import TIME_HEADERS, TIME_PARAMETERS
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
IGNORED_PARAMETERS: Final = (
    "create", "error_trace", "filter_path", "human", "ignore_unavailable",
    "include_source_on_error", "master_timeout", "pretty", "require_data_stream",
    "retry_on_conflict", "routing", "timeout", "wait_for_active_shards", "wait_for_nodes",
    "wait_for_status",
)  # fmt: skip
"""They change neither the stored documents nor the result of an action."""
_WRITING: Final = (*TIME_PARAMETERS, "refresh", "require_alias")
_DEFINITION_BYTES_MAX: Final = 16 << 20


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


async def _definition(call: Call) -> definitions.Object:
    data = await call.data(_DEFINITION_BYTES_MAX)
    return await sized_work(len(data), definitions.parse_definition, data)


async def _create(call: Call) -> None:
    backend, name, index_name = call.backend, _name(call), call.request.path_params["index"]

    def is_own_name(alias: str) -> bool:
        return (
            backend.index_rules.is_shared(alias)
            and backend.index_rules.collection_of(alias) == name
        )

    await asyncio.to_thread(definitions.check_index, await _definition(call), is_own_name)
    if name == default_collection(index_name):
        await collections.create(backend, name, call.time, AUTO, True, index_name)
    else:  # Other indexes share the collection, so it may exist already.
        await collections.opened(
            backend, call.identity, name, call.time, AUTO, has_ids=True, index_name=index_name
        )
    await reply(call, _CREATED | {"index": index_name})


async def _create_dated(call: Call) -> None:
    """Logstash creates ``<logs-{now/d}-000001>`` only to give it an alias, and writes to that."""
    body = await _definition(call)
    await asyncio.to_thread(definitions.check_index, body, lambda _: True)
    if len(aliases := list(body.get("aliases") or ())) != 1:
        raise unsupported("an index name with date math needs exactly one alias")
    await reply(call, _CREATED | {"index": aliases[0]})


async def _refresh(call: Call) -> None:
    found = await call.backend.log.offsets(log_pb2.OffsetsRequest(topic=_name(call)), TIMEOUT_S)
    ends = PositionVector({(LOG_SOURCE, one.partition): one.end_offset for one in found.partitions})
    await collections.wait_until_visible(call.backend, _name(call), ends)
    await reply(call, {"_shards": {"total": 1, "successful": 1, "failed": 0}})


async def _accept(check: Callable[[definitions.Object], None], call: Call) -> None:
    await asyncio.to_thread(check, await _definition(call))
    warning = '299 Alder "templates and lifecycle policies have no effect"'
    await reply(call, {"acknowledged": True}, warning=warning)


async def _refuse(message: str, _: Call) -> None:
    raise unsupported(message)


async def _health(call: Call) -> None:
    call.option("format", "json")
    await reply(call, [_HEALTH])


def _routes(methods: str, paths: str, answer: Answer, *parameters: str) -> list[Endpoint]:
    # A shipper sends its configured headers with every request.
    allowed = (*parameters, *IGNORED_PARAMETERS)
    return [
        Endpoint(method, path, answer, allowed, error_response, TIME_HEADERS)
        for method in methods.split()
        for path in paths.replace("INDEX", "{index:index}").replace("ID", "{id:path}").split()
    ]


_TEMPLATES: Final = "/_template/ID /_index_template/ID /_component_template/ID"
_NO_READS: Final = partial(
    _refuse, "Alder only ingests through Elasticsearch's API; send SQL to /v1/query"
)
_NO_PIPELINES: Final = partial(_refuse, f"Alder has no pipelines; {definitions.TRANSFORM}")
_NO_ALIASES: Final = partial(_refuse, f"Alder has no aliases; {definitions.SHARE}")
[HANDSHAKE] = _routes("GET", "/", partial(reply, value=_ABOUT))
ROUTES: Final = (
    *_routes("POST PUT", "/_bulk /INDEX/_bulk /INDEX/_doc/_bulk", bulk, *_WRITING),
    # "events" is the document type that rsyslog sends by default.
    *_routes("POST", "/INDEX/_doc /INDEX/events", partial(single, "index"), *_WRITING, "op_type"),
    *_routes("POST PUT", "/INDEX/_doc/ID", partial(single, "index"), *_WRITING, "op_type"),
    *_routes("POST PUT", "/INDEX/_create/ID", partial(single, "create"), *_WRITING),
    *_routes("POST", "/INDEX/_update/ID", partial(single, "update"), *_WRITING),
    *_routes("DELETE", "/INDEX/_doc/ID", partial(single, "delete"), *_WRITING),
    *_routes("HEAD", "/INDEX", _exists),
    *_routes("PUT", "/<ID>", _create_dated),
    *_routes("PUT", "/INDEX", _create, *TIME_PARAMETERS),
    *_routes("GET POST", "/INDEX/_refresh", _refresh),
    *_routes("GET", "/_license", partial(reply, value=_LICENSE)),
    *_routes("GET", "/_xpack", partial(reply, value=_LICENSE | {"features": {}})),
    *_routes("GET", "/_cluster/health", partial(reply, value=_HEALTH)),
    *_routes("GET", "/_cat/health", _health, "format"),
    *_routes("GET", f"{_TEMPLATES} /_ilm/policy/ID /_data_stream/ID", partial(reply, value={})),
    *_routes("POST PUT", _TEMPLATES, partial(_accept, definitions.check_template)),
    *_routes("POST PUT", "/_ilm/policy/ID", partial(_accept, definitions.check_policy)),
    *_routes("POST PUT", "/_data_stream/ID", partial(_accept, definitions.check_data_stream)),
    *_routes("PUT", "/_ingest/pipeline/ID", _NO_PIPELINES),
    *_routes("POST PUT", "/_aliases /INDEX/_alias/ID /INDEX/_aliases/ID", _NO_ALIASES),
    *_routes("GET POST", "/_search /INDEX/_search /INDEX/_count", _NO_READS),
    *_routes("GET", "/INDEX/_doc/ID", _NO_READS),
    *_routes("DELETE", "/INDEX", _NO_READS),
)
