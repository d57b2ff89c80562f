"""Builds nodes from the JSON in which DuckDB's parser writes its trees.

No other module reads that JSON. A node or a field that is not known here is refused, because
leaving it out would change what the statement means.
"""

import json
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from alder.common_errors import unsupported
from alder.errors import AlderError
from alder_common.syntax import nodes, tree
from alder_common.syntax.nodes import Constant, Expression, Query, TableRef

_Json = dict[str, Any]
_KEYS: Final = frozenset(
    """aggregate_handling aggregates alias aliases arg_orders arguments at_clause case_checks
    catalog catalog_name child children class collation column column_name_alias column_names
    columns comparison_type condition cte_map cte_name distinct distinct_on_targets else_expr
    end end_expr entries exclude_clause exclude_list export_state expr expression filter
    filter_expr from_table function function_name group_expressions group_sets groups
    has_ignore_nulls having id identifier ignore_nulls include_nulls index input is_implicit
    is_null is_operator is_percentage join_type key key_targets kind left lhs limit limit_type
    literal lower map materialized method modifiers name named_param_map nearest_approx
    nearest_count nearest_order_type node null_order offset order_bys orders partitions path
    pivot_enum pivot_expressions pivots qualified_exclude_list qualified_name qualify query
    query_location query_location_length query_node ranking_expression ref_type relation_name
    rename_list repeatable replace_list right sample sample_rate sample_size schema schema_name
    seed select_list setop_all setop_type show_type source star_expr start start_expr statements
    subquery subquery_type syntax_type table table_name text then_expr try_cast type type_expr
    type_name union_all unpivot_names upper using_columns value values when_expr where_clause
    with_ordinality""".split()  # noqa: SIM905
)
"""The fields that are read below, or that only repeat others. Any other one must be empty."""
_COMPARISONS: Final = {
    "COMPARE_EQUAL": "=", "COMPARE_NOTEQUAL": "<>",
    "COMPARE_LESSTHAN": "<", "COMPARE_LESSTHANOREQUALTO": "<=",
    "COMPARE_GREATERTHAN": ">", "COMPARE_GREATERTHANOREQUALTO": ">=",
    "COMPARE_DISTINCT_FROM": "IS DISTINCT FROM",
    "COMPARE_NOT_DISTINCT_FROM": "IS NOT DISTINCT FROM",
}  # fmt: skip
_OPERATORS: Final[dict[str, nodes.OperatorKind]] = {
    "OPERATOR_NOT": "NOT", "OPERATOR_IS_NULL": "IS NULL", "OPERATOR_IS_NOT_NULL": "IS NOT NULL",
    "COMPARE_IN": "IN", "COMPARE_NOT_IN": "NOT IN", "OPERATOR_COALESCE": "COALESCE",
    "OPERATOR_TRY": "TRY", "OPERATOR_UNPACK": "UNPACK", "GROUPING_FUNCTION": "GROUPING",
    "ARRAY_CONSTRUCTOR": "ARRAY", "ARRAY_EXTRACT": "INDEX", "STRUCT_EXTRACT": "MEMBER",
    "ARRAY_SLICE": "SLICE",
}  # fmt: skip
_LITERALS: Final = {
    **{kind: kind for kind in ("INTEGER", "NUMERIC", "STRING", "BOOLEAN", "HEX", "BIT")},
    "NULL_LITERAL": "NULL",
}
_DIRECTIONS: Final[dict[str, Literal["", "ASC", "DESC"]]] = {
    "ORDER_DEFAULT": "", "ASCENDING": "ASC", "DESCENDING": "DESC",
}  # fmt: skip
_NULLS: Final[dict[str, Literal["", "FIRST", "LAST"]]] = {
    "ORDER_DEFAULT": "", "NULLS FIRST": "FIRST", "NULLS LAST": "LAST",
}  # fmt: skip
_MATERIALIZED: Final = {
    "CTE_MATERIALIZE_DEFAULT": None, "CTE_MATERIALIZE_ALWAYS": True, "CTE_MATERIALIZE_NEVER": False,
}  # fmt: skip
_NOWHERE: Final = (1 << 64) - 1
_UNITS: Final = ("ROWS", "RANGE", "GROUPS")


@dataclass(frozen=True, slots=True)
class SyntaxFault:
    """The parser's refusal of a text. ``offset`` counts bytes, and is None if it has no place."""

    message: str
    offset: int | None


