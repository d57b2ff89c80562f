"""Converts the tab-separated tables of Zeek, whose header declares the columns and their types."""

from collections.abc import Iterator
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.model import RowIndices
from tailer.sources.files.logs import json_values
from tailer.sources.files.logs.lines import joined, matches
from tailer.sources.files.logs.timestamps import iso_epochs

FIELDS: Final = "#fields\t"
TYPES: Final = "#types\t"
_NUMBERS: Final = frozenset({"count", "int", "port", "double", "interval"})
_EMPTY: Final = "(empty)"


def headers_of(header: str, lines: pa.Array) -> pa.Array:
    """For each line, the names and types that apply, starting with those in ``header``.

    Concatenated tables may have different columns.
    """
    parts = []
    for start, first in zip((FIELDS, TYPES), header.partition("\n")[::2], strict=True):
        is_new = pc.starts_with(lines, start)
        found = pa.concat_arrays([pa.array([first]), lines.filter(is_new)])
        parts.append((found.to_pylist(), np.cumsum(np.asarray(is_new))))
    (names, name_at), (types, type_at) = parts
    _, firsts, indices = np.unique(name_at + type_at, return_index=True, return_inverse=True)
    headers = [f"{names[name_at[at]]}\n{types[type_at[at]]}" for at in firsts]
    return pa.DictionaryArray.from_arrays(indices, pa.array(headers, pa.string()))


def zeek_documents(lines: pa.Array, headers: pa.Array) -> Iterator[tuple[RowIndices, pa.Array]]:
    """Yields the indices and the documents of the lines that have as many cells as their header."""
    distinct = headers.dictionary.dictionary_encode()
    codes = np.asarray(distinct.indices.take(headers.indices))
    widths = np.asarray(pc.count_substring(lines, "\t")) + 1
    for code in np.unique(codes):
        names, types = (
            one.split("\t")[1:] for one in distinct.dictionary[code].as_py().split("\n")
        )
        rows = np.flatnonzero((codes == code) & (widths == len(names)))
        if len(rows) and len(set(names)) == len(names) == len(types):
            cells = pc.split_pattern(lines.take(rows), "\t")
            columns = {
                name: _values(pc.list_element(cells, at), kind)
                for at, (name, kind) in enumerate(zip(names, types, strict=True))
            }
            yield rows, json_values.objects(columns, columns)


def _values(texts: pa.Array, kind: str) -> pa.Array:
    texts = pc.if_else(pc.equal(texts, "-"), None, texts)
    is_empty = pc.equal(texts, _EMPTY)
    if kind.endswith("]"):
        lists = pc.split_pattern(texts.fill_null(""), ",")
        elements = _values(lists.flatten(), kind.partition("[")[2][:-1]).fill_null("null")
        inner = joined(elements, np.asarray(pc.list_value_length(lists)), ",")
        return pc.if_else(is_empty, "[]", pc.binary_join_element_wise("[", inner, "]", ""))
    if kind in _NUMBERS:
        return json_values.inferred(texts)
    if kind == "time":
        is_epoch = matches(texts.fill_null(""), r"^\d{1,10}(?:\.\d+)?$")
        texts = pc.replace_with_mask(texts, is_epoch, iso_epochs(texts.filter(is_epoch)))
    # Zeek escapes the separators, but otherwise only bytes that are not text.
    for escape, character in ((r"\x09", "\t"), (r"\x2c", ","), (r"\x2d", "-")):
        texts = pc.replace_substring(texts, escape, character)
    strings = json_values.strings(pc.if_else(is_empty, "", texts))
    if kind == "bool":
        truth = pa.array(["true", "false"]).take(pc.index_in(texts, pa.array(["T", "F"])))
        return pc.coalesce(truth, strings)
    return strings
