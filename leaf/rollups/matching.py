"""Matches queries with the fragments of accelerated views, and caches the outcomes."""

from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import Final, TypeVar

from alder.v1 import leaf_pb2
from leaf.rollups.definition import Rollup, rollup_of
from leaf.rollups.rewriting import Rewritten, rewritten
from leaf.rollups.syntax import Syntax
from leaf.scan.unsupported import Unsupported
from leaf.segment.page_cache import PageCache

T = TypeVar("T")
_EXPANSION: Final = 128
"""A syntax tree takes about this many times the memory of its text."""


@dataclass(frozen=True, slots=True)
class RollupMatcher:
    """Works for one view's ``fragment``, whose fingerprint is ``name``. Raises AlderError."""

    name: bytes
    fragment: leaf_pb2.Fragment
    syntax: Syntax
    cache: PageCache

    def rollup(self) -> Rollup:
        """The rollup's definition. Raises Unsupported if it serves only the view's own fragment."""
        return self._cached("rollup", self.fragment, lambda: rollup_of(self.fragment, self.syntax))

    def computing(self, columns: tuple[str, ...] | None = None) -> leaf_pb2.Fragment:
        """The fragment that computes these columns of the rollup from rows; None means all."""
        try:
            rollup = self.rollup()
        except Unsupported:
            return self.fragment
        return self._cached(columns, self.fragment, lambda: rollup.fragment(self.syntax, columns))

    def rewritten(self, name: bytes, query: leaf_pb2.Fragment) -> Rewritten:
        """Rewrites the fragment with the fingerprint ``name``. Raises Unsupported."""
        if not {one.path for one in query.columns} <= {one.path for one in self.fragment.columns}:
            raise Unsupported("the query reads a field that the view does not read")

        def rewrite() -> Rewritten:
            grouping = self.syntax.grouping(query)
            return rewritten(grouping, self.rollup(), bool(query.time_zone), self.syntax)

        return self._cached(name, query, rewrite)

    def _cached(self, key: Hashable, source: leaf_pb2.Fragment, compute: Callable[[], T]) -> T:
        def outcome() -> T | str:
            try:
                return compute()
            except Unsupported as refusal:
                return str(refusal)
            except RecursionError:
                return "the fragment is nested too deeply"

        found = self.cache.get_or_load(
            (self.name, key), outcome, lambda _: _EXPANSION * len(source.sql)
        )
        if isinstance(found, str):
            raise Unsupported(found)
        return found
