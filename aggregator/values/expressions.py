"""Reads the values in expressions as their places ask for them."""

from collections.abc import Callable, Sequence
from typing import Final

from aggregator.statement import tree
from aggregator.statement.aliases import explicit
from aggregator.values.calls import Calls
from aggregator.values.columns import Columns
from aggregator.values.comparisons import Comparisons
from aggregator.values.families import Family, family_of
from aggregator.values.scope import Families, Scope
from aggregator.values.value import Readings, Value

ReadQuery = Callable[[tree.Node, Scope], tuple[tree.Node, Families]]
"""Reads the values of a subquery; gives the families of its columns."""
_LITERALS: Final = {
    "INTEGER": Family.NUMBER,
    "NUMERIC": Family.NUMBER,
    "STRING": Family.TEXT,
    "BOOLEAN": Family.BOOLEAN,
}
_BETWEEN: Final = ("input", "lower", "upper")
_TABLE, _COLUMN = "__mixed", "value"
_CONDITIONS: Final = frozenset({"OPERATOR_NOT", "OPERATOR_IS_NULL", "OPERATOR_IS_NOT_NULL"})


class Expressions:
    """Reads the expressions of one statement."""

    def __init__(
        self, calls: Calls, readings: Readings, columns: Columns, query: ReadQuery
    ) -> None:
        self._query = query
        self._read = readings
        self._calls = calls
        self._compare = Comparisons(readings)
        self._columns = columns

    def node(self, node: tree.Node, scope: Scope) -> tree.Node:
        """The expression; its alias stays."""
        return tree.named(self.value(node, scope).node, node.get("alias", ""))

    def mapped(self, node: tree.Node, scope: Scope) -> tree.Node:
        """A node with the expressions somewhere below it."""

        def change(child: tree.Node) -> tree.Node:
            return self.node(child, scope) if "class" in child else self.mapped(child, scope)

        return tree.mapped(node, change)

    def value(self, node: tree.Node, scope: Scope) -> Value:
        """The value of an expression, in which each value is read as its place asks."""
        if scope.keys and tree.identity(node) in scope.keys:
            return self._key(node, scope)
        match str(node.get("type")):
            case "COLUMN_REF":
                known = self._columns.value(node)
                return known or self._read.whole(node, scope.family(node["column_names"]))
            case "VALUE_CONSTANT":
                kind, text = tree.literal(node) or ("", "")
                literal = text if kind == "STRING" else None
                return Value(node, _LITERALS.get(kind, Family.UNKNOWN), literal=literal)
            case "OPERATOR_CAST":
                return self._cast(node, scope)
            case "SUBQUERY":
                return self._subquery(node, scope)
            case "COMPARE_BETWEEN":
                value, *bounds = (self.value(node[one], scope) for one in _BETWEEN)
                plain = {"input": value.node, "lower": bounds[0].node, "upper": bounds[1].node}
                read = self._compare.between(value, *bounds)
                return Value(read or {**node, **plain}, Family.BOOLEAN)
            case "COMPARE_IN":
                first, *others = (self.value(one, scope) for one in node["children"])
                return Value(self._compare.among(first, others), Family.BOOLEAN)
            case kind if node.get("class") == "COMPARISON":
                left, right = self.value(node["left"], scope), self.value(node["right"], scope)
                return Value(self._compare.compared(kind, left, right), Family.BOOLEAN)
            case "FUNCTION":
                return self._function(node, scope)
            case "ARRAY_EXTRACT":
                inner = node["children"][0]
                json = inner.get("type") == "OPERATOR_CAST" and _type_name(inner) == "JSON[]"
                family = Family.JSON if json else Family.UNKNOWN
                return self._read.whole(self.mapped(node, scope), family)
            case "OPERATOR_COALESCE":
                values = [self.value(one, scope) for one in node["children"]]
                nodes, family = self._calls.alike(values)
                return self._read.whole({**node, "children": nodes}, family)
            case "CASE_EXPR":
                return self._case(node, scope)
            case "LAMBDA":
                return Value(node, Family.UNKNOWN)
        if node.get("class") == "WINDOW":
            return self._window(node, scope)
        condition = node.get("class") == "CONJUNCTION" or str(node.get("type")) in _CONDITIONS
        family = Family.BOOLEAN if condition else Family.UNKNOWN
        return Value(self.mapped(node, scope), family)

    def orders(
        self, orders: Sequence[tree.Node], scope: Scope, items: Sequence[tree.Node] = ()
    ) -> list[tree.Node]:
        """The terms of an ORDER BY; mixed values come as numbers first, then text.

        ``items``: the select list, whose aliases and places terms may mean.
        """
        found = []
        for order in orders:
            term = order["expression"]
            meant = explicit(term, list(items)) if items else term
            value = None if meant is None else self.value(meant, scope)
            if value is None or not value.mixed or value.parts is None:
                key = self._columns.sort_key(value.node) if value and items else None
                found.append({**order, "expression": key or self.node(term, scope)})
                continue
            if order["null_order"] == "NULLS FIRST":
                absent = self._read.is_null(value)
                found.append({**order, "type": "DESCENDING", "expression": absent})
            last = {**order, "null_order": "NULLS LAST"}
            found += [{**last, "expression": one} for one in self._read.ranks(value)]
        return found

    def _key(self, node: tree.Node, scope: Scope) -> Value:
        """A group key, or a value of SELECT DISTINCT: equal numbers are one.

        Outside of aggregates, only the whole of it is known.
        """
        found = self.value(node, scope.with_keys(frozenset()))
        if not found.mixed:
            return Value(found.node, found.family)
        return self._read.whole(self._read.distinct(found), Family.JSON)

    def _cast(self, node: tree.Node, scope: Scope) -> Value:
        child = self.value(node["child"], scope)
        family = family_of(_type_name(node))
        inner = child.node
        definite = family not in {Family.JSON, Family.MIXED, Family.OTHER}
        if child.mixed and (family is Family.TEXT or (definite and child.family is Family.JSON)):
            inner = self._read.text(child)
        elif not child.mixed and child.parts is not None and family is Family.NUMBER:
            casts = [{**node, "alias": "", "child": one} for one in child.parts.numbers]
            return Value(tree.first_of(casts), family)
        return self._read.whole({**node, "child": tree.named(inner, "")}, family)

    def _subquery(self, node: tree.Node, scope: Scope) -> Value:
        inner, families = self._query(node["subquery"]["node"], scope)
        family = Family.UNKNOWN
        if len(families) == 1:
            [family] = families.values()
        made = dict(node)
        if node.get("child"):
            child = self.value(node["child"], scope)
            made["child"] = self._calls.as_asked(child, {family})
            if family in {Family.MIXED, Family.JSON}:
                inner, made["child"] = self._alike(inner, family, child)
        made["subquery"] = {**node["subquery"], "node": inner}
        scalar = node["subquery_type"] == "SCALAR"
        return self._read.whole(made, family if scalar else Family.BOOLEAN)

    def _alike(self, query: tree.Node, family: Family, child: Value) -> tuple[tree.Node, tree.Node]:
        """A subquery of mixed values and what is compared with them, read as the latter asks."""
        table = {**tree.subquery_table(query, _TABLE), "column_name_alias": [_COLUMN]}
        value = self._read.whole(tree.column(_TABLE, _COLUMN), family)
        if child.mixed and child.equal and value.equal:
            return tree.select([value.equal], table), child.equal
        asked = {child.family}
        return tree.select([self._calls.as_asked(value, asked)], table), child.node

    def _case(self, node: tree.Node, scope: Scope) -> Value:
        checks, last = node["case_checks"], node["else_expr"]
        results = [self.value(check["then_expr"], scope) for check in checks]
        results += [self.value(last, scope)] if last else []
        nodes, family = self._calls.alike(results)
        made = [
            {**check, "when_expr": self.node(check["when_expr"], scope), "then_expr": one}
            for check, one in zip(checks, nodes, strict=False)
        ]
        return self._read.whole(
            {**node, "case_checks": made, "else_expr": nodes[-1] if last else None}, family
        )

    def _function(self, node: tree.Node, scope: Scope) -> Value:
        if self._calls.aggregates(node):
            scope = scope.with_keys(frozenset())
        values = [self.value(one, scope) for one in tree.arguments(node)]
        rest = {key: value for key, value in node.items() if key != "arguments"}
        return self._calls.call(
            {**self.mapped(rest, scope), "arguments": node["arguments"]}, values
        )

    def _window(self, node: tree.Node, scope: Scope) -> Value:
        values = [self.value(one, scope) for one in tree.arguments(node)]
        rest = {key: value for key, value in node.items() if key not in {"arguments", "orders"}}
        made = {**self.mapped(rest, scope), "arguments": node["arguments"]}
        made["orders"] = self.orders(node["orders"], scope)
        return self._calls.call(made, values)


def _type_name(cast: tree.Node) -> str:
    kind = cast["type_expr"]
    if kind.get("children") and kind.get("type_name") == "list":
        return f"{kind['children'][0].get('type_name', '')}[]"
    return str(kind.get("type_name", ""))
