"""The nodes of a syntax tree.

Nodes are immutable, and compare and hash by their contents. A rewrite builds new nodes, and shares
the parts that it does not change. A field whose type is a node, or a sequence of nodes, is a child:
:mod:`alder_common.syntax.tree` finds these fields by their annotations, so no traversal can miss
one.

A tier can add nodes that keep a meaning of its own, by deriving a class and defining
:meth:`Node.lower`.
"""

from typing import Literal, Self

from msgspec import Struct, structs

from alder.catalog.definitions import BoundTable


class Node(Struct, frozen=True, cache_hash=True, repr_omit_defaults=True):
    """Any part of a statement."""

    def replace(self, **changes: object) -> Self:
        """A copy with other values in some fields."""
        return structs.replace(self, **changes)

    def lower(self) -> Node:
        """What is printed in place of a node that SQL does not have."""
        raise NotImplementedError(f"{type(self).__name__} has no SQL")


class Expression(Node, frozen=True, kw_only=True):
    """A value. ``rule`` names the rules of PostgreSQL's dialect that apply to it, if any.

    ``is_filter``: a rule may treat NULL and false as the same result.
    """

    alias: str = ""
    rule: str = ""
    is_filter: bool = False


class Order(Node, frozen=True):
    """A term of an ORDER BY. The empty strings stand for the defaults: ascending, NULLs last."""

    expression: Expression
    direction: Literal["", "ASC", "DESC"] = ""
    nulls: Literal["", "FIRST", "LAST"] = ""


class Limit(Node, frozen=True):
    """LIMIT and OFFSET, of which one may be missing."""

    count: Expression | None
    offset: Expression | None = None
    is_percentage: bool = False


class Sample(Struct, frozen=True):
    """A sample of rows. A negative ``seed`` means none."""

    size: int | float
    is_percentage: bool
    method: str
    seed: int


class Query(Node, frozen=True, kw_only=True):
    """Anything that returns rows.

    ``distinct``: the expressions of DISTINCT ON; empty for a plain DISTINCT. ``is_postgres``: the
    dialect of a statement or view; None inside one. ``is_view``: this is the query of a view.
    ``is_strict``: it must fail if one of its names is ambiguous. ``is_write``: it selects the rows
    that a statement changes. ``is_stored``: a statement writes the values of its columns.
    """

    ctes: tuple[Cte, ...] = ()
    distinct: tuple[Expression, ...] | None = None
    orders: tuple[Order, ...] = ()
    limit: Limit | None = None
    is_postgres: bool | None = None
    is_view: bool = False
    is_strict: bool = False
    is_write: bool = False
    is_stored: bool = False

    @property
    def has_modifiers(self) -> bool:
        """True if the query has DISTINCT, ORDER BY, LIMIT or OFFSET."""
        return self.distinct is not None or bool(self.orders or self.limit)


class Cte(Node, frozen=True):
    """An entry of a WITH. ``keys``: the expressions of USING KEY."""

    name: str
    query: Query
    column_aliases: tuple[str, ...] = ()
    materialized: bool | None = None
    keys: tuple[Expression, ...] = ()


class TableRef(Node, frozen=True, kw_only=True):
    """A part of a FROM clause.

    ``binding``: the fields that the table had when its view or saved query was published.
    """

    alias: str = ""
    column_aliases: tuple[str, ...] = ()
    sample: Sample | None = None
    binding: BoundTable | None = None


# Expressions


class ColumnRef(Expression, frozen=True):
    """A name, split at its dots."""

    names: tuple[str, ...]


class Constant(Expression, frozen=True):
    """A literal. The kind is INTEGER, NUMERIC, STRING, BOOLEAN, NULL, HEX or BIT."""

    kind: str
    text: str


class Parameter(Expression, frozen=True):
    """``$name``. The names of ``?`` are 1, 2 and so on."""

    name: str


class Position(Expression, frozen=True):
    """``#2``, the second column of the FROM clause."""

    index: int


class Default(Expression, frozen=True):
    """The keyword DEFAULT."""


class Call(Expression, frozen=True):
    """A call of a function, whose name is in lower case.

    ``labels``: the name of each argument, as in ``f(a := 1)``; empty if no argument has one.
    ``qualifier``: the names before the function's, as in ``name.lower()``. ``orders``: the ORDER BY
    inside the parentheses.
    """

    name: str
    arguments: tuple[Expression, ...] = ()
    labels: tuple[str, ...] = ()
    qualifier: tuple[str, ...] = ()
    distinct: bool = False
    filter: Expression | None = None
    orders: tuple[Order, ...] = ()


