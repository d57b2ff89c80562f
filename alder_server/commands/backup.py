"""``alder backup``: creates, restores and prunes backups in a directory or bucket."""

import asyncio
import time
from collections.abc import Mapping
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

import click

from alder.auth.node_secret import read_secrets
from alder.catalog.model import Snapshot
from alder.catalog.positions import PositionVector, vectors_of_text, vectors_text
from alder.cli.connecting import wait_until_listening
from alder.cli.errors import CommandError
from alder.cli.options import (
    format_option,
    period_value,
    plain,
    print_json,
    print_table,
    server_option,
)
from alder.client.channel import Channel
from alder.client.credentials import credentials_for
from alder.common_errors import unavailable
from alder.errors import AlderError
from alder.v1 import catalog_pb2, cluster_pb2
from alder.v1.backup_pb2 import BackupManifest
from alder_common.backup.create import Backup
from alder_common.backup.expiry import inventory, prune_backups
from alder_common.backup.manifest import CATALOG, LOG, owner, total_bytes
from alder_common.backup.plan import Plan, log_ends
from alder_common.backup.point_choice import time_text
from alder_common.backup.store import BackupStore
from alder_common.rpc.channels import open_channel
from alder_common.rpc.clients import catalog_client, checkpoint_client
from upgrade.private_files import close_store

ASK_S_MAX: Final = 60.0
PROGRESS_S: Final = 2.0


