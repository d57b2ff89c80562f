"""Clusters with several controllers."""

import asyncio
import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import grpc
from deployment import Deployment, ManagedProcess
from google.protobuf.message import Message
from grpc_health.v1 import health_pb2, health_pb2_grpc
from waiting import eventually

from alder.errors import AlderError
from alder.rpc.methods import CHANNEL_OPTIONS, LEADER_HEALTH
from alder.rpc.ports import is_loopback
from alder_common.rpc.channels import open_channel
from alder_common.rpc.clients import cluster_client


def shared_cluster(
    root: Path, addresses: Mapping[str, str], catalog: str, log: str, **stored: str
) -> Deployment:
    """A node for each address, not started yet. Names are a role, or a role, "-" and more.

    ``stored`` has further settings of controllers and leaves.
    """
    deployment = Deployment(addresses["aggregator"])
    for name, listen in addresses.items():
        role = name.partition("-")[0]
        values = {"node_id": name, "listen": listen, "data": str(root / name), "log": log}
        values |= stored if role in ("controller", "leaf") else {}
        values |= {} if is_loopback(listen) else {"auth.mode": "off"}
        if role == "controller":
            values["catalog"] = catalog
        else:
            values["controller"] = ",".join(_controllers(addresses).values())
        file = root / f"{name}.toml"
        file.write_text("".join(f"{key} = {json.dumps(text)}\n" for key, text in values.items()))
        arguments = [role, "--config", str(file)]
        deployment.processes[name] = ManagedProcess(name, arguments, root / f"{name}.log")
    return deployment


def leader_among(addresses: Mapping[str, str]) -> str | None:
    """The name of the controller that says that it leads."""
    request = health_pb2.HealthCheckRequest(service=LEADER_HEALTH)
    for name, address in _controllers(addresses).items():
        with grpc.insecure_channel(address, CHANNEL_OPTIONS) as channel, suppress(grpc.RpcError):
            answer = health_pb2_grpc.HealthStub(channel).Check(request, timeout=1)
            if answer.status == answer.SERVING:
                return name
    return None


def ask_cluster(target: str, method: str, request: Message) -> Message:
    """Calls a method of the service Cluster until a leader answers."""

    async def ask() -> Message:
        async with open_channel(target) as channel:
            return await getattr(cluster_client(channel), method)(request, 30)

    return eventually(lambda: asyncio.run(ask()), f"an answer to {method}", AlderError)


def _controllers(addresses: Mapping[str, str]) -> dict[str, str]:
    return {name: at for name, at in addresses.items() if name.startswith("controller")}
