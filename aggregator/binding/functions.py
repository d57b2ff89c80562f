"""Binds calls: Alder's own functions, macros, lambdas, aggregates and window functions."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, Protocol

from aggregator.binding import funnel, gap_filling, geo_functions, recursion, search, text_functions
from aggregator.binding.query import Outputs
from aggregator.binding.scope import BOUND, Column, Scope
from aggregator.functions.allowed import FUNNEL, GAP_FILL, GEO, MATCH, SCORE, SEARCH
from aggregator.statement import reader_values, tree
from aggregator.statement.access import key_of
from aggregator.statement.security import Catalog
from aggregator.values import coercions, generic_calls, ordering, types, wide_numbers
from aggregator.values.calls import Call
from aggregator.values.context import Context, element_example
from aggregator.values.signatures import overloads
from aggregator.values.types import Kind
from aggregator.values.value import Elements, Value
from alder.catalog.field_types import NULL_TYPE
from alder.catalog.paths import matching

_LAMBDA_FUNCTIONS: Final = frozenset({"list_transform", "list_filter", "list_reduce"})
_WITHIN_GROUP: Final = {"mode": 0, "quantile_cont": 1, "quantile_disc": 1}
"""Aggregates whose ORDER BY is their first argument, if they have only this many arguments."""
_INDEX: Final = Value(tree.cast(tree.constant("INTEGER", "1"), "BIGINT"), types.BIGINT)


class Arguments(Protocol):
    """Binds the arguments of a call, which may be any expressions."""

    outputs: Outputs
    context: Context

    def value(self, node: tree.Node, scope: Scope) -> Value: ...

    def column(self, node: tree.Node, scope: Scope) -> Column: ...

    def condition(self, node: tree.Node, scope: Scope) -> tree.Node: ...


def called(expressions: Arguments, node: tree.Node, scope: Scope) -> Value:
    """Binds a call. Raises AlderError."""
    if len(node["qualified_name"]["path"]) > 1:
        node = _without_receiver(node)
    written = str(node["function_name"]).lower()
    if written == SEARCH:
        return Value(search.searched(expressions.context, node, scope), types.BOOLEAN)
    if written in GEO or written in {MATCH, SCORE}:
        return _own(expressions, written, node, scope)
    if written == FUNNEL:
        bind = partial(expressions.value, scope=argument_scope(node, scope))
        return funnel.expanded(expressions.context, node, scope, bind)
    if written == GAP_FILL:
        bind = partial(expressions.value, scope=scope)
        return gap_filling.bucket(expressions.outputs, node, bind)
    name = generic_calls.canonical_name(written)
    arguments = tree.arguments(node)
    if name in _LAMBDA_FUNCTIONS and len(arguments) > 1 and arguments[1]["type"] == "LAMBDA":
        return _with_lambda(expressions, name, node, scope)
    scope = argument_scope(node, scope)
    columns = [expressions.column(one, scope) for one in arguments]
    values = [column.value for column in columns]
    if macro := _macro(expressions, node, values, scope):
        return macro
    labels = [entry["name"] for entry in node["arguments"]]
    if name == "struct_pack":
        labels = [label or column.name for label, column in zip(labels, columns, strict=True)]
    builder = _Builder(expressions, node, scope, values, labels)
    if len(values) == _WITHIN_GROUP.get(name) and len(builder.orders) == 1:
        builder.within_group = True
        values = [builder.orders[0][1], *values]
    describe = partial(_described, expressions, node)
    call = Call(name, values, builder.built, describe, labels, node["distinct"])
    return generic_calls.called(expressions.context, call)


def argument_scope(node: tree.Node, scope: Scope) -> Scope:
    """The arguments of an aggregate are the rows' own values, not group keys."""
    if tree.function_name(node) not in Catalog.of_engine().aggregates:
        return scope
    return replace(scope, keys=scope.parent.keys if scope.parent else {}, groups=None)


def _described(expressions: Arguments, node: tree.Node) -> str:
    if any(part.get("type") == BOUND for part in tree.walk(node)):
        return f"{node['function_name']}(…)"
    return expressions.context.parser.expression_text(node)


