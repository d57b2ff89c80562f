"""What a controller refuses: damaged bytes in the shared store, and mistakes in its file."""

import asyncio
import random
from contextlib import AsyncExitStack

import pytest

from alder.config import NodeConfig
from alder.errors import AlderError
from alder.v1.election_pb2 import LeaderRecord
from alder_server.nodes.controller import controller_node
from controller.election import encoding, location

RECORD = LeaderRecord(holder="a", term=2, token="t", sequence=3, lease_ms=4, parts=["catalog/x"])
FORMAT_1 = bytes.fromhex(
    "864344dec986a2c30128b52ffd2017b900000a016110021a0174200328043209636174616c6f672f78"
)


def test_the_first_format_is_read():
    assert encoding.decode(LeaderRecord, FORMAT_1, "url") == RECORD


def test_every_changed_or_missing_byte_is_found():
    data = encoding.encode(RECORD)
    for at in range(len(data)):
        for damaged in (data[:at], data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]):
            with pytest.raises(AlderError, match="is damaged"):
                encoding.decode(LeaderRecord, damaged, "url")


def test_a_later_format_is_refused(monkeypatch):
    with monkeypatch.context() as later:
        later.setattr(encoding, "SHARED_FORMAT", 99)
        data = encoding.encode(RECORD)
    with pytest.raises(AlderError, match="stored in format 99"):
        encoding.decode(LeaderRecord, data, "url")


def test_a_url_is_rejected_or_parsed_completely(monkeypatch):
    monkeypatch.setattr(location, "S3SharedStore", lambda at, prefix, _: f"s3://{at}/{prefix}")
    monkeypatch.setattr(
        location, "EtcdSharedStore", lambda at, prefix, _: f"etcd://{','.join(at)}/{prefix}"
    )
    chance, taken = random.Random(1), 0
    pieces = ["a", "h:1", ",", "[::1]:2", "/", "/p", "u:secret@", "?", " ", "é", "\n"]
    for _ in range(3_000):
        url = chance.choice(["s3://", "etcd://", ""]) + "".join(chance.choices(pieces, k=3))
        try:
            said = location.store_at(url, 1)
            assert said.rstrip("/") == url.rstrip("/")
            taken += 1
        except AlderError as error:
            said = error.message
        assert "secret" not in said
    assert taken > 10


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"log": ""}, "can't use the embedded log"),
        ({"settings": {"leader_lease_s": 0}}, "leader_lease_s must be at least 1"),
        ({}, "catalog must be s3://"),
    ],
)
def test_a_mistake_in_the_file_is_named(tmp_path, values, message):
    values = {"catalog": "etcd://no-port", "log": "kafka://127.0.0.1:1/log"} | values
    with pytest.raises(AlderError, match=message):
        asyncio.run(
            controller_node(AsyncExitStack(), NodeConfig("c", data=str(tmp_path), **values))
        )
