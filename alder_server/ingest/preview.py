"""Shows how a file would be read: the columns with their types, and the first documents."""

import itertools
from collections.abc import Sequence
from typing import Final

import click
import pyarrow as pa

from alder.catalog.field_types import split_column_name, sql_type
from alder.cli.errors import CommandError
from alder.cli.options import print_table
from alder.runtime.logs.lines import printable
from alder_server.ingest.document_input import DocumentInput
from tailer.decode.json.decoder import JsonDecoder
from tailer.decode.model import Decoded
from tailer.decode.typed.tables import TableDecoder

_ROWS_SHOWN: Final = 5


def show(file: DocumentInput) -> None:
    """Prints the columns and first documents of a file, without sending anything to the server.

    Raises CommandError if all records of the file are rejected.
    """
    refused: list[str] = []
    for batch, _ in file.records():
        refused += (entry.reason for entry in batch.quarantined)
        if len(batch.records):
            _print(file.name, batch.records, refused)
            return
    if refused:
        raise CommandError(refused[0])
    click.echo(f"{file.name} has no documents")


def _print(name: str, records: pa.Array | pa.Table, refused: list[str]) -> None:
    is_table = isinstance(records, pa.Table)
    decoded = (
        TableDecoder().decode(records) if is_table else JsonDecoder().decode(records, repairs=True)
    )
    click.echo(f"{name}:")
    print_table(["column", "type"], _types(decoded, records.column_names if is_table else []))
    click.echo("\nThe first documents:")
    first = records.slice(0, _ROWS_SHOWN)
    texts = TableDecoder().documents(first) if is_table else first
    for text in texts.to_pylist():
        click.echo(printable(text if is_table else text.decode(errors="replace")))
    reasons = [*refused, *decoded.rejected.reasons]
    if reasons:
        read = len(records) + len(refused)
        click.echo(f"\nRejected among the first {read:,} records: {len(reasons):,}; {reasons[0]}")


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
