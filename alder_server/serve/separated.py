"""Runs a server as several processes: for the log, for indexing and for queries.

Query processes share the server's port. They forward appends and catalog changes to the log
process. The writer process reads the log, and publishes its shards to the query processes.
"""

import logging
import sys
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial

from aggregator.protection.query_quotas import share_running_queries
from alder_common.logs.repeats import ALWAYS
from alder_server.nodes.process import say_ready
from alder_server.nodes.processes.child import Child
from alder_server.nodes.processes.demand import Demand
from alder_server.nodes.processes.shared_port import reserved
from alder_server.nodes.processes.siblings import LOG_PROCESS, WRITER, Siblings
from alder_server.nodes.processes.socket_directory import SocketDirectory
from alder_server.nodes.processes.supervisor import Signalled, Supervisor
from alder_server.nodes.watched_process import offences_file
from alder_server.serve.log_process import log_process
from alder_server.serve.query_process import query_process
from alder_server.serve.shares import share_of, writer_share
from alder_server.serve.standalone import Standalone, remove_leftovers
from alder_server.serve.writer_process import tailer_process, writer_process
from leaf.following.watermark import Watermark

logger = logging.getLogger(__name__)


def run_separated(server: Standalone, processes: int, on_demand: bool = False) -> None:
    """Runs a server with the given number of query processes until SIGTERM or SIGINT.

    With ``on_demand``, the second of two query processes starts when several clients need it.
    """
    with (
        reserved(server.listen) as listen,
        closing(SocketDirectory()) as sockets,
        closing(Supervisor()) as supervisor,
        closing(Demand()) as demand,
    ):
        if sys.platform == "linux":
            offences_file()
        share_running_queries(processes + 1)
        whole, log_number = server.settings, processes + 1
        # The number of the process that runs each node.
        numbers = dict.fromkeys([*server.leaf_ids, server.tailer_ids[0]], 0)
        numbers |= {name: n for n, name in enumerate(server.tailer_ids[1:], log_number + 1)}
        server = replace(server, is_running=lambda node: supervisor.vouchers.runs(numbers[node]))
        server = replace(server, listen=listen, settings=share_of(whole, processes))
        writer = replace(server, settings=writer_share(whole, processes, server.leaves))
        names = [f"query-{number}" for number in range(1, processes + 1)]
        counters = Watermark(processes + 1), Watermark(processes), Watermark(1)
        siblings = Siblings(sockets.path, names, *counters, demand if on_demand else None)
        log = Child(log_number, LOG_PROCESS, partial(log_process, server, siblings), saves=True)
        indexing = Child(0, WRITER, partial(writer_process, writer, siblings), bool(whole.storage))
        with suppress(Signalled):
            supervisor.start([log])
            supervisor.start([indexing])
            remove_leftovers(server.data)
            tailers = [
                Child(numbers[name], name, partial(tailer_process, server, siblings, name))
                for name in server.tailer_ids[1:]
            ]
            queries = [
                Child(number, name, partial(query_process, server, siblings, number))
                for number, name in enumerate(names, 1)
            ]
            supervisor.start(tailers)
            if on_demand:
                supervisor.start_later([queries.pop()], demand.requested)
            supervisor.start(queries)
            say_ready(server.warnings, server.ready_line(listen))
            while not supervisor.run_until_signal(sockets.is_intact):
                message = "the sockets in %s were removed; restarting all processes"
                logger.error(message, sockets.path, extra=ALWAYS)
                supervisor.restart_all(sockets.renew)
            supervisor.stop()
