"""``alder status``: nodes, collections, rows and lag at a glance."""

import shutil
import sys
from typing import Final

import click

from alder.catalog.model import Node
from alder.cli.connecting import connect
from alder.cli.health.checks import full_in_text
from alder.cli.health.problems import NO_PROBLEMS, problem_lines
from alder.cli.health.screen import screen
from alder.cli.options import plain, print_json, print_table, server_option
from alder.cli.source_table import behind, print_sources, source_rows
from alder.client import ClusterStatus
from alder.client.cluster.model import role_name

TIMEOUT_S: Final = 30.0


@click.command()
@click.option(
    "--format",
    "form",
    type=click.Choice(["table", "json"]),
    default="table",
    show_default=True,
    help="Output format; json has every shard and partition.",
)
@click.option("--partitions", is_flag=True, help="Show one line per source partition.")
@click.option("--all", "everything", is_flag=True, help="Show all tables in full, as in a pipe.")
@server_option
def status(form: str, partitions: bool, everything: bool, server: str | None) -> None:
    """Show problems, then nodes, collections, rows and lag.

    On a terminal the output is shortened to fit the screen. A source's lag is in seconds: queries
    see all records that are older than the lag. "?" means unknown. "newest record" is the log time
    of the last record that all shards have. Rows and segments are counted for one replica of each
    shard, and disk space for all replicas.
    """
    with connect(server) as connection:
        state = connection.status(timeout_s=TIMEOUT_S)
    if form == "json":
        print_json(_as_json(state))
    elif sys.stdout.isatty() and not (everything or partitions):
        click.echo("\n".join(screen(state, *shutil.get_terminal_size())))
    else:
        click.echo("\n".join(problem_lines(state, partitions) or [NO_PROBLEMS]) + "\n")
        _print_tables(state, partitions)


def _print_tables(state: ClusterStatus, partitions: bool) -> None:
    nodes = [(one.node_id, "controller", one.address, one.state) for one in state.controllers]
    nodes += [
        (name, role_name(node.role), node.address or "(in process)", _state(state, node))
        for name, node in sorted(state.catalog.nodes.items())
    ]
    print_table(("node", "role", "address", "state"), nodes)
    click.echo()
    names = sorted(state.catalog.collections)
    sources = source_rows(state, partitions)
    figures = ("shards", "rows", "dead", "late", "lag", "quarantined", "segments", "disk MB")
    print_table(
        ("collection", *figures),
        (
            (
                name,
                len(state.catalog.collections[name].shards),
                f"{state.rows(name):,}",
                f"{sum(shard.rows_stored - shard.rows for shard in state.shards(name)):,}",
                f"{sum(shard.rows_late for shard in state.shards(name)):,}",
                behind(sources[name]),
                f"{state.quarantined(name):,}",
                sum(shard.segments for shard in state.shards(name)),
                f"{sum(one.disk_bytes for one in state.replicas(name).values()) / 1e6:,.1f}",
            )
            for name in names
        ),
        right=figures,
    )
    click.echo()
    print_sources(sources, partitions)
    click.echo()
    print_table(
        ("leaf", "cache", "MB", "of MB", "hits", "misses", "evictions"),
        (
            (
                leaf.node_id,
                cache.name,
                f"{cache.size_bytes / 1e6:,.1f}",
                f"{cache.size_bytes_max / 1e6:,.1f}",
                f"{cache.hits:,}",
                f"{cache.misses:,}",
                f"{cache.evictions:,}",
            )
            for leaf in state.leaves
            for cache in leaf.caches
        ),
        right=("MB", "of MB", "hits", "misses", "evictions"),
    )
    _print_storage(state)
    if disks := [(one.node, disk) for one in state.machines for disk in one.disks]:
        click.echo()
        print_table(
            ("node", "disk", "free MB", "of MB", "full in"),
            (
                (
                    node,
                    disk.path,
                    f"{disk.free_bytes / 1e6:,.0f}",
                    f"{disk.size_bytes / 1e6:,.0f}",
                    full_in_text(disk),
                )
                for node, disk in disks
            ),
            right=("free MB", "of MB"),
        )
    if state.unreachable:
        print(f"no answer from: {', '.join(state.unreachable)}", file=sys.stderr)


def _print_storage(state: ClusterStatus) -> None:
    figures = "stored MB", "disk MB", "of MB", "requests", "failed", "fetched MB", "hits", "misses"
    rows = [
        (
            leaf.node_id,
            one.url,
            *(
                f"{size / 1e6:,.1f}"
                for size in (one.stored_bytes, one.disk_bytes, one.disk_bytes_max)
            ),
            f"{one.requests:,}",
            f"{one.failures:,}",
            f"{one.fetched_bytes / 1e6:,.1f}",
            f"{one.hits:,}",
            f"{one.misses:,}",
        )
        for leaf in state.leaves
        if (one := leaf.storage)
    ]
    if rows:
        click.echo()
        print_table(("leaf", "storage", *figures), rows, right=figures)
    others = {name for leaf in state.leaves if leaf.storage for name in leaf.storage.other_pins}
    if saved := state.saved:
        click.echo(f"the store has this server as {saved.server}")
        click.echo(f"losing the disk would cost {saved.cost}")
        for name in saved.other_servers:
            click.echo(
                f"the store also has the server {name}; if that is gone for good, run "
                f"`alder storage forget {saved.url} {name}`"
            )
    for name in () if saved and saved.other_servers else sorted(others):
        click.echo(f"{name} belongs to another copy of this server, or to a former replica")


def _state(state: ClusterStatus, node: Node) -> str:
    if node.node_id in state.unreachable:
        return "no answer"
    return "live" if node.live else "gone"


def _as_json(state: ClusterStatus) -> dict[str, object]:
    return {
        "revision": state.catalog.revision,
        "nodes": [
            {
                "node_id": node.node_id,
                "role": role_name(node.role),
                "address": node.address,
                "live": node.live,
            }
            for node in state.catalog.nodes.values()
        ],
        "controllers": plain(state.controllers),
        "collections": [
            {
                "name": name,
                "shards": len(collection.shards),
                "replicas": collection.replicas,
                "rows": state.rows(name),
                "lag_records": state.lag_records(name),
                "quarantined": state.quarantined(name),
            }
            for name, collection in sorted(state.catalog.collections.items())
        ],
        "leaves": plain(state.leaves),
        "tailers": plain(state.tailers),
        "lags": plain(state.lags),
        "disks": [
            {
                "node": one.node,
                "path": disk.path,
                "free_bytes": disk.free_bytes,
                "size_bytes": disk.size_bytes,
                "full_in_s": disk.full_in_s if disk.HasField("full_in_s") else None,
            }
            for one in state.machines
            for disk in one.disks
        ],
        "saved": plain(state.saved),
        "problems": plain(state.problems),
        "unreachable": list(state.unreachable),
        "warnings": list(state.warnings),
    }
