"""Pools: many stored fields that a search reads together, so that its plan names none of them."""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from functools import reduce
from typing import Final

from aggregator.functions.text_query import Words
from aggregator.values.subtrees import Extent, Subtree
from aggregator.values.value import Value
from alder.catalog.field_types import EMPTY_LIST
from alder_common.fragments.derived_columns import Derivation, DerivedColumn
from alder_common.sql import text_search
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression

COLUMNS_MAX: Final = 64
"""Up to this many columns are searched one by one, which lets every kind of term use indexes."""


@dataclass(frozen=True, slots=True)
class Pool:
    """All values at and below some fields of one row. ``tags`` are their types, without lists."""

    roots: tuple[str, ...]
    tags: Sequence[str]
    derive: Callable[[DerivedColumn], Value]

    @classmethod
    def of(cls, subtrees: Sequence[Subtree]) -> Pool | None:
        """The pool for subtrees of one origin; None if their columns are better searched singly.

        A path that has objects and other values would then be read from whole documents.
        """
        extent = reduce(Extent.plus, (one.extent() for one in subtrees))
        if extent.columns <= COLUMNS_MAX and not extent.is_mixed:
            return None
        tags = {tag.removeprefix("list<").removesuffix(">") for tag in extent.tags - {EMPTY_LIST}}
        return cls(tuple(sorted({one.path for one in subtrees})), sorted(tags), subtrees[0].derive)

    def values(self, tag: str) -> Value:
        """The list of the values of one type."""
        return self.derive(DerivedColumn(Derivation.VALUES, self.roots, tag))

    def holds(self, phrase: Words) -> Expression:
        """True if any string has a phrase."""
        written = text_search.written(phrase.words, phrase.prefix)
        column = self.derive(DerivedColumn(Derivation.WORDS, self.roots, written))
        return tree.operation("IS NOT NULL", column.node)


def pooled[T](targets: Sequence[T], subtree_of: Callable[[T], Subtree | None]) -> list[T | Pool]:
    """Replaces the targets of each origin by one pool, where that is better."""
    subtrees = list(map(subtree_of, targets))
    by_origin: dict[Hashable, list[Subtree]] = {}
    for one in filter(None, subtrees):
        by_origin.setdefault(one.origin, []).append(one)
    pools = {origin: pool for origin, own in by_origin.items() if (pool := Pool.of(own))}
    pairs = zip(targets, subtrees, strict=True)
    return [*pools.values(), *(one for one, own in pairs if not own or own.origin not in pools)]