def _time_value(context: click.Context, parameter: click.Parameter, text: str | None) -> int | None:
    """Converts a time to microseconds since 1970 UTC."""
    if text is None:
        return None
    try:
        moment = datetime.fromisoformat(text)
    except ValueError as error:
        raise click.BadParameter("give a time such as 2026-03-01T12:00:00Z") from error
    moment = moment.replace(tzinfo=moment.tzinfo or UTC)
    if moment > datetime.now(UTC):
        raise click.BadParameter(f"{moment} is in the future; a time without a zone is in UTC")
    return max(1, (moment - datetime.fromtimestamp(0, UTC)) // timedelta(microseconds=1))


@click.group()
def backup() -> None:
    """Create, list, restore and prune backups.

    STORE is a directory or s3://BUCKET/PREFIX. The server need not reach STORE. This command
    accesses it directly, with the AWS_* variables of your environment.
    """


@backup.command()
@click.argument("store")
@format_option
@server_option
def create(store: str, form: str, server: str | None) -> None:
    """Back up a running server: log, catalog and all shards.

    The backup contains every record that the server acknowledged before the backup started. Data
    that is already in STORE is not copied again.
    """
    close_store(store)
    opened = BackupStore(store)
    address = wait_until_listening(server)
    progress = _Progress()
    made = asyncio.run(_create(address, opened, progress))
    if form == "json":
        print_json(_described(made) | {"elapsed_s": progress.elapsed_s})
    else:
        click.echo(
            f"backup {made.backup_id} is in {store}: {_mb(total_bytes(made.parts))} MB, "
            f"{_mb(made.added_bytes)} MB of them new, in {progress.elapsed_s:.1f} s"
        )


@backup.command("list")
@click.argument("store")
@format_option
def list_backups(store: str, form: str) -> None:
    """List the backups in STORE, oldest first.

    If any backup is incomplete, the command prints the list and then exits with an error.
    """
    found = inventory(BackupStore(store), _Progress().tell)
    whole, problems = found.complete.values(), [one.message for one in found.problems.values()]
    if form == "json":
        print_json([_described(one) for one in whole])
    elif whole:
        print_table(
            ("id", "created", "MB", "new MB", "log up to"),
            (
                (
                    one.backup_id,
                    _created(one),
                    _mb(total_bytes(one.parts)),
                    _mb(one.added_bytes),
                    vectors_text(log_ends(one)),
                )
                for one in whole
            ),
            right=("MB", "new MB"),
        )
    elif not problems:
        click.echo(f"{store} has no backups")
    if problems:
        raise CommandError("; ".join(problems))


@backup.command()
@click.argument("store")
@click.option(
    "--data",
    required=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="Target directory for the log, the catalog, and one folder per leaf.",
)
@click.option("--id", "backup_id", metavar="ID", help="Backup to restore [default: the newest].")
@click.option(
    "--at",
    "at_us",
    metavar="TIME",
    callback=_time_value,
    help="From the store of --storage: the state at this time, such as 2026-03-01T12:00:00Z. A "
    "time without a zone is in UTC.",
)
@click.option(
    "--of",
    "server",
    metavar="SERVER",
    default="",
    help="From the store of --storage: which of its servers, if several ran side by side.",
)
@click.option(
    "--only",
    metavar="log|catalog|LEAF_ID",
    multiple=True,
    help="Restore only this part; repeatable.",
)
@click.option(
    "--to",
    metavar="POSITIONS",
    multiple=True,
    help="Omit the records at and after these offsets, such as 'events=log/0:120000'; repeatable.",
)
@click.option(
    "--as-of-backup",
    is_flag=True,
    help="With --only: let a leaf serve queries as soon as it reaches the backup's positions, "
    "without first catching up with its sources.",
)
@click.option(
    "--storage",
    metavar="STORE",
    default="",
    help="The --storage of the restored server. Segments that it lacks are copied there.",
)
@format_option
def restore(
    store: str,
    data: Path,
    backup_id: str | None,
    at_us: int | None,
    server: str,
    only: tuple[str, ...],
    to: tuple[str, ...],
    as_of_backup: bool,
    storage: str,
    form: str,
) -> None:
    """Restore a server into a data directory.

    By default, this is the newest state in STORE: a backup, or what --storage has saved there.
    Needs no running server, and never overwrites existing data.
    """
    # Imported here because it loads the server's code, which the other commands don't need.
    from alder_server import restoring

    if backup_id and (at_us or server):
        raise click.UsageError("a backup has one time and one server; omit --id, or --at and --of")
    cuts = vectors_of_text(";".join(one.partition("#")[0] for one in to)) if to else {}
    request = restoring.Request(backup_id, at_us, server, only, cuts, as_of_backup, storage)
    progress = _Progress()
    plan, original, notes = restoring.restore(BackupStore(store), data, request, progress.tell)
    if form == "json":
        print_json(
            {
                "id": plan.backup.backup_id,
                "created": _created(plan.backup),
                "size_bytes": total_bytes(plan.parts),
                "parts": plan.owners,
                "positions": _plain_positions(plan.ends),
                "shards_left_out": [part.directory for part in plan.left_out],
                "elapsed_s": progress.elapsed_s,
                "server": original or None,
                "notes": notes,
            }
        )
        return
    _print_restored(plan, "the server" if original else "backup", data, progress.elapsed_s)
    for note in notes:
        click.echo(note)
    if original and {CATALOG, LOG} <= {*plan.owners}:
        click.echo(
            f"start it with --storage {storage or store}; if {original} is gone for good, then "
            f"run `alder storage forget {store} {original}`"
        )


@backup.command()
@click.option(
    "--secret-file",
    type=click.Path(path_type=Path),
    help="Authenticate with the nodes' secret, because the tokens of the backup are refused.",
)
@server_option
def promote(secret_file: Path | None, server: str | None) -> None:
    """Let a restored or forked server take the place of its original.

    It then sends the notifications of alerts, reads its PostgreSQL sources through the original's
    replication slots, and accepts the tokens of the backup. Stop the original first, and revoke
    again what was revoked after the backup.
    """
    target = wait_until_listening(server)
    secret = read_secrets(secret_file)[0] if secret_file else None
    with closing(Channel(target, token=secret)) as channel:
        channel.unary("Cluster.promote", cluster_pb2.PromoteRequest(), ASK_S_MAX)
    click.echo("promoted: the server uses its webhooks, replication slots and tokens")


@backup.command()
@click.argument("store")
@click.option(
    "--keep",
    required=True,
    type=click.IntRange(1),
    metavar="COUNT",
    help="Keep this many of the newest complete backups.",
)
@click.option(
    "--keep-within",
    metavar="PERIOD",
    callback=period_value,
    help="Also keep all backups of the last PERIOD, such as '7 days'.",
)
@click.option("--dry-run", is_flag=True, help="Only show which backups would be deleted.")
@format_option
def prune(store: str, keep: int, keep_within: int, dry_run: bool, form: str) -> None:
    """Delete the old backups in STORE, and the data that only they need.

    Needs no running server. Backups and regular checkpoints may be written to STORE meanwhile.
    """
    since_us = time.time_ns() // 1_000 - keep_within if keep_within else None
    done = prune_backups(BackupStore(store), keep, since_us, dry_run=dry_run, tell=_Progress().tell)
    if form == "json":
        print_json(plain(done))
        return
    for backup_id in done.deleted:
        click.echo(f"{'would delete' if dry_run else 'deleted'} backup {backup_id}")
    freed = "" if dry_run else f"; freed {_mb(done.freed_bytes)} MB"
    click.echo(f"kept {len(done.kept)} of {len(done.kept) + len(done.deleted)} backups{freed}")


class _Progress:
    """Prints progress messages to stderr, at most one every few seconds."""

    def __init__(self) -> None:
        self._begun_s = self._reported_s = time.monotonic()

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self._begun_s

    def tell(self, what: str) -> None:
        if time.monotonic() - self._reported_s >= PROGRESS_S:
            self._reported_s = time.monotonic()
            click.echo(f"alder: {what}", err=True)


async def _create(address: str, store: BackupStore, progress: _Progress) -> BackupManifest:
    async with open_channel(address, security=credentials_for(address)) as channel:

        async def snapshot() -> Snapshot:
            async for one in catalog_client(channel).watch(catalog_pb2.WatchRequest(), ASK_S_MAX):
                return Snapshot.from_proto(one)
            raise unavailable("the server is shutting down; retry the backup later")

        ids = [one.collection_id for one in (await snapshot()).collections.values()]
        made = await Backup(snapshot, checkpoint_client(channel), store, progress.tell).create()
        try:
            request = catalog_pb2.RecordBackupRequest(collection_ids=ids)
            await catalog_client(channel).record_backup(request, ASK_S_MAX)
        except AlderError as error:
            message = f"the backup is complete, but the server's metrics will not show it: {error}"
            click.echo(f"warning: {message}", err=True)
        return made


def _print_restored(plan: Plan, what: str, data: Path, elapsed_s: float) -> None:
    click.echo(
        f"restored {', '.join(plan.owners)} of {what} {plan.backup.backup_id} "
        f"({_created(plan.backup)}) into {data}: {_mb(total_bytes(plan.parts))} MB in "
        f"{elapsed_s:.1f} s"
    )
    if LOG in plan.owners and plan.ends:
        click.echo(f"the log goes up to {vectors_text(plan.ends)}")
    if CATALOG in plan.owners and LOG not in map(owner, plan.backup.parts):
        click.echo(
            "the log remains in Kafka: stop all old nodes before you start a controller on the "
            "restored data"
        )
    for topic in sorted({part.topic for part in plan.left_out}):
        click.echo(f"the shards of {topic} will be refilled from its sources at startup")
    leaves = {*plan.owners} - {LOG, CATALOG}
    if plan.whole and len(leaves) > 1:
        click.echo(f"start all {len(leaves)} leaves; give alder serve the same --leaves as before")


def _described(one: BackupManifest) -> dict[str, Any]:
    return {
        "id": one.backup_id,
        "created": _created(one),
        "size_bytes": total_bytes(one.parts),
        "added_bytes": one.added_bytes,
        "parts": sorted({owner(part) for part in one.parts}),
        "positions": _plain_positions(log_ends(one)),
    }


def _plain_positions(ends: Mapping[str, PositionVector]) -> object:
    return {name: plain(ends[name]) for name in sorted(ends)}


def _created(one: BackupManifest) -> str:
    return time_text(one.created_us)


def _mb(size: int) -> str:
    return f"{size / 1e6:,.1f}"
