"""``alder source``: adds, pauses and resumes the sources of a collection, and skips records."""

import time
from collections.abc import Iterable, Mapping
from functools import reduce
from typing import Final

import click

from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source
from alder.cli.connecting import connect
from alder.cli.new_sources import checked_url, warn_of_missing_topics
from alder.cli.options import print_table, server_option
from alder.client import ClusterStatus, Connection
from alder.common_errors import conflict, invalid, unavailable
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2

POLL_S: Final = 0.2
PAUSE_WAIT_S_MAX: Final = 30.0
EARLIEST: Final = "earliest"
LATEST: Final = "latest"


@click.group()
@click.argument("name")
@click.pass_context
def source(ctx: click.Context, name: str) -> None:
    """Manage the sources of the collection NAME: its log, files and Kafka topics."""
    ctx.obj = name


@source.command("list")
@server_option
@click.pass_obj
def list_(name: str, server: str | None) -> None:
    """List the sources, and the offsets that were skipped by `seek`."""
    with connect(server) as connection:
        collection = _collection(connection, name)
    print_table(
        ("source", "url", "state"),
        (
            (one.name, one.shown_url, "paused" if one.paused else "read")
            for one in collection.sources
        ),
    )
    skipped = [
        (one.name, entry.partition, span.begin, span.end - 1, span.end - span.begin)
        for one in collection.sources
        for entry in one.partitions
        for span in entry.skipped
    ]
    if skipped:
        click.echo()
        columns = ("skipped of", "partition", "first", "last", "offsets")
        print_table(columns, skipped, right=columns[1:])


@source.command()
@click.argument("urls", metavar="URL...", nargs=-1, required=True)
@server_option
@click.pass_obj
def add(name: str, urls: tuple[str, ...], server: str | None) -> None:
    """Add files or Kafka topics as sources.

    The URLs have the same format as in `collection create --source`.
    """
    with connect(server) as connection:
        collection = connection.change_sources(name, add_urls=list(map(checked_url, urls)))
        added = [one for one in collection.sources if one.url in urls]
        if len(added) < len(urls):
            raise AlderError(Reason.UNSUPPORTED, "this server can't add sources; upgrade it")
        for one in added:
            click.echo(f"added {one.name} to {name}: {one.shown_url}")
        warn_of_missing_topics(connection, collection, urls)


@source.command()
@click.argument("sources", nargs=-1)
@server_option
@click.pass_obj
def pause(name: str, sources: tuple[str, ...], server: str | None) -> None:
    """Stop reading SOURCES (default: all), until they are resumed.

    Data that was already read can still be queried. The read position is kept, also across
    restarts. While a topic or log is paused, its retention policy still deletes old records.
    """
    with connect(server) as connection:
        connection.change_sources(name, sources, paused=True)
    click.echo(f"paused {', '.join(sources) or 'all sources'} of {name}")


@source.command()
@click.argument("sources", nargs=-1)
@server_option
@click.pass_obj
def resume(name: str, sources: tuple[str, ...], server: str | None) -> None:
    """Resume reading SOURCES (default: all) at exactly the position where reading stopped."""
    with connect(server) as connection:
        connection.change_sources(name, sources, paused=False)
    click.echo(f"resumed {', '.join(sources) or 'all sources'} of {name}")


@source.command()
@click.argument("source_name", metavar="SOURCE")
@click.argument("position", metavar="POSITION")
@click.option(
    "--partition",
    type=click.IntRange(0),
    multiple=True,
    help="Partition to move; repeatable (default: all).",
)
@click.option("--yes", is_flag=True, help="Don't ask for confirmation.")
@server_option
@click.pass_obj
def seek(
    name: str,
    source_name: str,
    position: str,
    partition: tuple[int, ...],
    yes: bool,
    server: str | None,
) -> None:
    """Move the paused SOURCE forward to POSITION: an offset, `latest` or `earliest`.

    In a Kafka topic, `earliest` skips the unread records that Kafka has already deleted.

    The records between the current position and POSITION are never read, not even by a rebuild or a
    verification. This command and `list` show the skipped offsets. All other records are still
    stored exactly once. In a collection with a key, a document whose last change is skipped keeps
    its previous value until the document changes again.

    Seeking backwards is refused, even in a collection with a key: every earlier record is already
    stored, so reading it again would change nothing. To undo a seek, seek again to a smaller
    POSITION; this works only until the source reads further records. To read the whole log again,
    use `alder rebuild`.
    """
    with connect(server) as connection:
        collection = _collection(connection, name)
        chosen = _source(collection, source_name)
        if not chosen.paused:
            raise conflict(
                f"{source_name} is not paused; run `alder source {name} pause {source_name}` first"
            )
        state = _wait_until_paused(connection, collection)
        current = _positions(state, name)
        seeks = _seeks(chosen, position, partition, current, _ends(state, name))
        if position == EARLIEST and chosen.is_topic:
            seeks = _past_removed(seeks, _first_offsets(connection, name, chosen))
        for one in seeks:
            click.echo(_seek_text(source_name, one))
        if not yes:
            click.confirm("These records will never be read. Continue?", abort=True)
        connection.change_sources(name, [source_name], seeks=seeks, epoch=collection.epoch)
    click.echo(f"run `alder source {name} resume {source_name}` to continue from there")


