"""``alder log partitions`` and ``alder log move``: the commands that let the log grow."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import click

from alder.catalog.model import LOG_SOURCE
from alder.cli.connecting import connect
from alder.cli.errors import CommandError
from alder.cli.options import server_option
from alder_common.backup import manifest
from alder_log.guard import topic_of
from alder_log.kafka.storage import KafkaPlace
from alder_log.kafka.url import LogUrl, is_in_kafka
from alder_log.offline.to_kafka import copy_to_kafka
from alder_log.settings import LogSettings
from alder_log.storage import LogStorage
from controller.changes import PutCollection
from upgrade.catalog import open_catalog


@click.command()
@click.argument("name")
@click.argument("count", type=click.IntRange(1, 1 << 16))
@server_option
def partitions(name: str, count: int, server: str | None) -> None:
    """Give the log of NAME COUNT partitions, so that more tailers can share its ingest.

    Appends and queries continue. Partitions can't be removed later.
    """
    with connect(server) as connection:
        changed = connection.change_sources(name, log_partitions=count)
    if len(changed.source(LOG_SOURCE).partitions) != count:
        raise CommandError("the server is too old to add partitions; upgrade it")
    click.echo(f"the log of {name} has {count} partitions")


@click.command()
@click.option(
    "--data",
    required=True,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="The data directory of the controller, which must be stopped.",
)
@click.option(
    "--to",
    "url",
    required=True,
    metavar="URL",
    help="The new value of the setting `log`, with an unused prefix: kafka://HOST:PORT/PREFIX.",
)
def move(data: Path, url: str) -> None:
    """Copy the log from the controller's disk to Kafka, and use it there from now on.

    Shards and positions stay as they are. If the command fails, the log on the disk stays in use.
    """
    target, old = LogUrl.parse(url), data / manifest.LOG
    if not (old.is_dir() and (data / manifest.CATALOG_FILE).exists()):
        raise CommandError(f"{data} must contain both log and catalog.sqlite; is the log in Kafka?")
    # The open log keeps a controller from starting meanwhile.
    with (
        closing(LogStorage(old)) as source,
        closing(open_catalog(data / manifest.CATALOG_FILE)) as catalog,
    ):
        state = catalog.load()
        collections = state.snapshot.collections.values()
        if any(map(is_in_kafka, collections)):
            raise CommandError(f"the log is in Kafka already; delete {old}")
        if state.snapshot.identity.has_storage:
            raise CommandError(
                "the log can't be moved, because restore points in `storage` depend on it; start "
                "a second cluster, and copy the rows with COPY"
            )
        if running := [
            one.name for one in collections if not all(at.finished_us for at in one.erasures)
        ]:
            raise CommandError(
                f"an ERASE of {running[0]} has not finished; start the cluster again"
            )
        with closing(KafkaPlace(target, LogSettings(), lambda: True).open()) as kafka:
            copy_to_kafka(source, kafka, [*dict.fromkeys(map(topic_of, collections))], _report)
        catalog.commit(state, [PutCollection(replace(one, log_moved=True)) for one in collections])
    kept = old.rename(data / "log.moved")
    click.echo(
        f'put log = "{url}" into the configuration of all nodes, and start them. Then make a '
        f"backup, and delete {kept}"
    )


def _report(name: str, records: int) -> None:
    click.echo(f"{name}: copied {records:,} records")
