"""``alder collection``: create, list, show and drop collections."""

from collections.abc import Sequence

import click

from alder.catalog.index_settings import KINDS, IndexSetting
from alder.catalog.model import DEBEZIUM, Collection, CollectionSettings
from alder.catalog.periods import period_text
from alder.cli.connecting import connect
from alder.cli.new_sources import checked_url, warn_of_unreadable
from alder.cli.options import (
    format_option,
    index_settings_value,
    period_value,
    plain,
    print_json,
    print_table,
    server_option,
    text_or_file,
    time_options,
)
from alder.states.baseline_warning import baseline_warning


@click.group()
def collection() -> None:
    """Create, list, show and drop collections."""


def _one_key(_context: click.Context, _option: click.Parameter, paths: Sequence[str]) -> str | None:
    """Refuses several fields, of which only the last would count."""
    if "," in (key := ", ".join(dict.fromkeys(paths))):
        raise click.BadParameter(
            f"{key!r} names several fields, but it takes one path. For two fields, use --key A "
            "--shard-by B; for more, name an object that has them all, or use --key _key for the "
            "key of a Kafka record"
        )
    return key or None


@collection.command()
@click.argument("name")
@click.option(
    "--key",
    metavar="PATH",
    multiple=True,
    callback=_one_key,
    help="Primary key: a document replaces earlier ones with the same key.",
)
@click.option(
    "--version",
    metavar="PATH",
    help="With --key: a number or time that orders the documents of a key; a document with a "
    "lower version than the stored one is ignored (default: log order).",
)
@click.option(
    "--deleted",
    metavar="PATH",
    help="With --key: a document with true or 1 in this field deletes its key.",
)
@click.option(
    "--merge",
    is_flag=True,
    help="With --key: each document is a JSON merge patch for the stored document.",
)
@click.option(
    "--envelope",
    type=click.Choice([DEBEZIUM]),
    help="With --key: records are Debezium change events; --version is then a path in the "
    "change event, such as source.lsn.",
)
@time_options("_log_time")
@click.option(
    "--shard-by",
    metavar="PATH",
    help="Store documents with equal values at PATH in the same shard. With --key, PATH is a "
    "part of the key.",
)
@click.option(
    "--colocate-with",
    metavar="NAME",
    help="Keep the same shards on the same leaves as the collection NAME, so that joins on the "
    "shard keys move no rows.",
)
@click.option("--shards", type=click.IntRange(1, 4096), help="Number of shards.")
@click.option(
    "--replicas", type=click.IntRange(1), help="Replicas of each shard, each on a different leaf."
)
@click.option(
    "--source",
    "sources",
    metavar="URL",
    multiple=True,
    help="Files to index, such as 'file:///dir/*.jsonl' or 's3://bucket/**/*.parquet' (JSON, CSV, "
    "spreadsheets, Parquet, Arrow, ORC, Avro), a Kafka topic, kafka://host:port/topic, or a "
    "PostgreSQL table, postgres://user@host/database?table=name; "
    "repeatable.",
)
@click.option("--partitions", type=click.IntRange(1), help="Partitions of the collection's log.")
@click.option(
    "--cluster-by",
    metavar="PATHS",
    help="Sort rows by these paths, such as 'kind, actor.login', so that filters on them read "
    "less data.",
)
@click.option(
    "--index",
    "indexes",
    metavar="PATH=KIND",
    multiple=True,
    callback=index_settings_value,
    help=f"Override the default index of PATH. KIND is one of {', '.join(KINDS)}; repeatable.",
)
@click.option(
    "--retain",
    metavar="PERIOD",
    callback=period_value,
    help="Delete documents whose event time is older than PERIOD, such as '30 days' (default: "
    "keep all).",
)
@click.option(
    "--history",
    metavar="PERIOD",
    callback=period_value,
    help="How long replaced and deleted documents are kept for AS OF queries "
    "(default: forever, or an eighth of --retain).",
)
@click.option(
    "--transform",
    metavar="SQL",
    help='A SELECT over _input that turns each record into a document, such as "SELECT '
    "_doc->>'$.user' AS who FROM _input WHERE _doc->>'$.kind' = 'push'\"; @FILE reads it from "
    "a file.",
)
@server_option
def create(
    name: str,
    key: str | None,
    version: str | None,
    deleted: str | None,
    merge: bool,
    envelope: str | None,
    time_path: str | None,
    time_zone: str | None,
    shard_by: str | None,
    colocate_with: str | None,
    shards: int | None,
    replicas: int | None,
    sources: tuple[str, ...],
    partitions: int | None,
    cluster_by: str | None,
    indexes: tuple[IndexSetting, ...],
    retain: int,
    history: int,
    transform: str | None,
    server: str | None,
) -> None:
    """Create the collection NAME.

    A PATH is the name of a field; nested keys are joined by dots, as in actor.login.
    """
    with connect(server) as connection:
        made = connection.create_collection(
            name,
            key_path=key or "",
            time_path=time_path or "",
            shard_by_path=shard_by or "",
            colocate_with=colocate_with or "",
            shards=shards,
            replicas=replicas,
            source_urls=list(map(checked_url, sources)),
            log_partitions=partitions,
            settings=CollectionSettings(
                _paths(cluster_by),
                retain,
                history,
                indexes,
                version or "",
                deleted or "",
                merge,
                envelope or "",
                text_or_file(transform or ""),
                time_zone=time_zone or "",
            ),
        )
        count = len(made.shards)
        copies = f" of {made.replicas} replicas" if made.replicas > 1 else ""
        click.echo(f"created {made.name} with {count} shard{'s' if count != 1 else ''}{copies}")
        if (placed := min(len(shard.leaves) for shard in made.shards)) < made.replicas:
            click.echo(f"each shard has only {placed} replica(s) until more leaves join", err=True)
        warn_of_unreadable(connection, made, sources)


