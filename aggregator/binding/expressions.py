"""Binds expressions: each name of a field becomes a column.

On a JSON value, ``.key`` and ``['key']`` read a member, which is JSON as well, and ``[n]`` counts
from 1 as on any list. So a list of objects can be read like a list of structs.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from aggregator.binding import columns, geo_functions, text_functions
from aggregator.binding.select_list import expand
from aggregator.functions.allowed import GEO, MATCH, SCORE
from aggregator.statement import tree
from aggregator.statement.access import as_list, key_of, steps
from aggregator.statement.scope import Bindings, Ctes, Scope, Source, resolve, whole_row
from aggregator.statement.syntax import Parser
from alder.catalog import paths
from alder.catalog.field_types import NULL_TYPE

BindQuery = Callable[[tree.Node, Scope | None, Ctes], tuple[tree.Node, list[str] | None]]
"""Binds a query inside a scope; gives the names of its columns, None if they aren't known."""

LAMBDA_FUNCTIONS: Final = frozenset(
    {
        f"{kind}_{verb}"
        for kind in ("list", "array")
        for verb in ("transform", "apply", "filter", "reduce")
    }
    | {"apply", "filter", "reduce"}
)
_LIST_FUNCTIONS: Final = frozenset({"unnest", "len", "array_length"})