class _Builder:
    """Binds what a call has besides its arguments, and builds the call with coerced arguments."""

    def __init__(
        self,
        expressions: Arguments,
        node: tree.Node,
        scope: Scope,
        values: Sequence[Value],
        labels: Sequence[str],
    ) -> None:
        self._context = expressions.context
        self._values = values
        self._labels = labels
        self._node = dict(node)
        self.within_group = False
        is_window = node["class"] == "WINDOW"
        orders = node["arg_orders"] if is_window else node["order_bys"]["orders"]
        self.orders = [(one, expressions.value(one["expression"], scope)) for one in orders]
        only = "filter_expr" if is_window else "filter"
        self._node[only] = node[only] and expressions.condition(node[only], scope)
        if is_window:
            self._node |= _window(expressions, node, scope)

    def built(self, values: Sequence[Value]) -> tree.Node:
        if self.within_group:
            orders, values = [{**self.orders[0][0], "expression": values[0].node}], values[1:]
        else:
            orders = [
                term
                for order, value in self.orders
                for term in ordering.orders(self._context, order, self._ordered(value, values))
            ]
        pairs = zip(self._labels, values, strict=True)
        arguments = [{"name": label, "expression": value.node} for label, value in pairs]
        if self._node["class"] == "WINDOW":
            return {**self._node, "arguments": arguments, "arg_orders": orders}
        order_bys = {**self._node["order_bys"], "orders": orders}
        return {**self._node, "arguments": arguments, "order_bys": order_bys}

    def _ordered(self, value: Value, coerced: Sequence[Value]) -> Value:
        """With DISTINCT, DuckDB can order only by what it computes from the arguments."""
        for before, after in zip(self._values, coerced, strict=True):
            if self._node["distinct"] and tree.identity(before.node) == tree.identity(value.node):
                return Value(after.node, after.type.with_origins(value.type.origins))
        return value


def _window(expressions: Arguments, node: tree.Node, scope: Scope) -> tree.Node:
    """The bound PARTITION BY, ORDER BY and frame of a window."""
    context = expressions.context
    partitions = [expressions.value(one, scope) for one in node["partitions"]]
    made: tree.Node = {
        "partitions": [one.typed or ordering.group_key(context, one).node for one in partitions]
    }
    distance = None
    for end in ("start", "end"):
        if node[f"{end}_expr"] is not None:
            bound = expressions.value(node[f"{end}_expr"], scope)
            made[f"{end}_expr"] = coercions.number(bound)
            if node[end].endswith("_RANGE"):
                distance = (
                    types.NUMBER if bound.kind in {Kind.NUMBER, Kind.MIXED} else types.TIMESTAMP
                )
    made["orders"] = []
    for order in node["orders"]:
        value = expressions.value(order["expression"], scope)
        if distance is types.NUMBER:
            wide_numbers.warn_of_rounding(context, [value])
        if distance is not None:
            value = coercions.to(context, value, distance)
        made["orders"] += ordering.orders(context, order, value)
    return made


def _own(expressions: Arguments, name: str, node: tree.Node, scope: Scope) -> Value:
    """One of Alder's own functions, as plain SQL."""
    parser = expressions.context.parser

    def typed(argument: tree.Node) -> tuple[tree.Node, str]:
        value = expressions.value(argument, scope)
        if name in GEO and argument["type"] == "STRUCT_EXTRACT":
            whole = expressions.value(argument["children"][0], scope).type
            if whole.kind is Kind.OBJECT and not matching(str(key_of(argument)), whole.fields()):
                return value.node, NULL_TYPE
        return value.node, "" if name == MATCH and value.kind is Kind.NULL else value.type.sql

    if name == MATCH:
        return Value(text_functions.matched(node, typed, parser), types.BOOLEAN)
    if name == SCORE:
        bindings = expressions.outputs.bindings
        made = text_functions.scored(node, scope.searches, typed, bindings, parser)
        return Value(made, types.NUMBER)
    result = types.NUMBER if name == "geo_distance" else types.BOOLEAN
    return Value(geo_functions.expanded(node, typed, parser), result)


