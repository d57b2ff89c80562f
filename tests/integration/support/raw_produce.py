"""Produces a record with a header whose name is any bytes, which the Python client can't.

It sends version 3 of Kafka's Produce request, with a record batch of magic 2.
"""

import socket
import struct

from waiting import WAIT_S_MAX


def produce_with_header(bootstrap: str, topic: str, value: bytes, name: bytes) -> None:
    """Appends a short record without a key to partition 0."""
    record = _sized(b"\0\0\0\1" + _sized(value) + b"\2" + _sized(name) + _sized(b"x"))
    checked = struct.pack(">hiqqqhii", 0, 0, 1_000, 1_000, -1, -1, -1, 1) + record
    batch = struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, _crc32c(checked)) + checked
    request = struct.pack(">hhihhhiih", 0, 3, 1, -1, -1, 1, 30_000, 1, len(topic)) + topic.encode()
    request += struct.pack(">iii", 1, 0, len(batch)) + batch
    host, _, port = bootstrap.rpartition(":")
    with socket.create_connection((host, int(port)), WAIT_S_MAX) as link:
        link.sendall(len(request).to_bytes(4) + request)
        with link.makefile("rb") as stream:
            error_code = stream.read(24 + len(topic))[-2:]
    assert error_code == b"\0\0"


def _sized(data: bytes) -> bytes:
    assert len(data) < 64, "its length must fit one byte"
    return bytes([2 * len(data)]) + data


def _crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF
