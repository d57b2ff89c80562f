"""The LRU cache of decoded blocks: eviction order, size limit and counters."""

import random

from alder_common.lru import CacheUsage
from alder_common.telemetry.metrics import Cache
from leaf.segment.page_cache import PageCache, WorkingSetCache


def test_the_least_recently_used_block_is_evicted_first() -> None:
    cache = PageCache(30)
    loaded: list[str] = []

    def get(key: str, size: int = 10) -> str:
        def load() -> str:
            loaded.append(key)
            return key * size

        assert cache.get_or_load(key, load, len) == key * size
        return key

    for key in "abcaad":
        get(key)
    assert loaded == ["a", "b", "c", "d"]
    assert cache.size == 30
    get("a")
    get("c")
    assert loaded == ["a", "b", "c", "d"]
    get("b")
    assert loaded[-1] == "b", "b was evicted for d"
    get("e", 31)
    assert cache.size == 30, "a block larger than the budget is not kept"


def test_hits_misses_and_evictions_are_counted() -> None:
    cache = PageCache(30)
    for key in "abcaadb":
        cache.get_or_load(key, str, lambda _: 10)
    assert cache.usage() == CacheUsage(30, 30, hits=2, misses=5, evictions=2)


class Owner:
    pass


def test_exactly_the_entries_of_dead_owners_are_removed() -> None:
    """New owners often get the id() of a dead one, and keys move from one owner to another."""
    rng, cache = random.Random(1), PageCache(60)
    owners, owner_of = [Owner(), Owner(), Owner(), None], {}
    for step in range(5_000):
        key, slot, action = rng.randrange(20), rng.randrange(4), rng.random()
        if action < 0.1 and slot < 3:
            kept = [one for one, _ in cache.items() if owner_of[one] != slot]
            owners[slot] = None
            owners[slot] = Owner()
            cache.put("new", step, 0, owner=owners[slot])
            cache.remove("new")
            assert [one for one, _ in cache.items()] == kept
        elif action < 0.2:
            cache.remove(key)
        elif action < 0.21:
            cache.clear()
        else:
            cache.put(key, step, key, owner=owners[slot])
            owner_of[key] = slot
        assert cache.usage().size_bytes == sum(one for one, _ in cache.items()) <= 60


def test_scopes_differ() -> None:
    cache = PageCache(1)
    assert cache.scope() != cache.scope()


def test_get_all_behaves_like_get_for_each_key() -> None:
    cache = PageCache(30)
    for key in "abc":
        cache.put(key, key * 10, 10)
    assert cache.get_all(["c", "x", "a", "x"]) == ["c" * 10, None, "a" * 10, None]
    cache.put("d", "d" * 10, 10)
    assert cache.get_all("abcd") == ["a" * 10, None, "c" * 10, "d" * 10], (
        "b was least recently used"
    )
    assert cache.usage() == CacheUsage(30, 30, hits=5, misses=3, evictions=1)


def test_a_block_that_grows_is_counted_with_its_new_size() -> None:
    cache, block = PageCache(100), object()
    for size_bytes, counted in ((10, 10), (60, 60), (101, 0)):
        cache.put("name", block, size_bytes, replace=False)
        assert cache.size == counted


def test_put_replaces_a_different_block_only_if_allowed() -> None:
    cache = PageCache(30)
    cache.put("name", "first", 10)
    cache.put("name", "second", 20, replace=False)
    assert (cache.get("name"), cache.size) == ("first", 10)
    cache.put("name", "third", 20)
    assert (cache.get("name"), cache.size) == ("third", 20)
    cache.remove("name")
    assert cache.usage() == CacheUsage(0, 30, hits=2)


def test_peek_and_resize_keep_the_eviction_order() -> None:
    cache = PageCache(3)
    for key in "abc":
        cache.put(key, key)
    assert cache.peek("a") == "a"
    cache.resize(lambda value: 2 if value == "b" else 1)
    assert cache.items() == [("b", "b"), ("c", "c")]
    assert cache.usage() == CacheUsage(3, 3, evictions=1)


class Clock:
    now_s = 0.0

    def __call__(self):
        return self.now_s


def test_a_stream_of_pages_that_are_used_once_does_not_fill_the_cache() -> None:
    cache, sizes = WorkingSetCache(1 << 30, Cache.PAGES, clock := Clock()), []
    for key in ("got", "listed", "peeked", "unused"):
        cache.put(key, key, 10)
    for second in range(3_600):
        clock.now_s = second
        cache.put_all([((second, 0), "page", 10)], clock)
        cache.put((second, 1), "page", 10)
        sizes.append(cache.size)
        if second % 150 == 0:
            found = [cache.get("got"), *cache.get_all(["listed"]), cache.peek("peeked")]
            assert found == ["got", "listed", "peeked"]
    assert "unused" not in cache
    assert max(sizes) == sizes[300] <= 20 * 250
    assert cache.usage().evictions == 0, "these would suggest that the limit is too low"


def test_a_quiet_cache_keeps_its_pages_and_replaces_only_as_much_as_it_gains() -> None:
    cache = WorkingSetCache(1 << 30, Cache.PAGES, clock := Clock())
    cache.put_all([((page,), "page", 10) for page in range(100)], clock)
    for day in range(1, 7):
        clock.now_s = day * 86_400
        cache.put(day, "page", 10)
    assert [page for page in range(100) if (page,) not in cache] == [0, 1, 2]