class Function(Call, frozen=True):
    """A call without OVER, or an operator such as ``+`` that DuckDB treats as a function.

    ``members``: the members of lists that an ``unnest`` in a published definition may expand.
    """

    is_operator: bool = False
    export_state: bool = False
    members: tuple[str, ...] | None = None


class FrameBound(Node, frozen=True):
    """One end of a window's frame, such as CURRENT ROW, or PRECEDING with an ``offset``."""

    kind: str
    offset: Expression | None = None


class Window(Call, frozen=True, kw_only=True):
    """A call with OVER. ``units`` is ROWS, RANGE or GROUPS. ``exclude`` follows EXCLUDE."""

    partitions: tuple[Expression, ...]
    window_orders: tuple[Order, ...]
    units: str
    start: FrameBound
    end: FrameBound
    exclude: str
    ignore_nulls: bool


OperatorKind = Literal[
    "NOT", "IS NULL", "IS NOT NULL", "IN", "NOT IN", "COALESCE", "TRY", "UNPACK", "GROUPING",
    "ARRAY", "INDEX", "MEMBER", "SLICE",
]  # fmt: skip
"""INDEX is ``a[b]``, MEMBER is ``(a).b`` with a string literal for b, and SLICE is ``a[b:c:d]``."""


class Operator(Expression, frozen=True):
    """An operator that DuckDB does not treat as a function."""

    kind: OperatorKind
    operands: tuple[Expression, ...]


class Conjunction(Expression, frozen=True):
    """AND or OR."""

    operands: tuple[Expression, ...]


class And(Conjunction, frozen=True):
    """True if all operands are."""


class Or(Conjunction, frozen=True):
    """True if any operand is."""


class Comparison(Expression, frozen=True):
    """The operator is =, <>, <, <=, >, >=, IS DISTINCT FROM or IS NOT DISTINCT FROM."""

    operator: str
    left: Expression
    right: Expression


class Between(Expression, frozen=True):
    """``value BETWEEN low AND high``."""

    value: Expression
    low: Expression
    high: Expression


class TypeName(Expression, frozen=True):
    """A type as it was written. ``INT[]`` is the type ``list`` with the parameter ``INT``.

    The parameters of a struct have the names of its fields as aliases.
    """

    name: str
    parameters: tuple[Expression, ...] = ()
    qualifier: tuple[str, ...] = ()


class Cast(Expression, frozen=True):
    """CAST, or TRY_CAST."""

    child: Expression
    type: TypeName
    is_try: bool = False


class Collate(Expression, frozen=True):
    """``child COLLATE collation``."""

    child: Expression
    collation: str


class When(Node, frozen=True):
    """A branch of a CASE."""

    condition: Expression
    result: Expression


class Case(Expression, frozen=True):
    """CASE. The parser turns ``CASE a WHEN b`` into ``CASE WHEN a = b``."""

    branches: tuple[When, ...]
    otherwise: Expression


class Lambda(Expression, frozen=True):
    """``lambda head: body``, or ``head -> body``, which may also be the operator for JSON.

    Several parameters are a call of ``row``.
    """

    head: Expression
    body: Expression
    is_arrow: bool = False


class Replacement(Node, frozen=True):
    """An entry of ``* REPLACE (value AS name)``."""

    name: str
    value: Expression


class Star(Expression, frozen=True):
    """``relation.*``, or ``COLUMNS(choice)``.

    ``excluded`` and ``renames`` have qualified names. ``is_published``: it is part of a view or
    saved query. ``members``: the members of lists that it may then expand.
    """

    relation: str = ""
    excluded: tuple[tuple[str, ...], ...] = ()
    replacements: tuple[Replacement, ...] = ()
    renames: tuple[tuple[tuple[str, ...], str], ...] = ()
    is_columns: bool = False
    choice: Expression | None = None
    is_published: bool = False
    members: tuple[str, ...] | None = None


