"""How the processes of one server find and call each other: Unix sockets and shared counters."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final

import grpc.aio
import orjson

from alder.common_errors import unavailable
from alder.errors import Unreachable
from alder.rpc.methods import NODE_CHANNEL_OPTIONS
from alder.rpc.security import PLAIN, ChannelSecurity
from alder_common.cluster.membership import Directory
from alder_common.interfaces.tiers import QueryService
from alder_common.rpc import clients
from alder_common.rpc.channels import open_channel
from alder_common.rpc.wrapping import Around
from alder_common.telemetry.latency import PROCESSES_MAX
from alder_server.nodes.processes.demand import Demand
from leaf.following.watermark import Watermark

LOG_PROCESS: Final = "log"
WRITER: Final = "applying"
UPDATES: Final = "updates"
"""The socket at which the writer process publishes the changes of its shards."""
APPENDS: Final = "appends"
"""The socket at which the log process takes streams of appends."""
_REQUESTS: Final = "requests"
_OPTIONS: Final = tuple(
    {**dict(NODE_CHANNEL_OPTIONS), "grpc.max_reconnect_backoff_ms": 100}.items()
)
"""Trying a local socket is cheap, and a restarted process should be found at once."""


@dataclass(frozen=True, slots=True)
class Siblings:
    """The Unix sockets and shared counters through which the processes of a server communicate.

    Each leaf and tailer has a socket with its node id as the name. So have the query processes,
    whose names are in ``names``.
    """

    sockets: Path
    names: Sequence[str]
    watermark: Watermark
    revisions: Watermark
    """The catalog revision that each query process has reached, if authentication is on.

    In an aggregator node, it is the oldest revision that the process's queries use.
    """
    catalog: Watermark
    """The newest catalog revision that may have been shown to a client."""
    demand: Demand | None = None
    """Set if the second query process starts on demand."""
    heartbeats: Watermark = field(default_factory=lambda: Watermark(PROCESSES_MAX))
    """When each query process of a leaf node was last running, in monotonic nanoseconds."""

    def address(self, name: str) -> str:
        """Returns the Unix socket address on which a process or node accepts internal calls."""
        return f"unix:{self.sockets / name}"

    def channel(
        self, stack: AsyncExitStack, name: str, security: ChannelSecurity = PLAIN
    ) -> grpc.aio.Channel:
        """Opens a gRPC channel to the named process or node. It is closed when ``stack`` closes."""
        channel = open_channel(self.address(name), _OPTIONS, security)
        stack.push_async_callback(channel.close)
        return channel

    def other_aggregators(self, stack: AsyncExitStack, own: str) -> list[QueryService]:
        """Returns clients for the aggregators of all query processes except ``own``."""
        others = (name for name in self.names if name != own)
        return [clients.query_client(self.channel(stack, name)) for name in others]

    def add_leaves(
        self, stack: AsyncExitStack, directory: Directory, names: Sequence[str]
    ) -> list[grpc.aio.Channel]:
        """Registers clients for the leaves of the writer process, and returns their channels."""
        channels = [self.channel(stack, name) for name in names]
        for name, channel in zip(names, channels, strict=True):
            directory.add_leaf(name, clients.leaf_client(channel), clients.verify_client(channel))
            directory.add_checkpoints(name, clients.checkpoint_client(self.channel(stack, name)))
        return channels

    def add_tailers(
        self, stack: AsyncExitStack, directory: Directory, names: Sequence[str]
    ) -> None:
        """Registers clients for tailers in other processes."""
        for name in names:
            directory.add_tailer(name, clients.tailer_client(self.channel(stack, name)))

    async def answer_requests(
        self, stack: AsyncExitStack, handlers: Mapping[str, Callable[[], Awaitable[object]]]
    ) -> None:
        """Lets the other processes call the log process's ``handlers``, whose results are JSON.

        These calls exist only within one server, so they are no part of the protocol.
        """

        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with suppress(OSError):
                try:
                    if handler := handlers.get((await reader.read()).decode()):
                        writer.write(orjson.dumps(await handler()))
                        await writer.drain()
                finally:
                    writer.close()

        server = await asyncio.start_unix_server(answer, self.sockets / _REQUESTS)
        stack.callback(server.close)

    async def request(self, name: str, timeout_s: float) -> Any:
        """Calls a handler of the log process. Returns None if that is down or too slow."""
        with suppress(OSError, orjson.JSONDecodeError):
            async with asyncio.timeout(timeout_s):
                reader, writer = await asyncio.open_unix_connection(self.sockets / _REQUESTS)
                try:
                    writer.write(name.encode())
                    writer.write_eof()
                    return orjson.loads(await reader.read())
                finally:
                    writer.close()
        return None


@contextmanager
def _calling(process: str) -> Iterator[None]:
    """Wraps a call to another process, and turns a lost connection into a "restarting" error.

    The original error would make the aggregator treat a leaf as unreachable and stop querying it.
    That would be wrong, because a query process can still read its own copies of the shards.
    """
    try:
        yield
    except Unreachable as error:
        raise unavailable(
            f"the server's {process} process is restarting or hangs; try again in a moment, and "
            "check the server's output if this persists"
        ) from error


calling_log: Final[Around] = partial(_calling, "log")
calling_writer: Final[Around] = partial(_calling, "writer")
