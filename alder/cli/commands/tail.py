"""``alder tail``: prints the last documents of a collection, and then new ones as they arrive."""

from typing import Final

import click
import duckdb
import pyarrow as pa

from alder.catalog.field_types import quote
from alder.catalog.paths import system_column
from alder.cli.connecting import connect
from alder.cli.options import server_option
from alder.cli.results import output
from alder.conversion.json_rows import json_text

LINES_MAX: Final = 100_000
_ORDER: Final = ("_log_time", "_source", "_partition", "_offset")


@click.command()
@click.argument("collection")
@click.argument("search", required=False)
@click.option(
    "-n",
    "--lines",
    type=click.IntRange(0, LINES_MAX),
    default=10,
    show_default=True,
    metavar="COUNT",
    help="How many earlier documents to print first.",
)
@server_option
def tail(collection: str, search: str | None, lines: int, server: str | None) -> None:
    """Print the last documents of COLLECTION as JSON Lines, and then new ones until Ctrl-C.

    SEARCH selects documents with the syntax of search(), such as 'timeout level:error ms:>100'.
    Write -- before a SEARCH that begins with a minus sign.

    A document that replaces another is printed as a new one. Deletions are not shown.
    """
    with connect(server) as connection, output.text_engine() as engine:
        columns = [*map(system_column, ("_doc", *_ORDER))]
        sql = f"SELECT {', '.join(columns)} FROM {quote(collection)}"
        sql, parameters = (f"{sql} WHERE search(?)", [search]) if search else (sql, [])
        newest = f"{sql} ORDER BY {' DESC, '.join(columns[1:])} DESC LIMIT {lines}"
        cursor = connection.execute(newest, parameters)
        _print(engine, cursor.fetch_record_batch().read_all())
        cut = cursor.trailer.token
        with connection.subscribe(sql, parameters, position=cut, snapshot=False) as subscription:
            for changes in subscription:
                if changes.snapshot:
                    click.echo(
                        "alder: warning: documents may be missing here, because the earlier "
                        "position can no longer be read",
                        err=True,
                    )
                _print(engine, changes.table, "_change = 'added'")


def _print(engine: duckdb.DuckDBPyConnection, rows: pa.Table, condition: str = "true") -> None:
    if rows.num_rows:
        engine.register("documents", rows)
        line = json_text(rows.schema.types[0], "_doc")
        sql = f"SELECT {line} FROM documents WHERE {condition} ORDER BY {', '.join(_ORDER)}"
        output.print_lines(engine.sql(sql))
