"""`alder controller|leaf|tailer|aggregator`: runs one node of a cluster.

A node imports only its own tier, because every import costs startup time and memory.
"""

from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import click

from alder.cli.options import (
    gateway_options,
    log_options,
    memory_option,
    metrics_port_option,
    security_options,
)
from alder.config import NodeConfig, load_node
from alder.rpc.ports import check_ports
from alder.system.quick_import import quick_import
from alder_common.compiled.library import Library
from alder_common.host.machine import THIS_HOST
from alder_server.nodes.process import run_until_signal, server_process
from alder_server.nodes.security import auth_of, check_security, warnings_of
from upgrade.private_files import close_data_directory, close_store

Start = Callable[[AsyncExitStack, NodeConfig], Awaitable[str]]


def _command(name: str, summary: str) -> click.Command:
    @click.command(name, help=f"{summary}\n\nPrints one line when it is ready; SIGTERM drains it.")
    @click.option(
        "--config",
        type=click.Path(exists=True, dir_okay=False, path_type=Path),
        help="TOML file with keys such as node_id and a [settings] table. Options override it.",
    )
    @click.option("--node-id", metavar="NAME", help="Unique name of this node.")
    @click.option("--listen", metavar="HOST:PORT", help="Default: a free port on 127.0.0.1.")
    @click.option(
        "--advertise",
        metavar="HOST",
        help="Host that other nodes connect to [default: the host of --listen].",
    )
    @click.option(
        "--controller", metavar="HOST:PORT", help="Controller address, or a comma-separated list."
    )
    @click.option("--data", metavar="DIR", help="Data directory of this node.")
    @click.option(
        "--zone", metavar="ZONE", help="Failure zone: nodes in one zone may fail together."
    )
    @security_options
    @metrics_port_option
    @log_options
    def command(config: Path | None, log_format: str, log_level: str, **options: object) -> None:
        if config is None and not options["node_id"]:
            raise click.UsageError("give --config, or --node-id and the node's other options")
        node = load_node(config, **options)
        with server_process(log_format, log_level, node.node_id):
            check_ports(node.listen, node.metrics_port)
            check_security(node.listen, auth_of(node), node.tls)
            if node.data:
                close_data_directory(Path(node.data))
            close_store(node.checkpoints)
            close_store(node.storage)
            THIS_HOST.use(node.node_id, node.data, node.tls.cert, node.tls.ca)
            module = quick_import(f"alder_server.nodes.{name}")
            Library.load_all()
            warnings = warnings_of(node.listen, auth_of(node), node.tls)
            if run_with_query_processes := getattr(module, f"run_{name}", None):
                run_with_query_processes(node, warnings)
            else:
                start: Start = getattr(module, f"{name}_node")
                run_until_signal(lambda stack: start(stack, node), warnings)

    return command


_query_processes_option = click.option(
    "--query-processes",
    type=click.IntRange(0, 63),
    help="Number of processes that run queries beside the main one.  [default: 0 to 3 on Linux, by "
    "cores and memory; 0 elsewhere]",
)
controller = _command("controller", "Run a controller of a cluster.")
leaf = _query_processes_option(memory_option(_command("leaf", "Run a leaf of a cluster.")))
tailer = _command("tailer", "Run a tailer of a cluster.")
aggregator = gateway_options(
    _query_processes_option(
        memory_option(_command("aggregator", "Run an aggregator of a cluster."))
    )
)
