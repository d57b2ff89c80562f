"""`alder serve`: runs a complete server, with all tiers, on one machine."""

from dataclasses import replace
from functools import partial
from pathlib import Path

import click

from alder.cli.options import (
    gateway_options,
    log_options,
    memory_option,
    metrics_port_option,
    security_options,
)
from alder.config import check_listen, load_with_options, settings_from
from alder.defaults import DEFAULT_ADDRESS
from alder.rpc.ports import check_ports
from alder_common.compiled.library import Library
from alder_common.host.machine import THIS_HOST
from alder_server.nodes.gateways import listening
from alder_server.nodes.process import run_until_signal, server_process
from alder_server.nodes.processes.shares import starts_on_demand
from alder_server.nodes.security import check_security
from alder_server.serve.separated import run_separated
from alder_server.serve.shares import (
    default_query_processes,
    server_budget,
    tailer_processes_for,
    within_budget,
)
from alder_server.serve.standalone import Standalone, StandaloneSettings, standalone
from upgrade.private_files import close_data_directory, close_store


@click.command()
@click.option(
    "--data",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path("alder-data"),
    show_default=True,
    help="Directory for the log, the catalog and the shards.",
)
@click.option("--listen", default=DEFAULT_ADDRESS, show_default=True, help="host:port to serve on.")
@click.option(
    "--leaves", type=click.IntRange(1, 64), default=1, show_default=True, help="Number of leaves."
)
@click.option(
    "--shards", type=click.IntRange(1, 4096), help="Default number of shards per collection."
)
@click.option(
    "--config",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="TOML file with tables leaf, tailer, aggregator, controller, log, auth and tls.",
)
@click.option(
    "--query-processes",
    type=click.IntRange(0, 64),
    help="Number of processes that run queries, beside those for the log and for indexing. With 0, "
    "one process does everything.  [default: 1 to 4 on Linux, by cores and memory; 0 elsewhere]",
)
@click.option(
    "--tailer-processes",
    type=click.IntRange(0, 8),
    help="Number of further processes that read and decode records.  [default: 0, or 1 to 3 with "
    "more than 12 cores]",
)
@click.option(
    "--append-port",
    type=click.IntRange(1, 65_535),
    help="A second port, on which the log's process takes appends. Python clients on other "
    "machines then use it by themselves, and their appends never wait for queries.",
)
@click.option(
    "--checkpoints",
    metavar="STORE",
    help="A directory on another disk, or s3://BUCKET/PREFIX, for regular checkpoints of the "
    "shards. The log of a collection with a key is trimmed only behind them.",
)
@click.option(
    "--storage",
    metavar="STORE",
    help="Like --checkpoints, and old segments, the log and the catalog go to STORE too. The disk "
    "becomes a cache, and STORE alone can restore the server.",
)
@memory_option
@gateway_options
@security_options
@metrics_port_option
@log_options
def serve(
    data: Path,
    listen: str,
    leaves: int,
    shards: int | None,
    config: Path | None,
    query_processes: int | None,
    tailer_processes: int | None,
    append_port: int | None,
    checkpoints: str | None,
    storage: str | None,
    pg_port: str,
    http_port: str,
    metrics_port: int | None,
    log_format: str,
    log_level: str,
    **options: object,
) -> None:
    """Run a whole server on this machine.

    Prints one line when it is ready. SIGTERM stops it gracefully. Every acknowledged append is on
    disk, and the next start resumes from there.
    """
    with server_process(log_format, log_level, "serve"):
        check_listen(listen)
        table = load_with_options(config, options)
        settings = settings_from(StandaloneSettings, table, str(config))
        settings = replace(
            settings,
            checkpoints=checkpoints or settings.checkpoints,
            storage=storage or settings.storage,
        )
        if shards is not None:
            settings = replace(
                settings, controller=replace(settings.controller, shards_default=shards)
            )
        check_ports(listen, metrics_port or 0)
        check_security(listen, settings.auth, settings.tls)
        close_data_directory(data)
        close_store(settings.checkpoints)
        close_store(settings.storage)
        THIS_HOST.use("serve", str(data), settings.tls.cert, settings.tls.ca)
        is_default = query_processes is None
        if query_processes is None:
            query_processes = default_query_processes(settings.memory_bytes)
        if (tailer_processes or append_port) and not query_processes:
            raise click.UsageError("--tailer-processes and --append-port need a query process")
        if tailer_processes is None:
            whole = server_budget(settings.memory_bytes, query_processes)
            fitting = tailer_processes_for(whole.cores, whole.size_bytes)
            tailer_processes = fitting if query_processes else 0
        budget = server_budget(settings.memory_bytes, query_processes, tailer_processes)
        settings = within_budget(settings, table, budget, query_processes, leaves)
        Library.load_all()
        with listening(listen, pg_port, http_port, metrics_port or 0) as listeners:
            server = Standalone(
                data, listen, leaves, settings, metrics_port or 0, listeners, budget
            )
            server = replace(
                server, tailer_processes=tailer_processes, append_port=append_port or 0
            )
            if query_processes:
                on_demand = is_default and starts_on_demand(budget.cores, query_processes)
                # Starting on demand moves connections, away from the caches that they have filled.
                run_separated(server, query_processes, on_demand and not server.has_much_data())
            else:
                run_until_signal(partial(standalone, server), server.warnings)