class Subquery(Expression, frozen=True):
    """``(query)``, ``EXISTS (query)`` or ``operand operator ANY (query)``, which includes IN.

    ``typed_as``: once it is bound, the name of a generated column that has its type.
    """

    kind: Literal["SCALAR", "EXISTS", "ANY"]
    query: Query
    operand: Expression | None = None
    operator: str = ""
    typed_as: str = ""


class SqlText(Expression, frozen=True):
    """SQL that Alder wrote, with an operand between each two pieces. Only ``lower`` returns it."""

    pieces: tuple[str, ...]
    operands: tuple[Expression, ...] = ()


# Tables


class NoTable(TableRef, frozen=True):
    """The source of a SELECT without FROM."""


class BaseTable(TableRef, frozen=True):
    """A collection, view or CTE. ``qualifier`` has its catalog and schema."""

    name: str
    qualifier: tuple[str, ...] = ()


class DerivedTable(TableRef, frozen=True):
    """A subquery in a FROM clause."""

    query: Query


class TableFunction(TableRef, frozen=True):
    """A call that returns rows. ``column``: the name of its column, if that is not the alias."""

    call: Expression
    with_ordinality: bool = False
    column: str = ""


class Row(Node, frozen=True):
    """A row of VALUES."""

    values: tuple[Expression, ...]


class Values(TableRef, frozen=True):
    """VALUES."""

    rows: tuple[Row, ...]


class Nearest(Node, frozen=True):
    """``NEAREST count BY DISTANCE ranking`` of a join."""

    ranking: Expression
    count: int
    by_similarity: bool
    is_approximate: bool


class Join(TableRef, frozen=True):
    """A join. ``kind`` is INNER, LEFT, RIGHT, FULL, SEMI, ANTI or one of DuckDB's rarer ones.

    ``form`` is REGULAR, CROSS, NATURAL, POSITIONAL, ASOF or NEAREST. ``is_comma``: it is a cross
    join that was written with a comma, which binds less tightly.
    """

    left: TableRef
    right: TableRef
    kind: str
    form: str
    condition: Expression | None = None
    using: tuple[str, ...] = ()
    is_comma: bool = False
    nearest: Nearest | None = None


class PivotEntry(Node, frozen=True):
    """An entry after IN: an expression, or names that the parser has turned into ``values``."""

    expression: Expression | None
    values: tuple[str | None, ...] = ()
    alias: str = ""


class PivotColumn(Node, frozen=True):
    """``FOR expressions IN (entries)``. UNPIVOT has ``names`` in place of expressions."""

    expressions: tuple[Expression, ...]
    names: tuple[str, ...]
    entries: tuple[PivotEntry, ...]
    enum: str


class Pivot(TableRef, frozen=True):
    """PIVOT, or UNPIVOT if it has ``value_names``."""

    source: TableRef
    aggregates: tuple[Expression, ...]
    value_names: tuple[str, ...]
    columns: tuple[PivotColumn, ...]
    groups: tuple[str, ...]
    include_nulls: bool


class Show(TableRef, frozen=True):
    """DESCRIBE or SUMMARIZE of a query. Other kinds of SHOW have no query."""

    is_summary: bool
    query: Query | None


# Queries


class Select(Query, frozen=True):
    """A SELECT. ``group_sets`` has positions in ``groups``; a plain GROUP BY is one set.

    ``items`` is the only mutable part of a tree: the binder adds the columns that outer queries
    turn out to need.
    """

    items: list[Expression]
    source: TableRef = NoTable()
    where: Expression | None = None
    groups: tuple[Expression, ...] = ()
    group_sets: tuple[tuple[int, ...], ...] = ()
    groups_by_all: bool = False
    having: Expression | None = None
    qualify: Expression | None = None
    sample: Sample | None = None

    def __hash__(self) -> int:
        return hash(self.source)

    @property
    def has_grouping_sets(self) -> bool:
        """True unless the SELECT has a plain GROUP BY, or none."""
        return self.group_sets not in ((), (tuple(range(len(self.groups))),))


class SetOperation(Query, frozen=True):
    """UNION, INTERSECT or EXCEPT. ``keeps_duplicates`` is ALL."""

    kind: str
    inputs: tuple[Query, ...]
    keeps_duplicates: bool
    by_name: bool = False


class RecursiveUnion(Query, frozen=True):
    """The query of the recursive CTE ``name``: ``start UNION step``."""

    name: str
    start: Query
    step: Query
    keeps_duplicates: bool
