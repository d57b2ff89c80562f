"""Text index: maps each word to the rows that contain it, for full-text search.

It supports ``match``. For a single word, the result is exact. For a prefix, all words with that
prefix are looked up. For a phrase, the index finds the rows that contain all words of the phrase in
any order, and the query then checks the text of those rows. The tokenization rules are in
`alder_common/sql/text_search.py`. An index of earlier rules is not used; compaction rebuilds its
segment.

The index is stored as a sorted dictionary of words, plus pages of delta-encoded row numbers. The
dictionary has the offset at which each word's rows end. The rows of one word are never split across
pages, so a search reads few pages. This is an inverted file as in Zobel and Moffat, "Inverted Files
for Text Search Engines" (2006), but without the positions of words.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any, Final

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from alder.common_errors import corrupt
from alder.conversion.arrow_ipc import from_bytes, to_bytes
from alder.sql import duckdb_engine
from alder_common.sql import text_search
from alder_common.sql.text_folding import folded
from leaf.format import keyspace
from leaf.format.frame import framed, unframed
from leaf.format.segment_meta import TEXT_PAGE, TEXT_TOP, Block, Index, IndexMeta, suffix
from leaf.indexes.base import Built, Candidates, Column, ColumnBlocks, ColumnIndex, Part, Scalar
from leaf.indexes.entries import Checked, Entries, compared
from leaf.indexes.row_sets import RowSet, no_rows, of_numbers, of_unordered, union

PATH: Final = "text index"
WORD_CHARACTERS_MAX: Final = 64
"""Longer words are truncated to this many characters in the index."""
RUN_BYTES_MAX: Final = 16 << 20
"""How many bytes of text are split into words at once."""
PAGE_ROWS: Final = 1 << 16
"""Page ``n`` holds the words whose rows start at an offset from ``n * PAGE_ROWS`` on."""
EAGER_ROWS_MAX: Final = 1 << 16
"""Postings of up to this many rows are combined immediately, which gives an exact count."""
_VERSION: Final = "words"
_ROW_BYTES: Final = 4
_ROW_BITS: Final = np.uint64(32)
_NO_PAIR: Final = np.uint64((1 << 64) - 1)
_TOP: Final = pa.schema([("words", pa.string()), ("ends", pa.uint32())])
Rows = NDArray[np.uint32]


class Text:
    """Builds and opens text indexes. A column can be indexed one range of rows at a time."""

    index: Final = Index.TEXT
    tags: Final = frozenset({"string"})

    def build(self, column: Column, options: Mapping[str, str]) -> Built | None:
        """Builds the full-text index of a column; None if the column does not hold strings."""
        if column.tag not in self.tags:
            return None
        return self.joined(column.number, [self.part(column.values, 0)])

    def part(self, values: pa.Array, first_row: int) -> Part:
        """Tokenizes one range of a column's rows. The result is input for :meth:`joined`.

        Returns four arrays. The first two list the words: their concatenated bytes, and the end
        offset of each word. The other two are parallel arrays of word numbers and row numbers,
        which say which row contains which word.
        """
        found, codes, rows = [], [], []
        total = 0
        for begin, run in _runs(values):
            one = _split(run, first_row + begin)
            found.append(one.words)
            codes.append(one.codes + np.uint32(total))
            rows.append(one.rows)
            total += len(one.words)
        return (*_as_arrays(pa.concat_arrays(found)), np.concatenate(codes), np.concatenate(rows))

    def joined(self, number: int, parts: Sequence[Part]) -> Built:
        """Builds a column's text index from the tokenized words of each of its row ranges."""
        own = [_as_strings(part[0], part[1]) for part in parts]
        distinct = pc.unique(pa.concat_arrays(own))
        distinct = distinct.take(pc.array_sort_indices(distinct))
        ranks: list[Any] = [np.asarray(pc.index_in(one, value_set=distinct)) for one in own]
        codes = np.concatenate([rank[part[2]] for rank, part in zip(ranks, parts, strict=True)])
        rows = np.concatenate([part[3] for part in parts]).astype(np.uint32)
        rows = rows[np.argsort(codes, kind="stable")]
        ends = np.cumsum(np.bincount(codes, minlength=len(distinct))).astype(np.uint32)
        top = pa.table([distinct, pa.array(ends)], schema=_TOP)
        blocks = [Block(keyspace.POSTINGS, suffix(number, TEXT_TOP), framed(to_bytes(top)))]
        described = _Top(distinct, ends)
        for page in described.pages(0, len(ends)):
            begin, end = described.page_bounds(page)
            data = framed(_packed(rows[begin:end]))
            blocks.append(Block(keyspace.POSTINGS, suffix(number, TEXT_PAGE, page), data))
        return Built(IndexMeta(self.index, {_VERSION: text_search.VERSION}), tuple(blocks))

    def needed(self, number: int, details: Mapping[str, int]) -> set[bytes]:
        """Lists the key suffixes of the blocks that must exist for a column's text index."""
        return {suffix(number, TEXT_TOP)}

    def open(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> ColumnIndex:
        """Opens a stored text index.

        The index reads its blocks lazily, when a lookup needs them.
        """
        return _TextIndex(blocks, details[_VERSION])


def decides(phrase: Sequence[str]) -> bool:
    """True if the index finds just the matching rows: for one word, too short to be truncated."""
    first, *others = (one for word in phrase for one in text_search.indexed_words(word))
    return not others and len(first) < WORD_CHARACTERS_MAX


def is_outdated(index: IndexMeta) -> bool:
    """True for a text index or a word filter that was built with earlier tokenization rules."""
    return index.kind in {Index.TEXT, Index.WORDS} and index.details[_VERSION] < text_search.VERSION


@dataclass(frozen=True, slots=True)
class _Words:
    """Distinct words, and the rows that contain them.

    Row ``rows[i]`` contains the word ``words[codes[i]]``. The pairs are sorted by row, and none
    occurs twice.
    """

    words: pa.Array
    codes: Rows
    rows: Rows


@dataclass(frozen=True, slots=True)
class _Top:
    """The dictionary of a text index: its words in sorted order.

    ``ends[n]`` is the offset in the postings at which the rows of word ``n`` end.
    """

    words: pa.Array
    ends: Rows

    @property
    def size_bytes(self) -> int:
        return int(self.words.nbytes) + self.ends.nbytes

    def begin(self, word: int) -> int:
        """The offset in the postings at which the rows of a word start."""
        return int(self.ends[word - 1]) if word else 0

    def pages(self, begin: int, end: int) -> list[int]:
        """Lists the pages of postings that hold the rows of words ``begin`` to ``end - 1``."""
        found = np.concatenate([[0], self.ends[:-1]])[begin:end] // PAGE_ROWS
        return list(dict.fromkeys(found.tolist()))

    def page_bounds(self, page: int) -> tuple[int, int]:
        """The offsets in the postings at which the given page starts and ends."""
        first, after = np.searchsorted(self.ends[:-1], [page * PAGE_ROWS, (page + 1) * PAGE_ROWS])
        return self.begin(int(first) + 1 if page else 0), self.begin(int(after) + 1)


class _TextIndex:
    """An opened text index of one column."""

    kind: Final = Index.TEXT.value
    path: Final = PATH

    def __init__(self, blocks: ColumnBlocks, version: int) -> None:
        self._blocks = blocks
        self._version = version

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the rows that may match a full-text search; None for any other condition.

        Also returns None if the index was built with another version of the tokenization rules.
        """
        if operator != text_search.OPERATOR or self._version != text_search.VERSION:
            return None
        top = self._top()
        ranges = [self._ranges(top, *text_search.of_written(str(value))) for value in values]
        counts = [min(top.begin(end) - top.begin(begin) for begin, end in row) for row, _ in ranges]
        count = min(sum(counts), self._blocks.rows)
        exact = all(one for _, one in ranges)

        def rows() -> RowSet:
            return union([self._holding_all(top, row) for row, _ in ranges])

        if not count:
            return Candidates(PATH, 0, True, 0, no_rows)
        single = len(ranges) == 1 and all(end - begin == 1 for begin, end in ranges[0][0])
        unread = sum(top.begin(end) - top.begin(begin) for row, _ in ranges for begin, end in row)
        if single or unread > EAGER_ROWS_MAX:
            return Candidates(PATH, count, exact and single, unread, rows)
        found = rows()
        return Candidates(PATH, found.count, exact or not found.count, 0, lambda: found)

    def check(self, column: pa.Array) -> Checked:
        """Verifies every index entry against the column's values. Raises AlderError(CORRUPT).

        An index of other tokenization rules has nothing to verify, because no query uses it.
        """
        if self._version != text_search.VERSION:
            return Checked(0)
        top = self._top()
        rows = [top.ends[:0]]
        for page in top.pages(0, len(top.ends)):
            begin, end = top.page_bounds(page)
            rows.append(self._page(page, end - begin))
        numbers = np.repeat(np.arange(len(top.ends)), np.diff(top.ends, prepend=np.uint32(0)))
        expected = [_split(run, begin) for begin, run in _runs(column)]
        return compared(
            Entries(take_rows(top.words, pa.array(numbers)), np.concatenate(rows)),
            Entries(
                pa.concat_arrays([take_rows(one.words, pa.array(one.codes)) for one in expected]),
                np.concatenate([one.rows for one in expected]),
            ),
        )

    def _ranges(
        self, top: _Top, row: tuple[str, ...], prefix: bool
    ) -> tuple[list[tuple[int, int]], bool]:
        """Finds, for each word of a search phrase, the range of dictionary words that match it.

        Also returns whether the lookup is exact.
        """
        words = [one for word in row for one in text_search.indexed_words(word)]
        last = len(words) - 1
        ranges = [
            _range(top.words, word[:WORD_CHARACTERS_MAX], prefix and place == last)
            for place, word in enumerate(words)
        ]
        return ranges, decides(row)

    def _holding_all(self, top: _Top, ranges: Sequence[tuple[int, int]]) -> RowSet:
        """Finds the rows that contain at least one word from each range of dictionary words.

        The range that occurs in the fewest rows is looked up first.
        """
        found: RowSet | None = None
        for begin, end in sorted(ranges, key=lambda one: top.begin(one[1]) - top.begin(one[0])):
            if found is not None and not found.count:
                break
            one = self._holding(top, begin, end)
            found = one if found is None else found.intersected(one)
        return found if found is not None else no_rows()

    def _holding(self, top: _Top, begin: int, end: int) -> RowSet:
        """Finds the rows that contain any of the words at dictionary positions ``[begin, end)``."""
        parts = []
        first, last = top.begin(begin), top.begin(end)
        for page in top.pages(begin, end):
            page_begin, page_end = top.page_bounds(page)
            rows = self._page(page, page_end - page_begin)
            parts.append(rows[max(first - page_begin, 0) : last - page_begin])
        if not parts:
            return no_rows()
        found = np.concatenate(parts)
        return of_numbers(found) if end - begin == 1 else of_unordered(found)

    def _top(self) -> _Top:
        return self._blocks.decoded(TEXT_TOP, 0, _decoded_top, lambda top: top.size_bytes)

    def _page(self, page: int, rows: int) -> Rows:
        def load(data: bytes, what: str) -> Rows:
            found = _unpacked(unframed(data, what), rows, what)
            if found.max(initial=0) >= self._blocks.rows:
                raise corrupt(f"{what} is corrupt: it refers to rows that do not exist")
            return found

        return self._blocks.decoded(TEXT_PAGE, page, load, lambda found: found.nbytes)


def _decoded_top(data: bytes, what: str) -> _Top:
    table = from_bytes(unframed(data, what))
    if table.schema != _TOP:
        raise corrupt(f"{what} is corrupt: its word dictionary has the wrong schema")
    found, ends = (table.column(name).combine_chunks() for name in _TOP.names)
    numbers = np.asarray(ends)
    if ends.null_count or found.null_count or (np.diff(numbers.astype(np.int64)) <= 0).any():
        raise corrupt(f"{what} is corrupt: its word dictionary is inconsistent")
    return _Top(found, numbers)


def _packed(rows: Rows) -> bytes:
    """Serializes row numbers as 32-bit deltas, grouped by byte position for better compression."""
    differences = np.diff(rows, prepend=np.uint32(0)).astype("<u4")
    return differences.view(np.uint8).reshape(-1, _ROW_BYTES).T.tobytes()


def _unpacked(payload: bytes, rows: int, what: str) -> Rows:
    """The inverse of :func:`_packed`. Raises AlderError(CORRUPT) if the row count is wrong."""
    if len(payload) != rows * _ROW_BYTES:
        raise corrupt(f"{what} is corrupt: a page has the wrong number of rows")
    planes = np.frombuffer(payload, np.uint8).reshape(_ROW_BYTES, -1)
    differences = np.ascontiguousarray(planes.T).view("<u4").reshape(-1)
    return np.cumsum(differences, dtype=np.uint32)


def _runs(values: pa.Array) -> Iterator[tuple[int, pa.Array]]:
    """Splits strings into batches for tokenization. Yields each batch's first row and the batch."""
    count = max(1, RUN_BYTES_MAX * len(values) // max(1, values.nbytes))
    for begin in range(0, len(values), count):
        yield begin, values.slice(begin, count)


def evaluated(sql: str, texts: pa.Array) -> pa.Array:
    """Evaluates an SQL expression for each string, which it refers to as ``t``."""
    with _engine().cursor() as cursor:
        cursor.register("texts", pa.table({"t": texts}))
        return cursor.sql(f"SELECT {sql} FROM texts").to_arrow_table().column(0).combine_chunks()


def _split(texts: pa.Array, first_row: int) -> _Words:
    """Tokenizes strings into the distinct words of each row. Long words are truncated."""
    lists = evaluated(text_search.words_sql("t"), texts)
    words, codes = _folded(lists.flatten())
    pairs = np.asarray(pc.list_parent_indices(lists)).astype(np.uint64) << _ROW_BITS | codes
    pairs.sort()
    pairs = pairs[np.diff(pairs, prepend=_NO_PAIR) != 0]
    rows = (pairs >> _ROW_BITS).astype(np.uint32) + np.uint32(first_row)
    return _Words(words, pairs.astype(np.uint32), rows)


def _folded(words: pa.Array) -> tuple[pa.Array, NDArray[np.uint64]]:
    """Folds and truncates words. Returns the distinct results, and each word's index in them."""
    encoded = pc.ascii_lower(words).dictionary_encode()
    distinct, codes = encoded.dictionary, np.asarray(encoded.indices)
    others = pc.invert(pc.string_is_ascii(distinct))
    if others.true_count:
        text = folded(" ".join(distinct.filter(others).to_pylist()))
        distinct = pc.replace_with_mask(distinct, others, pa.array(text.split(" "), distinct.type))
    distinct = pc.utf8_slice_codeunits(distinct, 0, WORD_CHARACTERS_MAX)
    if not distinct.equals(encoded.dictionary):
        encoded = distinct.dictionary_encode()
        distinct, codes = encoded.dictionary, np.asarray(encoded.indices)[codes]
    return distinct, codes.astype(np.uint64)


@cache
def _engine() -> duckdb.DuckDBPyConnection:
    return duckdb_engine.connect()


def _as_arrays(strings: pa.Array) -> tuple[NDArray[np.generic], NDArray[np.generic]]:
    """The concatenated bytes of non-null strings, and the end offset of each string."""
    ends = np.cumsum(np.asarray(pc.binary_length(strings)), dtype=np.int64)
    return np.frombuffer(b"".join(strings.cast(pa.binary()).to_pylist()), np.uint8), ends


def _as_strings(data: NDArray[np.generic], ends: NDArray[np.generic]) -> pa.Array:
    offsets = np.concatenate([[0], ends]).astype(np.int32)
    return pa.StringArray.from_buffers(len(ends), pa.py_buffer(offsets), pa.py_buffer(data))


def _range(found: pa.Array, word: str, prefix: bool) -> tuple[int, int]:
    """Finds the range of words that match ``word`` in a sorted dictionary.

    A dictionary word matches if it equals ``word``. If the flag ``prefix`` is set, all words that
    start with ``word`` match.
    """
    numbers = range(len(found))
    begin = bisect_left(numbers, word, key=lambda n: found[n].as_py())
    if not prefix:
        return begin, begin + int(begin < len(found) and found[begin].as_py() == word)
    size = len(word)
    return begin, bisect_right(numbers, word, lo=begin, key=lambda n: found[n].as_py()[:size])
