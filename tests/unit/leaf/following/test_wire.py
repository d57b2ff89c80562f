"""Messages between the processes of a server."""

import asyncio
import socket

from leaf.following import wire
from leaf.rows.tombstones import TombstoneBlock


def test_a_cached_property_may_be_filled_while_its_object_is_sent(monkeypatch):
    block = TombstoneBlock.of_rows([(1, 9, 0, 0), (2, 8, 0, 0)])
    assert block.last_deleters.tolist() == [9]

    def run_query_meanwhile(_, value):
        if value is block.times:
            assert block.deleters_ascending.tolist() == [8, 9]

    async def send_and_receive():
        sender, receiver = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        with sender, receiver:
            await wire.send(sender, block)
            return await wire.receive(receiver)

    monkeypatch.setattr(wire._Pickler, "persistent_id", run_query_meanwhile)
    received = asyncio.run(send_and_receive())
    assert "deleters_ascending" in vars(block)
    assert list(vars(received)) == ["deleted", "deleted_by", "times", "numbers"]
    assert received.deleters_ascending.tolist() == [8, 9]
