"""Finds templates to rebuild documents from columns, so that a segment can omit the JSON text.

A template is JSON text with placeholders for column values. The rows of a segment are grouped by
the columns in which they have a value. A template is made from a group's first document and filled
in for every row of the group. Each result is compared with the row's original document, byte for
byte. A row that matches stores only the template's number. The other rows are tried with the next
template, and store their full text if no template matches. So every document is returned exactly as
it was ingested.

Most rows of a bulk load come with the hash of their template
(:mod:`alder_common.records.template_hashes`). These are grouped by it, and only a sample of each
group is compared.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from alder.catalog.field_types import split_column_name
from alder_common.arrays.buffers import single_array, validity
from leaf.format.dictionary import Encoded
from leaf.format.document_templates import Slot, Template, template_of
from leaf.format.sorting import run_starts, sorted_pairs

TEMPLATES_MAX: Final = 256
TEMPLATES_BYTES_MAX: Final = 1 << 20
"""The limit on the size of one seal's templates. A merge combines those of its inputs."""
GROUP_ROWS_MIN: Final = 4
"""The minimum number of rows for which a template is tried.

A template for fewer rows does not pay off: it takes about as much space as one document, and
building it takes as long as processing many documents.
"""
TRIES_MAX: Final = 6
FAILURES_MAX: Final = 8 * TRIES_MAX
"""The search ends after this many templates in a row that fit no second document.

That happens if the order of keys varies. The groups that are left are smaller than those tried.
"""
SAMPLE_ROWS: Final = 32
RUN_ROWS: Final = 8192
"""How many documents are built at once. More would not fit in the CPU caches."""
DOCUMENT_BYTES_MAX: Final = 64 << 10
"""A longer document is stored as text, so that a page of rebuilt documents fits in one array."""
_MULTIPLIER: Final = 0x9E3779B97F4A7C15
Rows = NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Documents:
    """A segment's documents in the form in which they are stored: as templates or as text.

    ``templates`` has each row's template (JSON text with placeholders for column values), or null
    for a row without a template. ``texts`` has the documents of the rows without a template. Either
    attribute is None if no row needs it.
    """

    templates: Encoded | None
    texts: pa.Array | None


def templated(
    documents: pa.ChunkedArray,
    fields: Mapping[str, pa.ChunkedArray],
    layouts: pa.ChunkedArray | None = None,
    as_text: Sequence[Rows] = (),
    hashes: Rows | None = None,
    order: Rows | None = None,
) -> Documents:
    """Chooses how to store each document: as a template if possible, otherwise as text.

    The layout of a row that has no text is stored as its template. Rows ``as_text`` get none. The
    result has the rows in the given ``order``, so that the caller need not sort the documents.
    """
    if layouts is not None:
        layouts = single_array(layouts)
        documents = pc.if_else(layouts.is_null(), documents, None)
    has_texts = len(documents) - documents.null_count >= GROUP_ROWS_MIN
    needed = {name: single_array(values) for name, values in fields.items() if has_texts}
    hashes = np.zeros(len(documents), np.int64) if hashes is None else hashes
    numbers, templates = _Search(documents, needed, hashes).run(as_text)
    texts = [template.encode() for template in templates]
    if layouts is not None:
        numbers[validity(layouts)] = len(texts) + np.asarray(layouts.indices.drop_null())
        texts += layouts.dictionary.to_pylist()
    if not texts:
        return Documents(None, single_array(documents if order is None else documents.take(order)))
    by_text = sorted(range(len(texts)), key=texts.__getitem__)
    ranks = np.empty(len(texts) + 1, dtype=np.int32)
    ranks[by_text] = np.arange(len(texts), dtype=np.int32)
    kept = single_array(_taken(documents, np.flatnonzero(numbers < 0)))
    places = np.cumsum(numbers < 0) - 1
    if order is not None:
        numbers, places = numbers[order], places[order]
    codes = pa.array(ranks[numbers], mask=numbers < 0)
    encoded = Encoded(pa.array([texts[number] for number in by_text], pa.string()), codes)
    rest = take_rows(kept, pa.array(places, mask=numbers >= 0))
    return Documents(encoded, rest if rest.null_count < len(rest) else None)


