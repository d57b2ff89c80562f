"""Traverses, rewrites and builds syntax trees.

A tree may share its parts, so a small one can stand for a huge statement. Traversals therefore
count their work (:mod:`alder_common.syntax.budget`).
"""

from collections.abc import Callable, Container, Iterable, Sequence
from operator import attrgetter, is_
from typing import Any, Final, get_args
from typing import cast as assume

from msgspec import structs

from alder_common.syntax.budget import COPY_STEPS, WRITTEN_NODES_MAX, spend, too_large
from alder_common.syntax.nodes import (
    And,
    BaseTable,
    Call,
    Case,
    Cast,
    ColumnRef,
    Comparison,
    Constant,
    DerivedTable,
    Expression,
    Function,
    Lambda,
    Limit,
    Node,
    Operator,
    OperatorKind,
    Or,
    Parameter,
    Query,
    Select,
    Star,
    TableRef,
    TypeName,
    When,
)

NULL: Final[Expression] = Constant("NULL", "")
TRUE: Final[Expression] = Constant("BOOLEAN", "true")
FALSE: Final[Expression] = Constant("BOOLEAN", "false")
_NODES_PER_SPEND: Final = 4096
_Fields = tuple[tuple[str, Callable[[Node], Any]], ...]


class _ChildFields(dict[type[Node], _Fields]):
    """For each class, the name and the reader of each field that holds nodes."""

    def __missing__(self, kind: type[Node]) -> _Fields:
        names = [field.name for field in structs.fields(kind) if _has_nodes(field.type)]
        names.sort(key=lambda name: name != "ctes")  # WITH comes first.
        self[kind] = tuple((name, attrgetter(name)) for name in names)
        return self[kind]


def _has_nodes(annotation: object) -> bool:
    is_node = isinstance(annotation, type) and issubclass(annotation, Node)
    return is_node or any(map(_has_nodes, get_args(annotation)))


_CHILD_FIELDS: Final = _ChildFields()


def children(node: Node) -> list[Node]:
    """The nodes directly inside a node, in order."""
    found: list[Node] = []
    for _, read in _CHILD_FIELDS[type(node)]:
        if value := read(node):
            found += value if type(value) is tuple or type(value) is list else (value,)
    if found:
        spend(len(found))
    return found


def walk(*roots: Node) -> list[Node]:
    """The nodes and all nodes below them, each before its children. Raises AlderError(LIMIT)."""
    found: list[Node] = []
    waiting, count = [*roots[::-1]], 0
    # This is the planner's hottest loop, so it repeats `children` instead of calling it.
    while waiting:
        node = waiting.pop()
        found += (node,)
        for _, read in _CHILD_FIELDS[type(node)]:
            if value := read(node):
                waiting += value if type(value) is tuple or type(value) is list else (value,)
        count += 1
        if count % _NODES_PER_SPEND == 0:
            spend(_NODES_PER_SPEND)
            if count > WRITTEN_NODES_MAX:
                raise too_large()
    spend(count % _NODES_PER_SPEND)
    return found


def find_all[K: Node](kind: type[K], *roots: Node) -> list[K]:
    """The nodes of one class in these trees."""
    return [node for node in walk(*roots) if isinstance(node, kind)]


def contains(root: Node, *kinds: type[Node]) -> bool:
    """True if the tree has a node of one of these classes."""
    return any(issubclass(kind, kinds) for kind in set(map(type, walk(root))))


def map_children[N: Node](node: N, change: Callable[[Node], Node]) -> N:
    """Replaces each direct child by ``change(child)``. Returns ``node`` itself if none changes.

    Here and below, an expression must be replaced by an expression, a table by a table, and so on.
    """
    changes: dict[str, object] = {}
    steps = 0
    for name, read in _CHILD_FIELDS[type(node)]:
        old = read(node)
        if not old:
            continue
        if type(old) is tuple or type(old) is list:
            steps += len(old)
            if not all(map(is_, several := type(old)(map(change, old)), old, strict=True)):
                changes[name] = several
        else:
            steps += 1
            if (single := change(old)) is not old:
                changes[name] = single
    if steps:
        spend(steps + COPY_STEPS * bool(changes))
    return structs.replace(node, **changes) if changes else node


