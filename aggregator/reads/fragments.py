"""Builds fragments: the queries that leaves run over one table reference, which is named `rows`.

A fragment includes a list of its input columns. It also includes terms, which are simple conditions
that leaves can look up in indexes. A fragment that is simple enough also has a form that leaves can
run without DuckDB.
"""

from collections.abc import Container

from aggregator.predicates.where import Where, analyze_where
from aggregator.reads import pushdown
from aggregator.reads.direct_finish import describe_select
from aggregator.reads.leaf_aggregation import build_aggregation, described_conditions
from aggregator.reads.plan import COUNT_COLUMN, Read
from aggregator.reads.usual_rows import UsualQuery, rewrite_for_usual_rows
from aggregator.statement.names import Field
from aggregator.statement.scope import Bindings, Reference
from aggregator.statement.words import WordTest
from alder.catalog.field_types import ROW_COLUMN
from alder.rpc.plan_classes import PlanClass
from alder.v1 import leaf_pb2
from alder_common.fragments.flat_rows import UNNEST
from alder_common.fragments.merged_paths import merged_path
from alder_common.sql.inner_strings import key_for
from alder_common.sql.spellings import ANY
from alder_common.sql.zone_names import MAKES_ZONED_VALUES
from alder_common.syntax import tree
from alder_common.syntax.nodes import Function, Query, Select
from alder_common.syntax.printing import to_sql


def build_row_read(
    read_class: PlanClass,
    bindings: Bindings,
    reference: Reference,
    where: Where,
    ending: Select | None = None,
    wanted: Container[str] | None = None,
) -> Read:
    """Builds the request that fetches the rows of one table of a statement from the leaves.

    ``ending`` has the DISTINCT ON, ORDER BY and LIMIT. ``wanted`` lists the needed columns; None
    means all columns.
    """
    columns = [
        (name, entry.sql_type)
        for entry, name in reference.columns.items()
        if wanted is None or name in wanted
    ]
    items = [tree.column(name) for name, _ in columns] or [tree.named(tree.TRUE, ROW_COLUMN)]
    query = (ending or Select([])).replace(
        items=items, source=tree.table(pushdown.ROWS), where=tree.conjunction(where.conditions)
    )
    made = build_fragment(bindings, reference, to_sql(query), where, tree.last_names(query))
    describe_conditions(made, where)
    if (selection := describe_select(query)) is not None:
        made.selection.CopyFrom(selection)
        _add_usual_selection(made, query, bindings, reference)
    sent = tuple(columns) or ((ROW_COLUMN, "BOOLEAN"),)
    shown = print_for_people(query, bindings)
    return Read(reference.collection, reference.table, read_class, made, sent, shown_sql=shown)


def _add_usual_selection(
    made: leaf_pb2.Fragment, query: Select, bindings: Bindings, reference: Reference
) -> None:
    """Describes the conditions and the order of a selection for the usual rows."""
    if (found := rewrite_for_usual_rows(query.replace(items=[]), bindings, reference)) is None:
        return
    if (selection := describe_select(found.query.replace(items=query.items))) is not None:
        describe_conditions(made.usual, _add_usual_form(made, "", found, bindings))
        made.usual.selection.CopyFrom(selection)


def add_usual_aggregate(
    made: leaf_pb2.Fragment, query: Select, bindings: Bindings, reference: Reference
) -> None:
    """Adds the form for the usual rows to the fragment of an aggregate without grouping sets."""
    if (found := rewrite_for_usual_rows(query, bindings, reference)) is None:
        return
    where = _add_usual_form(made, to_sql(found.query), found, bindings)
    made.usual.partial_aggregate = made.partial_aggregate
    items, count = (
        [(one.alias, tree.named(one, "")) for one in found.query.items],
        len(found.query.groups),
    )
    calls = [(name, one) for name, one in items[count:] if isinstance(one, Function)]
    if (aggregation := build_aggregation(items[:count], calls, where)) is not None:
        top = made.aggregation.top
        if top.columns and {*top.columns} <= dict(calls).keys():
            aggregation.top.CopyFrom(top)
        made.usual.aggregation.CopyFrom(aggregation)
    elif made.partial_aggregate:
        describe_conditions(made.usual, where)
    else:
        made.ClearField("usual")  # Leaves could not tell which counts are of distinct values.


