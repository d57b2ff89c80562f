"""Evaluates conditions on words without DuckDB, from the rows that contain each phrase.

The aggregator describes such a condition by equivalent terms
(:mod:`alder_common.sql.alternatives`). With a text index or a cached result, no string is read to
evaluate it. Conditions with patterns (:mod:`leaf.scan.patterns`) are described in the same way.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import orjson

from alder.catalog.field_types import EMPTY_LIST, column_name
from alder.common_errors import invalid
from alder.v1 import leaf_pb2
from alder_common.sql import alternatives, text_search
from leaf.engine.projection import reads_lists
from leaf.format.segment_meta import Index
from leaf.indexes.elements import ElementIndex
from leaf.indexes.words import holds
from leaf.scan import patterns
from leaf.scan.batches import Batch
from leaf.scan.checks import Check, Exclusion, Mask, TermChecks
from leaf.scan.conditions import conditions
from leaf.scan.row_values import ValueReader, plain_column
from leaf.scan.unsupported import Unsupported
from leaf.segment.reader import Segment
from leaf.snapshot.phrase_rows import PhraseRows

INDEX_KINDS: Final = frozenset({Index.TEXT.value, Index.TERMS.value, ElementIndex.kind})
"""If a query excludes any of these, DuckDB evaluates its conditions on words."""
_TAGS: Final = {"VARCHAR": "string", "VARCHAR[]": "list<string>"}
Bindings = Sequence[leaf_pb2.ColumnBinding]


@dataclass(frozen=True, slots=True)
class _Phrase:
    path: str
    column: str
    phrase: str

    def mask(self, batch: Batch, reader: ValueReader | None) -> Mask | None:
        data = batch.part.data
        if reader is None:
            return None
        if not data.has(self.column):
            return np.zeros(len(batch), np.bool_)
        if not isinstance(data, Segment):
            return holds(batch.compact(self.column), self.phrase)
        search = PhraseRows(data, self.column, self.phrase, reader.cancellation.check)
        reader.word_paths[data.scope, f"{search.lookup.path}({self.path})"] = None
        return search.mask(batch.rows)


@dataclass(frozen=True, slots=True)
class _Comparison:
    check: Check

    def mask(self, batch: Batch, _: ValueReader | None) -> Mask | None:
        return self.check.mask(batch)


@dataclass(frozen=True, slots=True)
class WordCondition:
    """True for the rows that pass all tests of any branch or, if ``negated``, of no branch."""

    branches: Sequence[Sequence[WordCondition | _Phrase | _Comparison]]
    negated: bool

    def mask(self, batch: Batch, reader: ValueReader | None = None) -> Mask | None:
        """True for the rows that match; None if DuckDB must decide. Raises CORRUPT, DEADLINE.

        Only phrases need a reader. A condition that has none is a Check.
        """
        found = np.zeros(len(batch), np.bool_)
        for branch in self.branches:
            met: Mask | None = None
            for test in branch:
                if (mask := test.mask(batch, reader)) is None:
                    return None
                met = mask if met is None else met & mask
            found |= True if met is None else met
        return ~found if self.negated else found

    @property
    def has_phrase(self) -> bool:
        """True if any test is for words."""
        tests = (test for branch in self.branches for test in branch)
        return any(
            one.has_phrase if isinstance(one, WordCondition) else isinstance(one, _Phrase)
            for one in tests
        )


def of_terms(terms: Sequence[leaf_pb2.Term], bindings: Bindings, keyed: bool) -> Check | None:
    """The search that terms describe, if any. One that only excludes a value is a plain check.

    Raises AlderError(INVALID_ARGUMENT).
    """
    if [one.operator for one in terms] != [alternatives.ANY] or any(map(reads_lists, bindings)):
        return None
    try:
        found = _with_branches(terms[0], bindings, keyed)
    except Unsupported:
        return None
    except (ValueError, TypeError) as error:
        raise invalid("a condition has a branch that is not a list of terms") from error
    match found.branches:
        case [[WordCondition([[_Comparison(check)]], negated=True)]]:
            return Exclusion(check)
        case [[_Comparison(check)]]:
            return check
    return found


def _with_branches(term: leaf_pb2.Term, bindings: Bindings, keyed: bool) -> WordCondition:
    branches = [[_test(one, bindings, keyed) for one in own] for own in alternatives.branches(term)]
    return WordCondition(branches, term.operator == alternatives.NONE)


def _pattern_check(term: leaf_pb2.Term, bindings: Bindings) -> Check:
    column = plain_column(bindings[0]) if len(bindings) == 1 else None
    match [*map(orjson.loads, term.values_json)]:
        case [str(text)] if column == column_name("string", term.path):
            return patterns.PatternCheck.of(column, term.operator, text)
    raise Unsupported


def _test(
    term: leaf_pb2.Term, bindings: Bindings, keyed: bool
) -> WordCondition | _Phrase | _Comparison:
    if term.operator in {alternatives.ANY, alternatives.NONE}:
        return _with_branches(term, bindings, keyed)
    # A field of mixed types may have several bindings, and a term does not say which one it means.
    own = [one for one in bindings if one.path == term.path]
    if term.operator in patterns.OPERATORS:
        return _Comparison(_pattern_check(term, own))
    parsed = conditions(leaf_pb2.Fragment(columns=own, terms=[term]))
    if len(own) != 1 or not parsed:
        raise Unsupported
    if checks := term.operator != text_search.OPERATOR and TermChecks(own, keyed).of(parsed):
        return _Comparison(checks[0])
    tag = _TAGS.get(own[0].sql_type, "")
    is_stored = {*own[0].types} - {EMPTY_LIST} == {tag} and not own[0].overflow
    match term.operator, parsed[0].values:
        case text_search.OPERATOR, [str(phrase)] if is_stored:
            return _Phrase(term.path, column_name(tag, term.path), phrase)
    raise Unsupported