def replace_outermost[N: Node, K: Node](root: N, kind: type[K], change: Callable[[K], Node]) -> N:
    """Replaces each outermost node of a class, which may be the root, by ``change(node)``."""

    def visit(node: Node) -> Node:
        return change(node) if isinstance(node, kind) else map_children(node, visit)

    return assume(N, visit(root))


def replace_all[N: Node, K: Node](root: N, kind: type[K], change: Callable[[K], Node]) -> N:
    """Replaces each node of a class by ``change(node)``, the innermost first."""

    def visit(node: Node) -> Node:
        node = map_children(node, visit)
        return change(node) if isinstance(node, kind) else node

    return assume(N, visit(root))


def map_operands[N: Node](node: N, change: Callable[[Expression], Expression]) -> N:
    """Replaces the outermost expressions below a node, including those of its subqueries."""

    def visit(child: Node) -> Node:
        return change(child) if isinstance(child, Expression) else map_children(child, visit)

    return map_children(node, visit)


def identity(node: Expression) -> Expression:
    """A dictionary key that is equal for expressions which differ only in their alias."""
    walk(node)  # A comparison can't be stopped, so a huge tree is refused first.
    return named(node, "")


def function_name(node: Node | None) -> str:
    """The name of the function that a node calls; empty if it is no call, or has a window."""
    return node.name if isinstance(node, Function) else ""


def calls(node: Node, functions: Container[str]) -> bool:
    """True if the tree contains a call of one of these functions, without a window."""
    return any(call.name in functions for call in find_all(Function, node))


def arguments(node: Node | None) -> tuple[Expression, ...]:
    """The arguments of a call; empty for any other node."""
    return node.arguments if isinstance(node, Call) else ()


def operands(node: Node | None, *kinds: OperatorKind) -> tuple[Expression, ...]:
    """The operands of one of these operators; empty for any other node."""
    return node.operands if isinstance(node, Operator) and node.kind in kinds else ()


def column_names(node: Node) -> list[tuple[str, ...]]:
    """The name of each column reference in the tree, split into qualifiers and column."""
    return [column.names for column in find_all(ColumnRef, node)]


def names_of(node: Node | None) -> tuple[str, ...]:
    """The qualifiers and the name of a column reference; empty for any other node."""
    return node.names if isinstance(node, ColumnRef) else ()


def last_name(node: Node | None) -> str:
    """The name of a column reference without its qualifiers; empty for any other node."""
    return node.names[-1] if isinstance(node, ColumnRef) else ""


def last_names(*nodes: Node) -> frozenset[str]:
    """The names of the columns that these trees refer to, without qualifiers."""
    return frozenset([column.names[-1] for column in find_all(ColumnRef, *nodes)])


def parameters(node: Node) -> frozenset[str]:
    """The names of the parameters in the tree."""
    return frozenset([parameter.name for parameter in find_all(Parameter, node)])


def literal(node: Node | None) -> tuple[str, str] | None:
    """The kind and text of a literal; None if the node is not a literal."""
    return (node.kind, node.text) if isinstance(node, Constant) else None


def string_value(node: Node | None) -> str | None:
    """The text of a string literal; None for any other node."""
    return node.text if isinstance(node, Constant) and node.kind == "STRING" else None


def row_count(node: Node | None, end: int) -> int | None:
    """The value of a LIMIT or OFFSET; None unless it is an integer literal in ``range(end)``."""
    if not isinstance(node, Constant) or node.kind != "INTEGER":
        return None
    return int(node.text) if 0 <= int(node.text) < end else None


def conjuncts(node: Expression | None) -> list[Expression]:
    """Splits a condition into the terms that are joined by AND."""
    if isinstance(node, And):
        return [term for operand in node.operands for term in conjuncts(operand)]
    return [] if node is None else [node]


