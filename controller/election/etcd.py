"""Implements ``SharedStore``, the key-value store that controllers share, on etcd.

The version of a value is its etcd revision, and compare-and-swap is an etcd transaction.
"""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import grpc
import grpc.aio
from google.protobuf.message import Message

from alder.common_errors import invalid, unavailable
from alder.rpc.methods import NODE_CHANNEL_OPTIONS
from alder.v1.etcd_pb2 import EtcdKeys, EtcdTransaction, EtcdTransactionResult, EtcdValues
from controller.election.shared_store import Versioned

_TLS_VARIABLES: Final = ("ETCDCTL_CACERT", "ETCDCTL_KEY", "ETCDCTL_CERT")
_MOD_REVISION: Final = 2
_WITH_LEADER: Final = (("hasleader", "true"),)
"""gRPC metadata that makes an etcd member without a leader reject calls at once."""


class EtcdSharedStore:
    """Implements ``SharedStore`` on etcd. After a failed call, it uses the next etcd member."""

    def __init__(self, members: Sequence[str], prefix: str, timeout_s: float) -> None:
        self.url = f"etcd://{','.join(members)}/{prefix}"
        self._prefix = f"/{prefix}/" if prefix else "/"
        self._timeout_s = timeout_s
        self._channels = [_channel(member) for member in members]
        self._member = 0

    async def get(self, key: str) -> Versioned | None:
        found = EtcdValues.FromString(await self._call("Range", EtcdKeys(key=self._key(key))))
        return next((Versioned(one.value, str(one.mod_revision)) for one in found.values), None)

    async def swap(self, key: str, version: str | None, value: bytes) -> str | None:
        request = EtcdTransaction()
        request.condition.key = request.action.put.key = self._key(key)
        request.condition.target = _MOD_REVISION
        request.condition.mod_revision = int(version or 0)
        request.action.put.value = value
        result = EtcdTransactionResult.FromString(await self._call("Txn", request))
        return str(result.header.revision) if result.succeeded else None

    async def keys(self, folder: str) -> list[str]:
        # "0" is the character after "/".
        request = EtcdKeys(key=self._key(f"{folder}/"), end=self._key(f"{folder}0"), keys_only=True)
        found = EtcdValues.FromString(await self._call("Range", request))
        return [one.key.decode().removeprefix(self._prefix) for one in found.values]

    async def delete(self, key: str) -> None:
        await self._call("DeleteRange", EtcdKeys(key=self._key(key)))

    async def close(self) -> None:
        for channel in self._channels:
            await channel.close()

    def _key(self, key: str) -> bytes:
        return (self._prefix + key).encode()

    async def _call(self, method: str, request: Message) -> bytes:
        member = self._member
        call: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes]
        call = self._channels[member].unary_unary(f"/etcdserverpb.KV/{method}")
        try:
            return await call(
                request.SerializeToString(), timeout=self._timeout_s, metadata=_WITH_LEADER
            )
        except grpc.aio.AioRpcError as error:
            self._member = (member + 1) % len(self._channels)
            raise unavailable(
                f"{self.url} can't be used ({error.details()}); check that a majority of etcd "
                f"members is running, and for TLS check {', '.join(_TLS_VARIABLES)} in the "
                "controller's environment"
            ) from error


def _channel(member: str) -> grpc.aio.Channel:
    authority, key, certificate = map(_file_named_by, _TLS_VARIABLES)
    if authority is key is certificate is None:
        return grpc.aio.insecure_channel(member, NODE_CHANNEL_OPTIONS)
    if (key is None) != (certificate is None):
        raise invalid("set both ETCDCTL_CERT and ETCDCTL_KEY, or none")
    credentials = grpc.ssl_channel_credentials(authority, key, certificate)
    return grpc.aio.secure_channel(member, credentials, NODE_CHANNEL_OPTIONS)


def _file_named_by(variable: str) -> bytes | None:
    name = os.environ.get(variable)
    try:
        return Path(name).read_bytes() if name else None
    except OSError as error:
        raise invalid(
            f"can't read {name}, the file given in {variable}: {error.strerror}"
        ) from error
