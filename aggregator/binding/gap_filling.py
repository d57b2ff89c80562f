"""Rewrites ``GROUP BY time_bucket_gapfill(...)``, which adds a group for each bucket without rows.

The call is bound as ``time_bucket`` inside a GapFill. Once the statement is bound, the SELECT is
split: a CTE computes the groups, so leaves aggregate as usual, and the rest of the SELECT reads
these groups joined with all buckets of all series. A *series* is a combination of the other keys.
"""

from collections.abc import Callable
from typing import Final

from aggregator.binding.query import Outputs
from aggregator.binding.scope import Column, bound_node
from aggregator.functions.allowed import AGGREGATE_MACROS
from aggregator.statement import templates
from aggregator.statement.security import Catalog
from aggregator.values import coercions, types
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder_common.sql.size_bounds import TOO_MANY_BUCKETS, VALUES_MAX
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Call,
    ColumnRef,
    Constant,
    Cte,
    DerivedTable,
    Expression,
    Function,
    Node,
    Query,
    Select,
)
from alder_common.syntax.parsing import parse_statement

_POINT: Final = "__lpoint"
_COUNTS: Final = frozenset({"count", "count_star", "approx_count_distinct", "regr_count"})
"""Aggregates that are 0 in an empty bucket. All others are NULL."""
_POINTS: Final = f"""
    SELECT make_{{type}}(least({{b}}.low + {{n}}.number * {{b}}.step, {{b}}.high)) AS {_POINT}
    FROM (
        SELECT epoch_us(CAST({{low}} AS {{type}})) AS low,
            epoch_us(CAST({{high}} AS {{type}})) - {{excluded}} AS high,
            greatest(epoch_us(a_width) // 2, 1) AS step
        {{source}}
    ) AS {{b}}, range(CASE
        WHEN ({{b}}.high - {{b}}.low) // {{b}}.step >= {2 * VALUES_MAX}
            THEN error('{TOO_MANY_BUCKETS}')
        WHEN {{b}}.high >= {{b}}.low THEN ({{b}}.high - {{b}}.low) // {{b}}.step + 2
        ELSE 0
    END) AS {{n}}(number)
"""
"""Months and local days vary in length. Two points per width hit every bucket, and ``time_bucket``
itself decides where each begins.
"""


class GapFill(Expression, frozen=True):
    """A bound ``time_bucket``. ``number`` is its position in ``Outputs.gap_fills``."""

    bucket: Expression
    number: int

    def lower(self) -> Node:
        return self.bucket


def bucket(outputs: Outputs, call: Call, bind: Callable[[Expression], Value]) -> Value:
    """Binds ``time_bucket_gapfill(width, time [, zone or origin] [, start, end])``."""
    context = outputs.context
    is_plain = isinstance(call, Function) and not (call.distinct or call.filter or call.orders)
    if not is_plain or call.labels or not 2 <= len(call.arguments) <= 5:
        raise _wrong("takes a width, a time, and optionally a start and an end")
    width, time, *rest = map(bind, tree.arguments(call))
    if not all(_is_constant(one.node) for one in (width, *rest)):
        raise _wrong("needs constants for all arguments but the time")
    time = coercions.time(context, time)
    if time.kind not in {Kind.TIME, Kind.NULL} or width.kind is Kind.NUMBER:
        raise _wrong("needs an interval and a timestamp or date")
    alignment, bounds = rest[: len(rest) % 2], rest[len(rest) % 2 :]
    has_zone = any((one.literal or "")[:1].isalpha() for one in alignment)
    given = context.sql_type(time)
    # Dates become timestamps too, because a bucket need not begin at midnight.
    sql_type = "TIMESTAMPTZ" if has_zone or SqlType(given).has_zone else "TIMESTAMP"
    known = types.TIMESTAMP if sql_type == sql_types.TIMESTAMP else types.TIMESTAMPTZ
    if given != known.sql:
        time = Value(tree.cast(time.node, sql_type), known)
    if width.kind is not Kind.INTERVAL:
        width = Value(tree.cast(width.node, "INTERVAL"), types.named_type("INTERVAL"))

    def bucket_of(value: Value) -> Value:
        arguments = (bound_node(Column("", one)) for one in (width, value, *alignment))
        return bind(tree.function("time_bucket", *arguments))

    point = Value(tree.column(_POINT), known)
    context.define(_POINT, point)
    nodes = {"a_bucket": bucket_of(point).node, "a_width": width.node}
    nodes |= zip(("a_start", "a_end"), (one.node for one in bounds), strict=False)
    # They are kept outside the tree, so that they are not taken for parts of the group key.
    if (sql_type, nodes) not in outputs.gap_fills:
        outputs.gap_fills.append((sql_type, nodes))
    found = bucket_of(time)
    return Value(GapFill(found.node, outputs.gap_fills.index((sql_type, nodes))), found.type)


def _is_constant(node: Expression) -> bool:
    reads_rows = any(len(names) > 1 for names in tree.column_names(node))
    return not reads_rows and coercions.can_repeat(node)


def _wrong(problem: str) -> AlderError:
    return AlderError(
        Reason.WRONG_TYPE,
        f"time_bucket_gapfill {problem}; write it like "
        "time_bucket_gapfill(INTERVAL 1 HOUR, _time, '2026-03-01', '2026-03-02')",
    )


def with_gaps_filled(query: Query, outputs: Outputs) -> Query:
    """Rewrites each SELECT of a bound statement that fills gaps. Raises AlderError(UNSUPPORTED)."""

    def visit(node: Node) -> Node:
        if isinstance(node, GapFill):
            raise _misplaced()
        if isinstance(node, Select):
            keys = [_key(term, node.items) for term in node.groups]
            if any(isinstance(key, GapFill) for key in keys):
                node = _Split(keys, outputs).rewritten(node)
        return tree.map_children(node, visit)

    return tree.replace_outermost(query, Node, visit)


