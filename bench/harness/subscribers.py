"""Many subscribers in one process, which note when each position arrives.

They share the server's cores, so they decode only a batch's position and not its rows.
"""

import asyncio
import re
import time
from collections.abc import Sequence
from multiprocessing.connection import Connection
from typing import Final

import grpc.aio
import orjson
import uvloop

from alder.rpc.methods import CHANNEL_OPTIONS
from alder.v1 import query_pb2

Arrivals = list[tuple[int, float]]
"""The log offset of each batch, and when it arrived on the monotonic clock."""
PER_CHANNEL: Final = 10
"""gRPC subscriptions on one connection, like the panels of one dashboard."""
_AT_ONCE: Final = 100
"""The server sheds a larger burst of new calls, and these subscribers don't retry."""
_OFFSET: Final = re.compile(rb"=log/0:(\d+)#")


def run(protocol: str, address: str, queries: Sequence[str], reads: bool, pipe: Connection) -> None:
    """Subscribes to each query, and reports that. On a message it returns all arrivals.

    Unless ``reads`` is set, the subscribers stop reading after their first batch.
    """
    uvloop.run(_run(protocol, address, queries, reads, pipe))


async def _run(
    protocol: str, address: str, queries: Sequence[str], reads: bool, pipe: Connection
) -> None:
    arrivals: list[Arrivals] = [[] for _ in queries]
    tasks = []
    # With the usual window, this process would buffer the unread batches for the server.
    window = () if reads else (("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 4096))
    for number, (sql, own) in enumerate(zip(queries, arrivals, strict=True)):
        if protocol == "HTTP":
            reading = _over_http(address, sql, own, reads)
        else:
            if number % PER_CHANNEL == 0:
                channel = grpc.aio.insecure_channel(address, (*CHANNEL_OPTIONS, *window))
            reading = _over_grpc(channel, sql, own, reads)
        tasks.append(asyncio.create_task(reading))
        if len(tasks) % _AT_ONCE == 0 or len(tasks) == len(queries):
            while not all(arrivals[: len(tasks)]):
                done, _ = await asyncio.wait(tasks, timeout=0.02)
                await asyncio.gather(*done)
    pipe.send("subscribed")
    await asyncio.to_thread(pipe.recv)
    pipe.send(arrivals)


async def _over_grpc(channel: grpc.aio.Channel, sql: str, arrivals: Arrivals, reads: bool) -> None:
    subscribe = channel.unary_stream("/alder.v1.Query/Subscribe")
    call = subscribe(query_pb2.SubscribeRequest(sql=sql).SerializeToString())
    while reads or not arrivals:
        if found := _OFFSET.search(await call.read()):
            arrivals.append((int(found[1]), time.monotonic()))
    await asyncio.Future()


async def _over_http(address: str, sql: str, arrivals: Arrivals, reads: bool) -> None:
    host, port = address.split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    body = orjson.dumps({"sql": sql})
    head = f"POST /v1/subscribe HTTP/1.1\r\nHost: {address}\r\nContent-Length: {len(body)}\r\n"
    writer.write(f"{head}Content-Type: application/json\r\n\r\n".encode() + body)
    while reads or not arrivals:
        if not (data := await reader.read(1 << 16)):
            raise ConnectionError(f"the server has ended the subscription to {sql}")
        if found := _OFFSET.findall(data):
            arrivals.append((int(found[-1]), time.monotonic()))
    await asyncio.Future()
