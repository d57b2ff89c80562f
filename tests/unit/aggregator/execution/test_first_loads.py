"""A query waits for the first snapshot of a table only while that makes progress."""

import asyncio
import time
from types import SimpleNamespace

import pytest

from aggregator.execution.first_loads import LOADING_KEY, NotLoaded, when_loaded
from aggregator.execution.staleness import LagSources
from alder.catalog.model import Collection
from alder.catalog.sources import Source
from alder.errors import AlderError, Reason
from alder.states.source_state import WHOLE_SOURCE
from alder.v1 import tailer_pb2

SOURCE = Source("file1", "file:///t?format=delta")


def wait(attempts, wait_s=0.0, end=None, is_concealed=False, **report):
    """Fails ``attempts`` times, while the tailer reports as given."""
    left = iter(range(attempts))

    async def attempt():
        if next(left, None) is not None:
            raise NotLoaded(Collection("orders", 1), SOURCE, 1_500, end)
        return "rows"

    async def describe(request, timeout_s):
        own = tailer_pb2.PartitionProgress(source="file1", partition=WHOLE_SOURCE, **report)
        return tailer_pb2.DescribeTailerResponse(partitions=[own])

    directory = SimpleNamespace(tailer=lambda _: SimpleNamespace(describe=describe))
    nodes = LagSources(None, directory, ["tailer"])
    deadline_s = time.monotonic() + 3_600
    return asyncio.run(when_loaded(attempt, lambda: nodes, wait_s, deadline_s, is_concealed))


def test_a_query_is_repeated_until_the_table_is_loaded():
    assert wait(3, 1_000, activity="reading file 1 of 2") == "rows"


@pytest.mark.parametrize(
    ("state", "progress"),
    [
        ({"activity": "reading file 1 of 2"}, "reading file 1 of 2"),
        ({"end": 2_000}, "indexed 1,500 of 2,000 records"),
    ],
)
def test_the_error_has_the_progress_unless_a_view_hides_the_table(state, progress):
    with pytest.raises(AlderError, match=rf"orders has not loaded .*\({progress}\)") as caught:
        wait(1, **state)
    assert (caught.value.reason, LOADING_KEY in caught.value.metadata) == (Reason.UNAVAILABLE, True)
    with pytest.raises(AlderError) as caught:
        wait(1, is_concealed=True, **state)
    assert not [part for part in ("orders", progress) if part in caught.value.message]


def test_a_failing_source_ends_the_wait():
    with pytest.raises(AlderError, match="no such folder") as caught:
        wait(100, 1_000, error="no such folder")
    assert LOADING_KEY not in caught.value.metadata
