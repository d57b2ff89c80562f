"""The log keeps the deletion of a row for as long as a file or topic can bring the row back."""

import pytest

from alder.catalog.model import Collection, LogTrimming
from alder.catalog.positions import PositionVector
from alder.catalog.shards import Shard
from alder.catalog.sources import Source
from alder_log.trimming import limits


@pytest.mark.parametrize(("names", "first"), [(["log"], 9), (["log", "file"], 0)])
def test_the_first_record_that_stays(names, first):
    sources = tuple(Source(name, name) for name in names)
    collection = Collection(
        "t", 1, sources=sources, log_trimming=LogTrimming.EXPIRED, has_deletions=True
    )
    end = PositionVector({("log", 0): 9})
    reports = dict.fromkeys(Shard(0, 0, 4096, "a").replicas, limits.Needs(end, end, None))
    assert limits.limit_of(collection, reports, 0, 9).offset == first
    assert limits.expired_until(collection, reports, 0) == first
