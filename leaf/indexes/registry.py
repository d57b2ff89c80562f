"""Lists all kinds of index, and chooses which kinds to build for a column.

Each column type has a list of index kinds in order of preference. The first kind that suits the
column's values is built. The settings of a collection can choose another kind for a path. A
``text`` or ``geo`` index is built in addition to the column's default index.
"""

from collections.abc import Mapping
from typing import Final

from alder.catalog.index_settings import AUTO, NONE
from leaf.format.segment_meta import Block, Index, IndexMeta, SegmentMeta
from leaf.indexes.base import (
    ALWAYS,
    NO_OPTIONS,
    ROW_ID,
    Column,
    ColumnBlocks,
    ColumnIndex,
    IndexKind,
    PartwiseKind,
)
from leaf.indexes.elements import ElementIndex
from leaf.indexes.geo import Geo
from leaf.indexes.hashes import Hashes
from leaf.indexes.sorted_values import Sorted
from leaf.indexes.terms import Terms
from leaf.indexes.text import Text, is_outdated

_HASHES: Final = Hashes()
_ADDITIONAL: Final[Mapping[str, PartwiseKind]] = {kind.index: kind for kind in (Text(), Geo())}
"""Kinds that are built in addition to the default one."""
_ALL: Final[tuple[IndexKind, ...]] = (Terms(), _HASHES, Sorted(), *_ADDITIONAL.values())
KINDS: Final[Mapping[Index, IndexKind]] = {kind.index: kind for kind in _ALL}
_FOR_STRINGS: Final = (Index.TERMS, Index.HASHES)
_BY_TAG: Final[Mapping[str, tuple[Index, ...]]] = {
    "bool": (Index.TERMS,),
    "int": (Index.TERMS, Index.SORTED),
    **dict.fromkeys(["string", "list<string>", "list<int>"], _FOR_STRINGS),
    "list<bool>": (Index.TERMS,),
    **dict.fromkeys(["float", "timestamp", "timestamp_ns", "date", "time"], (Index.SORTED,)),
    ROW_ID: (Index.HASHES,),
}
Indexed = tuple[tuple[IndexMeta, ...], tuple[Block, ...]]
"""The metadata and the blocks of all indexes of a column."""


def indexed(column: Column, wanted: str = AUTO) -> Indexed:
    """Builds all indexes of a column. ``wanted`` is the index kind from the collection settings."""
    beside = _ADDITIONAL.get(wanted)
    if beside is not None:
        metas, blocks = indexed(column)
        built = beside.build(column, NO_OPTIONS)
        return (
            (metas, blocks) if built is None else ((*metas, built.meta), (*blocks, *built.blocks))
        )
    options = NO_OPTIONS if wanted == AUTO else {ALWAYS: ""}
    for index in _candidates(column.tag, wanted):
        built = KINDS[index].build(column, options)
        if built is not None:
            return (built.meta,), built.blocks
    return (), ()


def has_index(tag: str) -> bool:
    """True if columns of this type may get an index that can't be built incrementally."""
    return tag in _BY_TAG and tag != ROW_ID


def needs_rebuild(meta: SegmentMeta) -> bool:
    """True if a segment has an index that queries can't use, because its rules have changed."""
    return any(is_outdated(index) for one in meta.columns.values() for index in one.indexes)


def partwise(tag: str, wanted: str = AUTO) -> PartwiseKind | None:
    """Chooses an index kind that can be built one range of rows at a time, for a large column.

    Returns None if no such kind fits both the column type ``tag`` and the setting ``wanted``.
    """
    beside = _ADDITIONAL.get(wanted)
    if beside is not None and tag in beside.tags:
        return beside
    can = tag in _HASHES.tags and (tag != "int" or wanted != AUTO)
    return _HASHES if can and wanted in {AUTO, Index.HASHES, Index.TERMS, *_ADDITIONAL} else None


def _candidates(tag: str, wanted: str) -> tuple[Index, ...]:
    if wanted == AUTO:
        return _BY_TAG.get(tag, ())
    return () if wanted == NONE else (Index(wanted),)


def opened(index: IndexMeta, blocks: ColumnBlocks) -> ColumnIndex:
    """Opens a stored index of any kind.

    The index reads its blocks lazily, when a lookup needs them.
    """
    found = KINDS[index.kind].open(blocks, index.details)
    of_lists = blocks.name.startswith("list<") and index.kind is not Index.GEO
    return ElementIndex(found) if of_lists else found
