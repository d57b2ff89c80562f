"""Named caches report their lookups as metrics."""

import re
from pathlib import Path

from alder_common.lru import LruCache
from alder_common.telemetry.metrics import CACHE_EVICTIONS, CACHE_HITS, CACHE_MISSES, Cache


def counts():
    return [
        sum(one.value for one in metric.totals() if one.labels == (Cache.CATALOG_QUERIES,))
        for metric in (CACHE_HITS, CACHE_MISSES, CACHE_EVICTIONS)
    ]


def test_caches_of_one_name_add_up_and_unnamed_ones_do_not_count():
    before = counts()
    for name in Cache.CATALOG_QUERIES, Cache.CATALOG_QUERIES, None:
        cache = LruCache(1, name)
        cache.put("a", 1)
        cache.put("b", 2)
        assert [cache.get("a"), cache.get("b"), cache.peek("b")] == [None, 2, 2]
        assert cache.get_all("bba") == [2, 2, None]
    assert [now - earlier for now, earlier in zip(counts(), before, strict=True)] == [6, 4, 2]


def test_the_table_of_caches_has_every_label():
    page = (Path(__file__).parents[3] / "docs/internals/caches.md").read_text()
    labels = set(re.findall(r"\| `([a-z ]+)` \|$", page, re.MULTILINE))
    assert labels == set(Cache) - {Cache.STORED_PARTIALS}