def _macro(
    expressions: Arguments, node: tree.Node, values: Sequence[Value], scope: Scope
) -> Value | None:
    """Binds one of DuckDB's macros by its definition; None for any other call."""
    name, context = str(node["function_name"]).lower(), expressions.context
    known = [one for one in overloads().get(name, ()) if len(one.parameters) == len(values)]
    if len(known) != 1 or not known[0].definition or name.startswith(("json", "variant")):
        return None
    is_plain = node["class"] == "FUNCTION" and not (node["distinct"] or node["filter"])
    if not is_plain or node["order_bys"]["orders"] or any(one["name"] for one in node["arguments"]):
        return None
    body = context.parser.templates.parsed(known[0].definition)
    if "SELECT" in known[0].definition:
        return None
    by_name = dict(zip(known[0].parameter_names, values, strict=True))
    found = expressions.value(body, Scope(variables=by_name))
    if found.typed or found.elements or found.node != _substituted(body, by_name):
        context.measure(found.node)
        return found
    arguments = [{"name": "", "expression": value.node} for value in values]
    return Value({**node, "arguments": arguments}, found.type)


def _substituted(body: tree.Node, values: Mapping[str, Value]) -> tree.Node:
    def argument(column: tree.Node) -> tree.Node:
        value = values.get(column["column_names"][0])
        return column if value is None else value.node

    return tree.replaced(body, "COLUMN_REF", argument)


def _with_lambda(expressions: Arguments, name: str, node: tree.Node, scope: Scope) -> Value:
    """list_transform, list_filter or list_reduce."""
    context = expressions.context
    first, function, *others = tree.arguments(node)
    listed = coercions.as_list(expressions.value(first, scope))
    initial = [expressions.value(one, scope) for one in others]
    lhs = function["lhs"]
    written = tree.arguments(lhs) if lhs["type"] == "FUNCTION" else [lhs]
    names = [str(one.get("column_names", [""])[0]).lower() for one in written]

    is_stored = bool(listed.elements) and name != "list_reduce" and coercions.can_repeat(function)
    elements = Elements.of(listed, is_stored)

    def applied(examples: list[Value]) -> tuple[Value, tree.Node]:
        with context.variables([*examples, *[_INDEX] * len(names)][: len(names)]) as variables:
            inner = {**scope.variables, **dict(zip(names, variables, strict=True))}
            if is_stored and names:
                inner[names[0]] = elements.read(variables[0].node)
            body = expressions.value(function["expr"], replace(scope, variables=inner))
        nodes = [one.node for one in variables]
        return body, nodes[0] if len(nodes) == 1 else tree.function("row", *nodes)

    if name == "list_reduce":
        reduced = recursion.reduction(expressions.outputs, listed, initial, applied)
        (listed, *initial), parameters, body = reduced
        result = body.type
    else:
        listed = elements.source
        body, parameters = applied([element_example(listed)])
        result = listed.type if name == "list_filter" else types.list_of(body.type)
    step = coercions.boolean(body) if name == "list_filter" else body.node
    nodes = [listed.node, {**function, "lhs": parameters, "expr": step}]
    nodes += [one.node for one in initial]
    made = {**node, "arguments": [{"name": "", "expression": one} for one in nodes]}
    if name == "list_filter":
        return context.listed(elements.over(made))
    if not (is_stored and _reads_only(body, parameters)):
        return Value(made, result)

    def read(element: tree.Node) -> Value:
        # A subscript or an outer join may find no element. Only a member is then NULL by itself.
        is_parameter = len(element.get("column_names", ())) == 1
        exists = tree.operation("OPERATOR_IS_NOT_NULL", element)

        def move(part: tree.Node) -> tree.Node:
            part = tree.replaced(part, "COLUMN_REF", lambda _: element)
            return part if is_parameter or body.elements else tree.when(exists, part)

        return body.moved(move)

    return Value(made, result, elements=lambda: Elements(listed, read))


def _reads_only(body: Value, parameter: tree.Node) -> bool:
    """True if a lambda's result is read from the member columns of its only parameter."""
    names = tree.column_names(body.node)
    has_columns = bool(body.elements or body.typed or body.member)
    return has_columns and all(one == parameter.get("column_names") for one in names)


def _without_receiver(node: tree.Node) -> tree.Node:
    """Rewrites ``value.function(…)``, which the parser takes for a schema, as a plain call."""
    name = node["qualified_name"]["path"][-1]
    first = {"name": "", "expression": reader_values.receiver(node)}
    return {
        **node,
        "schema": "",
        "catalog": "",
        "qualified_name": {"path": [name]},
        "arguments": [first, *node["arguments"]],
    }
