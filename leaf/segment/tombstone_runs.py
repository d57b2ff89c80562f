"""Stores archived tombstones (:mod:`leaf.rows.tombstones`).

A *run* takes a segment number, and its blocks are stored like those of a segment. So it is written,
linked into query processes and deleted in the same way, and stays readable for every snapshot that
has it. Its pages are ordered by the deleting row, so the tombstones between two cuts are adjacent.
"""

import struct
from functools import partial
from itertools import pairwise
from typing import Final

import numpy as np
import pyarrow as pa

from leaf.format import keyspace
from leaf.format.frame import FRAME_FORMAT, framed, unframed
from leaf.format.page_runs import decode_values
from leaf.format.pages import decoding, encode_values
from leaf.format.segment_meta import META_SUFFIX, PAGE, Block, suffix
from leaf.rows.row_ids import streams_of
from leaf.rows.tombstones import PAGE_SUMMARY, TombstoneBlock
from leaf.segment.blocks import SegmentBlocks

PAGE_TOMBSTONES: Final = 8192
_SIZES: Final = struct.Struct(">4I")
_STORED_SUMMARY: Final = PAGE_SUMMARY.newbyteorder(">")
_CACHED_BYTES: Final = 48
"""The memory of a decoded tombstone, with its index by the deleting row."""


def run_blocks(tombstones: TombstoneBlock) -> list[Block]:
    """Serializes at least one tombstone as the blocks of a run."""
    order = tombstones.order_by_deleter
    changes = np.flatnonzero(np.diff(streams_of(tombstones.deleters_ascending))) + 1
    blocks, summaries = list[Block](), []
    for begin, end in pairwise([0, *changes.tolist(), len(order)]):
        for at in range(begin, end, PAGE_TOMBSTONES):
            places = order[at : min(at + PAGE_TOMBSTONES, end)]
            deleted, deleted_by, *_ = columns = [one[places] for one in tombstones.columns]
            summaries.append((len(places), deleted.min(), deleted.max(), *deleted_by[[0, -1]]))
            parts = [encode_values(pa.array(one)) for one in columns]
            data = framed(_SIZES.pack(*map(len, parts)) + b"".join(parts))
            blocks.append(Block(keyspace.COLUMNS, suffix(0, PAGE, len(blocks)), data))
    head = framed(np.array(summaries, _STORED_SUMMARY).tobytes(), FRAME_FORMAT)
    return [*blocks, Block(keyspace.COLUMNS, META_SUFFIX, head)]


class StoredRun:
    """Implements TombstoneRun. Thread-safe; calls may block, and raise AlderError(CORRUPT)."""

    def __init__(self, blocks: SegmentBlocks) -> None:
        self.blocks: Final = blocks
        self.number: Final = blocks.number
        data, self.checksum = blocks.head()
        with decoding(what := blocks.what("the list of tombstones")):
            self.pages: Final = np.frombuffer(unframed(data, what), _STORED_SUMMARY).astype(
                PAGE_SUMMARY
            )
        self.rows: Final = int(self.pages["count"].sum())
        """The number of tombstones."""

    def read(self, page: int, cached: bool = False) -> TombstoneBlock:
        """Reads a page; with ``cached``, through the page cache."""
        if cached:
            load = partial(self.read, page)
            return self.blocks.cached(b"%d" % page, load, lambda one: len(one) * _CACHED_BYTES)
        what = self.blocks.what("a page of tombstones")
        data = self.blocks.block(keyspace.COLUMNS, suffix(0, PAGE, page))
        payload, count = memoryview(unframed(data, what)), self.pages["count"].item(page)
        with decoding(what):
            bounds = np.cumsum([_SIZES.size, *_SIZES.unpack_from(payload)]).tolist()
            parts = [payload[begin:end] for begin, end in pairwise(bounds)]
            columns = [decode_values(one, pa.int64(), count) for one in parts]
            if any(len(one) != count or one.null_count for one in columns):
                raise ValueError("it has the wrong number of tombstones")
            return TombstoneBlock(*map(np.asarray, columns))
