"""All kinds of index, and the choice of the kinds for a column.

Each type of column has a list of kinds, and the first one that suits the values is built. The
settings of a collection can choose another kind for a path. The kinds ``text`` and ``geo`` are
built in addition to the default one.
"""

from collections.abc import Mapping
from typing import Final

from alder.catalog.index_settings import AUTO, NONE
from leaf.format.segment_meta import Block, Index, IndexMeta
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
from leaf.indexes.text import Text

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
    """Builds all indexes of a column; ``wanted`` is the kind from the collection's settings."""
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
    """True if columns of this type may have an index that needs the whole column to be built."""
    return tag in _BY_TAG and tag != ROW_ID


def partwise(tag: str, wanted: str = AUTO) -> PartwiseKind | None:
    """The index kind that can be built in ranges of rows for this type; None if there is none."""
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
    """Opens a stored index. Blocks are read later, when they are needed."""
    found = KINDS[index.kind].open(blocks, index.details)
    of_lists = blocks.name.startswith("list<") and index.kind is not Index.GEO
    return ElementIndex(found) if of_lists else found