def _seek_text(source_name: str, seek: catalog_pb2.PartitionSeek) -> str:
    where = f"{source_name}/{seek.partition}"
    count = seek.offset - seek.position
    if count <= 0:
        return f"{where}: nothing is skipped; the position stays at offset {seek.position}"
    return f"{where}: skips {count:,} offsets, {seek.position} to {seek.offset - 1}"


def _seeks(
    chosen: Source,
    position: str,
    partitions: Iterable[int],
    current: PositionVector,
    ends: Mapping[tuple[str, int], int],
) -> list[catalog_pb2.PartitionSeek]:
    """Returns the current offset and the target offset of a seek, for each chosen partition.

    Raises AlderError: INVALID_ARGUMENT if ``position`` is malformed, or UNAVAILABLE if it is
    ``latest`` and a partition's end offset is not known yet.
    """
    begins = {entry.partition: entry.begin_offset for entry in chosen.current_partitions}
    seeks = []
    for number in sorted(set(partitions) or begins):
        key = (chosen.name, number)
        if position == EARLIEST:
            offset = begins.get(number, 0)
        elif position == LATEST:
            offset = ends.get(key, -1)
            if offset < 0:
                raise unavailable(
                    f"the end offset of {chosen.name}/{number} is not known yet; try again, or "
                    "specify an offset"
                )
        elif position.isdecimal():
            offset = int(position)
        else:
            raise invalid(
                f"{position!r} is not a valid position; specify an offset, {EARLIEST} or {LATEST}"
            )
        seeks.append(
            catalog_pb2.PartitionSeek(partition=number, position=current[key], offset=offset)
        )
    return seeks


def _past_removed(
    seeks: list[catalog_pb2.PartitionSeek], firsts: Mapping[int, int]
) -> list[catalog_pb2.PartitionSeek]:
    """Returns the seeks that are needed to skip records which Kafka deleted while still unread.

    ``firsts`` contains the oldest retained offset of each partition. Only partitions that lost
    unread records get a seek. If no partition lost any records, ``seeks`` is returned unchanged.
    """
    moved = [
        catalog_pb2.PartitionSeek(partition=one.partition, position=one.position, offset=first)
        for one in seeks
        if (first := firsts.get(one.partition, 0)) > one.position
    ]
    return moved or seeks


def _first_offsets(connection: Connection, name: str, chosen: Source) -> dict[int, int]:
    """Returns the oldest offset that Kafka still has, for each partition of a paused topic.

    If the tailer does not report a partition's offset before the timeout, that offset is 0.
    """
    deadline = time.monotonic() + PAUSE_WAIT_S_MAX
    while True:
        firsts = {
            one.partition: one.begin_offset
            for one in connection.status().progress()
            if (one.collection, one.source) == (name, chosen.name)
        }
        if None not in firsts.values() or time.monotonic() > deadline:
            return {number: first or 0 for number, first in firsts.items()}
        time.sleep(POLL_S)


def _wait_until_paused(connection: Connection, collection: Collection) -> ClusterStatus:
    """Waits until every replica knows that the source is paused, so no position can advance.

    Every replica must respond. A replica that is down may already have stored some of the records
    that the seek skips, and would then differ from the other replicas. Returns the cluster status.
    Raises AlderError(UNAVAILABLE) on timeout.
    """
    deadline = time.monotonic() + PAUSE_WAIT_S_MAX
    while True:
        state = connection.status()
        replicas = state.replicas(collection.name)
        paused = {key for key, one in replicas.items() if one.epoch >= collection.epoch}
        fed = state.catalog.collections.get(collection.name, collection).fed_replicas()
        silent = sorted({one.leaf for one in fed if (one.shard, one.leaf) not in paused})
        if not silent:
            return state
        if time.monotonic() > deadline:
            raise unavailable(
                f"replicas of {collection.name} on {', '.join(silent)} have not reported "
                "their positions; see `alder shards`"
            )
        time.sleep(POLL_S)


def _positions(state: ClusterStatus, name: str) -> PositionVector:
    """Returns, for each partition, the highest position that any replica has reached."""
    positions = (replica.positions for replica in state.replicas(name).values())
    return reduce(PositionVector.merged, positions, PositionVector())


def _ends(state: ClusterStatus, name: str) -> dict[tuple[str, int], int]:
    return {
        (one.source, one.partition): one.end_offset
        for one in state.lags
        if one.collection == name and one.end_offset is not None
    }


def _collection(connection: Connection, name: str) -> Collection:
    for collection in connection.collections():
        if collection.name == name:
            return collection
    raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no collection {name!r}")


def _source(collection: Collection, name: str) -> Source:
    for one in collection.sources:
        if one.name == name:
            return one
    others = ", ".join(one.name for one in collection.sources if one.name != LOG_SOURCE)
    raise invalid(
        f"{collection.name} has no source {name!r}; it has {LOG_SOURCE}{', ' * bool(others)}"
        f"{others}"
    )
