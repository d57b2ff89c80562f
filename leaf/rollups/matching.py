"""Matches queries with the fragments of accelerated views, and caches the outcomes."""

from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

import pyarrow as pa

from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from leaf.engine.projection import TABLE
from leaf.rollups.definition import Rollup, define_rollup
from leaf.rollups.rewriting import Rewritten, rewrite_query
from leaf.rollups.syntax import TypeResolver, parse_grouping
from leaf.scan.unsupported import Unsupported
from leaf.segment.page_cache import PageCache

_EXPANSION: Final = 128
"""A syntax tree takes about this many times the memory of its text."""


@contextmanager
def noting_refusal(reasons: list[str]) -> Iterator[None]:
    """Ends an attempt with one rollup if that can't serve the query, and notes why."""
    try:
        yield
    except Unsupported as refusal:
        reasons.append(str(refusal))
    except AlderError as error:
        if error.reason in {Reason.CORRUPT, Reason.DEADLINE}:
            raise
        # An expression may fail for a group that the query does not see, so the rows decide.
        reasons.append(f"the query failed over the view's groups ({error.reason.name})")


@dataclass(frozen=True, slots=True)
class RollupMatcher:
    """Works for one view's ``fragment``, whose fingerprint is ``name``. Raises AlderError."""

    name: bytes
    fragment: leaf_pb2.Fragment
    resolver: TypeResolver
    cache: PageCache

    def rollup(self) -> Rollup:
        """The rollup's definition. Raises Unsupported if it serves only the view's own fragment."""
        return self._cached(
            "rollup", self.fragment, lambda: define_rollup(self.fragment, self.resolver)
        )

    def computing(self, columns: tuple[str, ...] | None = None) -> leaf_pb2.Fragment:
        """The fragment that computes these columns of the rollup from rows; None means all."""
        try:
            rollup = self.rollup()
        except Unsupported:
            return self.fragment
        return self._cached(columns, self.fragment, lambda: rollup.build_fragment(columns))

    def levels(self, groups: pa.Table) -> list[pa.Table]:
        """A segment's groups, and also their totals over time if those are much fewer."""
        engine, cancellation = self.resolver.engine, self.resolver.cancellation
        with noting_refusal([]):
            if (rollup := self.rollup()).buckets:
                coarse = engine.run(groups, f"FROM {TABLE}", rollup.coarse_sql, cancellation)
                if 2 * len(coarse) <= len(groups):
                    return [groups, coarse]
        return [groups]

    def rewritten(self, name: bytes, query: leaf_pb2.Fragment) -> Rewritten:
        """Rewrites the fragment with the fingerprint ``name``. Raises Unsupported."""
        if not {one.path for one in query.columns} <= {one.path for one in self.fragment.columns}:
            raise Unsupported("the query reads a field that the view does not read")

        def rewrite() -> Rewritten:
            grouping = parse_grouping(query)
            return rewrite_query(grouping, self.rollup(), bool(query.time_zone), self.resolver)

        return self._cached(name, query, rewrite)

    def _cached[T](self, key: Hashable, source: leaf_pb2.Fragment, compute: Callable[[], T]) -> T:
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
