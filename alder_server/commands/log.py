"""``alder log``: shows and trims the embedded log, and recovers after it has lost records."""

import shutil
import time
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import click

from alder.catalog.model import LOG_SOURCE, LogTrimming
from alder.cli.commands.rebuild import finish_rebuild, from_earliest_option
from alder.cli.connecting import connect
from alder.cli.errors import CommandError
from alder.cli.options import format_option, print_json, print_table, server_option
from alder.client import ClusterStatus
from alder.client.channel import Channel, resolve_target
from alder.errors import AlderError
from alder.states.health import State
from alder.system.terminal import printable
from alder.v1 import catalog_pb2, log_pb2
from alder_common.cluster.log_reach import seek_past_gap
from alder_common.interfaces.health import LOG_PART, problem_of, state_of
from alder_log.guard import topic_of
from alder_log.offline.salvage import Salvaged, salvage
from alder_server.commands import log_growth
from upgrade.catalog import open_catalog

TIMEOUT_S: Final = 120.0


@click.group()
def log() -> None:
    """Show, trim, grow or move the log, or recover after it lost records."""


log.add_command(log_growth.partitions)
log.add_command(log_growth.move)


@log.command()
@click.argument("names", nargs=-1, metavar="[NAME]...")
@format_option
@server_option
def status(names: tuple[str, ...], form: str, server: str | None) -> None:
    """Show the offsets and lost records of each collection's log, and what holds its start."""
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
    for topic in topics:
        for reason in dict.fromkeys(filter(None, (one["held_by"] for one in topic["partitions"]))):
            click.echo(printable(f"{topic['collection']} keeps its first records because {reason}"))


@log.command()
@click.argument("name")
@click.option(
    "--checkpointed",
    is_flag=True,
    help="Also remove records whose rows have not expired, once checkpoints cover them. The "
    "checkpoints are then the only copy of these rows outside the shards.",
)
@server_option
def trim(name: str, checkpointed: bool, server: str | None) -> None:
    """From now on, remove records from the log of NAME once they are past its retention.

    This is the default for new collections. A rebuild or a restore can't bring removed records
    back, and a record in quarantine can't be redriven once it is removed.
    """
    _set_trimming(server, name, LogTrimming.CHECKPOINTED if checkpointed else LogTrimming.EXPIRED)
    what = "that checkpoints cover" if checkpointed else "that are past its retention"
    click.echo(f"{name} removes the records {what}; `alder log status {name}` shows how far")


@log.command()
@click.argument("name")
@server_option
def keep(name: str, server: str | None) -> None:
    """From now on, keep all records in the log of NAME, even if their rows have expired."""
    _set_trimming(server, name, LogTrimming.KEEP)
    click.echo(f"{name} keeps all records that its log has")


def _set_trimming(server: str | None, name: str, trimming: LogTrimming) -> None:
    request = catalog_pb2.SetLogTrimmingRequest(collection=name, trimming=trimming.value)
    with connect(server), _channel(server) as channel:
        channel.unary("Catalog.set_log_trimming", request, TIMEOUT_S)


@log.command("new-generation")
@click.argument("name")
@server_option
def new_generation(name: str, server: str | None) -> None:
    """Resume the log of NAME after a rollback, and keep all rows.

    Use this command if the log has lost records that the shards have already stored as rows. New
    records get offsets after the lost records. The rows of the lost records can't be rebuilt from
    the log, so make a backup afterwards.
    """
    with connect(server), _channel(server) as channel:
        _new_generation(channel, name)
        lost = _lost(channel, name)
    click.echo(f"{name} accepts records and keeps its rows")
    if lost:
        click.echo(
            f"its log lacks {lost:,} records, which may now exist only in the shards; "
            "make a backup now"
        )