class Expressions:
    """Binds the expressions of one statement."""

    def __init__(self, bindings: Bindings, parser: Parser, query: BindQuery) -> None:
        self._bindings = bindings
        self._parser = parser
        self._query = query

    def bound(self, node: tree.Node, scope: Scope) -> tree.Node:
        """The bound expression; its alias stays. Raises AlderError."""
        bound, _ = self._typed(node, scope)
        if node.get("alias") and bound.get("alias") != node["alias"]:
            return tree.named(bound, node["alias"])
        return bound

    def _typed(self, node: tree.Node, scope: Scope) -> tuple[tree.Node, str]:
        """The bound expression and its SQL type, "" if that is not known."""
        match node.get("type"):
            case "COLUMN_REF" | "STRUCT_EXTRACT" | "ARRAY_EXTRACT":
                return self._access(node, scope)
            case "ARRAY_SLICE":
                first, *rest = node["children"]
                child, sql_type = self._typed(first, scope)
                bounds = [self.bound(entry, scope) for entry in rest]
                return {**node, "children": [as_list(child, sql_type), *bounds]}, ""
            case "SUBQUERY":
                inner, _ = self._query(node["subquery"]["node"], scope, scope.ctes)
                bound = {**node, "subquery": {**node["subquery"], "node": inner}}
                if node.get("child"):
                    bound["child"] = self.bound(node["child"], scope)
                return bound, ""
            case "STAR":
                columns.refuse(scope)
                return node, ""
            case columns.COLUMN:
                return node["bound"], self._type_of(node["bound"])
            case "FUNCTION":
                return self._function(node, scope), ""
            case "VALUE_CONSTANT" | "TYPE":
                return node, ""
            case _:
                return tree.mapped(node, lambda child: self.bound(child, scope)), ""

    def _type_of(self, bound: tree.Node) -> str:
        found = self._bindings.field_at(bound)
        return found[1].sql_type if found is not None else ""

    def _function(self, node: tree.Node, scope: Scope) -> tree.Node:
        name = str(node["function_name"]).lower()

        def typed(argument: tree.Node) -> tuple[tree.Node, str]:
            return self._typed(argument, scope)

        if len(node["qualified_name"]["path"]) > 1:
            return self._function(_as_call(node), scope)
        if name == MATCH:
            return text_functions.matched(node, typed, self._parser)
        if name in GEO:
            return geo_functions.expanded(node, typed, self._parser)
        if name == SCORE:
            return text_functions.scored(node, scope.searches, typed, self._bindings, self._parser)
        arguments = []
        for index, argument in enumerate(node["arguments"]):
            expression = argument["expression"]
            if name in LAMBDA_FUNCTIONS and expression["type"] == "LAMBDA":
                bound = self._lambda(expression, scope)
            else:
                bound, sql_type = self._typed(expression, scope)
                takes_list = name in _LIST_FUNCTIONS or name.startswith("list_")
                if index == 0 and takes_list and name != "list_value":
                    bound = as_list(bound, sql_type)
            if name == "struct_pack" and not argument["name"]:
                argument = {**argument, "name": self._member_name(expression, bound)}
            arguments.append({**argument, "expression": bound})
        rest = {key: value for key, value in node.items() if key != "arguments"}
        mapped = tree.mapped(rest, lambda child: self.bound(child, scope))
        return {**mapped, "arguments": arguments}

    def _member_name(self, written: tree.Node, bound: tree.Node) -> str:
        """What the engine calls a column in a struct; "" for any other expression."""
        found = self._bindings.field_at(bound) if written["type"] == "COLUMN_REF" else None
        if found is None:
            return ""
        name, key = str(written["column_names"][-1]), paths.split(found[1].path)[-1]
        return key if key.lower() == name.lower() else name

    def _lambda(self, node: tree.Node, scope: Scope) -> tree.Node:
        names = frozenset(parts[0].lower() for parts in tree.column_names(node["lhs"]))
        inner = replace(scope, lambdas=scope.lambdas | names)
        return {**node, "expr": self.bound(node["expr"], inner)}

    def _access(self, node: tree.Node, scope: Scope) -> tuple[tree.Node, str]:
        base, chain = steps(node)
        if base.get("type") != "COLUMN_REF":
            return tree.mapped(node, lambda child: self.bound(child, scope)), ""
        parts = list(base["column_names"])
        keys: list[str] = []
        for step in chain:
            key = key_of(step)
            if key is None:
                break
            keys.append(key)
        row = whole_row(scope, self._bindings, parts[0]) if len(parts) == 1 and not keys else None
        if row is not None:
            return self._row(row, chain, scope)
        found = resolve(scope, self._bindings, parts + keys)
        if found is None:
            if node is base:
                return node, ""
            return self._engine_access(node, scope), ""
        current, entry = found
        if entry.sql_type == NULL_TYPE:
            return current, ""
        sql_type = entry.sql_type
        steps_left = chain[len(keys) :]
        for step in steps_left:
            current, sql_type = self._step(current, sql_type, step, scope)
        if steps_left and sql_type == "JSON":
            null = tree.cast(tree.constant("STRING", "null"), "JSON")
            current = tree.function("nullif", current, null)
        return current, sql_type

    def _row(self, row: Source, chain: list[tree.Node], scope: Scope) -> tuple[tree.Node, str]:
        """A whole row of a collection as a struct, and the accesses on it."""
        fields = expand(
            {**tree.star(), "relation_name": row.alias}, scope, self._bindings, self.bound
        )
        packed = tree.function("struct_pack")
        packed["arguments"] = [
            {"name": field.name or "", "expression": tree.named(field.node, "")} for field in fields
        ]
        for step in chain:
            index = self.bound(step["children"][1], scope)
            packed = {**step, "alias": "", "children": [packed, index]}
        return packed, ""

    def _step(
        self, current: tree.Node, sql_type: str, step: tree.Node, scope: Scope
    ) -> tuple[tree.Node, str]:
        key = key_of(step)
        if key is not None and sql_type == "JSON":
            pointer = tree.constant("STRING", paths.json_pointer([key]))
            return tree.function("json_extract", current, pointer), "JSON"
        index = self.bound(step["children"][1], scope)
        within = as_list(current, sql_type) if key is None else current
        inner_type = "JSON" if sql_type == "JSON" else sql_type.removesuffix("[]")
        known = inner_type if sql_type.endswith("[]") or sql_type == "JSON" else ""
        return {**step, "alias": "", "children": [within, index]}, known

    def _engine_access(self, node: tree.Node, scope: Scope) -> tree.Node:
        """An access on a name that the engine resolves: only the parts in brackets are bound."""
        if node.get("type") not in {"STRUCT_EXTRACT", "ARRAY_EXTRACT"}:
            return node
        inner, index = node["children"]
        return {
            **node,
            "children": [self._engine_access(inner, scope), self.bound(index, scope)],
        }


def _as_call(node: tree.Node) -> tree.Node:
    """Rewrites ``value.function(…)``, which the parser takes for a schema, as a plain call."""
    *value, name = node["qualified_name"]["path"]
    first = {"name": "", "expression": tree.column(*value)}
    return {
        **node,
        "schema": "",
        "catalog": "",
        "qualified_name": {"path": [name]},
        "arguments": [first, *node["arguments"]],
    }
