"""``alder mirror``: follows the tables of a PostgreSQL database through one replication slot."""

import click

from alder.cli.connecting import connect
from alder.cli.options import period_value, print_table, server_option


@click.command()
@click.argument("url")
@click.option("--schema", "schemas", multiple=True, help="Follow a schema's tables; repeatable.")
@click.option("--table", "tables", multiple=True, help="Follow a table; repeatable.")
@click.option(
    "--exclude", metavar="TABLE.COLUMN", multiple=True, help="Leave out a column; repeatable."
)
@click.option("--prefix", default="", help="The start of the collections' names.")
@click.option("--shards", type=click.IntRange(1, 4096), help="Number of shards of each collection.")
@click.option("--replicas", type=click.IntRange(1), help="Replicas of each shard.")
@click.option(
    "--history",
    metavar="PERIOD",
    callback=period_value,
    help="How long replaced and deleted rows are kept for AS OF queries (default: forever).",
)
@server_option
def mirror(
    url: str,
    schemas: tuple[str, ...],
    tables: tuple[str, ...],
    exclude: tuple[str, ...],
    prefix: str,
    shards: int | None,
    replicas: int | None,
    history: int,
    server: str | None,
) -> None:
    """Follow the tables of the database at URL, such as postgres://user@host/database.

    Each table becomes a collection. Without --schema and --table, all tables are followed. Run the
    command again to add tables; to remove one, drop its collection.
    """
    with connect(server) as connection:
        found = connection.mirror(
            url,
            schemas=schemas,
            tables=tables,
            excluded=exclude,
            prefix=prefix,
            shards=shards,
            replicas=replicas,
            history_us=history,
        )
    followed = [one for one in found if one.collection]
    if followed:
        rows = ((one.name, one.collection, "new" if one.is_new else "followed") for one in followed)
        print_table(("table", "collection", "state"), rows)
    for one in (one for one in found if one.problem):
        click.echo(f"warning: {one.name} is not followed as asked: {one.problem}", err=True)
    if not followed:
        raise click.ClickException("no table is followed")
