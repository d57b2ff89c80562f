"""`alder controller|leaf|tailer|aggregator`: one node of a cluster, from a TOML file.

A node imports its own tier only, since every import costs a process time and memory.
"""

from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import replace
from importlib import import_module
from pathlib import Path

import click

from alder.cli.options import log_options, metrics_port_option
from alder.cli.server.process import run_until_signal, server_process
from alder.config import NodeConfig, load_node
from alder.rpc.ports import check_ports

Start = Callable[[AsyncExitStack, NodeConfig], Awaitable[str]]


def _command(name: str, summary: str) -> click.Command:
    @click.command(name, help=f"{summary}\n\nPrints one line when it is ready; SIGTERM drains it.")
    @click.option(
        "--config",
        required=True,
        type=click.Path(exists=True, dir_okay=False, path_type=Path),
        help="TOML file: node_id, listen, advertise, controller, data, and a table settings.",
    )
    @metrics_port_option
    @log_options
    def command(config: Path, metrics_port: int | None, log_format: str, log_level: str) -> None:
        node = load_node(config)
        if metrics_port is not None:
            node = replace(node, metrics_port=metrics_port)
        with server_process(log_format, log_level, node.node_id):
            check_ports(node.listen, node.metrics_port)
            start: Start = getattr(import_module(f"alder.cli.server.{name}"), f"{name}_node")
            run_until_signal(lambda stack: start(stack, node))

    return command


controller = _command("controller", "Run the controller of a cluster.")
leaf = _command("leaf", "Run a leaf of a cluster.")
tailer = _command("tailer", "Run a tailer of a cluster.")
aggregator = _command("aggregator", "Run an aggregator of a cluster.")
