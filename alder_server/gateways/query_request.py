"""Builds a query from the members of a JSON request, for HTTP and for gRPC's service ``Json``."""

from collections.abc import Mapping
from typing import Any

from google.protobuf.message import DecodeError

from alder.client.cursor import request_of
from alder.client.settings import DEFAULTS, TIMEOUT_S_MAX, leading
from alder.client.token import Token
from alder.common_errors import forbidden, invalid
from alder.sql.tokens import CHANGING_VERBS, verb_of
from alder.v1 import query_pb2
from alder_server.gateways.exact_json import with_exact_lists


def request_from(given: Mapping[str, Any]) -> tuple[query_pb2.ExecuteRequest, float | None]:
    """The query that the members describe, and its timeout. Raises AlderError."""
    script = leading(given.get("sql", ""))
    if not script.rest.strip():
        raise invalid(
            "the request has no statement; SET applies only to a statement that follows it in "
            "the same request"
        )
    if given.get("read_only") and (verb := verb_of(script.rest)) in CHANGING_VERBS:
        raise forbidden(f"{verb} changes something, but the request has read_only")
    settings = script.changed(DEFAULTS)
    timeout_s = given.get("timeout_s", settings.timeout_s)
    if timeout_s is not None and not 0 < timeout_s <= TIMEOUT_S_MAX:
        raise invalid(f"timeout_s must be above 0 and at most {TIMEOUT_S_MAX:.0f}")
    for name in "rows_max", "now_us":
        if not 0 <= given.get(name, 0) < 1 << 63:
            raise invalid(f"{name} must be a non-negative integer")
    try:
        request = request_of(
            settings,
            _parameters(given.get("parameters")),
            as_of=given.get("as_of"),
            min_lsn=given.get("min_lsn"),
        )
    except RecursionError, DecodeError:
        raise invalid("the parameters are nested too deeply") from None
    request.sql, request.query_id = script.rest, given.get("query_id", "")
    request.time_zone = given.get("time_zone", request.time_zone)
    request.now_us = given.get("now_us", 0)
    if positions := given.get("min_positions"):
        request.min_positions.extend(Token.from_text(positions).to_proto())
    return request, timeout_s


def _parameters(given: list[Any] | dict[str, Any] | None) -> list[Any] | dict[str, Any] | None:
    if isinstance(given, dict):
        return {name: with_exact_lists(one) for name, one in given.items()}
    return given and list(map(with_exact_lists, given))
