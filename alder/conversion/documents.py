"""Packs documents into messages of limited size for the log.

A document given as str or bytes is sent unchanged, and the server validates it. Dicts and
dataclasses are serialized as JSON (:mod:`alder.conversion.json_values`).
"""

from bisect import bisect
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate, chain
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.conversion import log_records, tables
from alder.conversion.json_values import Record, encode_document, is_record
from alder.conversion.tables import Table
from alder.dbapi_errors import DataError, invalid_argument
from alder.v1 import log_pb2

DOCUMENT_BYTES_MAX: Final = 16 << 20
"""The size limit of a document. A larger document is truncated and goes to quarantine."""
PREFIX_BYTES: Final = 4 << 10
"""If a document exceeds the size limit, only this many of its first bytes are sent."""
MESSAGE_BYTES_MAX: Final = 1 << 20
MESSAGE_RECORDS_MAX: Final = 10_000
SMALL_BYTES_MAX: Final = 64 << 10
"""Up to this size, the fixed costs of an append exceed those of its documents."""
_ANY_PARTITION: Final = -1
_FEW: Final = 16


@dataclass(frozen=True, slots=True)
class TruncatedDocument:
    """The first bytes and the full size of a document that was too long to read into memory."""

    prefix: bytes
    size_bytes: int


class TypedDocument(NamedTuple):
    """A JSON document, with a declaration of field types that JSON can't express, such as dates.

    :mod:`alder.conversion.sent_types` describes the format of ``types``.
    """

    text: str
    types: str


Document = Mapping[str, object] | Record | str | bytes | TruncatedDocument | TypedDocument


class Texts(Sequence[bytes]):
    """JSON documents in a binary array without nulls, which is sent without a loop over them."""

    def __init__(self, values: pa.Array) -> None:
        self.values: Final = values

    def __len__(self) -> int:
        return len(self.values)

    def __iter__(self) -> Iterator[bytes]:
        documents: list[bytes] = self.values.to_pylist()
        return iter(documents)

    def __getitem__(self, index: Any) -> Any:
        return Texts(self.values[index]) if isinstance(index, slice) else self.values[index].as_py()


@dataclass(frozen=True, slots=True)
class Target:
    """The collection and partition to append to. If ``partition`` is None, the server chooses."""

    collection: str
    partition: int | None

    def __post_init__(self) -> None:
        if self.partition is not None and not 0 <= self.partition < 1 << 31:
            raise invalid_argument(
                f"there is no partition {self.partition}; partitions are numbered from 0"
            )


class Batch(NamedTuple):
    """The records that are sent to the log in one message.

    ``types`` holds the type declaration of each record, if any. ``original_sizes`` holds the full
    size of each truncated record, and 0 for the other records.
    """

    values: list[bytes] | pa.Array
    original_sizes: list[int]
    types: list[str | None]
    size_bytes: int


def batches(documents: Iterable[Document] | Table) -> Iterator[Batch]:
    """Packs documents into batches of at most :data:`MESSAGE_BYTES_MAX`.

    A document above that size gets a batch of its own. Each row of a data frame or an Arrow table
    is a document.

    If a document can't be serialized, raises ProgrammingError or DataError with the document's
    index.
    """
    if type(documents) is list or type(documents) is tuple:  # The tests below cost more.
        are_lines = len(documents) > _FEW and {*map(type, documents)} == {bytes}
        if are_lines and max(map(len, documents)) <= MESSAGE_BYTES_MAX:
            yield from _batches_of_lines(documents)
        else:
            yield from _batches_of_documents(documents)
        return
    if isinstance(documents, Texts):
        yield from batches_of_rows(documents.values, None)
        return
    rows = tables.batches_of(documents)
    if rows is not None:
        # Collections that clients have written store intervals as strings.
        for texts, types in tables.documents_of(rows, intervals=False):
            yield from batches_of_rows(texts, types)
        return
    single = isinstance(documents, Mapping | str | bytes | TruncatedDocument)
    if single or is_record(documents) or not isinstance(documents, Iterable):
        raise invalid_argument(
            "append() needs an iterable of documents; put a single one into a list"
        )
    yield from _batches_of_documents(documents)


def _batches_of_lines(lines: Sequence[bytes]) -> Iterator[Batch]:
    """Divides JSON texts, of which each fits into a message, without a loop over them."""
    starts, begin = [*accumulate(map(len, lines), initial=0)], 0
    while begin < len(lines):
        end = bisect(starts, starts[begin] + MESSAGE_BYTES_MAX) - 1
        end = min(end, begin + MESSAGE_RECORDS_MAX)
        count = end - begin
        yield Batch([*lines[begin:end]], [0] * count, [None] * count, starts[end] - starts[begin])
        begin = end


