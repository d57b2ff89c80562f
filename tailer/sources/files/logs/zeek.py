"""Converts the tab-separated tables of Zeek, whose header declares the columns and their types."""

from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.model import Mask
from tailer.decode.time_grammar import iso_epochs
from tailer.sources.files.logs import json_values
from tailer.sources.files.logs.lines import joined, matches, split_columns

HEADER: Final = ("#fields\t", "#types\t")
_NUMBERS: Final = frozenset({"count", "int", "port", "double", "interval"})
_EMPTY: Final = "(empty)"


def zeek_documents(lines: pa.Array, header: str) -> tuple[Mask, pa.Array]:
    """Which lines have as many cells as the header, and their documents."""
    names, types = (one.split("\t")[1:] for one in header.split("\n"))
    fits = np.asarray(pc.count_substring(lines, "\t")) + 1 == len(names)
    if not (fits.any() and len(set(names)) == len(names) == len(types)):
        return np.zeros_like(fits), lines[:0]
    cells = split_columns(lines.filter(fits), "\t", len(names))
    columns = dict(zip(names, map(_values, cells, types, strict=True), strict=True))
    return fits, json_values.objects(columns, columns)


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