class _Search:
    """Finds the document templates (JSON text with placeholders) for the rows of one segment."""

    def __init__(
        self, documents: pa.ChunkedArray, fields: Mapping[str, pa.Array], hashes: Rows
    ) -> None:
        self._hashes = hashes
        self._documents = documents
        self._fields = fields
        self._numbers = np.full(len(documents), -1, dtype=np.int64)
        self._templates: dict[Template, int] = {}
        self._bytes = self._failures = 0

    def run(self, skipped: Sequence[Rows]) -> tuple[Rows, Sequence[Template]]:
        """Runs the search. Returns each row's template number (-1 for none), and the templates."""
        lengths = pc.binary_length(self._documents).fill_null(DOCUMENT_BYTES_MAX + 1)
        is_candidate = np.asarray(lengths) <= DOCUMENT_BYTES_MAX
        for rows in skipped:
            is_candidate[rows] = False
        candidates = np.flatnonzero(is_candidate)
        groups = _groups(self._fields, candidates, self._hashes)
        samples = list(map(_sample, groups))
        compared = np.concatenate([candidates[:0], *samples])
        comparison, begin = _Comparison(self._documents, self._fields, compared), 0
        for rows, count in zip(groups, map(len, samples), strict=True):
            if not self._within_limits():
                break
            self._search(rows, partial(comparison.equal, begin=begin, count=count))
            begin += count
        return self._numbers, list(self._templates)

    def _search(self, rows: Rows, fits: Callable[[Template], NDArray[np.bool_]]) -> None:
        """Finds templates for a group of rows that have values in the same columns.

        ``fits`` compares a template with the sample of these rows.
        """
        columns: dict[str, list[str]] = {}
        for name, values in self._fields.items():
            if values[rows[0].item()].is_valid:
                columns.setdefault(split_column_name(name)[1], []).append(name)
        for tried in range(TRIES_MAX):
            if len(rows) < GROUP_ROWS_MIN or not self._within_limits():
                return
            template = template_of(self._documents[rows[0].item()].as_py(), columns)
            if tried:
                fits = partial(self._equal, rows=_sample(rows))
            if template is None or not (equal := fits(template))[1:].any():
                rows = rows[1:]
                self._failures += 1
                continue
            self._failures = 0
            if equal.all() and (promised := self._hashes[rows[0]]):
                equal = self._hashes[rows] == promised
            else:
                runs = [rows[at : at + RUN_ROWS] for at in range(0, len(rows), RUN_ROWS)]
                equal = np.concatenate([self._equal(template, run) for run in runs])
            number = self._templates.setdefault(template, len(self._templates))
            self._bytes += len(template.encode())
            self._numbers[rows[equal]] = number
            rows = rows[~equal]

    def _within_limits(self) -> bool:
        """True if another template may be tried."""
        has_space = len(self._templates) < TEMPLATES_MAX and self._bytes < TEMPLATES_BYTES_MAX
        return has_space and self._failures < FAILURES_MAX

    def _equal(self, template: Template, rows: Rows) -> NDArray[np.bool_]:
        return _Comparison(self._documents, self._fields, rows).equal(template, 0, len(rows))


class _Comparison:
    """Compares the documents of some rows with what templates make of their columns.

    Arrow's cost for each call exceeds that for a sample's values. So the samples of all groups
    share one comparison, which takes and formats each column once.
    """

    def __init__(
        self, documents: pa.ChunkedArray, fields: Mapping[str, pa.Array], rows: Rows
    ) -> None:
        self._fields = fields
        self._rows = pa.array(rows)
        self._texts: dict[Slot, pa.Array] = {}
        ascending = np.sort(rows)
        self._documents = _taken(documents, ascending)
        if (rows != ascending).any():
            self._documents = self._documents.take(ascending.searchsorted(rows))

    def equal(self, template: Template, begin: int, count: int) -> NDArray[np.bool_]:
        """For ``count`` rows from ``begin`` on, whether the template reproduces the document."""
        for slot in template.slots:
            if slot not in self._texts:
                self._texts[slot] = slot.texts(self._fields[slot.column].take(self._rows))
        texts = {slot: self._texts[slot].slice(begin, count) for slot in template.slots}
        equal = pc.equal(template.filled(texts, count), self._documents.slice(begin, count))
        return np.asarray(equal.fill_null(False), np.bool_)


def _sample(rows: Rows) -> Rows:
    return rows[:: max(1, len(rows) // SAMPLE_ROWS)]


def _taken(documents: pa.ChunkedArray, rows: Rows) -> pa.ChunkedArray:
    """The documents of ascending rows. Arrow's own take would first copy all chunks into one."""
    chunks = documents.chunks
    begins = np.cumsum([0, *map(len, chunks)])
    parts = zip(chunks, begins, np.split(rows, rows.searchsorted(begins[1:])), strict=False)
    taken = [chunk.take(own - begin) for chunk, begin, own in parts if len(own)]
    return pa.chunked_array(taken, documents.type)


def _groups(fields: Mapping[str, pa.Array], candidates: Rows, hashes: Rows) -> list[Rows]:
    """Groups the candidate rows by their ``hashes`` and their columns with values, largest first.

    The sets are compared by hash. A hash collision combines two groups, which is harmless: some
    templates are then tried on rows that they can't match.
    """
    keys = hashes.astype(np.uint64)
    factor = 1
    for values in fields.values():
        factor = factor * _MULTIPLIER % (1 << 64)
        if values.null_count:
            keys += validity(values) * np.uint64(factor)
    numbers = np.asarray(pa.array(keys[candidates]).dictionary_encode().indices)
    numbers, order = sorted_pairs(numbers)
    starts = run_starts(numbers)
    sizes = np.diff(starts, append=len(numbers))
    return [
        candidates[order[starts[group] : starts[group] + sizes[group]]]
        for group in np.argsort(-sizes, kind="stable")[:TEMPLATES_MAX]
        if sizes[group] >= GROUP_ROWS_MIN
    ]
