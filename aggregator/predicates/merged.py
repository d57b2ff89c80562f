"""The rule for a field with several stored types that is compared with literals as one type."""

from collections.abc import Sequence

from aggregator.predicates import comparisons, equalities
from aggregator.predicates.model import Columns
from aggregator.statement.merged_columns import MergedColumns, TestsByType
from aggregator.statement.names import Field
from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder.v1.leaf_pb2 import Term
from alder_common.fragments.merged_paths import MergedPath, merged_path
from alder_common.sql.spellings import begins_with_date
from alder_common.syntax import tree
from alder_common.syntax.nodes import ColumnRef, Conjunction, Expression


def _as_field(node: MergedColumns, columns: Columns) -> Field | None:
    """A field that stands for the merged columns; None unless they are those of one path."""
    fields = [columns.field_of(one.names[-1]) for one in tree.find_all(ColumnRef, node)]
    paths = {one.path if one and not one.overflow else "" for one in fields} - {"_doc"}
    if len(paths) != 1 or not all(one and (one.types or one.path == "_doc") for one in fields):
        return None
    path, sql = paths.pop(), SqlType(node.sql_type)
    strings = (columns.spellings_of(one) for one in fields if one and "string" in one.types)
    is_time = node.is_declared and (sql.is_timestamp or sql == sql_types.DATE)
    if is_time and not all(map(begins_with_date, strings)):
        return None
    # Leaves look up decimals among integers and floats.
    compared = {sql_types.UUID: sql_types.VARCHAR}.get(sql, "DOUBLE" if sql.is_decimal else sql)
    return Field(MergedPath(path, sql, node.is_declared).text, compared) if path else None


def find_hints(conditions: Sequence[Expression], columns: Columns) -> list[Term]:
    """Terms that follow from the AND of some conditions, for the merged columns in them."""
    fields: dict[str, Field] = {}

    def as_merged(node: ColumnRef) -> Expression:
        field = columns.field_of(node.names[-1])
        if field is None or field not in columns.shared:
            return node
        return MergedColumns("COALESCE", (node,), sql_type=field.sql)

    def as_column(node: MergedColumns) -> Expression:
        if (field := _as_field(node, columns)) is None:
            return node
        fields[field.path] = field
        return tree.column(field.path)

    if columns.shared:
        conditions = [tree.replace_outermost(one, ColumnRef, as_merged) for one in conditions]
    conditions = [one for one in conditions if tree.contains(one, MergedColumns)]
    own = [
        tree.replace_outermost(part, MergedColumns, as_column)
        for one in conditions
        for part in tree.conjuncts(_widest_tests(one))
    ]
    merged = Columns(fields.get)
    terms = [
        term
        for one in own
        if (own_terms := comparisons.look_up(one, merged))
        for term in own_terms.terms
    ]
    terms += equalities.find_hints(own, terms, merged)
    terms = [one for one in terms if merged_path(one.path) and one.values_json]
    for term in terms:
        term.is_hint = True
    return terms


def _widest_tests(node: Expression) -> Expression:
    """Replaces the comparisons by type that must be true by the one that stands for them all."""
    if isinstance(node, TestsByType):
        return node.operands[node.widest]
    return tree.map_operands(node, _widest_tests) if isinstance(node, Conjunction) else node
