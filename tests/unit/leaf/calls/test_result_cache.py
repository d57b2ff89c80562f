"""A repeated aggregate runs no fragment, but only over the same snapshots at the same cut."""

import asyncio
from dataclasses import replace
from unittest import mock

import pyarrow as pa
import pytest
from small_server import SETTINGS, User, patiently, running

from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2
from leaf.calls import fragment
from leaf.calls.result_cache import CachedResult
from leaf.query.model import FragmentResult
from leaf.settings import LeafSettings
from leaf.snapshot.partial_cache import PartialCache
from leaf.snapshot.view import ShardView

VIEW = ShardView(*[None] * 7)


def request(**changes):
    aggregate = leaf_pb2.Fragment(sql="a", aggregation={})
    return leaf_pb2.FragmentRequest(**{"fragment": aggregate, **changes})


def result(rows=1, **scan):
    scans = (leaf_pb2.ShardScan(**{"engine": leaf_pb2.FRAGMENT_ENGINE_KERNELS, **scan}),)
    return FragmentResult(pa.table({"n": range(rows)}), scans, final_scans=lambda: scans)


def test_a_result_serves_only_the_same_request_snapshot_and_cut():
    cache = PartialCache(1 << 20)
    CachedResult(cache, request(), [VIEW]).offer(result())
    found = CachedResult(cache, request(query_id="other"), [VIEW]).get()
    assert found == replace(result(), final_scans=None)
    assert CachedResult(cache, request(), [replace(VIEW)]).get() is None
    for other in (
        request(at=PositionVector({("log", 0): 1}).to_proto()),
        request(fragment=leaf_pb2.Fragment(sql="b", aggregation={})),
        request(groups={"threshold": 1}),
        request(no_code_kernels=True),
    ):
        assert CachedResult(cache, other, [VIEW]).get() is None
    CachedResult(cache, request(), [replace(VIEW)]).offer(result())
    assert len(cache) == 1


@pytest.mark.parametrize(
    ("asked", "made"),
    [
        (request(no_memoised_partials=True), result()),
        (request(), result(rows=10_000)),
        (request(), result(rows_scanned=1)),
        (request(), result(engine=leaf_pb2.FRAGMENT_ENGINE_DUCKDB)),
    ],
)
def test_other_results_are_not_kept(asked, made):
    cache = PartialCache(1 << 20)
    CachedResult(cache, asked, [VIEW]).offer(made)
    assert len(cache) == 0


def test_a_repeated_aggregate_stops_running_fragments_and_sees_new_rows(tmp_path):
    async def main():
        async with running(tmp_path, settings=replace(SETTINGS, leaf=LeafSettings())) as server:
            user = User(keyed=False)
            await user.create(server)
            for end in (10, 20):
                await user.append(server, 10)
                await patiently(lambda: user.ask(server))
                with mock.patch.object(
                    fragment, "run_fragment", wraps=fragment.run_fragment
                ) as run:
                    for _ in range(5):
                        rows, _ = await server.rows("SELECT count(*), max(n) FROM t")
                        assert rows == [(end, end - 1)]
                assert run.call_count == 2

    asyncio.run(main())