def _misplaced() -> AlderError:
    return unsupported(
        "time_bucket_gapfill must be exactly one of the keys of a GROUP BY without grouping sets; "
        "use time_bucket elsewhere"
    )


def _key(term: Expression, items: list[Expression]) -> Expression:
    """The expression of a GROUP BY term, which may be the number or the alias of an item."""
    if number := tree.row_count(term, len(items) + 1):
        return items[number - 1]
    return next((one for one in items if tree.names_of(term) == (one.alias,)), term)


class _Split:
    """Moves the keys and aggregates of one SELECT into a CTE."""

    def __init__(self, keys: list[Expression], outputs: Outputs) -> None:
        self._outputs = outputs
        self._name = outputs.bindings.generated_name
        self._filled = self._name("t", "groups")
        self._keys = {tree.identity(one): tree.named(one, self._name("v", "key")) for one in keys}
        self._aggregates: dict[Expression, Expression] = {}

    def rewritten(self, node: Select) -> Select:
        marked = [key for key in self._keys.values() if isinstance(key, GapFill)]
        if len(marked) > 1 or len(node.group_sets) > 1:
            raise _misplaced()
        rest = Select(
            node.items,
            where=node.having,
            qualify=node.qualify,
            distinct=node.distinct,
            orders=node.orders,
            limit=node.limit,
        )
        rest = tree.map_children(rest, self._over_groups)
        keys = [
            tree.named(key.bucket, key.alias) if isinstance(key, GapFill) else key
            for key in self._keys.values()
        ]
        items = [*keys, *self._aggregates.values()]
        groups = tree.select(items, node.source, node.where, tree.positions(len(keys)))
        cte = Cte(self._name("w", "groups"), groups.replace(sample=node.sample), materialized=True)
        filled = self._all_groups(cte.name, marked[0]).replace(ctes=(cte,))
        return rest.replace(source=DerivedTable(filled, alias=self._filled), ctes=node.ctes)

    def _over_groups(self, node: Node, in_subquery: bool = False) -> Node:
        """Rewrites an expression to read the filled groups."""
        if isinstance(node, Expression):
            identity, function = tree.identity(node), tree.function_name(node)
            found = None if isinstance(node, Constant) else self._keys.get(identity)
            aggregates = function in Catalog.of_engine().aggregates or function in AGGREGATE_MACROS
            if aggregates and not in_subquery:
                named = tree.named(node, self._name("v", function))
                found = self._aggregates.setdefault(identity, named)
            if found is not None:
                column = tree.column(self._filled, found.alias)
                if function in _COUNTS:
                    column = templates.fill_template("coalesce(a0, 0)", column)
                return tree.named(column, node.alias)
        in_subquery = in_subquery or isinstance(node, Select)
        return tree.map_children(node, lambda child: self._over_groups(child, in_subquery))

    def _all_groups(self, cte: str, marked: GapFill) -> Query:
        """The query for the groups of the CTE and the empty ones."""
        sql_type, nodes = self._outputs.gap_fills[marked.number]
        key, keys = marked.alias, [one.alias for one in self._keys.values()]
        aggregates = [one.alias for one in self._aggregates.values()]
        columns = [*aggregates, *keys]
        points, buckets, series = (self._name("t", "buckets") for _ in range(3))
        points_sql = self._points(cte, key, sql_type, "a_start" in nodes)
        items = ", ".join(f"{buckets if one == key else series}.{one} AS {one}" for one in keys)
        grid = (
            f"SELECT {items} FROM "
            f"(SELECT DISTINCT a_bucket AS {key} FROM ({points_sql}) AS {points}) AS {buckets}"
        )
        if others := [one for one in keys if one != key]:
            grid += f", (SELECT DISTINCT {self._read(others, cte)}) AS {series}"
        gaps = self._read(keys, f"({grid} EXCEPT SELECT {self._read(keys, cte)})")
        nulls = "".join(f"NULL AS {one}, " for one in aggregates)
        both = f"(SELECT {self._read(columns, cte)} UNION ALL SELECT {nulls}{gaps})"

        def argument(column: ColumnRef) -> Expression:
            name = column.names[0]
            if name in nodes:
                filled = tree.replace_outermost(nodes[name], ColumnRef, argument)
                return tree.named(filled, column.alias)
            return tree.column(points, name) if name == _POINT else column

        parsed = parse_statement(f"SELECT {self._read(columns, both)}")
        return tree.replace_outermost(parsed.node, ColumnRef, argument)

    def _read(self, columns: list[str], table: str) -> str:
        """A select list and its FROM. The planner expects qualified names and unique aliases."""
        alias = self._name("t", "groups")
        return f"{', '.join(f'{alias}.{one} AS {one}' for one in columns)} FROM {table} AS {alias}"

    def _points(self, cte: str, key: str, sql_type: str, is_bounded: bool) -> str:
        groups, bounds, numbers = (self._name("t", "buckets") for _ in range(3))
        finite = f"({groups}.{key}) FILTER (isfinite({groups}.{key}))"
        return _POINTS.format(
            b=bounds,
            n=numbers,
            type=sql_type,
            low="a_start" if is_bounded else f"min{finite}",
            high="a_end" if is_bounded else f"max{finite}",
            excluded=int(is_bounded),
            source="" if is_bounded else f"FROM {cte} AS {groups}",
        )
