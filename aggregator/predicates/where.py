"""Builds the predicate of a WHERE, from which all descriptions for leaves are derived."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final

from aggregator.predicates import (
    comparisons,
    equalities,
    geo,
    list_members,
    merged,
    substrings,
    text_times,
)
from aggregator.predicates.model import (
    AllOf,
    AnyOf,
    Columns,
    Guarded,
    Lookup,
    Negation,
    OrFalse,
    Phrase,
    Predicate,
    Rank,
    any_of,
    in_order,
)
from aggregator.statement.barriers import Guard
from aggregator.statement.names import Field
from aggregator.statement.scope import Bindings, Reference
from aggregator.statement.words import Alternatives, WordTest
from alder.v1.leaf_pb2 import Term
from alder_common.fragments.flat_rows import UNNEST
from alder_common.sql.text_times import ANY, Spellings
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Expression, Operator, Or

RULES: Final[Sequence[Callable[[Expression, Columns], Lookup | None]]] = (
    comparisons.look_up,
    comparisons.look_up_rewritten,
    substrings.look_up,
    text_times.look_up,
)
"""The first rule that knows a test decides."""


@dataclass(frozen=True, slots=True)
class Where:
    """The conditions that leaves apply to one table, and the predicate of each.

    ``terms`` hold for all rows that meet the conditions. ``is_exact``: they hold for no other row.
    """

    conditions: Sequence[Expression]
    predicates: Sequence[Predicate]
    terms: Sequence[Term]
    is_exact: bool
    columns: Columns


def analyze_where(
    conditions: Sequence[Expression],
    bindings: Bindings,
    reference: Reference,
    layouts: Mapping[str, str] = MappingProxyType({}),
) -> Where:
    """Analyzes conditions on the columns of one table, which are combined by AND.

    ``layouts``: by path, the layout that the times have in all rows that are read.
    """

    def spellings_of(field: Field) -> Spellings:
        if layout := layouts.get(field.path):
            return frozenset({layout})
        return bindings.assumptions.used.get((reference.collection, field.path), ANY)

    def analyze_outermost(node: Expression) -> Predicate:
        if isinstance(node, Guard):
            parts = map(analyze_outermost, tree.conjuncts(node.condition))
            return Guarded([analyze(node.visible, columns), *parts])
        outermost.append(node)
        # Leaves look up members, and boxes, only outside the branches of a term.
        member = list_members.look_up(node, columns) if reference.members else None
        return member or analyze(node, columns)

    # Leaves could not tell which column of a path a term is about.
    counts = Counter(field.path for field in reference.columns)
    shared = frozenset(one for one in reference.columns if one.is_narrowed and counts[one.path] > 1)
    columns, outermost = Columns(bindings.field_of, spellings_of, shared), list[Expression]()
    predicates = [*map(analyze_outermost, conditions)]
    terms = in_order(AllOf([*predicates, geo.look_up_boxes(outermost, columns)]).implied())
    terms += equalities.find_hints(outermost, terms, columns)
    terms += merged.find_hints(outermost, columns)
    # In flat rows, an exact term on a member is about the row's own element.
    is_flat = any(UNNEST in field.types for field in reference.columns)
    is_exact = all(
        isinstance(part, Lookup) and part.is_exact and not (is_flat and part.rank is Rank.MEMBERS)
        for part in predicates
    )
    return Where(conditions, predicates, terms, is_exact, columns)


def analyze(node: Expression, columns: Columns) -> Predicate:
    """The predicate of one condition."""
    match node:
        case WordTest():
            return _analyze_words(node, columns)
        case And(operands):
            return AllOf([analyze(operand, columns) for operand in operands])
        case Or(operands):
            parts = [analyze(operand, columns) for operand in operands]
            return AnyOf(parts, has_lookups=isinstance(node, Alternatives))
        case Operator("NOT", [operand]):
            found = comparisons.look_up_rewritten(node, columns)
            return found or Negation([analyze(operand, columns)])
        case Operator("COALESCE", [operand, tree.FALSE]):
            return OrFalse([analyze(operand, columns)])
    return next(filter(None, (rule(node, columns) for rule in RULES)), Predicate())


def build_row_test(predicate: Predicate) -> list[Term]:
    """Terms that leaves can test for each row in place of a condition's SQL; else []."""
    match predicate:
        case Lookup() if not predicate.has_search():
            return predicate.equivalent(True)
        case Negation([OrFalse([Lookup([_])])]):  # `-field:=value` in a search
            return any_of([predicate.equivalent(True)])
    return any_of([predicate.equivalent(True)]) if predicate.has_search() else []


def _analyze_words(test: WordTest, columns: Columns) -> Predicate:
    fields = [columns.stored(subject) for subject in test.subjects]
    paths = [field.path for field in fields if field and (field.types or not test.is_joined)]
    if "value" in test.forms or len(paths) < len(fields):
        return Predicate()
    return Phrase([*dict.fromkeys(paths)], test.phrase, test.is_joined)
