"""Rewrites the aggregate ``window_funnel(window, time, step, ...)`` as plain SQL.

Each step's events are collected in a list, which leaves can do. The lists are then combined one
step at a time. A *chain* is the last event of a sequence that has completed the steps so far, with
the time of the sequence's first event. The chains and the next step's events are sorted together,
and an event extends the chain directly before it. No other pair matters: an earlier chain began no
later, and a later event leaves less of the window.

A loop over the events with ``list_reduce`` would be simpler, but DuckDB takes about twenty times as
long for it in one large group.
"""

from collections.abc import Callable
from typing import Final

from aggregator.binding.scope import Scope
from aggregator.statement.templates import fill_template
from aggregator.values import coercions, ordering, time_zones, types
from aggregator.values.context import Context
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.common_errors import over_limit, unsupported
from alder.errors import AlderError, Reason
from alder_common.syntax import tree
from alder_common.syntax.nodes import Call, Expression, Function, Window

STEPS_MAX: Final = 32
_EXAMPLE: Final = "window_funnel(INTERVAL 1 HOUR, _time, type = 'view', type = 'buy')"
_EVENTS: Final = (
    "list_transform(coalesce(a0, []), lambda __le: "
    "struct_insert(__le, step := CAST(-{step} AS TINYINT), began := __le['moment']))"
)
"""Later steps sort first, so that an event that matches two steps does not follow itself."""
_EXTENDED: Final = (
    "list_transform(list_filter(list_zip(__lm, __lm[2:], true), lambda __lp: "
    "__lp[1]['step'] = __lp[2]['step'] + 1 AND __lp[2]['moment'] - __lp[1]['began'] <= a1), "
    "lambda __lp: struct_update(__lp[2], began := __lp[1]['began']))"
)
_LEVEL: Final = (
    "CAST(coalesce(-(list_reduce(a0, lambda __lc, __ls: list_transform("
    f"list_transform([list_sort(list_concat(__lc, __ls))], lambda __lm: {_EXTENDED}), "
    "lambda __ln: CASE WHEN len(__ln) > 0 THEN __ln ELSE __lc[:1] END)[1])[1]['step']), 0) "
    "AS INTEGER)"
)
"""If no chain can be extended, one of them is kept for its step number."""


def bind_funnel(
    context: Context, call: Call, scope: Scope, bind: Callable[[Expression], Value]
) -> Value:
    """The number of steps that a group completes. Raises AlderError."""
    _check(call)
    window, time, *steps = map(bind, tree.arguments(call))
    length, moment = _as_numbers(context, window, time)
    ties = _given_order(context, call, bind) or _log_order(time, scope)
    members = {"moment": moment, **{f"tie{at}": one for at, one in enumerate(ties)}}
    event = coercions.pack_struct({name: Value(one, types.OTHER) for name, one in members.items()})
    wanted = [tree.function("isfinite", moment)]
    if call.filter:
        wanted.append(coercions.boolean(bind(call.filter)))
    lists = []
    for number, step in enumerate(steps, 1):
        if step.kind not in {Kind.BOOLEAN, Kind.MIXED, Kind.NULL, Kind.OTHER}:
            raise _wrong(f"step {number} of window_funnel is not a condition")
        only = tree.conjunction([coercions.boolean(step), *wanted])
        events = Function("list", (event.node,), filter=only)
        lists.append(fill_template(_EVENTS.format(step=number), events))
    level = fill_template(_LEVEL, tree.function("list_value", *lists), length)
    return Value(level, types.named_type("INTEGER"))


def _check(call: Call) -> None:
    if isinstance(call, Window) or call.distinct:
        raise unsupported("window_funnel does not support OVER or DISTINCT; use it with GROUP BY")
    steps = len(call.arguments) - 2
    if steps < 1 or call.labels:
        raise _wrong("window_funnel takes a window, a time and conditions, without names")
    if steps > STEPS_MAX:
        raise over_limit(f"window_funnel has {steps} steps; use at most {STEPS_MAX}")


def _as_numbers(context: Context, window: Value, time: Value) -> tuple[Expression, Expression]:
    """The window and the time in one unit."""
    if tree.column_names(window.node) or not coercions.can_repeat(window.node):
        raise _wrong("the window of window_funnel must be a constant")
    if window.kind is Kind.NUMBER or (window.kind is Kind.NULL and time.kind is Kind.NUMBER):
        time = coercions.narrow_type(time)
        if time.kind in {Kind.NUMBER, Kind.NULL}:
            return window.node, time.node
    elif window.kind in {Kind.INTERVAL, Kind.TEXT, Kind.NULL}:
        time = time_zones.strip_conversion(coercions.time(context, time))
        if time.kind in {Kind.TIME, Kind.NULL}:
            node = coercions.null("TIMESTAMP") if time.kind is Kind.NULL else time.node
            length = tree.cast(window.node, "INTERVAL")
            return tree.function("epoch_us", length), tree.function("epoch_us", node)
    raise _wrong("window_funnel needs an interval and a timestamp, or two numbers")


def _given_order(
    context: Context, call: Call, bind: Callable[[Expression], Value]
) -> list[Expression]:
    orders = call.orders
    if any(one.direction == "DESC" or one.nulls == "FIRST" for one in orders):
        raise unsupported(
            "ORDER BY in window_funnel does not support DESC or NULLS FIRST; "
            "order by an expression that increases"
        )
    return [ordering.sort_key(context, bind(one.expression)).node for one in orders]


def _log_order(time: Value, scope: Scope) -> list[Expression]:
    """The log position of the row that the time comes from."""
    aliases = {names[0] for names in tree.column_names(time.node)}
    for table in scope.tables:
        keys = table.log_order()
        if keys and (len(scope.tables) == 1 or aliases == {tree.column_names(keys[0])[0][0]}):
            return keys
    raise unsupported(
        "window_funnel can't order events with equal times, because these rows have no log "
        "position; add ORDER BY after the last step, as in window_funnel(… ORDER BY sequence)"
    )


def _wrong(problem: str) -> AlderError:
    return AlderError(Reason.WRONG_TYPE, f"{problem}; write it like {_EXAMPLE}")
