"""Writes, merges and opens segments in a store, without a shard around them."""

from contextlib import contextmanager

from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.segment import builder
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.files import SegmentFiles
from leaf.segment.merge_job import MergePlan, merge_stored
from leaf.segment.page_cache import PageCache
from leaf.segment.reader import Segment


class StoredSegments:
    def __init__(self, store):
        self.store, self.files = store, SegmentFiles(store, "s", PageCache(0), 0)

    @classmethod
    @contextmanager
    def at(cls, path):
        store = Store(path / "s", keyspace.FAMILIES)
        try:
            yield cls(store)
        finally:
            store.close()

    def opened(self, number):
        return Segment(SegmentBlocks(self.store, "s", number, PageCache(1 << 24)))

    def sealed(self, tables, *options):
        self.files.write(number := self.files.new_number(), builder.seal(tables, *options).blocks)
        return self.opened(number)

    def merged(self, inputs, **options):
        plan = MergePlan(self.files.new_number(), tuple(one.number for one in inputs), **options)
        writer = self.files.writer(plan.segment)
        merge_stored(self.store, "s", plan, writer, lambda function, *args: function(*args))
        return self.opened(plan.segment)
