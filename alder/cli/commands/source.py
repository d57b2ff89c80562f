"""``alder source``: adds, removes, pauses and resumes sources, and skips records."""

import time
from typing import Final

import click

from alder.catalog.conventions import FILE_WIDE
from alder.catalog.file_changes import CHOICES
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.sources import Source
from alder.cli.commands.rebuild import finish_rebuild, from_earliest_option
from alder.cli.connecting import connect
from alder.cli.new_sources import checked_url, warn_of_unreadable
from alder.cli.options import print_table, server_option
from alder.cli.seeks import EARLIEST, past_removed, seek_text, seeks_to
from alder.client import ClusterStatus, Connection
from alder.common_errors import conflict, invalid, unavailable
from alder.errors import AlderError, Reason
from alder.v1.catalog_pb2 import REBUILD_STEP_BEGIN, AddConventionsRequest

POLL_S: Final = 0.2
PAUSE_WAIT_S_MAX: Final = 30.0
_CHOICES: Final = [*(f"removed={one}" for one in CHOICES), *FILE_WIDE]


@click.group()
@click.argument("name")
@click.pass_context
def source(ctx: click.Context, name: str) -> None:
    """Manage the sources of the collection NAME: its log, files, topics and tables."""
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
    """Add files, Kafka topics or a PostgreSQL table as sources.

    The URLs have the same format as in `collection create --source`.
    """
    with connect(server) as connection:
        collection = connection.change_sources(name, add_urls=list(map(checked_url, urls)))
        for one in (source for source in collection.sources if source.url in urls):
            click.echo(f"added {one.name} to {name}: {one.shown_url}")
        warn_of_unreadable(connection, collection, urls)


@source.command()
@click.argument("sources", metavar="SOURCE...", nargs=-1, required=True)
@from_earliest_option
@click.option(
    "--keep-slot",
    is_flag=True,
    help="Remove a PostgreSQL source without dropping its replication slot.",
)
@click.option("--yes", is_flag=True, help="Don't ask for confirmation.")
@server_option
@click.pass_obj
def remove(
    name: str,
    sources: tuple[str, ...],
    from_earliest: bool,
    keep_slot: bool,
    yes: bool,
    server: str | None,
) -> None:
    """Remove sources, and all rows that came from them. To keep the rows, use `pause`.

    Unless no file or partition of these sources was ever found, this rebuilds the collection from
    its other sources. If the command is interrupted, run it again to wait for the rebuild.

    The rows of a table, of followed files and of files with removed=delete stay, because they are
    in the log.
    """
    listed = ", ".join(sources)
    with connect(server) as connection:
        found = _collection(connection, name).with_found(set(sources) - {LOG_SOURCE})
        if any(one.partitions for one in found):
            if not yes:
                click.confirm(f"rebuild {name} without the rows of {listed}?", abort=True, err=True)
            built = connection.rebuild(
                name, REBUILD_STEP_BEGIN, remove_sources=sources, from_earliest=from_earliest
            )
            finish_rebuild(connection, name, built.collection_id)
        else:
            connection.change_sources(name, remove_sources=sources, keep_slots=keep_slot)
    click.echo(f"removed {listed} from {name}")
    for one in (one for one in found if one.kind.is_connector):
        advice = "The same path continues where this source stopped; under another path, "
        advice += "the same rows would count twice"
        click.echo(
            f"warning: the rows of {one.name} stay, because they are in the log"
            + f". {advice}" * one.kind.is_lake,
            err=True,
        )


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


@source.command("set")
@click.argument("sources", metavar="[SOURCE]...", nargs=-1)
@click.argument("choice", metavar="OPTION", type=click.Choice(_CHOICES))
@server_option
@click.pass_obj
def set_(name: str, sources: tuple[str, ...], choice: str, server: str | None) -> None:
    """Make a choice for the files of SOURCES (default: all).

    `removed=keep` and `removed=delete` are for rows that leave the files. The other options
    settle ambiguous files of the whole collection.
    """
    with connect(server) as connection:
        if choice in FILE_WIDE:
            connection.add_conventions(AddConventionsRequest(collection=name, decisions=[choice]))
        else:
            connection.change_sources(name, sources, removed=choice.removeprefix("removed="))
    click.echo(f"set {choice} for {', '.join(sources) or 'the files'} of {name}")


@source.command()
@server_option
@click.pass_obj
def copy(name: str, server: str | None) -> None:
    """Copy a PostgreSQL or lake table again. Queries read the old copy until that is done."""
    with connect(server) as connection:
        connection.change_sources(name, copy_again=True)
    click.echo(f"copying the table of {name} again; see `alder status`")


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

    In the log or a Kafka topic, `earliest` skips the unread records that were already deleted.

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
        seeks = seeks_to(state, name, chosen, position, partition)
        if position == EARLIEST:
            known = _first_offsets(connection, name, chosen)
            firsts = {one.partition: known.get(one.partition, 0) for one in seeks}
            seeks = list(past_removed(state, name, chosen, firsts)) or seeks
        for one in seeks:
            click.echo(seek_text(source_name, one))
        if not yes:
            click.confirm("These records will never be read. Continue?", abort=True)
        connection.change_sources(name, [source_name], seeks=seeks, epoch=collection.epoch)
    click.echo(f"run `alder source {name} resume {source_name}` to continue from there")


def _first_offsets(connection: Connection, name: str, chosen: Source) -> dict[int, int]:
    """Returns the oldest offset that a paused source still has, for each of its partitions.

    The offset is 0 if it is not reported before the timeout. Files have no such offset.
    """
    asks_tailers = chosen.kind.is_external_stream
    deadline = time.monotonic() + PAUSE_WAIT_S_MAX
    while True:
        state = connection.status()
        firsts = {
            one.partition: one.begin_offset
            for one in (state.progress() if asks_tailers else state.lags)
            if (one.collection, one.source) == (name, chosen.name)
        }
        if not asks_tailers or None not in firsts.values() or time.monotonic() > deadline:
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