@dataclass(slots=True)
class Decoder:
    """Decodes one result of ``json_serialize_sql``.

    ``literals``: each literal with its offset in the text, in bytes. ``size``: the number of
    objects in the JSON.
    """

    literals: list[tuple[Constant, int | None]] = field(default_factory=list)
    parameters: set[str] = field(default_factory=set)
    size: int = 0
    _unknown: list[str] = field(default_factory=list)

    def decode(self, text: str) -> list[Query] | SyntaxFault:
        """The statements of a text. Raises AlderError(UNSUPPORTED) for what Alder does not know."""
        if not text:  # DuckDB can't write an error that quotes half a character, as for x'é'.
            return SyntaxFault("a literal contains a character that is not allowed in it", None)
        parsed = json.loads(text, object_hook=self._check_fields)
        if parsed["error"]:
            offset = int(parsed["position"]) if "position" in parsed else None
            return SyntaxFault(parsed["error_message"].splitlines()[0], offset)
        try:
            queries = [self._query(statement["node"]) for statement in parsed["statements"]]
        except KeyError as error:
            raise _unknown(error.args[0]) from error
        if self._unknown:
            raise _unknown(self._unknown[0])
        return queries

    def _check_fields(self, node: _Json) -> _Json:
        self.size += "kind" not in node  # A literal is two objects, and counts as one.
        if not node.keys() <= _KEYS:
            self._unknown += [key for key in node.keys() - _KEYS if node[key]]
        return node

    def _query(self, node: _Json) -> Query:
        query: Query
        match node["type"]:
            case "SELECT_NODE":
                query = nodes.Select(
                    [*self._expressions(node["select_list"])],
                    self._table(node["from_table"]),
                    self._optional(node["where_clause"]),
                    self._expressions(node["group_expressions"]),
                    tuple(map(tuple, node["group_sets"])),
                    node["aggregate_handling"] == "FORCE_AGGREGATES",
                    self._optional(node["having"]),
                    self._optional(node["qualify"]),
                    _sample(node["sample"]),
                )
            case "SET_OPERATION_NODE":
                kind = node["setop_type"].removesuffix("_BY_NAME")
                inputs = tuple(map(self._query, node["children"] or [node["left"], node["right"]]))
                query = nodes.SetOperation(
                    kind, inputs, node["setop_all"], kind != node["setop_type"]
                )
            case "RECURSIVE_CTE_NODE":
                start, step = self._query(node["left"]), self._query(node["right"])
                query = nodes.RecursiveUnion(node["cte_name"], start, step, node["union_all"])
            case other:
                raise unsupported(f"{other} is not supported in a query")
        for modifier in node["modifiers"]:
            query = self._add_modifier(query, modifier)
        entries = node["cte_map"]["map"]
        return query.replace(ctes=tuple(map(self._cte, entries))) if entries else query

    def _add_modifier(self, query: Query, node: _Json) -> Query:
        match node["type"]:
            case "DISTINCT_MODIFIER" if not query.has_modifiers:
                return query.replace(distinct=self._expressions(node["distinct_on_targets"]))
            case "ORDER_MODIFIER" if not (query.orders or query.limit):
                return query.replace(orders=self._orders(node["orders"]))
            case "LIMIT_MODIFIER" if not query.limit:
                count, offset = self._optional(node["limit"]), self._optional(node["offset"])
                is_percentage = node["limit_type"] != "ROW_COUNT"
                return query.replace(limit=nodes.Limit(count, offset, is_percentage))
            case "ORDER_MODIFIER" | "LIMIT_MODIFIER":
                # As in `(SELECT … LIMIT 1) ORDER BY a`: it applies to the result so far.
                return self._add_modifier(
                    nodes.Select([nodes.Star()], nodes.DerivedTable(query)), node
                )
        raise _unknown(node["type"])

    def _cte(self, entry: _Json) -> nodes.Cte:
        value = entry["value"]
        return nodes.Cte(
            entry["key"],
            self._query(value["query_node"]),
            tuple(value["aliases"]),
            _MATERIALIZED[value["materialized"]],
            self._expressions(value["key_targets"]),
        )

    def _table(self, node: _Json) -> TableRef:
        table: TableRef
        match node["type"]:
            case "EMPTY":
                table = nodes.NoTable()
            case "BASE_TABLE" if node["at_clause"]:
                raise unsupported(
                    "AT (…) after a collection is not supported; use AS OF to read an earlier state"
                )
            case "BASE_TABLE":
                table = nodes.BaseTable(node["table_name"], _qualifier(node))
            case "SUBQUERY":
                table = nodes.DerivedTable(self._query(node["subquery"]["node"]))
            case "JOIN":
                table = self._join(node)
            case "TABLE_FUNCTION":
                with_ordinality = node["with_ordinality"] == "WITH_ORDINALITY"
                table = nodes.TableFunction(self._expression(node["function"]), with_ordinality)
            case "EXPRESSION_LIST":
                table = nodes.Values(
                    tuple(nodes.Row(self._expressions(row)) for row in node["values"])
                )
            case "PIVOT":
                table = nodes.Pivot(
                    self._table(node["source"]),
                    self._expressions(node["aggregates"]),
                    tuple(node["unpivot_names"]),
                    tuple(map(self._pivot_column, node["pivots"])),
                    tuple(node["groups"]),
                    node["include_nulls"],
                )
            case "SHOW_REF":
                query = self._query(node["query"]) if node["query"] else None
                table = nodes.Show(node["show_type"] == "SUMMARY", query)
            case other:
                raise unsupported(f"{other} is not supported after FROM")
        aliases = tuple(node.get("column_name_alias", ()))
        return table.replace(
            alias=node["alias"], column_aliases=aliases, sample=_sample(node["sample"])
        )

    def _join(self, node: _Json) -> nodes.Join:
        nearest = None
        if ranking := self._optional(node["ranking_expression"]):
            by_similarity = node["nearest_order_type"] == "DESCENDING"
            nearest = nodes.Nearest(
                ranking, node["nearest_count"], by_similarity, node["nearest_approx"]
            )
        return nodes.Join(
            self._table(node["left"]),
            self._table(node["right"]),
            node["join_type"],
            node["ref_type"],
            self._optional(node["condition"]),
            tuple(node["using_columns"]),
            node["is_implicit"],
            nearest,
        )

    def _pivot_column(self, node: _Json) -> nodes.PivotColumn:
        entries = tuple(
            nodes.PivotEntry(
                self._optional(entry["star_expr"]),
                tuple(
                    None if value["is_null"] else str(value["value"]) for value in entry["values"]
                ),
                entry["alias"],
            )
            for entry in node["entries"]
        )
        expressions = self._expressions(node["pivot_expressions"])
        return nodes.PivotColumn(
            expressions, tuple(node["unpivot_names"]), entries, node["pivot_enum"]
        )

    def _expressions(self, written: list[_Json]) -> tuple[Expression, ...]:
        return tuple(map(self._expression, written))

    def _optional(self, node: _Json | None) -> Expression | None:
        return None if node is None else self._expression(node)

    def _expression(self, node: _Json) -> Expression:
        decode, made = self._expression, Expression()
        match node["class"]:
            case "COLUMN_REF":
                made = nodes.ColumnRef(tuple(node["column_names"]))
            case "CONSTANT":
                literal = node["literal"]
                made = Constant(_LITERALS[literal["kind"]], literal["text"], alias=node["alias"])
                self.literals.append((made, node.get("query_location")))
            case "FUNCTION":
                made = nodes.Function(
                    *self._call(node),
                    self._optional(node["filter"]),
                    self._orders(node["order_bys"]["orders"]),
                    node["is_operator"],
                    node["export_state"],
                )
            case "COMPARISON":
                made = nodes.Comparison(
                    _COMPARISONS[node["type"]], decode(node["left"]), decode(node["right"])
                )
            case "CONJUNCTION":
                kind = {"CONJUNCTION_AND": nodes.And, "CONJUNCTION_OR": nodes.Or}[node["type"]]
                made = kind(self._expressions(node["children"]))
            case "OPERATOR":
                made = nodes.Operator(_OPERATORS[node["type"]], self._expressions(node["children"]))
            case "CAST":
                made = self._cast(node)
            case "TYPE":
                made = self._type(node)
            case "BETWEEN":
                made = nodes.Between(
                    decode(node["input"]), decode(node["lower"]), decode(node["upper"])
                )
            case "CASE":
                branches = tuple(
                    nodes.When(decode(branch["when_expr"]), decode(branch["then_expr"]))
                    for branch in node["case_checks"]
                )
                made = nodes.Case(branches, decode(node["else_expr"]))
            case "PARAMETER":
                made = nodes.Parameter(node["identifier"])
                self.parameters.add(made.name)
            case "STAR":
                made = self._star(node)
            case "SUBQUERY":
                operand = self._optional(node["child"])
                operator = _COMPARISONS[node["comparison_type"]] if operand else ""
                query = self._query(node["subquery"]["node"])
                made = nodes.Subquery(node["subquery_type"], query, operand, operator)
            case "WINDOW":
                made = self._window(node)
            case "LAMBDA":
                is_arrow = node["syntax_type"] == "SINGLE_ARROW"
                made = nodes.Lambda(decode(node["lhs"]), decode(node["expr"]), is_arrow)
            case "COLLATE":
                made = nodes.Collate(decode(node["child"]), node["collation"])
            case "POSITIONAL_REFERENCE":
                made = nodes.Position(node["index"])
            case "DEFAULT":
                made = nodes.Default()
            case other:
                raise _unknown(other)
        return tree.named(made, node["alias"]) if node["alias"] else made

    def _call(
        self, node: _Json
    ) -> tuple[str, tuple[Expression, ...], tuple[str, ...], tuple[str, ...], bool]:
        arguments = self._expressions([argument["expression"] for argument in node["arguments"]])
        labels = tree.labels_of([argument["name"] for argument in node["arguments"]])
        return node["function_name"].lower(), arguments, labels, _qualifier(node), node["distinct"]

    def _window(self, node: _Json) -> nodes.Window:
        # Such as EXPR_PRECEDING_ROWS. An unbounded end has no units.
        ends = [node[end].removeprefix("EXPR_").split("_") for end in ("start", "end")]
        start, end = (
            nodes.FrameBound(
                " ".join(word for word in words if word not in _UNITS), self._optional(offset)
            )
            for words, offset in zip(ends, (node["start_expr"], node["end_expr"]), strict=True)
        )
        return nodes.Window(
            *self._call(node),
            self._optional(node["filter_expr"]),
            self._orders(node["arg_orders"]),
            partitions=self._expressions(node["partitions"]),
            window_orders=self._orders(node["orders"]),
            units=next((words[-1] for words in ends if words[-1] in _UNITS), "ROWS"),
            start=start,
            end=end,
            exclude=node["exclude_clause"].removeprefix("NO_OTHER").replace("_", " "),
            ignore_nulls=node["ignore_nulls"],
        )

    def _orders(self, orders: list[_Json]) -> tuple[nodes.Order, ...]:
        return tuple(
            [
                nodes.Order(
                    self._expression(order["expression"]),
                    _DIRECTIONS[order["type"]],
                    _NULLS[order["null_order"]],
                )
                for order in orders
            ]
        )

    def _cast(self, node: _Json) -> nodes.Cast:
        child, written = self._expression(node["child"]), node["type_expr"]
        if isinstance(child, Constant) and self.literals[-1][1] == _NOWHERE:
            # The string of `TIMESTAMP '…'` has no offset. It usually follows one space.
            end = written["query_location"] + written["query_location_length"]
            self.literals[-1] = child, end + 1
        return nodes.Cast(child, self._type(written), node["try_cast"])

    def _type(self, node: _Json) -> nodes.TypeName:
        return nodes.TypeName(
            node["type_name"], self._expressions(node["children"]), _qualifier(node)
        )

    def _star(self, node: _Json) -> nodes.Star:
        def name(column: _Json) -> tuple[str, ...]:
            return tuple(filter(None, map(column.get, ("catalog", "schema", "table", "column"))))

        return nodes.Star(
            node["relation_name"],
            (
                *((column,) for column in node["exclude_list"]),
                *map(name, node["qualified_exclude_list"]),
            ),
            tuple(
                nodes.Replacement(entry["key"], self._expression(entry["value"]))
                for entry in node["replace_list"]
            ),
            tuple((name(entry["key"]), entry["value"]) for entry in node["rename_list"]),
            node["columns"],
            self._optional(node["expr"]),
        )


def _qualifier(node: _Json) -> tuple[str, ...]:
    return tuple(node["qualified_name"]["path"][:-1])


def _sample(node: _Json | None) -> nodes.Sample | None:
    if node is None:
        return None
    return nodes.Sample(
        node["sample_size"]["value"], node["is_percentage"], node["method"], node["seed"]
    )


def _unknown(part: str) -> AlderError:
    return unsupported(
        f"the statement uses syntax that Alder does not know ({part}); write it in another way"
    )
