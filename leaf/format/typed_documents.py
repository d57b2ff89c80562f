"""Writes the JSON text of typed rows from their columns (:mod:`alder_common.records.row_layout`).

The text is a stored format, although it is never stored. Version 1 has no spaces, and writes:

- strings with the short escapes of JSON, and other control characters like ``\\u001F``;
- floats, and decimals of up to 15 digits, with the fewest digits that identify the double: from
  1e-6 to below 1e21 with a point (``17.0``), otherwise with an exponent (``1.5e22``);
- wider decimals with all digits of their scale;
- dates and times like ``2025-03-01 12:00:00.5``, without trailing zeros in the fraction.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from decimal import Decimal
from functools import lru_cache, reduce
from itertools import repeat
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.arrays.buffers import single_array, validity
from alder_common.arrays.json_tokens import escaped
from alder_common.records.row_layout import LAYOUTS, Entry, Layout, columns_of, decode_layout
from leaf.format.document_templates import SHORT_DIGITS_MAX, float_texts, time_texts
from leaf.format.pages import PAGE_ROWS

_CONTROL: Final = "\\u{:04X}"
_TO_ESCAPE: Final = re.compile(rb'["\\\x00-\x1f]')


class TypedTemplate:
    """Writes the documents of one layout. A column that is not given counts as all null.

    It has the interface of :class:`leaf.format.document_templates.Template`.
    """

    def __init__(self, layout: Layout) -> None:
        self.columns: Final = tuple(columns_of(layout))
        self._entries = [
            ((b"," if at else b"{") + _quoted(one.key.encode()) + b":", one)
            for at, one in enumerate(layout)
        ]
        self._objects = {one.key: TypedTemplate(one.entries) for one in layout if one.entries}

    def render(self, columns: Mapping[str, pa.Array], rows: int) -> pa.Array:
        """Writes ``rows`` documents with Arrow."""
        parts = []
        for prefix, entry in self._entries:
            parts += [pa.scalar(prefix.decode()), self._rendered(entry, columns, rows)]
        return pc.binary_join_element_wise(
            *parts, "}", "", null_handling="replace", null_replacement="null"
        )

    def _rendered(self, entry: Entry, columns: Mapping[str, pa.Array], rows: int) -> pa.Array:
        present = [columns[name] for name in columns_of((entry,)) if name in columns]
        if not present:
            return pa.nulls(rows, pa.string())
        if entry.column:
            return _texts(present[0], entry)
        has_value = reduce(pc.or_, map(pc.is_valid, present))
        return pc.if_else(has_value, self._objects[entry.key].render(columns, rows), None)

    def join(self, columns: Mapping[str, pa.Array], rows: int) -> list[bytes]:
        """Like :meth:`render` in plain Python, which is faster for a few documents."""
        parts: list[Iterable[bytes]] = []
        for prefix, entry in self._entries:
            parts += [repeat(prefix, rows), self._joined(entry, columns, rows)]
        return [b"".join(pieces) + b"}" for pieces in zip(*parts, strict=True)]

    def _joined(self, entry: Entry, columns: Mapping[str, pa.Array], rows: int) -> Iterable[bytes]:
        if entry.entries:
            inner = self._objects[entry.key]
            texts, present = inner.join(columns, rows), np.zeros(rows, np.bool_)
            for name in filter(columns.__contains__, inner.columns):
                if not columns[name].null_count:
                    return texts
                present |= validity(columns[name])
            return [text if has else b"null" for text, has in zip(texts, present, strict=True)]
        if entry.column not in columns:
            return repeat(b"null", rows)
        values, write = columns[entry.column], _WRITERS.get(entry.column.partition(":")[0])
        if write is None:
            values, write = _texts(values, entry), bytes
        plain = values.view(pa.binary()) if values.type == pa.string() else values
        return [b"null" if value is None else write(value) for value in plain.to_pylist()]


@lru_cache(maxsize=256)
def typed_template(layout: str) -> TypedTemplate:
    """The template of an encoded layout. Raises ValueError if the layout is invalid."""
    return TypedTemplate(decode_layout(layout))


def written_documents(rows: pa.Table) -> pa.ChunkedArray:
    """The text of each row of a table that has all stored columns, including the layouts."""
    parts, names = [], set(rows.column_names)
    for begin in range(0, len(rows), PAGE_ROWS):
        page = rows.slice(begin, PAGE_ROWS)
        texts, layouts = single_array(page["_doc"]), single_array(page[LAYOUTS])
        for code in pc.unique(layouts.indices).drop_null():
            template = typed_template(layouts.dictionary[code.as_py()].as_py())
            mask = pc.equal(layouts.indices, code).fill_null(False)
            own = page.filter(mask) if mask.false_count else page
            columns = {name: single_array(own[name]) for name in template.columns if name in names}
            texts = pc.replace_with_mask(texts, mask, template.render(columns, len(own)))
        parts.append(texts)
    return pa.chunked_array(parts, pa.string())


def _texts(values: pa.Array, entry: Entry) -> pa.Array:
    """The JSON text of each value; null for null."""
    kind = values.type
    if entry.column.startswith("json:"):
        return values
    if pa.types.is_string(kind):
        return pc.binary_join_element_wise('"', escaped(values, _CONTROL), '"', "")
    if pa.types.is_temporal(kind):
        return pc.binary_join_element_wise('"', time_texts(values), "+00" * entry.utc + '"', "")
    if pa.types.is_list(kind):
        lengths = np.asarray(pc.list_value_length(values).fill_null(0))
        offsets = pa.array(np.append(0, np.cumsum(lengths)), pa.int32())
        elements = _texts(values.flatten(), entry).fill_null("null")
        lists = pa.ListArray.from_arrays(offsets, elements, mask=values.is_null())
        return pc.binary_join_element_wise("[", pc.binary_join(lists, ","), "]", "")
    if pa.types.is_floating(kind):
        return _rewritten(float_texts(values), "e", lambda text: _float(float(text)))
    texts = values.cast(pa.string())
    if not pa.types.is_decimal(kind):
        return texts
    if kind.precision <= SHORT_DIGITS_MAX:
        return _texts(texts.cast(pa.float64()), entry)
    return _rewritten(texts, "E", lambda text: f"{Decimal(text):f}")


def _rewritten(numbers: pa.Array, exponent: str, rewrite: Callable[[str], str]) -> pa.Array:
    """Rewrites the numbers that Arrow wrote with an exponent, for which it has other rules."""
    mask = pc.match_substring(numbers, exponent).fill_null(False)
    if not mask.true_count:
        return numbers
    found = numbers.filter(mask).dictionary_encode()
    rewritten = pa.array(map(rewrite, found.dictionary.to_pylist()), pa.string())
    return pc.replace_with_mask(numbers, mask, rewritten.take(found.indices))


def _float(value: float) -> str:
    digits, _, exponent = repr(value).partition("e")
    if not exponent:
        return digits
    if not -6 <= int(exponent) < 21:
        return f"{digits}e{int(exponent)}"
    return f"{Decimal(repr(value)):f}" + ".0" * (int(exponent) > 0)


def _quoted(text: bytes) -> bytes:
    if _TO_ESCAPE.search(text):
        text = escaped(pa.array([text], pa.string()), _CONTROL)[0].as_py().encode()
    return b'"%b"' % text


_WRITERS: Final[Mapping[str, Callable[[Any], bytes]]] = {
    "int": b"%d".__mod__,
    "bool": lambda value: b"true" if value else b"false",
    "float": lambda value: _float(value).encode(),
    "string": _quoted,
    "json": bytes,
}
"""For the common field types, writes one Python value."""
