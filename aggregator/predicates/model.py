"""A condition in the terms that indexes understand.

Two things follow from a predicate. Its *implied* terms hold for every row that meets the condition,
so leaves narrow the candidate rows with them. A missing one makes the query slower, but never
changes the result (invariant I3). Its *equivalent* terms hold for exactly those rows, so leaves can
test them in place of the SQL.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum, auto
from typing import Final, NamedTuple

from aggregator.functions.text_query import Words
from aggregator.statement.names import Field
from alder.v1.leaf_pb2 import Term
from alder_common.sql import alternatives, text_search
from alder_common.sql.text_times import ANY, Spellings
from alder_common.syntax.nodes import ColumnRef, Expression

FieldOf = Callable[[str], Field | None]
Clause = tuple[Words, ...]
"""Words and phrases, at least one of which a row must contain."""
CLAUSES_MAX: Final = 16


class Columns(NamedTuple):
    """What rules know: the field behind a column's name, and the spellings that leaves check.

    ``shared``: narrowed fields that get only hints, because other columns have the same path.
    """

    field_of: FieldOf
    spellings_of: Callable[[Field], Spellings] = lambda _: ANY
    shared: frozenset[Field] = frozenset()

    def stored(self, node: Expression) -> Field | None:
        """The field that an expression is; None unless all its values are in indexed columns."""
        field = self.field_of(node.names[-1]) if isinstance(node, ColumnRef) else None
        return None if field is None or field.overflow or field in self.shared else field


class Rank(IntEnum):
    """The order of a fragment's terms, on which the keys of stored partials depend."""

    VALUES = auto()
    TEXT_TIMES = auto()
    WORDS = auto()
    ALTERNATIVES = auto()
    GEO = auto()
    MEMBERS = auto()


Ranked = list[tuple[Rank, Term]]


class Predicate:
    """A condition about which nothing is known. Each subclass knows more."""

    parts: Sequence[Predicate] = ()

    def implied(self) -> Ranked:
        """Terms that hold where the condition is true."""
        return []

    def equivalent(self, truth: bool) -> list[Term]:
        """Terms whose AND holds just where the condition is ``truth``, and so not NULL; else []."""
        return []

    def clauses(self) -> Mapping[str, list[Clause]]:
        """By path: the clauses that hold where the condition is true."""
        return {}

    def has_search(self) -> bool:
        """True if a part of the condition tests for words or for a pattern."""
        return any(part.has_search() for part in self.parts)


@dataclass
class Lookup(Predicate):
    """A test of one field. ``is_exact``: its terms hold only where it is true."""

    terms: Sequence[Term]
    is_exact: bool = False
    rank: Rank = Rank.VALUES

    def implied(self) -> Ranked:
        return [(self.rank, term) for term in self.terms]

    def equivalent(self, truth: bool) -> list[Term]:
        # A term on members is about some element, which leaves can't test for a single row.
        return [*self.terms] if truth and self.is_exact and self.rank is not Rank.MEMBERS else []


@dataclass
class Phrase(Predicate):
    """A test for words in one string, or with ``is_joined`` in any of several fields."""

    paths: Sequence[str]
    words: Words
    is_joined: bool

    def implied(self) -> Ranked:
        if self.is_joined:
            return [(Rank.ALTERNATIVES, alternatives.term(self._branches()))]
        return _rank_clauses(self.clauses())

    def equivalent(self, truth: bool) -> list[Term]:
        if self.is_joined:
            return any_of(self._branches()) if truth else []
        [terms] = self._branches()
        present = Term(path=self.paths[0], operator="not null")
        return terms if truth else [present, *any_of([terms], alternatives.NONE)]

    def clauses(self) -> Mapping[str, list[Clause]]:
        return {} if self.is_joined else {self.paths[0]: [(self.words,)]}

    def has_search(self) -> bool:
        return True

    def _branches(self) -> list[list[Term]]:
        return [[_build_word_term(path, (self.words,))] for path in self.paths]


@dataclass
class AllOf(Predicate):
    """AND."""

    parts: Sequence[Predicate]

    def implied(self) -> Ranked:
        return [ranked for part in self.parts for ranked in part.implied()]

    def equivalent(self, truth: bool) -> list[Term]:
        return _combine(self.parts, truth, needs_all=truth)

    def clauses(self) -> Mapping[str, list[Clause]]:
        merged: dict[str, list[Clause]] = {}
        for part in self.parts:
            for path, clauses in part.clauses().items():
                merged.setdefault(path, []).extend(clauses)
        return merged


@dataclass
class AnyOf(Predicate):
    """OR. ``has_lookups``: its branches are worth looking up one by one."""

    parts: Sequence[Predicate]
    has_lookups: bool = False

    def implied(self) -> Ranked:
        terms = _rank_clauses(self.clauses())
        if self.has_lookups and all(branches := [in_order(part.implied()) for part in self.parts]):
            terms.append((Rank.ALTERNATIVES, alternatives.term(branches)))
        return terms

    def equivalent(self, truth: bool) -> list[Term]:
        return _combine(self.parts, truth, needs_all=not truth)

    def clauses(self) -> Mapping[str, list[Clause]]:
        merged, *others = (part.clauses() for part in self.parts)
        for other in others:
            merged = {
                path: [tuple(dict.fromkeys(left + right)) for left in own for right in other[path]]
                for path, own in merged.items()
                if path in other and len(own) * len(other[path]) <= CLAUSES_MAX
            }
        return merged


@dataclass
class Negation(Predicate):
    """NOT of its only part."""

    parts: Sequence[Predicate]

    def equivalent(self, truth: bool) -> list[Term]:
        return self.parts[0].equivalent(not truth)


@dataclass
class OrFalse(Predicate):
    """Its only part, but false where that is NULL."""

    parts: Sequence[Predicate]

    def equivalent(self, truth: bool) -> list[Term]:
        terms = self.parts[0].equivalent(True)
        return terms if truth else any_of([terms], alternatives.NONE)


@dataclass
class Guarded(Predicate):
    """A view's condition, which the WHERE also has by itself, and then a reader's conditions.

    Terms can't fail on any value, so they need no guard.
    """

    parts: Sequence[Predicate]

    def implied(self) -> Ranked:
        return AllOf(self.parts[1:]).implied()

    def equivalent(self, truth: bool) -> list[Term]:
        return AllOf(self.parts).equivalent(True) if truth else []


def in_order(ranked: Ranked) -> list[Term]:
    """The terms, sorted by their rank."""
    return [term for _, term in sorted(ranked, key=lambda pair: pair[0])]


def any_of(branches: list[list[Term]], operator: str = alternatives.ANY) -> list[Term]:
    """The one term for these branches; [] if a branch has no terms."""
    return [alternatives.term(branches, operator)] if all(branches) else []


def _combine(parts: Sequence[Predicate], truth: bool, needs_all: bool) -> list[Term]:
    each = [part.equivalent(truth) for part in parts]
    if not needs_all:
        return any_of(each)
    return [term for terms in each for term in terms] if all(each) else []


def _rank_clauses(by_path: Mapping[str, list[Clause]]) -> Ranked:
    return [
        (Rank.WORDS, _build_word_term(path, clause))
        for path, clauses in by_path.items()
        for clause in clauses
    ]


def _build_word_term(path: str, clause: Clause) -> Term:
    texts = [f'"{text_search.written(phrase.words, phrase.prefix)}"' for phrase in clause]
    return Term(path=path, operator=text_search.OPERATOR, values_json=texts)
