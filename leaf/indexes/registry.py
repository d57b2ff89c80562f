"""Lists all kinds of index, and chooses which kinds to build for a column.

Each column type has a list of index kinds in order of preference. The first kind that suits the
column's values is built. The settings of a collection can choose another kind for a path. A
``text``, ``ngram`` or ``geo`` index is built in addition to the column's default index. So is a
word filter, for all strings that have no text index.
"""

from collections.abc import Mapping
from typing import Final

import pyarrow.compute as pc

from alder.catalog.index_settings import AUTO, NONE
from leaf.format.dictionary import SAMPLE_ROWS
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
from leaf.indexes.ngrams import Ngrams
from leaf.indexes.sorted_values import Sorted
from leaf.indexes.terms import Terms
from leaf.indexes.text import Text, is_outdated
from leaf.indexes.word_filter import WordFilter

_HASHES: Final = Hashes()
_WORDS: Final = WordFilter()
_ADDITIONAL: Final[Mapping[str, PartwiseKind]] = {
    kind.index: kind for kind in (Text(), Ngrams(), Geo())
}
"""Kinds that are built in addition to the default one."""
_ALL: Final[tuple[IndexKind, ...]] = (Terms(), _HASHES, Sorted(), _WORDS, *_ADDITIONAL.values())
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
SELECTIVE: Final = "selective"
"""Like ``auto``, but a column gets no index if all its values are frequent. It is for members: a
row has several elements, so a frequent value leaves too many rows for the index to be used."""
WORDS_ONLY: Final = "words only"
"""For the values of sparse columns, which are searched together only for words."""
WITHOUT_WORDS: Final = "without words"
"""Like ``auto``, for strings in which no query looks up words."""
_RARE_SHARE: Final = 32
Indexed = tuple[tuple[IndexMeta, ...], tuple[Block, ...]]
"""The metadata and the blocks of all indexes of a column."""


def indexed(column: Column, wanted: str = AUTO) -> Indexed:
    """Builds all indexes of a column. ``wanted`` is the result of `index_settings.wanted_kind`."""
    if wanted == SELECTIVE and not (column.tag in _BY_TAG and _has_rare_value(column)):
        return (), ()
    main, additional = _parsed(wanted)
    options = NO_OPTIONS if main == AUTO else {ALWAYS: ""}
    tried = (KINDS[index].build(column, options) for index in _candidates(column.tag, main))
    made = [next(filter(None, tried), None)]
    if made[0] and made[0].meta.kind is Index.TERMS and not column.encoded:
        additional = [one for one in additional if one is not _WORDS]  # Its terms are searched.
    made += [one.build(column, NO_OPTIONS) for one in additional]
    built = [one for one in made if one is not None]
    return tuple(one.meta for one in built), tuple(block for one in built for block in one.blocks)


def has_index(tag: str) -> bool:
    """True if columns of this type may get an index that can't be built incrementally."""
    return tag in _BY_TAG and tag != ROW_ID


def needs_rebuild(meta: SegmentMeta) -> bool:
    """True if a segment has an index that queries can't use, because its rules have changed."""
    return any(is_outdated(index) for one in meta.columns.values() for index in one.indexes)


def partwise(tag: str, wanted: str = AUTO) -> list[PartwiseKind]:
    """Chooses the indexes of a large column, which must be built one range of rows at a time."""
    main, additional = _parsed(wanted)
    hashed = main in {AUTO, Index.HASHES, Index.TERMS} and (tag != "int" or main != AUTO)
    kinds: list[PartwiseKind] = [_HASHES, *additional] if hashed else additional
    return [kind for kind in kinds if tag in kind.tags]


def _parsed(wanted: str) -> tuple[str, list[PartwiseKind]]:
    """Splits a path's settings into that of the main index, and the additional kinds."""
    additional = [_ADDITIONAL[kind] for kind in wanted.split(",") if kind in _ADDITIONAL]
    if wanted in {SELECTIVE, WITHOUT_WORDS}:
        return AUTO, []
    main = AUTO if additional else NONE if wanted == WORDS_ONLY else wanted
    needs_words = wanted != NONE and _ADDITIONAL[Index.TEXT] not in additional
    return main, [_WORDS, *additional] if needs_words else additional


def _has_rare_value(column: Column) -> bool:
    values = column.encoded.codes if column.encoded else column.values
    if pc.count_distinct(values[:SAMPLE_ROWS]).as_py() > _RARE_SHARE:
        return True
    counts = pc.value_counts(values.drop_null()).field("counts")
    return bool(pc.min(counts).as_py() * _RARE_SHARE <= len(values))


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
