"""Binds calls: Alder's own functions, macros, lambdas, aggregates and window functions."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, Protocol

from aggregator.binding import funnel, gap_filling, geo_functions, recursion, search, text_functions
from aggregator.binding.query import Outputs
from aggregator.binding.scope import BoundColumn, Column, Scope
from aggregator.functions.allowed import FUNNEL, GAP_FILL, GEO, MATCH, SCORE, SEARCH
from aggregator.statement import sorted_numbers, templates
from aggregator.statement.security import Catalog
from aggregator.values import (
    coercions,
    followed,
    followed_arrays,
    followed_calls,
    generic_calls,
    ordering,
    types,
    wide_numbers,
)
from aggregator.values.calls import Call
from aggregator.values.context import Context, element_example
from aggregator.values.signatures import overloads
from aggregator.values.types import Kind
from aggregator.values.value import Elements, Value
from alder.catalog.field_types import NULL_TYPE
from alder.catalog.paths import matching
from alder_common.syntax import nodes, tree
from alder_common.syntax.nodes import (
    ColumnRef,
    Comparison,
    Expression,
    Function,
    Lambda,
    Order,
    Window,
)
from alder_common.syntax.printing import to_sql

_LAMBDA_FUNCTIONS: Final = frozenset({"list_transform", "list_filter", "list_reduce"})
_WITHIN_GROUP: Final = {"mode": 0, "quantile_cont": 1, "quantile_disc": 1}
"""Aggregates whose ORDER BY is their first argument, if they have only this many arguments."""
_INDEX: Final = Value(tree.cast(tree.integer(1), "BIGINT"), types.BIGINT)


class Arguments(Protocol):
    """Binds the arguments of a call, which may be any expressions."""

    outputs: Outputs
    context: Context

    def value(self, node: Expression, scope: Scope) -> Value: ...

    def column(self, node: Expression, scope: Scope) -> Column: ...

    def condition(self, node: Expression, scope: Scope) -> Expression: ...


def bind_call(expressions: Arguments, node: nodes.Call, scope: Scope) -> Value:
    """Binds a call. Raises AlderError."""
    if node.qualifier:  # The parser takes the value in `value.function(…)` for a schema.
        arguments = (ColumnRef(node.qualifier), *node.arguments)
        node = node.replace(
            qualifier=(), arguments=arguments, labels=node.labels and ("", *node.labels)
        )
    written, context = node.name, expressions.context
    if context.guarded_coercions is not None and written in Catalog.of_engine().aggregates:
        with context.guarding(None):  # Aggregates skip NULL.
            return bind_call(expressions, node, scope)
    if written == SEARCH:
        return Value(search.bind_search(expressions.context, node, scope), types.BOOLEAN)
    if written in GEO or written in {MATCH, SCORE}:
        return _own(expressions, written, node, scope)
    if written == FUNNEL:
        bind = partial(expressions.value, scope=argument_scope(node, scope))
        return funnel.bind_funnel(expressions.context, node, scope, bind)
    if written == GAP_FILL:
        bind = partial(expressions.value, scope=scope)
        return gap_filling.bucket(expressions.outputs, node, bind)
    name = generic_calls.canonical_name(written)
    arguments = tree.arguments(node)
    if name in _LAMBDA_FUNCTIONS and len(arguments) > 1 and isinstance(arguments[1], Lambda):
        return _with_lambda(expressions, name, node, arguments[1], scope)
    scope = argument_scope(node, scope)
    columns = [expressions.column(one, scope) for one in arguments]
    values = [column.value for column in columns]
    for value in values if node.distinct else ():
        followed.check_grouping(context, value.type)
    followed_arrays.check_call(context, name, values)
    if macro := _macro(expressions, node, values, scope):
        return macro
    labels = [*node.labels] or [""] * len(arguments)
    if name == "struct_pack":
        labels = [label or column.name for label, column in zip(labels, columns, strict=True)]
    builder = _Builder(expressions, node, scope, values, labels)
    if len(values) == _WITHIN_GROUP.get(name) and len(builder.orders) == 1:
        builder.within_group = True
        values = [builder.orders[0][1], *values]
    describe = partial(_describe_call, node)
    call = Call(name, values, builder.built, describe, labels, node.distinct)
    passed = followed.search_arguments(context, name, values)
    call = call.having(*map(followed_arrays.without_bounds, passed))
    result = followed_calls.bind_call(context, call) or generic_calls.coerce_call(context, call)
    return followed_arrays.inherit_bounds(result, values)


def argument_scope(node: Expression, scope: Scope) -> Scope:
    """The arguments of an aggregate are the rows' own values, not group keys."""
    if tree.function_name(node) not in Catalog.of_engine().aggregates:
        return scope
    return replace(scope, keys=scope.parent.keys if scope.parent else {}, groups=None)


