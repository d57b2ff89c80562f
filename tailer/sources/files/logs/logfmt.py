"""Converts logfmt lines, such as ``level=info msg="request done" ms=3``, to JSON documents."""

from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.model import RowIndices
from tailer.sources.files.logs import json_values
from tailer.sources.files.logs.lines import joined, matches
from tailer.sources.files.logs.model import LogFormat
from tailer.sources.files.logs.patterns import LOGFMT_FLAG, LOGFMT_PAIR

_HEADER_KEYS: Final = ("time", "timestamp", "ts", "level", "lvl", "msg")
_HEX: Final = "[[:xdigit:]]"
_JSON_STRING: Final = (
    rf'^"(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|\\u(?i:[0-9a-cef]{_HEX}|d[0-7]){_HEX}{{2}}'
    rf'|\\u(?i:d[89ab]){_HEX}{{2}}\\u(?i:d[c-f]){_HEX}{{2}})*"$'
)


def logfmt_documents(log: LogFormat, lines: pa.Array, lowers_keys: bool = False) -> pa.Array:
    """Converts lines of pairs. Of repeated keys, the last one wins, and a key alone is true.

    Quoted values and the log's text fields are always strings. The first time, level and message
    win, which the logger has written, and a repeated one gets ``_2``.
    The field ``_repeated`` has the text of the pairs that lose.
    """
    if not matches(lines, f"^(?:{LOGFMT_PAIR})+$").all():
        lines = _with_flag_values(lines)
    split = pc.split_pattern(pc.replace_substring_regex(lines, LOGFMT_PAIR, "\n\\1\n\\2"), "\n")
    parts = pc.list_slice(split, 1)
    rows = np.asarray(pc.list_parent_indices(parts))[::2]
    texts = parts.flatten()
    names = texts.take(np.arange(0, len(texts), 2))
    names = pc.ascii_lower(names) if lowers_keys else names
    kept = _last_of_each_name(rows, names)
    if len(kept) < len(names):
        is_repeated = np.array(pc.is_in(names, pa.array(_HEADER_KEYS)))
        is_repeated[len(names) - 1 - _last_of_each_name(rows[::-1], names[::-1])] = False
        names = pc.if_else(is_repeated, pc.binary_join_element_wise(names, "_2", ""), names)
        kept = _last_of_each_name(rows, names)
    endings = "}"
    if len(kept) < len(names):
        lost = np.setdiff1d(np.arange(len(names)), kept)
        pairs = pc.binary_join_element_wise(texts.take(2 * lost), texts.take(2 * lost + 1), "=")
        counts = np.bincount(rows[lost], minlength=len(lines))
        repeated = json_values.strings(joined(pairs, counts, " "))
        members = pc.binary_join_element_wise(',"_repeated":', repeated, "}", "")
        endings = pc.if_else(counts > 0, members, "}")
    names, values = names.take(kept), texts.take(2 * kept + 1)
    is_text = pc.is_in(names, pa.array(log.text_fields, pa.string()))
    members = pc.binary_join_element_wise(json_values.strings(names), _values(values, is_text), ":")
    members = joined(members, np.bincount(rows[kept]), ",")
    return pc.binary_join_element_wise("{", members, endings, "")


def _last_of_each_name(rows: RowIndices, names: pa.Array) -> RowIndices:
    keys = names.dictionary_encode()
    pairs = rows * len(keys.dictionary) + np.asarray(keys.indices)
    return np.sort(len(pairs) - 1 - np.unique(pairs[::-1], return_index=True)[1])


def _with_flag_values(lines: pa.Array) -> pa.Array:
    # RE2 can't replace conditionally, so each flag first gets line feeds around it.
    marked = pc.replace_substring_regex(lines, f"{LOGFMT_PAIR}|{LOGFMT_FLAG}", "\\0\n\\3\n")
    return pc.replace_substring_regex(
        pc.replace_substring(marked, "\n\n", ""), r"[ \t]*\n[^\n]+\n", "=true "
    )


def _values(texts: pa.Array, is_text: pa.Array) -> pa.Array:
    is_quoted = pc.starts_with(texts, '"')
    quoted, bare = pc.if_else(is_quoted, texts, None), pc.if_else(is_quoted, None, texts)
    return pc.coalesce(
        pc.if_else(pc.match_substring_regex(quoted, _JSON_STRING), quoted, None),
        # A value with other escapes than JSON's, such as a Windows path, is kept as written.
        json_values.strings(pc.utf8_slice_codeunits(quoted, 1, -1)),
        json_values.strings(pc.if_else(is_text, bare, None)),
        json_values.inferred(bare),
    )
