"""A replica that tests fill and query step by step, and helpers that count a query's cost."""

import gc
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from bound_statements import bound_without_times
from kernels_model import FIELDS, rows_of
from leaf_model import Document
from shard_model import add, fragment_tools, opened, seal_now

from aggregator.planning.planner import Planner
from aggregator.reads.distribution import Distribution
from aggregator.statement import security
from aggregator.statement.evaluator import Evaluator
from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2
from alder_common.fragments.physical_plan import FragmentMode
from leaf.engine.duckdb_pool import Cancellation
from leaf.query.executor import run_fragment
from leaf.query.model import FragmentTools
from leaf.shard.shard import Shard


class AskedShard:
    """A shard for tests to query.

    ``rows`` has all documents by offset; ``scan`` is the last scan.
    """

    def __init__(self, shard: Shard, tools: FragmentTools, keyed: bool = False) -> None:
        self.shard, self._keyed = shard, keyed
        self.rows: list[Document] = []
        self.scan = leaf_pb2.ShardScan()
        self.tools = tools

    def push(self, rows: Sequence[Document], *, seal: bool = False) -> None:
        add(self.shard, dict(enumerate(rows, len(self.rows))), len(self.rows))
        self.rows += rows
        if seal:
            seal_now(self.shard)

    def ask(
        self,
        asked: str | leaf_pb2.Fragment,
        at: int | None = None,
        since: int | None = None,
        **mode: Any,
    ) -> list[tuple]:
        """The rows that the leaf returns at the cut before an offset, but not at ``since``."""
        fragment = fragment_of(asked) if isinstance(asked, str) else asked
        cut, earlier = (
            None if one is None else PositionVector({("log", 0): one}) for one in (at, since)
        )
        views, how = {0: self.shard.view}, FragmentMode(**mode)
        result = run_fragment(
            views, fragment, cut, self._keyed, self.tools, Cancellation(), how, except_at=earlier
        )
        (self.scan,) = result.scans
        return rows_of(result.table)


@contextmanager
def asked_shard(path: Path, **settings: Any) -> Iterator[AskedShard]:
    tools = fragment_tools()
    with opened(path, **settings) as shard, closing(tools.engine):
        yield AskedShard(shard, tools, settings.get("keyed", False))


@cache
def fragment_of(sql: str) -> leaf_pb2.Fragment:
    evaluator, planner = _planning()
    bound = bound_without_times(sql, FIELDS, evaluator)
    return planner.plan(bound, "", {"c": Distribution(sole=True)}).reads[0].fragment


@cache
def _planning() -> tuple[Evaluator, Planner]:
    evaluator = Evaluator()
    return evaluator, Planner(security.Catalog.of_engine())


def python_calls(function, *arguments, **named) -> int:
    """How many Python functions a call runs on this thread."""
    calls = []
    gc.disable()  # A collection would run the finalizers of other tests' objects.
    sys.setprofile(lambda frame, event, _: event == "call" and calls.append(frame))
    try:
        function(*arguments, **named)
    finally:
        sys.setprofile(None)
        gc.enable()
    return len(calls)


def calls_of(monkeypatch: pytest.MonkeyPatch, owner: object, name: str) -> list[tuple]:
    """Records the arguments of every later call of a function or method."""
    calls, original = [], getattr(owner, name)

    def counted(*arguments: object) -> object:
        calls.append(arguments)
        return original(*arguments)

    monkeypatch.setattr(owner, name, counted)
    return calls
