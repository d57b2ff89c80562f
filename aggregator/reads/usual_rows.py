"""Rewrites a leaf's query for the *usual rows*: those in which no field has one of its rare types.

One word among a million numbers makes each use of the field an expression over several columns,
which neither indexes nor the kernels can serve. In the usual rows the columns of the rare types are
NULL, so these expressions fold to what they would be without the word. Leaves run that form on the
usual rows, and the original on the few others (:mod:`leaf.query.odd_rows`).
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, cast

from aggregator.reads.null_folding import Null, NullFolding
from aggregator.statement.evaluator import Evaluator
from aggregator.statement.instants import (
    AsTimeOrText,
    TextKey,
    TextTime,
    UnreadableTime,
    days_around,
)
from aggregator.statement.merged_columns import MergedColumns, TestsByType
from aggregator.statement.names import Field, stored_column
from aggregator.statement.placeholders import Placeholder
from aggregator.statement.rare_types import FieldTypes, RareTypes
from aggregator.statement.scope import Bindings, Reference
from aggregator.statement.words import WordTest
from alder.catalog import sql_types
from alder.catalog.field_types import column_name
from alder_common.catalog.members import LIST
from alder_common.fragments.derived_columns import Derivation, DerivedColumn, derived_column
from alder_common.fragments.flat_rows import UNNEST
from alder_common.sql import common_types
from alder_common.sql.integer_widths import WIDE_MIN, numbers_key
from alder_common.sql.spellings import (
    NONE,
    begins_with_date,
    layout_of,
    sorts_as_bytes,
    spellings_of_text,
)
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Between,
    Cast,
    ColumnRef,
    Comparison,
    Constant,
    Expression,
    Function,
    Lambda,
    Node,
    Operator,
    Select,
    TypeName,
)

ROWS_MIN: Final = 1 << 18
"""In a smaller collection, running two forms costs more than it saves."""
NODES_MAX: Final = 4096
_NUMBERS: Final = frozenset({"int", "float"})
_LISTS: Final = frozenset({LIST, UNNEST})
_NULL_WITHOUT_VALUES: Final = frozenset({"avg", "max", "min", "sum"})


@dataclass(frozen=True, slots=True)
class UsualQuery:
    """A query over the usual rows, which are those without a value in the ``rare_columns``.

    Their times have the ``layouts``, by path. ``reference`` has the columns that it reads. Among
    its items, those that would always be NULL are missing, and a key may be an integer where the
    original has the same number as a DOUBLE.
    """

    query: Select
    reference: Reference
    rare_columns: list[str]
    layouts: dict[str, str]


def find_rare_types(bindings: Bindings, large: Container[str], evaluator: Evaluator) -> RareTypes:
    """Looks up the fields of several types that a statement reads from the ``large`` tables."""
    found = {}
    for reference in bindings.references:
        name = reference.collection
        reads_lists = any(_LISTS.intersection(one.types) for one in reference.columns)
        if name not in large or reads_lists or bindings.collections[name].overflow:
            continue
        for path in dict.fromkeys(map(_path_of, reference.columns)):
            if path and (types := _find_types(bindings, name, path, evaluator.zone)):
                found[name, path] = types
    return RareTypes(found, evaluator)


def _find_types(bindings: Bindings, collection: str, path: str, zone: str) -> FieldTypes | None:
    flags, layout = partial(bindings.assumptions.widths, collection), ""
    names, entry = bindings.collections[collection], Field(path, "")
    if names.possible_maps(entry):
        return None  # Some values may be in no column of their own.
    members, tags = names.members(entry)
    common = tags = tags | {common_types.OBJECT} if members else tags
    if len(tags) > 1:
        common = tags & (flags(common_types.types_key(path)) or NONE)
    spellings = bindings.assumptions.used.get((collection, path), NONE)
    if "string" in tags and not (zone or sorts_as_bytes(spellings)):
        layouts = flags(common_types.layouts_key(path)) or NONE
        layout = layout_of(layouts) if len(layouts) == 1 else ""
    is_wide = len(tags) < 2 or "int" not in tags or flags(numbers_key(path))
    if not common or common_types.OBJECT in common or (common == tags and not layout):
        return None
    return FieldTypes(common, tags - common, not is_wide, layout)


def rewrite_for_usual_rows(
    query: Select, bindings: Bindings, reference: Reference
) -> UsualQuery | None:
    """Takes the keys and aggregates of a query, or its order; None if it would be no faster."""
    if not (rare := bindings.rare_types) or not rare.fields or len(tree.walk(query)) > NODES_MAX:
        return None
    read = filter(None, map(bindings.field_of, tree.last_names(query)))
    keys = {(reference.collection, _path_of(one)) for one in read}
    fields = {path: rare.fields[name, path] for name, path in sorted(keys & rare.fields.keys())}
    if not fields:
        return None
    own = replace(reference, columns={**reference.columns})
    if (usual := _Rewrite(fields, bindings, own, rare.evaluator).rewrite_query(query)) is None:
        return None
    names = tree.last_names(usual)
    own.columns = {entry: name for entry, name in own.columns.items() if name in names}
    layouts = {path: one.layout for path, one in fields.items() if one.layout}
    return UsualQuery(usual, own, [*_rare_columns(fields)], layouts)


def _path_of(entry: Field) -> str:
    """The field whose values a column has; "" for a column that is about several fields."""
    if (derived := derived_column(entry.path)) is None:
        return entry.path
    return derived.roots[0] if derived.kind in {Derivation.OBJECTS, Derivation.PRESENT} else ""


def _rare_columns(fields: Mapping[str, FieldTypes]) -> Iterator[str]:
    for path, types in fields.items():
        for tag in sorted(types.rare):
            is_object = tag == common_types.OBJECT
            yield (
                DerivedColumn(Derivation.OBJECTS, (path,)).name
                if is_object
                else column_name(tag, path)
            )


class _Rewrite:
    """Adds the columns that it needs to ``reference``."""

    def __init__(
        self,
        fields: Mapping[str, FieldTypes],
        bindings: Bindings,
        reference: Reference,
        evaluator: Evaluator,
    ) -> None:
        self._fields, self._bindings, self._reference = fields, bindings, reference
        self._folding = NullFolding(evaluator, self._type_of)
        self._is_faster = False

    def rewrite_query(self, query: Select) -> Select | None:
        where = query.where and self._folding.fold_filter(self._replace_columns(query.where))
        conditions = [self._finish(one) for one in tree.conjuncts(where) if one != tree.TRUE]
        conditions += [bound for one in conditions for bound in self._bounds(one, conditions)]
        count = len(query.groups)
        keys = [
            tree.named(key, one.alias) for one in query.items[:count] if (key := self._key(one))
        ]
        calls = [call for one in query.items[count:] if (call := self._call(one))]
        orders = [
            one.replace(expression=key)
            for one in query.orders
            if (key := self._key(one.expression, is_order=True))
        ]
        has_lost_all = (count and not keys) or (query.orders and not orders)
        if where == tree.FALSE or has_lost_all or (query.items and not keys + calls):
            return None
        groups = tree.positions(len(keys))
        usual = tree.select([*keys, *calls], query.source, tree.conjunction(conditions), groups)
        return usual.replace(orders=tuple(orders), limit=query.limit) if self._is_faster else None

    def _call(self, call: Expression) -> Expression | None:
        """None for an aggregate that would be NULL."""
        assert isinstance(call, Function)
        arguments = [self._value(one) for one in call.arguments]
        if [Null] == [*map(type, arguments)]:
            if call.name in _NULL_WITHOUT_VALUES:
                return None
            if call.distinct and (rare := self._rare_column(call.arguments[0])):
                return call.replace(arguments=(rare,), distinct=False)  # Both count nothing.
        if call.distinct:
            arguments = [self._key(one) or one for one in call.arguments]
        only = call.filter and _unless_constant(self._value(call.filter), call.filter)
        kept = map(_unless_constant, arguments, call.arguments, strict=True)
        return call.replace(arguments=tuple(kept), filter=only)

    def _rare_column(self, node: Expression) -> Expression | None:
        columns = tree.find_all(ColumnRef, node)
        return next((one for one in columns if isinstance(self._replace_column(one), Null)), None)

    def _key(self, node: Expression, is_order: bool = False) -> Expression | None:
        """A value that groups and sorts the rows in the same way; None if it is always NULL."""
        folded = self._folding.fold(self._replace_columns(node))
        if isinstance(folded, Null):
            return None
        if (column := self._integers(folded)) and self._types_of(column).is_narrow:
            folded = column
        elif is_order and isinstance(folded, TextKey) and self._layout_of(folded.arguments[0]):
            folded = folded.arguments[0]
        key = self._finish(folded)
        self._is_faster |= key != tree.named(node, "")
        return _unless_constant(key, node)

    def _value(self, node: Expression) -> Expression:
        return self._finish(self._folding.fold(self._replace_columns(node)))

    def _replace_columns(self, root: Node) -> Expression:
        def visit(node: Node) -> Node:
            match node:
                case Lambda() | WordTest():
                    return node
                case Operator("IS NULL" | "IS NOT NULL", [ColumnRef() as column]):
                    return node.replace(operands=(self._replace_tested(column),))
                case UnreadableTime(_, [string, *_]) if self._layout_of(string):
                    self._is_faster = True
                    return Null("VARCHAR", alias=node.alias)
                case ColumnRef():
                    return tree.named(self._replace_column(node), node.alias)
            return tree.map_children(node, visit)

        return cast(Expression, visit(root))

    def _replace_column(self, column: ColumnRef) -> Expression:
        entry = self._bindings.field_of(column.names[-1])
        if entry is None or (types := self._fields.get(_path_of(entry))) is None:
            return column
        derived = derived_column(entry.path)
        is_object = derived and derived.kind is Derivation.OBJECTS
        if is_object or (entry.types and types.rare >= {*entry.types}):
            self._is_faster = True
            return Null(entry.sql_type)
        tags = types.common & {*entry.types}
        if entry.sql == sql_types.DOUBLE and len(tags) == 1 and tags <= _NUMBERS:
            return tree.cast(self._column_of(entry.path, *tags), "DOUBLE")
        return column

    def _replace_tested(self, column: ColumnRef) -> Expression:
        """The operand of IS NULL. A whole field is NULL where its only common type is."""
        entry, replaced = self._bindings.field_of(column.names[-1]), self._replace_column(column)
        if entry is None or (types := self._fields.get(_path_of(entry))) is None:
            return replaced
        is_whole = not entry.types or types.common <= {*entry.types}
        if isinstance(replaced, Null) or len(types.common) > 1 or not is_whole:
            return replaced
        stored = self._column_of(_path_of(entry), *types.common)
        self._is_faster |= entry.sql != sql_types.DOUBLE and stored != column
        return stored

    def _finish(self, root: Expression) -> Expression:
        """Replaces the conversions of numbers by columns, which indexes and kernels can read."""

        def visit(node: Expression) -> Expression:
            if isinstance(node, Comparison | Between) or tree.operands(node, "IN", "NOT IN"):
                others = [one for one in tree.children(node) if not _is_short_integer(one)]
                if len(others) == 1 and (column := self._integers(others[0])):
                    return tree.map_operands(node, lambda one: column if one is others[0] else one)
            return (
                self._as_doubles(node)
                or self._one_comparison(node)
                or tree.map_operands(node, visit)
            )

        return visit(root)

    def _one_comparison(self, node: Expression) -> Expression | None:
        """Of several ways to compare a column with a literal, the one that decides for all rows."""
        match node:
            case AsTimeOrText(_, [_, Comparison(_, column, Constant("STRING", text)) as as_text]):
                if spellings_of_text(text) == {self._layout_of(column)}:
                    self._is_faster = True
                    return tree.named(as_text, node.alias)
            case TestsByType(
                _, [Comparison(_, ColumnRef()) | Operator("IN", [ColumnRef(), *_]) as first, *_]
            ):
                # It is NULL only where the column is, and then so are the others.
                return tree.named(first, node.alias) if len(tree.last_names(node)) == 1 else None
        return None

    def _bounds(self, condition: Expression, known: Sequence[Expression]) -> list[Expression]:
        """The range of strings for a comparison with a time in another layout, if it is new."""
        match condition:
            case AsTimeOrText(
                _,
                [
                    Comparison(_, _, Constant(_, moment)),
                    Comparison(sign, column, Constant(_, text)),
                ],
            ) if self._layout_of(column) and begins_with_date(spellings_of_text(text)):
                bounds = [one for one in days_around(sign, column, moment) if one not in known]
                self._is_faster |= bool(bounds)
                return bounds
        self._is_faster |= any(
            self._layout_of(one.arguments[0]) for one in tree.find_all(TextTime, condition)
        )
        return []

    def _layout_of(self, node: Expression) -> str:
        entry = self._plain_field(node)
        return self._fields[entry.path].layout if entry and entry.types == ("string",) else ""

    def _as_doubles(self, node: Expression) -> Expression | None:
        """The one column for a conversion of a field's integers and floats to DOUBLE."""
        is_merged = isinstance(node, MergedColumns) and node.sql_type == sql_types.DOUBLE
        parts = node.operands if isinstance(node, MergedColumns) and is_merged else (node,)
        stored = [self._plain_field(self._integers(one) or one) for one in parts]
        tags = {one.types[0] for one in stored if one}
        if len(tags) < len(parts) or not "int" in tags <= _NUMBERS or isinstance(node, ColumnRef):
            return None
        path = next(one.path for one in stored if one)
        others = tuple(sorted(self._stored_tags(path) - tags))
        merged = Field(path, "DOUBLE", tuple(sorted(tags)), others=others, is_narrowed=bool(others))
        return ColumnRef((self._bindings.column(self._reference, merged),), alias=node.alias)

    def _integers(self, node: Node) -> ColumnRef | None:
        """The stored integers that an expression converts to DOUBLE."""
        match node:
            case Cast(ColumnRef() as column, TypeName("DOUBLE")):
                entry = self._plain_field(column)
                return column if entry and entry.types == ("int",) else None
        return None

    def _plain_field(self, node: Expression) -> Field | None:
        """The field of a column that has one stored type of a field with rare ones."""
        entry = self._bindings.field_of(tree.last_name(node))
        return entry if entry and entry.path in self._fields and len(entry.types) == 1 else None

    def _types_of(self, column: ColumnRef) -> FieldTypes:
        return self._fields[cast(Field, self._plain_field(column)).path]

    def _stored_tags(self, path: str) -> frozenset[str]:
        types = self._fields[path]
        return frozenset({*types.common, *types.rare} - {common_types.OBJECT})

    def _column_of(self, path: str, tag: str) -> Expression:
        stored = stored_column(path, tag, self._stored_tags(path))
        return tree.column(self._bindings.column(self._reference, stored))

    def _type_of(self, name: str) -> str:
        return entry.sql_type if (entry := self._bindings.field_of(name)) else ""


def _unless_constant(simpler: Expression, original: Expression) -> Expression:
    """Only a value that has a column can be described to leaves."""
    return simpler if tree.last_names(simpler) else original


def _is_short_integer(node: Node) -> bool:
    """True for a literal that compares with an integer as it does with that integer's DOUBLE."""
    match node:
        case Constant("INTEGER", text):
            return abs(int(text)) < WIDE_MIN
    return isinstance(node, Placeholder) and node.kind == "INTEGER"
