"""Extracts the index terms for the alternatives in a `search` (:mod:`alder.sql.alternatives`)."""

from collections.abc import Iterable

from aggregator.binding import text_functions
from aggregator.binding.search_values import ALTERNATIVES
from aggregator.reads import index_terms
from aggregator.reads.member_terms import FieldOf
from aggregator.statement import tree
from alder.sql import alternatives
from alder.v1 import leaf_pb2


def terms(conditions: Iterable[tree.Node], field_of: FieldOf) -> list[leaf_pb2.Term]:
    """Extracts the terms from conditions that are combined by AND."""
    found = []
    for condition in conditions:
        if ALTERNATIVES in condition and condition["type"] == "CONJUNCTION_OR":
            branches = [_of_branch(one, field_of) for one in condition["children"]]
        else:
            branches = [[one] for one in text_functions.alternative_terms(condition, field_of)]
        if branches and all(branches):
            found.append(alternatives.term(branches))
    return found


def _of_branch(branch: tree.Node, field_of: FieldOf) -> list[leaf_pb2.Term]:
    sources = index_terms.terms, text_functions.terms, terms
    return [term for source in sources for term in source(tree.conjuncts(branch), field_of)]