@collection.command("list")
@format_option
@server_option
def list_(form: str, server: str | None) -> None:
    """List all collections."""
    with connect(server) as connection:
        found = connection.collections()
    if form == "json":
        print_json([_as_json(entry) for entry in found])
        return
    print_table(
        ("name", "key", "time", "shards", "replicas", "sources"),
        (
            (
                entry.name,
                entry.key_path,
                entry.time_path,
                len(entry.shards),
                entry.replicas,
                ", ".join(source.shown_url for source in entry.sources),
            )
            for entry in found
        ),
        right=("shards", "replicas"),
    )


@collection.command()
@click.argument("name")
@format_option
@server_option
def show(name: str, form: str, server: str | None) -> None:
    """Show the collection NAME and its columns."""
    with connect(server) as connection:
        description = connection.describe(name)
    if form == "json":
        print_json(
            {
                "collection": _as_json(description.collection),
                "columns": plain(description.columns),
                "overflow": description.overflow,
            }
        )
        return
    entry = description.collection
    print_table(
        ("property", "value"),
        (
            ("name", entry.name),
            ("key", entry.key_path),
            ("version", entry.settings.version_path),
            ("deleted", entry.settings.deleted_path),
            ("merge", "yes" if entry.settings.merge else ""),
            ("envelope", entry.settings.envelope),
            ("time", entry.time_path),
            ("time zone", entry.settings.time_zone),
            ("shard by", entry.shard_by_path),
            ("colocation group", str(entry.group or "")),
            ("cluster by", ", ".join(entry.settings.cluster_by_paths)),
            ("indexes", ", ".join(map(str, entry.settings.indexes))),
            ("retain", _period_text(entry.settings.retain_us)),
            ("history", _period_text(entry.settings.history_us)),
            ("transform", entry.settings.transform_sql),
            ("shards", len(entry.shards)),
            ("replicas", entry.replicas),
            ("sources", ", ".join(source.shown_url for source in entry.sources)),
        ),
    )
    click.echo()
    print_table(
        ("column", "type"), ((column.path, column.sql_type) for column in description.columns)
    )
    if description.overflow:
        click.echo("(some paths have no column; read them as JSON from _doc)")
    if entry.baseline and (warning := baseline_warning(entry.name, entry.baseline)):
        click.echo(f"warning: {warning}")


@collection.command()
@click.argument("name")
@click.option("--yes", is_flag=True, help="Don't ask for confirmation.")
@server_option
def drop(name: str, yes: bool, server: str | None) -> None:
    """Drop the collection NAME with all its documents."""
    if not yes:
        click.confirm(f"drop {name} and all its documents?", abort=True, err=True)
    with connect(server) as connection:
        connection.drop_collection(name)
    click.echo(f"dropped {name}")


def _period_text(period_us: int) -> str:
    return period_text(period_us) if period_us else ""


def _paths(text: str | None) -> tuple[str, ...]:
    return tuple(path.strip() for path in text.split(",")) if text else ()


def _as_json(entry: Collection) -> dict[str, object]:
    return {
        "name": entry.name,
        "key": entry.key_path or None,
        "time": entry.time_path or None,
        "shard_by": entry.shard_by_path or None,
        "colocation_group": entry.group or None,
        "settings": plain(entry.settings),
        "shards": [plain(shard) for shard in entry.shards],
        "replicas": entry.replicas,
        "sources": [
            {
                "name": source.name,
                "url": source.shown_url,
                "partitions": len(source.partitions),
                "paused": source.paused,
                "skipped": {
                    str(entry.partition): [[span.begin, span.end] for span in entry.skipped]
                    for entry in source.partitions
                    if entry.skipped
                },
            }
            for source in entry.sources
        ],
        "epoch": entry.epoch,
        "baseline": entry.baseline and plain(entry.baseline),
    }
