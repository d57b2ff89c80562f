"""Reads the documents of a segment, byte for byte as they were ingested.

Most rows store only the number of a template, which is JSON text with placeholders for column
values (:mod:`leaf.segment.template_search`). Their documents are rebuilt by filling in the
template. The other rows store the full text of their document. This module builds many documents at
a time; :mod:`leaf.segment.picked_rows` builds a few.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.common_errors import corrupt
from alder_common.records.row_layout import LAYOUT_START, LAYOUTS
from leaf.format.document_templates import Slot, Template
from leaf.format.pages import PAGE_ROWS
from leaf.format.segment_meta import TEMPLATES, SegmentMeta
from leaf.format.typed_documents import TypedTemplate, typed_template
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.columns import ColumnPages
from leaf.segment.descriptions import DOCUMENTS

_NONE: Final = -1
Rows = NDArray[np.int64]


class DocumentReader:
    """Reads the documents of one segment. Thread-safe. Any method may raise CORRUPT."""

    def __init__(self, blocks: SegmentBlocks, pages: ColumnPages, meta: SegmentMeta) -> None:
        self._blocks = blocks
        self._pages = pages
        self._columns = meta.columns

    def zone(self, zone: int) -> pa.Array:
        """Reads the documents in one zone (the rows of one zone map entry).

        The document is null for a row that represents a deletion.
        """
        meta = self._columns.get(TEMPLATES) or self._columns[DOCUMENTS]
        (documents,) = self.of(meta.rows_of_zone(zone))
        return documents

    def as_pushed(self, wanted: Rows | range) -> dict[str, pa.Array] | None:
        """The documents as a tailer sent them: a typed row has only its layout.

        Returns None if the segment has no typed rows.
        """
        meta = self._columns.get(TEMPLATES)
        if meta is None or not any(isinstance(one, TypedTemplate) for one in self._templates):
            return None
        rows = np.arange(wanted.start, wanted.stop) if isinstance(wanted, range) else wanted
        terms = self._blocks.terms(TEMPLATES, meta)
        layouts = pc.if_else(pc.starts_with(terms, LAYOUT_START), terms, None).dictionary_encode()
        layouts = layouts.take(pa.concat_arrays(self._pages.compact(TEMPLATES, rows)))
        texts, has_text = pa.repeat("", len(rows)), layouts.is_null()
        if has_text.true_count:
            texts = pc.replace_with_mask(texts, has_text, self._made(rows[np.asarray(has_text)]))
        return {DOCUMENTS: texts, LAYOUTS: layouts}

    def of(self, rows: Rows | range) -> list[pa.Array]:
        """Reads the documents of the given rows, which must be ascending."""
        if TEMPLATES not in self._columns:
            return self._pages.column(DOCUMENTS, rows)
        numbers = np.arange(rows.start, rows.stop) if isinstance(rows, range) else rows
        return [self._made(numbers[at : at + PAGE_ROWS]) for at in range(0, len(rows), PAGE_ROWS)]

    def _needs(self, code: int) -> Sequence[str]:
        return [name for name in self.template(code).columns if name in self._columns]

    @cached_property
    def _templates(self) -> list[Template | TypedTemplate]:
        terms = self._blocks.terms(TEMPLATES, self._columns[TEMPLATES])
        return list(map(self._decoded, terms.to_pylist()))

    def _decoded(self, text: str) -> Template | TypedTemplate:
        if text.startswith(LAYOUT_START):
            with self._using():
                return typed_template(text)
        template = Template.decode(text, self._what())
        for name in template.columns:
            if name not in self._columns:
                raise corrupt(f"{self._what()} refers to the missing column {name!r}")
        return template

    def _made(self, rows: Rows) -> pa.Array:
        """Builds documents with Arrow, one template at a time, and returns them in row order."""
        codes = pa.concat_arrays(self._pages.compact(TEMPLATES, rows))
        used, groups, counts = np.unique(
            np.asarray(codes.fill_null(_NONE)), return_inverse=True, return_counts=True
        )
        groups = groups.astype(np.min_scalar_type(len(used)))  # Such integers sort in linear time.
        numbers = used.tolist()
        parts = [self._kept(rows[groups == 0])] if numbers[0] == _NONE else []
        with self._using():
            inputs = self._inputs(numbers, rows, groups, counts.tolist())
            for number, own, count in zip(numbers, inputs, counts.tolist(), strict=True):
                if number == _NONE:
                    continue
                if isinstance(template := self.template(number), Template):
                    parts.append(template.filled(own, count))
                else:
                    parts.append(template.render(own, count))
        if len(parts) == 1:
            return parts[0]
        order = np.empty(len(rows), dtype=np.int64)
        order[groups.argsort(kind="stable")] = np.arange(len(rows))
        return pa.concat_arrays(parts).take(pa.array(order))

    def _inputs(
        self, numbers: Sequence[int], rows: Rows, groups: NDArray[np.integer], counts: Sequence[int]
    ) -> list[dict[Any, pa.Array]]:
        """For each template, its rows' texts by placeholder or, if it is typed, values by column.

        ``groups`` has the index of each row's template. There may be hundreds of templates, so
        what several of them need is read and formatted once.
        """
        users: dict[Slot | str, list[int]] = {}
        for at, number in enumerate(numbers):
            if number != _NONE:
                template = self.template(number)
                for key in (
                    template.slots if isinstance(template, Template) else self._needs(number)
                ):
                    users.setdefault(key, []).append(at)
        self._pages.request({key.column if isinstance(key, Slot) else key for key in users}, rows)
        inputs: list[dict[Any, pa.Array]] = [{} for _ in numbers]
        for key, some in users.items():
            is_used = np.zeros(len(numbers), np.bool_)
            is_used[some] = True
            chosen = is_used[groups]
            values = self._column(key.column if isinstance(key, Slot) else key, rows[chosen])
            values = key.texts(values) if isinstance(key, Slot) else values
            if len(some) > 1:
                values = values.take(groups[chosen].argsort(kind="stable"))
            begin = 0
            for at in some:
                inputs[at][key] = values.slice(begin, counts[at])
                begin += counts[at]
        return inputs

    def _kept(self, rows: Rows) -> pa.Array:
        if DOCUMENTS not in self._columns:
            return pa.nulls(len(rows), pa.string())
        return self._column(DOCUMENTS, rows)

    def _column(self, name: str, rows: Rows) -> pa.Array:
        parts = self._pages.column(name, rows)
        return parts[0] if len(parts) == 1 else pa.concat_arrays(parts)

    def template(self, number: int) -> Template | TypedTemplate:
        """The template with this code in the column TEMPLATES."""
        if not 0 <= number < len(self._templates):
            raise corrupt(f"{self._what()} is missing")
        return self._templates[number]

    @contextmanager
    def _using(self) -> Iterator[None]:
        """Converts an error from filling in a template to AlderError(CORRUPT)."""
        try:
            yield
        except MemoryError:
            raise
        except (pa.ArrowException, ValueError, TypeError) as error:
            raise corrupt(f"{self._what()} can't be applied: {error}") from error

    def _what(self) -> str:
        return self._blocks.what("the template of a document")
