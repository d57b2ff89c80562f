"""Indexes over in-memory blocks, opened and queried the way segments do it."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import volume
from hypothesis import settings

from leaf.format.dictionary import BlocksInMemory, StoredDictionary
from leaf.format.segment_meta import TERMS, ColumnMeta, column_meta, suffix
from leaf.format.zonemap import Zone
from leaf.indexes import registry
from leaf.indexes.base import Built, ColumnIndex

fast = settings(max_examples=volume.cases(80))


@dataclass(frozen=True)
class Blocks:
    """Blocks in memory. Implements ColumnBlocks."""

    name: str
    meta: ColumnMeta
    rows: int
    blocks: Mapping[bytes, bytes]

    def dictionary(self) -> StoredDictionary:
        return StoredDictionary(BlocksInMemory(lambda at: self.blocks[suffix(0, TERMS, at)], "it"))

    def stored(self, part: int, page: int = 0) -> bytes | None:
        return self.blocks.get(suffix(0, part, page))

    def decoded[T](
        self, part: int, page: int, load: Callable[[bytes, str], T], size_bytes: Callable[[T], int]
    ) -> T:
        found = load(self.blocks[suffix(0, part, page)], "it")
        assert size_bytes(found) >= 0
        return found

    def what(self) -> str:
        return "it"


def opened(built: Built, tag: str, rows: int, coded: bool = False) -> ColumnIndex:
    meta = column_meta(0, 8192, [Zone(rows, 0)], (built.meta,), coded)
    blocks = {block.suffix: block.value for block in built.blocks}
    assert registry.KINDS[built.meta.kind].needed(0, built.meta.details) <= blocks.keys()
    return registry.opened(built.meta, Blocks(f"{tag}:x", meta, rows, blocks))


def found_rows(index: ColumnIndex, operator: str, values: Sequence[object]) -> set[int] | None:
    answer = index.find(operator, values)
    if answer is None:
        return None
    rows = answer.rows().rows().tolist()
    assert rows == sorted(set(rows)), "rows ascend and are distinct"
    assert len(rows) <= answer.count
    assert not answer.exact or len(rows) == answer.count
    return set(rows)
