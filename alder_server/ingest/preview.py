"""Shows how a file would be read: the columns with their types, and the first documents."""

import itertools
from collections.abc import Sequence
from typing import Final, NamedTuple

import click
import pyarrow as pa

from alder.catalog import paths
from alder.catalog.arrow_types import varies_by_row
from alder.catalog.field_types import split_column_name, sql_type
from alder.cli.errors import CommandError
from alder.cli.options import print_table
from alder.system.terminal import printable
from alder_server.ingest.document_input import DocumentInput
from tailer.decode.json.decoder import JsonDecoder
from tailer.decode.json.sent_types import with_sent_types
from tailer.decode.model import Decoded
from tailer.decode.typed.tables import TableDecoder

_ROWS_SHOWN: Final = 5


class Sample(NamedTuple):
    """The first ``records`` of a file, as a tailer would decode them.

    ``types`` has each field path with its SQL type, ``documents`` the first valid documents as
    JSON, and ``reasons`` one entry for each rejected record.
    """

    records: int
    columns: pa.Table
    types: list[tuple[str, str]]
    documents: list[str]
    reasons: list[str]


def sample(file: DocumentInput, documents_max: int) -> Sample | None:
    """Reads the first records of a file; None if it is empty.

    Raises CommandError if the reader rejects all records of the file.
    """
    refused: list[str] = []
    texts: list[pa.Array] = []
    for batch, _ in file.records():
        refused += (entry.reason for entry in batch.quarantined)
        if not len(batch.records):
            continue
        if isinstance(batch.records, pa.Table):
            return _decode(batch.records, refused, documents_max)
        # Even a small file has two batches if its last line has no line break.
        texts.append(batch.records.cast(pa.binary()))
        if file.is_growing or sum(map(len, texts)) >= documents_max:
            break
    if texts:
        return _decode(pa.concat_arrays(texts), refused, documents_max)
    if refused:
        raise CommandError(refused[0])
    return None


def show(file: DocumentInput) -> None:
    """Prints the :func:`sample` of a file, without sending anything to the server."""
    found = sample(file, _ROWS_SHOWN)
    if found is None:
        click.echo(f"{file.name} has no documents")
        return
    click.echo(f"{file.name}:")
    print_table(["column", "type"], found.types)
    click.echo("\nThe first documents:")
    for text in found.documents:
        click.echo(printable(text))
    if reasons := found.reasons:
        read = found.records
        click.echo(f"\nRejected among the first {read:,} records: {len(reasons):,}; {reasons[0]}")


def _decode(records: pa.Array | pa.Table, refused: list[str], documents_max: int) -> Sample:
    if isinstance(records, pa.Table) and any(map(varies_by_row, records.schema.types)):
        decoder, (documents, declared) = JsonDecoder(), TableDecoder().typed_documents(records)
        decoded = decoder.decode(documents, repairs=True)
        documents = decoded.texts(documents).take(decoded.kept)
        declarations = pa.repeat(pa.scalar(declared, pa.string()), len(records))
        decoded = with_sent_types(decoded, documents, declarations, decoder.engine)
        types = _types(decoded, [paths.join([name]) for name in records.column_names])
        texts = documents[:documents_max].to_pylist()
    elif isinstance(records, pa.Table):
        decoded = TableDecoder().decode(records)
        types = _types(decoded, [paths.join([name]) for name in records.column_names])
        texts = TableDecoder().documents(records.slice(0, documents_max)).to_pylist()
    else:
        decoded = JsonDecoder().decode(records, repairs=True)
        types = _types(decoded, [])
        first = records.take(decoded.kept[:documents_max])
        texts = [text.decode(errors="replace") for text in first.to_pylist()]
    reasons = [*refused, *decoded.rejected.reasons]
    return Sample(len(records) + len(refused), decoded.batch, types, texts, reasons)


def _types(decoded: Decoded, columns: Sequence[str]) -> list[tuple[str, str]]:
    """Returns each field path with its SQL type.

    If the file is a table, ``columns`` contains its column names. These come first in the result,
    in the same order.
    """
    names = sorted(map(split_column_name, decoded.batch.column_names), key=lambda name: name[1])
    found = {
        path: sql_type(tag for tag, _ in group)
        for path, group in itertools.groupby(names, key=lambda name: name[1])
    }
    ordered = {name: found.pop(name, "") for name in columns}
    # A column of objects is listed through its nested paths.
    nested = {path.partition(".")[0] for path in found}
    kept = {name: kind or "no values" for name, kind in ordered.items() if name not in nested}
    return list((kept | found).items())
