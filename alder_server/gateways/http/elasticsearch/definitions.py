"""Checks the definitions of indexes, templates and lifecycle policies, none of which Alder keeps.

A member is accepted only if it would not change which documents Elasticsearch stores, or their
``_source``. Any other is refused, also one that is unknown.
"""

from collections.abc import Callable, Collection, Iterator
from typing import Any, Final

import orjson

from alder.common_errors import invalid, unsupported
from alder.errors import AlderError

SETTINGS: Final = (
    "analysis", "auto_expand_replicas", "codec", "hidden", "lifecycle.name",
    "lifecycle.rollover_alias", "mapping.depth", "mapping.ignore_above", "mapping.ignore_malformed",
    "mapping.nested_fields", "mapping.total_fields", "max_docvalue_fields_search",
    "max_result_window", "merge", "number_of_replicas", "number_of_routing_shards",
    "number_of_shards", "priority", "queries.cache", "query.default_field", "refresh_interval",
    "routing.allocation", "similarity", "sort", "store", "translog",
)  # fmt: skip
"""Each name includes the settings below it."""
MAPPINGS: Final = (
    "_data_stream_timestamp", "_meta", "date_detection", "dynamic", "dynamic_date_formats",
    "dynamic_templates", "numeric_detection", "properties", "subobjects",
)  # fmt: skip
TEMPLATES: Final = (
    "_meta", "allow_auto_create", "composed_of", "data_stream", "deprecated",
    "ignore_missing_component_templates", "index_patterns", "order", "priority", "version",
)  # fmt: skip
POLICY_ACTIONS: Final = (
    "allocate", "forcemerge", "migrate", "rollover", "searchable_snapshot", "set_priority",
    "shrink",
)  # fmt: skip
ALIAS_OPTIONS: Final = ("is_hidden", "is_write_index")
TRANSFORM: Final = "change the documents in the shipper, or create the collection with --transform"
SHARE: Final = "send several names to one collection with the setting index_rules"
_RETAIN: Final = "set `retain` in the setting index_rules, or create the collection with --retain"
_REMEDIES: Final = {
    "_source": TRANSFORM,
    "default_pipeline": TRANSFORM,
    "final_pipeline": TRANSFORM,
    "delete": _RETAIN,
    "lifecycle": _RETAIN,
}
_INDEX: Final = ("aliases", "mappings", "settings")
Object = dict[str, Any]


def parse_definition(data: bytes) -> Object:
    """The body of a request as a JSON object. An empty body is an empty object."""
    try:
        return _as_object(orjson.loads(data.strip() or b"{}"), "the body")
    except orjson.JSONDecodeError as error:
        raise invalid(f"the body is not valid JSON: {error}") from None


def check_index(body: Object, is_own_name: Callable[[str], bool] = lambda _: False) -> None:
    """``is_own_name`` says whether writes to an alias reach the collection of this index."""
    _check_members(body, _INDEX, "an index")
    for name, options in _as_object(body.get("aliases"), "aliases").items():
        if not is_own_name(name):
            raise unsupported(f"Alder has no aliases, so {name[:80]} is another index; {SHARE}")
        _check_members(options, ALIAS_OPTIONS, "an alias")
    for name in _setting_names(_as_object(body.get("settings"), "settings")):
        if not any(f"{name}.".startswith(f"{known}.") for known in SETTINGS):
            raise _refusal(name, "the settings of an index")
    _check_mappings(_as_object(body.get("mappings"), "mappings"))


def check_template(body: Object) -> None:
    """Checks an index template, a component template or a legacy template."""
    _check_members(body, (*TEMPLATES, *_INDEX, "template"), "a template")
    check_index({name: body.get(name) for name in _INDEX})
    if not isinstance(body.get("template"), str):  # In a legacy template, it is the pattern.
        check_index(_as_object(body.get("template"), "template"))


def check_policy(body: Object) -> None:
    """Checks a lifecycle policy."""
    policy = _check_members(body, ("policy",), "a lifecycle policy").get("policy")
    phases = _check_members(policy, ("phases", "_meta"), "a lifecycle policy").get("phases")
    for phase in _as_object(phases, "phases").values():
        actions = _check_members(phase, ("actions", "min_age"), "a phase").get("actions")
        _check_members(actions, POLICY_ACTIONS, "a lifecycle policy")


def check_data_stream(body: Object) -> None:
    """A data stream has no definition of its own. A body would set its retention or options."""
    if body:
        raise unsupported(f"Alder does not support options of a data stream; {_RETAIN}")


def _check_mappings(mappings: Object) -> None:
    if mappings.get("_source") in ({}, {"enabled": True}):
        mappings = {name: value for name, value in mappings.items() if name != "_source"}
    waiting = [_check_members(mappings, MAPPINGS, "a mapping")]
    while waiting:
        mapping = waiting.pop()
        if mapping.get("dynamic") == "strict":
            raise unsupported('Alder stores every field; leave "dynamic": "strict" out')
        fields = _as_object(mapping.get("properties"), "properties")
        waiting += (_as_object(one, "the mapping of a field") for one in fields.values())


def _setting_names(settings: Object) -> Iterator[str]:
    """Settings may be nested or have dots, with or without ``index`` in front."""
    waiting = list(settings.items())
    while waiting:
        name, value = waiting.pop()
        if isinstance(value, dict):
            waiting += ((f"{name[:200]}.{key}", inner) for key, inner in value.items())
        elif value not in (None, "_none"):
            yield name.removeprefix("index.")


def _check_members(value: object, known: Collection[str], where: str) -> Object:
    members = _as_object(value, where)
    for name, member in members.items():
        if name not in known and member is not None:
            raise _refusal(name, where)
    return members


def _as_object(value: object, what: str) -> Object:
    if value is not None and not isinstance(value, dict):
        raise invalid(f"{what} must be a JSON object")
    return value or {}


def _refusal(name: str, where: str) -> AlderError:
    remedy = f", and {_REMEDIES[name]}" if name in _REMEDIES else ""
    return unsupported(f"Alder does not support {name[:80]} in {where}; leave it out{remedy}")