def _add_usual_form(
    made: leaf_pb2.Fragment, sql: str, usual: UsualQuery, bindings: Bindings
) -> Where:
    where = analyze_where(
        tree.conjuncts(usual.query.where), bindings, usual.reference, usual.layouts
    )
    columns = [_binding(name, entry) for entry, name in usual.reference.columns.items()]
    # The conversions of a field's columns may have been folded to ones that no rule knows.
    hints = [] if where.is_exact else [one for one in made.terms if merged_path(one.path)]
    made.usual.CopyFrom(
        leaf_pb2.Fragment(
            sql=sql,
            columns=columns,
            terms=[*where.terms, *hints],
            terms_exact=where.is_exact,
            rare_columns=usual.rare_columns,
            layouts=usual.layouts,
        )
    )
    return where


def build_count(bindings: Bindings, reference: Reference, where: Where) -> leaf_pb2.Fragment:
    """Builds a fragment that counts the rows of a table reference that meet the conditions."""
    call = Function("count_star", export_state=True, alias=COUNT_COLUMN)
    query = Select([call], tree.table(pushdown.ROWS), tree.conjunction(where.conditions))
    made = build_fragment(bindings, reference, to_sql(query), where)
    made.partial_aggregate = True
    if (simple := build_aggregation([], [(COUNT_COLUMN, call)], where)) is not None:
        made.aggregation.CopyFrom(simple)
    return made


def build_fragment(
    bindings: Bindings,
    reference: Reference,
    sql: str,
    where: Where,
    read: Container[str] | None = None,
) -> leaf_pb2.Fragment:
    """Builds a fragment from SQL. The argument ``read`` lists its input columns; None means all."""
    columns = _columns(bindings, reference, read)
    return leaf_pb2.Fragment(
        sql=sql, columns=columns, terms=where.terms, terms_exact=where.is_exact
    )


def print_for_people(query: Query, bindings: Bindings) -> str:
    """A query's SQL with `match` in place of each test for words; "" if the statement has none."""
    if not bindings.has_word_tests:
        return ""
    return to_sql(tree.replace_all(query, WordTest, WordTest.as_call))


def may_depend_on_zone(made: leaf_pb2.Fragment) -> bool:
    """False if a fragment has the same result in all time zones, which then share its partials."""
    texts = made.sql, made.aggregation.top.sql
    return bool(made.inputs) or any(map(MAKES_ZONED_VALUES.search, texts))


def describe_conditions(made: leaf_pb2.Fragment, where: Where) -> None:
    """Lists a fragment's conditions one by one, so that leaves can check them while they scan."""
    made.conditions.extend(described_conditions(where))
    made.conditions_complete = len(made.conditions) == len(where.conditions)


def _columns(
    bindings: Bindings, reference: Reference, read: Container[str] | None
) -> list[leaf_pb2.ColumnBinding]:
    """Describes the input columns of a fragment, with what the plan assumes about their values."""
    found = []
    for entry, name in reference.columns.items():
        if read is None or name in read or UNNEST in entry.types:
            found.append(_binding(name, entry))
            key = reference.collection, key_for(entry.path, entry.types)
            if entry.types and (assumed := bindings.assumptions.used.get(key)) is not None:
                found[-1].spellings.CopyFrom(leaf_pb2.Spellings(flags=sorted(assumed)))
    if about_members := bindings.assumptions.about_members(reference.collection):
        # An assumption can make an expression constant, so that no column is left to carry it.
        found = found or [_binding(f"{bindings.prefix}p", Field("_partition", "INTEGER"))]
        if not found[0].HasField("spellings"):
            found[0].spellings.flags.extend(sorted(ANY))
        for path, flags in about_members.items():
            found[0].spellings.keys[path].CopyFrom(leaf_pb2.Spellings(flags=sorted(flags)))
    return found


def _binding(name: str, entry: Field) -> leaf_pb2.ColumnBinding:
    return leaf_pb2.ColumnBinding(
        name=name,
        path=entry.path,
        sql_type=entry.sql_type,
        types=entry.types,
        overflow=entry.overflow,
        other_types=entry.others,
        members=[_binding(*member) for member in entry.members],
    )