def orders_by_all(query: Query) -> bool:
    """True for ORDER BY ALL. Any other star in ORDER BY means the columns of the FROM clause."""
    match [order.expression for order in query.orders]:
        case [Star(excluded=(), replacements=(), renames=(), choice=None)]:
            return True
    return False


def named[E: Expression](node: E, alias: str) -> E:
    """The expression with this alias."""
    return node if node.alias == alias else structs.replace(node, alias=alias)


def column(*names: str) -> Expression:
    """A reference to a column by its (qualified) name."""
    return ColumnRef(names)


def constant(kind: str, text: str) -> Expression:
    """A literal of any kind."""
    return Constant(kind, text)


def string(text: str) -> Expression:
    """A string literal."""
    return Constant("STRING", text)


def integer(value: int) -> Expression:
    """An integer literal."""
    return Constant("INTEGER", str(value))


def function(name: str, *arguments: Expression) -> Expression:
    """A call of a function."""
    return Function(name, arguments)


def labels_of(names: Iterable[str]) -> tuple[str, ...]:
    """The ``labels`` of a call whose arguments have these names, some of which may be empty."""
    labels = tuple(names)
    return labels if any(labels) else ()


def lambda_of(parameter: str, body: Expression) -> Expression:
    """A lambda of one parameter."""
    return Lambda(column(parameter), body)


def operation(kind: OperatorKind, *operands: Expression) -> Expression:
    """An operator that DuckDB does not treat as a function, such as IS NULL."""
    return Operator(kind, operands)


def operator(sign: str, left: Expression, right: Expression) -> Expression:
    """A binary operator that is a function, such as ``left + right``."""
    return Function(sign, (left, right), is_operator=True)


def comparison(sign: str, left: Expression, right: Expression) -> Expression:
    """A comparison, such as ``left <= right``."""
    return Comparison(sign, left, right)


def one_of(value: Expression, options: Sequence[Expression]) -> Expression:
    """``value IN (options)``, or the constant false if there are no options."""
    return operation("IN", value, *options) if options else FALSE


def first_of(values: Sequence[Expression]) -> Expression:
    """COALESCE of one or more values."""
    return values[0] if len(values) == 1 else operation("COALESCE", *values)


def cast(child: Expression, type_name: str, attempt: bool = False) -> Expression:
    """A cast to a type without parameters, or to a list of it; a TRY_CAST if ``attempt``."""
    return Cast(child, _parse_type(type_name), attempt)


def _parse_type(name: str) -> TypeName:
    element = name.removesuffix("[]")
    return TypeName(name) if element == name else TypeName("list", (_parse_type(element),))


def when(condition: Expression, value: Expression) -> Expression:
    """``CASE WHEN condition THEN value END``."""
    return Case((When(condition, value),), NULL)


def conjunction(terms: Sequence[Expression]) -> Expression | None:
    """The terms joined by AND; None for no terms."""
    if len(terms) < 2:
        return terms[0] if terms else None
    return And(tuple(terms))


def disjunction(terms: Sequence[Expression]) -> Expression:
    """One or more terms joined by OR."""
    return terms[0] if len(terms) == 1 else Or(tuple(terms))


def table(name: str, alias: str = "") -> BaseTable:
    """A reference to a table by name."""
    return BaseTable(name, alias=alias)


def subquery_table(query: Query, alias: str = "") -> DerivedTable:
    """A subquery in a FROM clause."""
    return DerivedTable(query, alias=alias)


def limit(rows: int) -> Limit:
    """A LIMIT without an OFFSET."""
    return Limit(integer(rows))


def select(
    items: Iterable[Expression],
    source: TableRef,
    where: Expression | None = None,
    groups: Sequence[Expression] = (),
) -> Select:
    """A SELECT; ``groups`` are the keys of its GROUP BY."""
    sets = (tuple(range(len(groups))),) if groups else ()
    return Select([*items], source, where, tuple(groups), sets)


def positions(count: int) -> list[Expression]:
    """The numbers of the first columns, as in ``GROUP BY 1, 2``."""
    return [integer(number + 1) for number in range(count)]