def _batches_of_documents(documents: Iterable[Document]) -> Iterator[Batch]:
    values: list[bytes] = []
    original_sizes: list[int] = []
    all_types: list[str | None] = []
    size_bytes = 0
    for index, document in enumerate(documents):
        value, original_size, types = _record(document, index)
        length = len(value) + len(types or "")
        full = len(values) == MESSAGE_RECORDS_MAX
        if values and (full or size_bytes + length > MESSAGE_BYTES_MAX):
            yield Batch(values, original_sizes, all_types, size_bytes)
            values, original_sizes, all_types, size_bytes = [], [], [], 0
        values.append(value)
        original_sizes.append(original_size)
        all_types.append(types)
        size_bytes += length
    if values:
        yield Batch(values, original_sizes, all_types, size_bytes)


def joined(parts: Sequence[Batch]) -> Batch:
    """Concatenates batches."""
    values = (
        one.values if isinstance(one.values, list) else one.values.to_pylist() for one in parts
    )
    return Batch(
        list(chain.from_iterable(values)),
        list(chain.from_iterable(one.original_sizes for one in parts)),
        list(chain.from_iterable(one.types for one in parts)),
        sum(one.size_bytes for one in parts),
    )


def message(target: Target, batch: Batch) -> log_pb2.AppendRequest:
    """Builds the request that appends a batch to the log."""
    values, sizes, types, _ = batch
    data = log_records.encode(values, sizes if any(sizes) else (), types if any(types) else ())
    partition = _ANY_PARTITION if target.partition is None else target.partition
    return log_pb2.AppendRequest(topic=target.collection, partition=partition, records=data)


def small_message(target: Target, batch: Batch) -> log_pb2.AppendRequest:
    """Like :func:`message`, but a few plain documents are sent as they are, without Arrow."""
    values, sizes, types, size_bytes = batch
    if size_bytes > SMALL_BYTES_MAX or not isinstance(values, list) or any(sizes) or any(types):
        return message(target, batch)
    partition = _ANY_PARTITION if target.partition is None else target.partition
    return log_pb2.AppendRequest(topic=target.collection, partition=partition, documents=values)


def batches_of_rows(texts: pa.Array, types: str | None) -> Iterator[Batch]:
    """Splits an array of JSON rows into batches, with the same limits as :func:`batches`."""
    lengths = pc.binary_length(texts).to_numpy(zero_copy_only=False)
    ends = np.cumsum(lengths + len(types or ""), dtype=np.int64)
    begin = before = 0
    while begin < len(texts):
        end = int(np.searchsorted(ends, before + MESSAGE_BYTES_MAX, side="right"))
        end = min(max(end, begin + 1), begin + MESSAGE_RECORDS_MAX)
        if lengths[begin] > DOCUMENT_BYTES_MAX:
            value = texts[begin].as_py()
            yield Batch([value[:PREFIX_BYTES]], [len(value)], [None], PREFIX_BYTES)
        else:
            part = texts.slice(begin, end - begin)
            yield Batch(part, [0] * len(part), [types] * len(part), int(ends[end - 1]) - before)
        begin, before = end, int(ends[end - 1])


def _record(document: Document, index: int) -> tuple[bytes, int, str | None]:
    """Serializes a document, and truncates the JSON if it exceeds the size limit.

    Returns the bytes, the size before truncation (0 if not truncated), and the document's type
    declaration, if any.
    """
    types = None
    if isinstance(document, bytes):
        value = document
    elif isinstance(document, str):
        # A lone surrogate becomes invalid UTF-8, so the server quarantines the document.
        value = document.encode(errors="surrogatepass")
    elif isinstance(document, TruncatedDocument):
        return document.prefix, document.size_bytes, None
    elif isinstance(document, Mapping) or is_record(document):
        try:
            value, types = encode_document(document)
        except DataError as error:
            raise DataError(error.reason, f"document {index}: {error.message}") from error
    elif isinstance(document, TypedDocument):
        value, types = document.text.encode(), document.types
    else:
        raise invalid_argument(
            f"document {index} is a {type(document).__name__}; a document must be a dict, a "
            "dataclass instance, or JSON as str or bytes"
        )
    if len(value) > DOCUMENT_BYTES_MAX:
        return value[:PREFIX_BYTES], len(value), None
    return value, 0, types
