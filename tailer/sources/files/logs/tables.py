"""The logs whose header names their columns: those of Zeek, and the W3C extended format."""

from collections.abc import Iterator
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.model import RowIndices
from tailer.sources.files.logs import w3c, zeek
from tailer.sources.files.logs.lines import matches
from tailer.sources.files.logs.model import LogFormat

_HEADERS: Final = {"zeek": zeek.HEADER, "w3c": w3c.HEADER}
"""How the lines of each format's header begin."""


def table_name(lines: pa.Array) -> str | None:
    """The format of the table whose header is among the lines, if there is one."""
    if all(pc.starts_with(lines, start).true_count for start in zeek.HEADER):
        return "zeek"
    return "w3c" if matches(lines, w3c.FIELDS_LINE).any() else None


def headers_of(log: LogFormat, lines: pa.Array) -> pa.Array:
    """For each line, the header that applies, starting with that in ``log``.

    Concatenated tables may have different columns.
    """
    parts = []
    for start, first in zip(_HEADERS[log.name], log.detail.partition("\n")[::2], strict=False):
        is_new = pc.starts_with(lines, start)
        found = pa.concat_arrays([pa.array([first]), lines.filter(is_new)])
        parts.append((found.to_pylist(), np.cumsum(np.asarray(is_new))))
    changes = np.sum([counts for _, counts in parts], axis=0)
    _, firsts, indices = np.unique(changes, return_index=True, return_inverse=True)
    headers = ["\n".join(texts[counts[at]] for texts, counts in parts) for at in firsts]
    return pa.DictionaryArray.from_arrays(indices, pa.array(headers, pa.string()))


def table_documents(
    log: LogFormat, lines: pa.Array, headers: pa.Array
) -> Iterator[tuple[RowIndices, pa.Array]]:
    """Yields the indices and the documents of the lines that have as many cells as their header."""
    distinct = headers.dictionary.dictionary_encode()
    codes = np.asarray(distinct.indices.take(headers.indices))
    for code in np.unique(codes):
        rows, header = np.flatnonzero(codes == code), distinct.dictionary[code].as_py()
        if log.name == "zeek":
            fits, texts = zeek.zeek_documents(lines.take(rows), header)
        else:
            fits, texts = w3c.w3c_documents(lines.take(rows), header, log.text_fields)
        if len(texts):
            yield rows[fits], texts
