"""Turns tests of unnested elements into conditions on their lists, which can be pushed down.

DuckDB runs ``EXISTS (FROM unnest(items) ...)`` as a join on whole lists, which takes many times as
long as the same test with ``list_filter``.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from aggregator.reads import member_terms, pushdown
from aggregator.statement import barriers, tree
from aggregator.statement.scope import Bindings
from aggregator.statement.security import is_scan, is_volatile


@dataclass(frozen=True, slots=True)
class Unnest:
    """``unnest(listed) AS alias(columns)`` in a FROM: the element, and perhaps its number."""

    listed: tree.Node
    alias: str
    columns: Sequence[str]

    @classmethod
    def of(cls, table: tree.Node) -> "Unnest | None":
        """None for any other table."""
        if table["type"] != "TABLE_FUNCTION" or table["sample"]:
            return None
        listed = unnested_list(table["function"])
        return None if listed is None else cls(listed, table["alias"], table["column_name_alias"])

    def has_match(self, conditions: list[tree.Node]) -> tree.Node:
        """The condition that an element meets all the conditions. It is never NULL."""
        element = self.columns[0]

        def as_parameter(column: tree.Node) -> tree.Node:
            is_element = column["column_names"] == [self.alias, element]
            return {**column, "column_names": [element]} if is_element else column

        matches = self.listed
        if test := tree.conjunction(conditions):
            if len(conditions) > 1:  # Only in a WHEN does AND short-circuit as in a WHERE.
                test = tree.when(test, tree.constant("BOOLEAN", "true"))
            body = tree.replaced(test, "COLUMN_REF", as_parameter)
            matches = tree.function("list_filter", matches, tree.lambda_of(element, body))
        count, zero = tree.function("len", matches), tree.constant("INTEGER", "0")
        some = tree.comparison("COMPARE_GREATERTHAN", count, zero)
        return tree.first_of([some, tree.constant("BOOLEAN", "false")])


def unnested_list(call: tree.Node) -> tree.Node | None:
    """The argument of ``unnest`` without options; None for other nodes."""
    is_plain = tree.function_name(call) == "unnest" and len(call["arguments"]) == 1
    return tree.arguments(call)[0] if is_plain else None


def without_subqueries(statement: tree.Node, bindings: Bindings) -> tree.Node:
    """Replaces simple EXISTS and IN subqueries over the elements of stored lists."""
    items = (item for part in tree.walk(statement) for item in part.get("select_list", ()))
    outputs = {item["alias"]: item for item in items if item["alias"].startswith(bindings.prefix)}

    def is_list(node: tree.Node) -> bool:
        if whole := member_terms.whole_list(node):
            return is_list(whole)
        read = member_terms.member_read(node)
        name = read[1] if read else node.get("column_names", [""])[-1]
        if name in outputs and outputs[name] is not node:
            return is_list(outputs[name])
        return member_terms.is_list(bindings.field_of(name))

    def replaced(node: tree.Node, kind: str) -> tree.Node:
        if node.get("subquery_type") != kind or not _only_filters(node):
            return node
        query = node["subquery"]["node"]
        conditions = tree.conjuncts(query["where_clause"])
        if kind == "ANY":
            item, *others = query["select_list"]
            if others:
                return node
            item = tree.named(item, "")
            conditions.append(tree.comparison(node["comparison_type"], node["child"], item))
        for table in reversed(_tables(query["from_table"], only_cross=True)):
            unnest = Unnest.of(table)
            if unnest is None or len(unnest.columns) > 1 or not is_list(unnest.listed):
                return node
            conditions = [unnest.has_match(conditions)]
        return tree.named(conditions[0], node["alias"])

    def change(node: tree.Node) -> tree.Node:
        node = replaced(tree.mapped(node, change), "EXISTS")
        if node.get("where_clause"):
            # IN may be NULL where EXISTS is false, which makes no difference only here.
            conditions = [replaced(one, "ANY") for one in tree.conjuncts(node["where_clause"])]
            return {**node, "where_clause": tree.conjunction(conditions)}
        return node

    return change(statement)


def with_implied(node: tree.Node, bindings: Bindings) -> tree.Node:
    """Adds to each WHERE on unnested elements that their list has a match, if indexes can tell."""
    node = tree.mapped(node, lambda child: with_implied(child, bindings))
    if not node.get("where_clause"):
        return node
    conditions = tree.conjuncts(node["where_clause"])
    for unnest in filter(None, map(Unnest.of, reversed(_tables(node["from_table"])))):
        # A condition with a term is not true for NULL, so this holds for outer joins too.
        own = [
            one
            for one in conditions
            if pushdown.only_alias(one, {unnest.alias})
            and tree.last_names(one).isdisjoint(unnest.columns[1:])
            and member_terms.terms([one], bindings.field_of, unnest.columns[0])
        ]
        if own and not is_volatile(implied := unnest.has_match(own)):
            conditions.append(implied)
    return {**node, "where_clause": tree.conjunction(conditions)}


def _only_filters(subquery: tree.Node) -> bool:
    """True if a subquery only filters the rows of its FROM, in a way that a lambda can too."""
    query = subquery["subquery"]["node"]
    if query["type"] != "SELECT_NODE" or query["modifiers"] or query["sample"]:
        return False
    if query["cte_map"]["map"] or barriers.is_marked(query) or is_volatile(subquery):
        return False
    nested = sum(part.get("type") == "SUBQUERY" for part in tree.walk(subquery)) > 1
    return not nested and is_scan({**query, "from_table": None})


def _tables(source: tree.Node, only_cross: bool = False) -> list[tree.Node]:
    if source["type"] != "JOIN" or (only_cross and source["ref_type"] != "CROSS"):
        return [source]
    return [*_tables(source["left"], only_cross), *_tables(source["right"], only_cross)]
