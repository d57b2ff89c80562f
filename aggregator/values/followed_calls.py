"""The calls whose result for a followed table's column would differ from PostgreSQL's."""

from typing import Final

from aggregator.statement.templates import fill_template
from aggregator.values import comparisons, followed, followed_limits, types
from aggregator.values.calls import Call
from aggregator.values.context import Context
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder_common.syntax import tree

_EXACT_TEXT: Final = (
    "CASE WHEN json_type(a0) IN ('VARCHAR', 'NULL') THEN a0 ->> '$' ELSE a0::VARCHAR END"
)
_EXTRACTS_TEXT: Final = frozenset({"->>", "json_extract_string", "json_extract_path_text"})
_EXTRACTS_JSON: Final = frozenset({"json_extract", "json_extract_path"})
_WITHOUT_FRACTIONS: Final = frozenset({sql_types.VARCHAR, sql_types.BIGINT, sql_types.BOOLEAN})


def bind_call(context: Context, call: Call) -> Value | None:
    """The call by the rules of its first argument's column; None if the usual rules apply."""
    if not call.arguments:
        return None
    value, *others = call.arguments
    is_followed_time = value.kind is Kind.TIME and context.reads_followed_times
    if call.name in {"isfinite", "isinf"} and is_followed_time and not others:
        node = comparisons.among(context, value, followed_limits.infinite_literals())
        return Value(node if call.name == "isinf" else tree.operation("NOT", node), types.BOOLEAN)
    if call.name in _EXTRACTS_JSON and len(others) == 1:
        return extract_json(value, others[0])
    if call.name in _EXTRACTS_TEXT and len(others) == 1:
        member = extract_json(value, others[0])
        return member and Value(fill_template(_EXACT_TEXT, member.node), types.TEXT)
    return None


def extract_json(value: Value, path: Value) -> Value | None:
    """``value -> path`` with all digits, for a table's JSON; None if nothing could be rounded."""
    if not followed.is_json(value) or path.kind not in {Kind.TEXT, Kind.NUMBER}:
        return None
    key = path.literal or ""
    known = value.type.fields().get(key)
    is_wildcard = key.startswith("$") and "*" in key
    if is_wildcard or (known and known.sql in _WITHOUT_FRACTIONS):
        return None
    return followed.exact_member(value, path)