def _describe_call(node: nodes.Call) -> str:
    return f"{node.name}(…)" if tree.contains(node, BoundColumn) else to_sql(node)


class _Builder:
    """Binds what a call has besides its arguments, and builds the call with coerced arguments."""

    def __init__(
        self,
        expressions: Arguments,
        node: nodes.Call,
        scope: Scope,
        values: Sequence[Value],
        labels: Sequence[str],
    ) -> None:
        self._context = expressions.context
        self._values = values
        self._labels = labels
        self.within_group = False
        self.orders = [(order, expressions.value(order.expression, scope)) for order in node.orders]
        node = (
            node.replace(filter=expressions.condition(node.filter, scope)) if node.filter else node
        )
        self._node = _window(expressions, node, scope) if isinstance(node, Window) else node

    def built(self, values: Sequence[Value]) -> Expression:
        if self.within_group:
            orders, values = [self.orders[0][0].replace(expression=values[0].node)], values[1:]
        else:
            orders = [
                term
                for order, value in self.orders
                for term in ordering.orders(self._context, order, self._bind_order(value, values))
            ]
        arguments, labels = tuple([value.node for value in values]), tree.labels_of(self._labels)
        if only := self._node.filter:
            arguments = tuple([sorted_numbers.only_among(one, only) for one in arguments])
            orders = [sorted_numbers.only_among(one, only) for one in orders]
        return self._node.replace(arguments=arguments, labels=labels, orders=tuple(orders))

    def _bind_order(self, value: Value, coerced: Sequence[Value]) -> Value:
        """With DISTINCT, DuckDB can order only by what it computes from the arguments."""
        for before, after in zip(self._values, coerced, strict=True):
            if self._node.distinct and tree.identity(before.node) == tree.identity(value.node):
                return Value(after.node, after.type.with_origins(value.type.origins))
        return value


def _window(expressions: Arguments, node: Window, scope: Scope) -> Window:
    """The call with its PARTITION BY, ORDER BY and frame bound."""
    context = expressions.context
    values = [expressions.value(partition, scope) for partition in node.partitions]
    partitions = tuple(value.typed or ordering.group_key(context, value).node for value in values)
    distance, ends, orders = None, [node.start, node.end], list[Order]()
    for position, end in enumerate(ends):
        if end.offset:
            offset = expressions.value(end.offset, scope)
            ends[position] = end.replace(offset=coercions.number(offset))
            if node.units == "RANGE":
                is_number = offset.kind in {Kind.NUMBER, Kind.MIXED}
                distance = types.NUMBER if is_number else types.TIMESTAMP
    for order in node.window_orders:
        value = expressions.value(order.expression, scope)
        if distance is types.NUMBER:
            wide_numbers.refuse_rounding(context, [value])
        if distance is not None:
            value = coercions.to(context, value, distance)
        orders += ordering.orders(context, order, value)
    return node.replace(
        partitions=partitions, window_orders=tuple(orders), start=ends[0], end=ends[1]
    )


def _own(expressions: Arguments, name: str, node: nodes.Call, scope: Scope) -> Value:
    """One of Alder's own functions, as plain SQL."""
    bindings = expressions.outputs.bindings

    def typed(argument: Expression) -> tuple[Expression, str]:
        discard_refusals = bindings.save_refusals()
        value = expressions.value(argument, scope)
        if name in GEO and (access := tree.operands(argument, "MEMBER")):
            discard_refusals()  # The function tries each member that a point may have.
            whole = expressions.value(access[0], scope).type
            if whole.kind is Kind.OBJECT and not matching(
                str(tree.string_value(access[1])), whole.fields()
            ):
                return value.node, NULL_TYPE
        return value.node, "" if name == MATCH and value.kind is Kind.NULL else value.type.sql

    if name == MATCH:
        return Value(text_functions.bind_match(node, typed, bindings), types.BOOLEAN)
    if name == SCORE:
        made = text_functions.bind_score(node, scope.searches, typed, bindings)
        return Value(made, types.NUMBER)
    result = types.NUMBER if name == "geo_distance" else types.BOOLEAN
    return Value(geo_functions.bind_geo_call(node, typed), result)


