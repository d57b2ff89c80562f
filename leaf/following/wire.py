"""Sends requests and updates over a Unix socket between the processes of one server.

Messages are pickled. That is safe, because both ends are forks of one program and only the
operating system user that runs them can open the socket. Tables are sent separately from the
pickle, as Arrow streams, so that the receiver can use them without another copy.
"""

import asyncio
import io
import pickle
import socket
import struct
from collections.abc import Sequence
from functools import cache, cached_property
from typing import Any, Final

import pyarrow as pa

from alder.conversion.arrow_ipc import to_memory

SMALL_ROWS: Final = 2_000
"""Tables with fewer rows are handled on the event loop, which is faster than using a thread."""
BUFFER_BYTES: Final = 1 << 20
"""The socket buffer to ask for, so that the update of a live stream fits into one write."""
_HEAD: Final = struct.Struct("<QQ")
"""The header of a message part: its size, and the number of parts that follow it."""


class _Pickler(pickle.Pickler):
    def __init__(self, file: io.BytesIO, tables: list[pa.Table]) -> None:
        super().__init__(file, pickle.HIGHEST_PROTOCOL)
        self._tables = tables

    def persistent_id(self, value: object) -> int | None:
        if not isinstance(value, pa.Table):
            return None
        self._tables.append(value)
        return len(self._tables)

    def reducer_override(self, value: Any) -> Any:
        """Leaves out cached properties, which other threads may add while this one pickles."""
        kind: type = type(value)
        if not (cached := _cached_names(kind)):
            return NotImplemented
        create, arguments, _, *items = value.__reduce_ex__(pickle.HIGHEST_PROTOCOL)
        # Unlike a loop over the dictionary, copying it lets no other thread run.
        state = {name: one for name, one in vars(value).copy().items() if name not in cached}
        return create, arguments, state, *items


@cache
def _cached_names(kind: type) -> frozenset[str]:
    members = (member for base in kind.__mro__ for member in vars(base).items())
    return frozenset(name for name, one in members if isinstance(one, cached_property))


class _Unpickler(pickle.Unpickler):
    def __init__(self, pieces: Sequence[memoryview]) -> None:
        super().__init__(io.BytesIO(pieces[0]))
        self._pieces = pieces

    def persistent_load(self, number: int) -> pa.Table:
        return pa.ipc.open_stream(pa.py_buffer(self._pieces[number])).read_all()


async def send(connection: socket.socket, message: object) -> None:
    """Sends a pickled message, followed by its Arrow tables. Raises OSError."""
    pickled, tables = io.BytesIO(), list[pa.Table]()
    _Pickler(pickled, tables).dump(message)
    loop = asyncio.get_running_loop()
    # Small parts are sent together, because each write wakes the receiver.
    unsent = bytearray(_HEAD.pack(pickled.tell(), len(tables)) + pickled.getvalue())
    for number, table in enumerate(tables, 1):
        small = table.num_rows < SMALL_ROWS
        piece = to_memory(table) if small else await asyncio.to_thread(to_memory, table)
        unsent += _HEAD.pack(len(piece), len(tables) - number)
        if len(unsent) + len(piece) <= BUFFER_BYTES:
            unsent += piece
        else:
            await loop.sock_sendall(connection, unsent)
            await loop.sock_sendall(connection, piece)
            unsent = bytearray()
    await loop.sock_sendall(connection, unsent)


async def receive(connection: socket.socket) -> Any:
    """Receives the next message. Raises OSError on failure or if the connection is closed."""
    pieces, following = [], 1
    while following:
        size_bytes, following = _HEAD.unpack(await _receive(connection, _HEAD.size))
        pieces.append(await _receive(connection, size_bytes))
    return _Unpickler(pieces).load()


async def _receive(connection: socket.socket, size_bytes: int) -> memoryview:
    rest = data = memoryview(pa.allocate_buffer(size_bytes))
    while rest:
        try:
            count = connection.recv_into(rest)
        except BlockingIOError:
            count = await asyncio.get_running_loop().sock_recv_into(connection, rest)
        if not count:
            raise ConnectionResetError("the other process has closed the connection")
        rest = rest[count:]
    return data
