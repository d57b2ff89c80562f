"""The decoder's inputs and outputs: limits, decoded columns and rejected rows.

Every input row is either in ``Decoded.kept`` or in ``Decoded.rejected``, so bad input is never
lost.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.conversion.sent_types import declared_types

RowIndices = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class DecodeLimits:
    """Limits on the size of a document and on the fields of a collection.

    ``depth_max`` counts nested objects and lists, including the document itself.
    ``document_fields_max`` counts keys at every depth; see :mod:`alder_common.records.key_count`.
    ``collection_fields_max`` counts the distinct paths for which one decoder creates columns.
    """

    document_size_bytes_max: int = 16 * 1024 * 1024
    depth_max: int = 100
    document_fields_max: int = 4_000
    collection_fields_max: int = 4_000


@dataclass(frozen=True, slots=True)
class Rejected:
    """Rows for the quarantine: ``rows`` (int32, ascending input indices), one reason for each."""

    rows: npt.NDArray[np.int32]
    reasons: list[str]


class NewPath(NamedTuple):
    """A path that the decoder sees for the first time.

    ``row`` is the index of the first document that has the path. ``place`` is the index of the path
    among all paths of that document.
    """

    path: str
    row: int
    place: int


@dataclass(frozen=True, slots=True)
class Decoded:
    """The typed columns that a batch of records was decoded into.

    ``batch`` has one column per type and path, named by ``alder.catalog.field_types.column_name``
    and sorted by name. A column is null where the document has no value of that type at that path.
    ``kept`` has the input index (int64, ascending) of each row of ``batch``. ``overflow`` is true
    if a path got no column because the paths are too many or too long. ``first_seen`` has the
    paths that the decoder saw for the first time, even if all their values are null. ``repaired``
    has the valid JSON of each document that had to be repaired, by input index. ``templates`` has a
    value for each row of ``batch``; see :mod:`alder_common.records.template_hashes`.
    ``float_paths`` has, by input index, the types to declare for the infinities of a repaired
    document, which are strings in its text and in ``batch``.
    """

    batch: pa.Table
    kept: RowIndices
    rejected: Rejected
    overflow: bool
    first_seen: tuple[NewPath, ...] = ()
    repaired: Mapping[int, str] = field(default_factory=dict)
    templates: npt.NDArray[np.int64] | None = None
    float_paths: Mapping[int, Mapping[str, str]] = field(default_factory=dict)

    def declarations(self, sent: pa.Array | None, count: int) -> pa.Array | None:
        """The declared types of the ``count`` input documents, with those of their infinities."""
        if not self.float_paths:
            return sent
        sent, rows = (
            pa.nulls(count, pa.string()) if sent is None else sent,
            sorted(self.float_paths),
        )
        texts = [
            orjson.dumps({**declared_types(text or "{}"), **self.float_paths[row]}).decode()
            for row, text in zip(rows, sent.take(rows).to_pylist(), strict=True)
        ]
        return pc.replace_with_mask(
            sent, np.isin(np.arange(count), rows), pa.array(texts, sent.type)
        )

    def texts(self, documents: pa.Array) -> pa.Array:
        """The decoder's input, with the repaired documents in place of the original ones."""
        if not self.repaired:
            return documents
        rows = sorted(self.repaired)
        texts = pa.array([self.repaired[row] for row in rows], documents.type)
        return pc.replace_with_mask(documents, np.isin(np.arange(len(documents)), rows), texts)


def rejected_rows(reasons: dict[int, str]) -> Rejected:
    """Builds a :class:`Rejected`, sorted by row, from a reason per input index."""
    rows = sorted(reasons)
    return Rejected(np.asarray(rows, dtype=np.int32), [reasons[row] for row in rows])


def make_table(
    names: Sequence[str], columns: Sequence[pa.Array | pa.ChunkedArray], row_count: int
) -> pa.Table:
    """Builds a table that has ``row_count`` rows even if it has no columns."""
    if names:
        return pa.Table.from_arrays(columns, names)
    return pa.table({"": pa.nulls(row_count)}).select([])