@log.command("accept-loss")
@click.argument("name")
@from_earliest_option
@click.option(
    "--remove-source",
    "removed",
    metavar="SOURCE",
    multiple=True,
    help="Also remove this source and its rows, because it can't be read again.",
)
@click.option("--yes", is_flag=True, help="Don't ask for confirmation.")
@server_option
def accept_loss(
    name: str, from_earliest: bool, removed: tuple[str, ...], yes: bool, server: str | None
) -> None:
    """Rebuild NAME from its log, and delete the rows whose records the log no longer has.

    That includes the records before the log's first offset, even if a shard still has their rows.

    If you interrupt this command, the rebuild continues. Run the command again to wait for it.
    """
    with connect(server) as connection, _channel(server) as channel:
        before = connection.status()
        click.echo(
            _loss_text(before, name, _lacking(channel, name), _described(channel, name)), err=True
        )
        if from_earliest:
            click.echo("The rows of records that topics have removed are deleted too.", err=True)
        if removed:
            click.echo(f"All rows of {', '.join(removed)} are deleted too.", err=True)
        if not yes:
            click.confirm("Continue?", abort=True)
        try:
            _new_generation(channel, name)
        except AlderError as error:
            # A rolled-back log is no problem here, because the shards are about to be replaced.
            if state_of(error) != State.WENT_BACK:
                raise
        step = catalog_pb2.REBUILD_STEP_BEGIN
        request = catalog_pb2.RebuildRequest(
            name=name,
            step=step,
            accept_loss=True,
            from_earliest=from_earliest,
            remove_sources=removed,
        )
        built = channel.unary("Catalog.rebuild", request, TIMEOUT_S).collection
        finish_rebuild(connection, name, built.collection_id)
        _new_generation(channel, name)
        click.echo(
            f"{name} was rebuilt without {_lacking(channel, name):,} lost records; it had "
            f"{before.rows(name):,} rows, and now has {connection.status().rows(name):,}"
        )


def _loss_text(state: ClusterStatus, name: str, lacking: int, topic: dict[str, Any]) -> str:
    """Says what accepting the loss deletes, and names the seek if that would keep more rows."""
    text = f"{name} has {state.rows(name):,} rows. Those whose records the log lacks are deleted."
    if lacking:
        text += f" It lacks {lacking:,} records before its end."
    lags = (one for one in state.lags if one.collection == name)
    begins = {(LOG_SOURCE, one["partition"]): one["begin"] for one in topic["partitions"]}
    if any(0 < one.next_offset < begins.get((one.source, one.partition), 0) for one in lags):
        text += f" A seek would keep all present rows: {seek_past_gap(name, LOG_SOURCE)}."
    return text


@log.command()
@click.option(
    "--data",
    required=True,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="The data directory of the server or controller, which must be stopped.",
)
def repair(data: Path) -> None:
    """Copy all readable records of a damaged log into a new log.

    The damaged log is kept next to the new one, so the disk needs free space for a second log.
    """
    damaged, new, catalog = data / "log", data / "log.repairing", data / "catalog.sqlite"
    if not (damaged.is_dir() and catalog.exists()):
        raise CommandError(
            f"{data} must contain both log and catalog.sqlite; is it the right directory?"
        )
    with closing(open_catalog(catalog)) as store:
        topics = dict.fromkeys(map(topic_of, store.load().snapshot.collections.values()))
    shutil.rmtree(new, ignore_errors=True)
    salvage(damaged, new, list(topics), _print_partition)
    kept = damaged.rename(data / time.strftime("log.damaged-%Y%m%dT%H%M%SZ", time.gmtime()))
    new.rename(damaged)
    click.echo(
        f"the damaged log is kept as {kept}. Records at its end may also be lost: start the "
        "server and run `alder log status` to see whether the shards are ahead of the log"
    )


def _print_partition(found: Salvaged) -> None:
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
                "on_disk_from": max(one.begin_offset, one.local_offset),
                "end": one.end_offset,
                "expired": one.expired_offset,
                "held_by": one.held_by,
                "lost": [(lost.begin, lost.end) for lost in one.lost],
            }
            for one in offsets.partitions
        ],
    }


def _lost(channel: Channel, name: str) -> int:
    partitions = _described(channel, name)["partitions"]
    return sum(end - begin for one in partitions for begin, end in one["lost"])


def _lacking(channel: Channel, name: str) -> int:
    """Counts the records that were lost, or removed from the start before they had expired."""
    return sum(
        one["begin"]
        - one["expired"]
        + sum(max(end - max(begin, one["begin"]), 0) for begin, end in one["lost"])
        for one in _described(channel, name)["partitions"]
    )


def _ranges(lost: Iterable[tuple[int, int]]) -> str:
    return ", ".join(f"{begin} to {end - 1}" for begin, end in lost)
