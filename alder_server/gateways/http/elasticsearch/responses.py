"""Results and errors in the form that Elasticsearch's clients read."""

from typing import Any, Final

from starlette.requests import Request
from starlette.responses import Response

from alder.errors import AlderError, Reason
from alder_server.gateways.http.call import Call
from alder_server.gateways.http.elasticsearch.actions import Action
from alder_server.gateways.http.elasticsearch.outcomes import NoEffectError
from alder_server.gateways.http.errors import OUTCOMES, error_headers, json_response
from alder_server.gateways.intake.collections import for_shippers

_HEADERS: Final = {"x-elastic-product": "Elasticsearch"}
"""The official clients refuse a server without this header."""
_RESULTS: Final = {
    "index": (201, "created"),
    "create": (201, "created"),
    "update": (200, "updated"),
    "delete": (200, "deleted"),
}
_TYPES: Final = {
    Reason.UNAUTHENTICATED: "security_exception",
    Reason.FORBIDDEN: "security_exception",
    Reason.UNKNOWN_COLLECTION: "index_not_found_exception",
    Reason.ALREADY_EXISTS: "resource_already_exists_exception",
    Reason.OVERLOADED: "es_rejected_execution_exception",
    Reason.UNAVAILABLE: "unavailable_shards_exception",
    Reason.INTERNAL: "exception",
}


async def reply(call: Call, value: object, status: int = 200, **headers: str) -> None:
    """Sends a JSON response."""
    await call.respond(json_response(value, status, _HEADERS | headers))


def item_of(
    action: Action, error: AlderError | None = None, is_repeat: bool = False
) -> dict[str, Any]:
    """The result of one action. A repeat creates a document that is already stored."""
    id_ = None if action.id is None else str(action.id)
    if error is not None:
        return {"_index": action.index_name, "_id": id_} | _failure(error)
    status, result = (200, "noop") if is_repeat else _RESULTS[action.kind]
    return {"_index": action.index_name, "_id": id_, "status": status, "result": result}


def error_response(error: AlderError, request: Request) -> Response:
    """The response for a request that failed as a whole."""
    body, headers = _failure(error), _HEADERS | error_headers(error)
    body["error"]["root_cause"] = [dict(body["error"])]
    # rsyslog sends its password only when challenged. A browser would show a login dialog.
    if body["status"] == 401 and not request.headers.get("user-agent", "").startswith("Mozilla/"):
        headers["www-authenticate"] = 'Basic realm="Alder"'
    return json_response(body, body["status"], headers)


def _failure(error: AlderError) -> dict[str, Any]:
    if isinstance(error, NoEffectError):
        return {"status": error.status, "error": {"type": error.kind, "reason": error.message}}
    reason = for_shippers(error).reason
    status = OUTCOMES[reason][0]
    kind = _TYPES.get(error.reason) or _TYPES.get(reason, "illegal_argument_exception")
    return {"status": status, "error": {"type": kind, "reason": error.message}}
