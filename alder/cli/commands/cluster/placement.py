"""``alder shards`` and ``alder nodes``: replica placement by shard and by node."""

from collections.abc import Callable, Iterable

import click
from click.core import ParameterSource

from alder.catalog.shards import ReplicaState
from alder.cli.connecting import connect
from alder.cli.options import format_option, plain, print_json, print_table, server_option
from alder.client import Cluster, Connection
from alder.client.cluster.model import AutoBalance, NodeInfo, ReplicaInfo, ShardInfo


@click.command()
@click.argument("name", required=False)
@format_option
@server_option
def shards(name: str | None, form: str, server: str | None) -> None:
    """Show shards and where their replicas are. NAME limits the output to one collection.

    Load is the time spent on a shard's queries and writes, in seconds per second, averaged over
    about the last minute.
    """
    with connect(server) as connection:
        found = connection.cluster.shards(name)
    if form == "json":
        print_json(plain(found))
    else:
        print_shards(found)


def print_shards(found: Iterable[ShardInfo]) -> None:
    """Prints the table of shards."""
    print_table(
        ("shard", "slots", "serving", "rows", "MB", "load", "replicas"),
        (
            (
                f"{one.collection}/{one.shard}",
                f"{one.slot_begin}-{one.slot_end - 1}",
                f"{one.serving} of {one.replicas_wanted}"
                if one.state is ReplicaState.SERVING
                else "-",
                *_figures(one),
                ", ".join(map(_replica_text, one.replicas)),
            )
            for one in found
        ),
        right=("rows", "MB", "load"),
    )


def _figures(one: ShardInfo | NodeInfo) -> tuple[str, ...]:
    return f"{one.rows:,}", f"{one.disk_bytes / 1e6:,.1f}", f"{one.load:.2f}"


def _replica_text(replica: ReplicaInfo) -> str:
    note = replica.problem if replica.state is ReplicaState.SERVING else plain(replica.state)
    return f"{replica.leaf} ({note})" if note else replica.leaf


@click.group(invoke_without_command=True)
@format_option
@server_option
@click.pass_context
def nodes(context: click.Context, form: str, server: str | None) -> None:
    """Show the nodes and what each leaf stores. Subcommands undrain or remove nodes."""
    if context.invoked_subcommand is None:
        with connect(server) as connection:
            _print_nodes(connection, form)
    elif ParameterSource.COMMANDLINE in map(context.get_parameter_source, context.params):
        # The subcommand would not see a --server given here, and would change the wrong cluster.
        raise click.UsageError(f"put the options after the subcommand {context.invoked_subcommand}")


def _add_change(name: str, change: Callable[[Cluster, str], None], summary: str) -> None:
    @nodes.command(name, help=summary)
    @click.argument("node", nargs=-1, required=True)
    @format_option
    @server_option
    def command(node: tuple[str, ...], form: str, server: str | None) -> None:
        with connect(server) as connection:
            for node_id in node:
                change(connection.cluster, node_id)
            _print_nodes(connection, form)


_add_change("undrain", Cluster.undrain, "Allow drained leaves to accept replicas again.")
_add_change("remove", Cluster.remove_node, "Remove nodes that are down and have no replicas.")


def _print_nodes(connection: Connection, form: str) -> None:
    described = connection.cluster.describe()
    if form == "json":
        print_json(plain(described.nodes))
        return
    figures = ("replicas", "rows", "MB", "load", "free MB")
    columns = ("node", "role", "zone", "address", "state", *figures)
    controllers = (
        (one.node_id, "controller", "", one.address, one.state)
        for one in connection.status().controllers
    )
    print_table(columns, [*controllers, *map(_node_row, described.nodes)], right=figures)
    if described.auto_balance.enabled:
        click.echo(auto_text(described.auto_balance))


def _node_row(node: NodeInfo) -> tuple[object, ...]:
    who = node.node_id, node.role, node.zone, node.address or "(in process)"
    state, drained = "live" if node.live else "gone", ", drained" * node.drained
    if node.role != "leaf":
        return *who, state
    if node.disk_free_bytes is None:
        return *who, ("no answer" if node.live else state) + drained, node.replicas
    free = f"{node.disk_free_bytes / 1e6:,.0f}"
    return *who, state + drained, node.replicas, *_figures(node), free


def auto_text(auto: AutoBalance) -> str:
    """One line that says whether automatic balancing is on."""
    return f"automatic balancing is {f'on, by {auto.by}' if auto.enabled else 'off'}"
