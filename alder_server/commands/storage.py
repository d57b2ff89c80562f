"""``alder storage``: the servers of an object store, and objects that it has lost."""

from contextlib import closing
from pathlib import Path
from typing import Any, Final

import click

from alder.cli.connecting import connect
from alder.cli.options import format_option, print_json, print_table, server_option
from alder.client.channel import Channel, resolve_target
from alder.v1 import cluster_pb2
from alder_common.backup import points
from alder_common.backup.ownership import servers_in
from alder_common.backup.point_choice import time_text
from alder_common.backup.store import BackupStore

TIMEOUT_S: Final = 120.0


@click.group()
def storage() -> None:
    """Show what object storage can restore, and handle copies and lost objects.

    STORE is the directory or s3://BUCKET/PREFIX of `--storage`.
    """


@storage.command("list")
@click.argument("store")
@format_option
def list_servers(store: str, form: str) -> None:
    """List the servers in STORE, and for which times each can be restored."""
    opened = BackupStore(store)
    listed, found = points.listed_points(opened), []
    for name, record in sorted(servers_in(opened).items(), key=lambda one: one[1].created_us):
        own = points.by_subject([one for one in listed if one.server == name])
        first = own.get(points.OF_CATALOG, [])[:1]
        dropped = [
            {
                "collection": points.read_point(opened, some[-2]).collections[0].name,
                "at": time_text(some[-1].saved_us - 1, is_exact=True),
            }
            for some in own.values()
            if len(some) > 1 and points.is_dropped(some)
        ]
        since = time_text(first[0].saved_us + 10**6) if first else None
        until = time_text(record.written_us) if first else None
        found.append({"server": name, "from": since, "to": until, "dropped": dropped})
    if form == "json":
        print_json(found)
    elif not found:
        click.echo(f"{store} has no servers")
    else:
        _print_servers(found)


def _print_servers(found: list[dict[str, Any]]) -> None:
    never = "(not started)"
    print_table(
        ("server", "can be restored from", "to"),
        ((one["server"], one["from"] or never, one["to"] or never) for one in found),
    )
    for one in found:
        for dropped in one["dropped"]:
            click.echo(
                f"{dropped['collection']} was dropped; `--of {one['server']} --at {dropped['at']}` "
                "restores the time before"
            )


@storage.command()
@click.argument("store")
@click.option(
    "--data",
    required=True,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="The data directory of the server or controller, which must be stopped.",
)
def fork(store: str, data: Path) -> None:
    """Make a copy of a data directory a server of its own in STORE.

    It keeps the rows that the directory has, and never deletes what the original needs. It is
    refused if STORE no longer has all objects of the directory.
    """
    from alder_server import restoring  # It loads the server's code.

    name, note = restoring.fork(BackupStore(store), data)
    click.echo(f"{data} is now the server {name} in {store}")
    if note:
        click.echo(note)


@storage.command()
@click.argument("store")
@click.argument("name")
@click.option("--yes", is_flag=True, help="Don't ask for confirmation.")
def forget(store: str, name: str, yes: bool) -> None:
    """Delete what only the server NAME needs in STORE, at once and for good.

    Use it for the original of a restored server, and after the test of a restore.
    """
    from alder_server.saving import forgetting  # It loads the server's code.

    if not yes:
        click.confirm(f"{name} can then neither start nor be restored. Continue?", abort=True)
    freed_bytes = forgetting.forget(BackupStore(store), name, lambda _: None)
    click.echo(f"forgot {name}; freed {freed_bytes / 1e6:,.1f} MB")


@storage.command("give-up")
@click.argument("name")
@click.option("--yes", is_flag=True, help="Don't ask for confirmation.")
@server_option
def give_up(name: str, yes: bool, server: str | None) -> None:
    """Go on without the objects of the collection NAME that the store has lost.

    If segments are lost, results then warn that rows are missing, until a rebuild.
    """
    request = cluster_pb2.GiveUpObjectsRequest(collection=name, dry_run=True)
    with connect(server), closing(Channel(resolve_target(server))) as channel:
        lost = channel.unary("Cluster.give_up_objects", request, TIMEOUT_S)
        if not (lost.segments or lost.records):
            click.echo(f"the store has all objects of {name}")
            return
        click.echo(
            f"The store has lost {lost.segments:,} segments of {name} with {lost.rows:,} rows, and "
            f"{lost.records:,} records of its log.",
            err=True,
        )
        if not lost.records:
            click.echo(f"`alder rebuild {name}` may bring the rows back, also later.", err=True)
        if not yes:
            click.confirm("Go on without them?", abort=True)
        request.dry_run = False
        lost = channel.unary("Cluster.give_up_objects", request, TIMEOUT_S)
    click.echo(f"{name} goes on without {lost.rows:,} rows and {lost.records:,} records")