def _macro(
    expressions: Arguments, node: nodes.Call, values: Sequence[Value], scope: Scope
) -> Value | None:
    """Binds one of DuckDB's macros by its definition; None for any other call."""
    name, context = node.name, expressions.context
    known = [one for one in overloads().get(name, ()) if len(one.parameters) == len(values)]
    if len(known) != 1 or not known[0].definition or name.startswith(("json", "variant")):
        return None
    is_plain = isinstance(node, Function) and not (node.distinct or node.filter)
    if not is_plain or node.orders or node.labels:
        return None
    body = templates.parse(known[0].definition)
    if "SELECT" in known[0].definition:
        return None
    by_name = dict(zip(known[0].parameter_names, values, strict=True))
    found = expressions.value(body, Scope(variables=by_name))
    # The planner can use comparisons and subscripts only if it sees them.
    is_needed = (
        found.typed
        or found.elements
        or any(
            isinstance(part, Comparison) or tree.operands(part, "IN", "INDEX", "SLICE")
            for part in tree.walk(body)
        )
    )
    if is_needed or found.node != _substitute_arguments(body, by_name):
        context.measure(found.node)
        return found
    arguments = tuple(value.node for value in values)
    return Value(node.replace(arguments=arguments), found.type)


def _substitute_arguments(body: Expression, values: Mapping[str, Value]) -> Expression:
    def argument(column: ColumnRef) -> Expression:
        value = values.get(column.names[0])
        return column if value is None else value.node

    return tree.replace_outermost(body, ColumnRef, argument)


def _with_lambda(
    expressions: Arguments, name: str, node: nodes.Call, function: Lambda, scope: Scope
) -> Value:
    """list_transform, list_filter or list_reduce."""
    context = expressions.context
    first, _, *others = node.arguments
    listed = coercions.as_list(context, expressions.value(first, scope))
    initial = [expressions.value(one, scope) for one in others]
    written = function.head.arguments if isinstance(function.head, Function) else [function.head]
    names = ["".join(tree.names_of(parameter)[:1]).lower() for parameter in written]

    is_stored = bool(listed.elements) and name != "list_reduce" and coercions.can_repeat(function)
    elements = Elements.of(listed, is_stored)

    def applied(examples: list[Value]) -> tuple[Value, Expression]:
        with context.variables([*examples, *[_INDEX] * len(names)][: len(names)]) as variables:
            inner = {**scope.variables, **dict(zip(names, variables, strict=True))}
            if is_stored and names:
                inner[names[0]] = elements.read(variables[0].node)
            body = expressions.value(function.body, replace(scope, variables=inner))
        head = [variable.node for variable in variables]
        return body, head[0] if len(head) == 1 else tree.function("row", *head)

    if name == "list_reduce":
        reduced = recursion.reduction(expressions.outputs, listed, initial, applied)
        (listed, *initial), parameters, body = reduced
        result = body.type
    else:
        listed = elements.source
        body, parameters = applied([element_example(listed)])
        result = listed.type if name == "list_filter" else types.list_of(body.type)
    step = coercions.boolean(body) if name == "list_filter" else body.node
    step = function.replace(head=parameters, body=step)
    made = node.replace(arguments=(listed.node, step, *(one.node for one in initial)), labels=())
    if name == "list_filter":
        return context.listed(elements.over(made))
    if not (is_stored and _reads_only(body, parameters)):
        return Value(made, result)

    def read(element: Expression) -> Value:
        # A subscript or an outer join may find no element. Only a member is then NULL by itself.
        is_parameter = len(tree.names_of(element)) == 1
        exists = tree.operation("IS NOT NULL", element)

        def move(part: Expression) -> Expression:
            part = tree.replace_outermost(part, ColumnRef, lambda _: element)
            return part if is_parameter or body.elements else tree.when(exists, part)

        return body.moved(move)

    return Value(made, result, elements=lambda: Elements(listed, read))


def _reads_only(body: Value, parameter: Expression) -> bool:
    """True if a lambda's result is read from the member columns of its only parameter."""
    names = tree.column_names(body.node)
    has_columns = bool(body.elements or body.typed or body.member)
    return has_columns and all(one == tree.names_of(parameter) for one in names)
