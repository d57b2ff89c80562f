"""Object storage in a directory that records its reads, and fails when a test says so."""

from contextlib import closing, contextmanager

from alder_common.backup.objects import DirectoryObjects
from leaf.remote.range_cache import RangeCache
from leaf.remote.reading import ObjectStorage
from leaf.remote.requests import Requests


class FaultyObjects(DirectoryObjects):
    """``respond`` gets the right bytes of each read, and returns others or raises."""

    def __init__(self, root):
        super().__init__(root)
        self.reads = []
        self.respond = lambda data: data

    def get_range(self, key, begin, end, progress=None):
        self.reads.append((key, begin, end))
        return self.respond(super().get_range(key, begin, end))


@contextmanager
def faulty_storage(path, cache_bytes=0, timeout_s=60.0):
    objects, cache = FaultyObjects(path / "store"), RangeCache(path / "cache")
    cache.limit_to(cache_bytes)
    requests = Requests(objects, str(path / "store"), cache, timeout_s)
    with closing(ObjectStorage(requests, cache)) as storage:
        yield storage, objects
