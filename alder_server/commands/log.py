"""``alder log``: shows the embedded log, and lets it go on after it has lost records."""

import shutil
import time
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import click

from alder.cli.commands.rebuild import finish_rebuild
from alder.cli.connecting import connect
from alder.cli.errors import CommandError
from alder.cli.options import format_option, print_json, print_table, server_option
from alder.client.channel import Channel, resolve_target
from alder.contract.health import LOG_PART, State, problem_of, state_of
from alder.errors import AlderError
from alder.runtime.logs.lines import printable
from alder.v1 import catalog_pb2, log_pb2
from alder_log.guard import topic_of
from alder_log.offline.salvage import Salvaged, salvage
from controller.store import CatalogStore

TIMEOUT_S: Final = 120.0


@click.group()
def log() -> None:
    """Show the log, or go on after it lost records."""


@log.command()
@click.argument("names", nargs=-1, metavar="[NAME]...")
@format_option
@server_option
def status(names: tuple[str, ...], form: str, server: str | None) -> None:
    """Show identity, generation, offsets and losses of the log of each collection."""
    with connect(server) as connection, _channel(server) as channel:
        chosen = names or sorted({one.log_topic for one in connection.collections()})
        topics = [_described(channel, name) for name in chosen]
    if form == "json":
        print_json(topics)
        return
    for message in dict.fromkeys(topic["problem"] for topic in topics if topic["problem"]):
        click.echo(printable(message))
    print_table(
        ("collection", "state", "identity", "partition", "generation", "begin", "end", "lost"),
        (
            (
                *(topic["collection"], topic["state"], topic["topic_id"][:8], one["partition"]),
                *(one["generation"] or "-", one["begin"], one["end"], _ranges(one["lost"]) or "-"),
            )
            for topic in topics
            for one in topic["partitions"]
        ),
        right=("partition", "generation", "begin", "end"),
    )


@log.command("new-generation")
@click.argument("name")
@server_option
def new_generation(name: str, server: str | None) -> None:
    """Keep the rows of NAME, and let its log go on after them.

    For a log that went back. The rows whose records are lost are then in the shards only: they
    can't be built again, so make a backup.
    """
    with connect(server), _channel(server) as channel:
        _new_generation(channel, name)
        lost = _lost(channel, name)
    click.echo(f"{name} takes records, and keeps its rows")
    if lost:
        click.echo(f"its log lacks {lost:,} records that only shards may have; make a backup now")


@log.command("accept-loss")
@click.argument("name")
@click.confirmation_option(prompt="Rows whose records the log has lost are deleted. Go on?")
@server_option
def accept_loss(name: str, server: str | None) -> None:
    """Build NAME anew from what its log still has, and delete all other rows of the log.

    If this command is ended, building goes on; the same command again waits for it.
    """
    with connect(server) as connection, _channel(server) as channel:
        try:
            _new_generation(channel, name)
        except AlderError as error:
            # The log disagrees with the shards, which are about to be replaced.
            if state_of(error) != State.WENT_BACK:
                raise
        step = catalog_pb2.REBUILD_STEP_BEGIN
        request = catalog_pb2.RebuildRequest(name=name, step=step, accept_loss=True)
        built = channel.unary("Catalog.rebuild", request, TIMEOUT_S).collection
        finish_rebuild(connection, name, built.collection_id)
        _new_generation(channel, name)
        click.echo(f"{name} is built anew, without {_lost(channel, name):,} lost records")


@log.command()
@click.option(
    "--data",
    required=True,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="The data directory of the server or controller, which must be stopped.",
)
def repair(data: Path) -> None:
    """Make a sound log of all that can be read of a damaged one, which is kept beside it.

    The disk needs room for a second log.
    """
    damaged, new, catalog = data / "log", data / "log.repairing", data / "catalog.sqlite"
    if not (damaged.is_dir() and catalog.exists()):
        raise CommandError(f"{data} needs both log and catalog.sqlite; is it the right directory?")
    with closing(CatalogStore(catalog)) as store:
        topics = dict.fromkeys(map(topic_of, store.load().snapshot.collections.values()))
    shutil.rmtree(new, ignore_errors=True)
    salvage(damaged, new, list(topics), _tell)
    kept = damaged.rename(data / time.strftime("log.damaged-%Y%m%dT%H%M%SZ", time.gmtime()))
    new.rename(damaged)
    click.echo(
        f"the damaged log is kept as {kept}. Records at the end may be lost, too: start the "
        "server, and `alder log status` tells whether shards have more"
    )


def _tell(found: Salvaged) -> None:
    lost = f", lost {_ranges(found.lost)}" if found.lost else ""
    click.echo(f"{found.topic}/log/{found.partition}: ends at offset {found.end}{lost}")


def _channel(server: str | None) -> closing[Channel]:
    return closing(Channel(resolve_target(server)))


def _new_generation(channel: Channel, name: str) -> None:
    request = catalog_pb2.NewGenerationRequest(collection=name)
    channel.unary("Catalog.new_generation", request, TIMEOUT_S)


def _described(channel: Channel, name: str) -> dict[str, Any]:
    try:
        offsets = channel.unary("Log.offsets", log_pb2.OffsetsRequest(topic=name), TIMEOUT_S)
    except AlderError as error:
        if state_of(error) != State.WENT_BACK:
            raise
        offsets = log_pb2.OffsetsResponse(problem=problem_of(name, LOG_PART, error))
    return {
        "collection": name,
        "topic_id": offsets.topic_id,
        "state": offsets.problem.state or "well",
        "problem": offsets.problem.message,
        "partitions": [
            {
                "partition": one.partition,
                "generation": one.generation,
                "begin": one.begin_offset,
                "end": one.end_offset,
                "lost": [(lost.begin, lost.end) for lost in one.lost],
            }
            for one in offsets.partitions
        ],
    }


def _lost(channel: Channel, name: str) -> int:
    partitions = _described(channel, name)["partitions"]
    return sum(end - begin for one in partitions for begin, end in one["lost"])


def _ranges(lost: Iterable[tuple[int, int]]) -> str:
    return ", ".join(f"{begin} to {end - 1}" for begin, end in lost)
