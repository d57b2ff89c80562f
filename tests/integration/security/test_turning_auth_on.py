"""An in-process cluster with an elected controller turns authentication on node by node."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from functools import partial
from importlib import import_module
from uuid import uuid4

import pytest
from jvm import free_port
from waiting import eventually

from alder.auth.node_secret import new_secret_file
from alder.client import Error, connect
from alder.config import NodeConfig
from alder.errors import AlderError, Reason
from alder.rpc.security import ChannelSecurity
from alder.v1 import catalog_pb2, leaf_pb2, tailer_pb2
from alder_common.cluster.membership import CatalogFollower
from alder_common.rpc import clients
from alder_common.rpc.channels import open_channel
from alder_server.nodes.aggregator import aggregator_node
from alder_server.nodes.controller import controller_node
from alder_server.nodes.kafka_log import log_of
from controller.election.shared_store import Versioned
from controller.service import Controller
from leaf.service import Leaf

FOR_NODES = {
    "controller": lambda at: clients.catalog_client(at).heartbeat(catalog_pb2.HeartbeatRequest()),
    "leaf": lambda at: clients.leaf_client(at).replicas(leaf_pb2.ReplicasRequest()),
    "tailer": lambda at: clients.tailer_client(at).describe(tailer_pb2.DescribeTailerRequest()),
    "aggregator": lambda at: clients.catalog_client(at).heartbeat(catalog_pb2.HeartbeatRequest()),
}


class StoreInMemory:
    url = "memory"

    def __init__(self):
        self.values = {}

    async def get(self, key):
        return self.values.get(key)

    async def swap(self, key, version, value):
        if version != getattr(self.values.get(key), "version", None):
            return None
        self.values[key] = Versioned(value=value, version=uuid4().hex)
        return self.values[key].version

    async def wait_until_writable(self, key):
        pass

    async def keys(self, folder):
        return [key for key in self.values if key.startswith(f"{folder}/")]

    async def delete(self, key):
        self.values.pop(key, None)

    async def close(self):
        pass


@pytest.fixture(autouse=True)
def without_other_servers(monkeypatch):
    """Lets the election run without S3 and Kafka, and treats loopback as a remote network."""
    store = StoreInMemory()
    with ThreadPoolExecutor(1) as sealing:
        for name, value in {
            "elected.store_at": lambda *_: store,
            "controller.log_of": lambda data, _, settings, *__, **___: log_of(data, "", settings),
            "controller.check_kind": lambda *_: None,
            "leaf.Leaf": partial(Leaf, seal_executor=sealing),
            "security.is_loopback": lambda _: False,
            "parts.GRACE_S": 0,
        }.items():
            monkeypatch.setattr(f"alder_server.nodes.{name}", value)
        monkeypatch.setattr("leaf.service.warm_up", id)
        yield


def test_the_cluster_works_after_each_restart_and_each_node_checks_by_itself(tmp_path):
    addresses = {role: f"127.0.0.1:{free_port()}" for role in FOR_NODES}
    stacks = {role: AsyncExitStack() for role in FOR_NODES}
    new_secret_file(tmp_path / "secret")

    async def restart(role, mode):
        await stacks[role].aclose()
        shared = (
            {"catalog": "memory", "log": "kafka://127.0.0.1:1/a"} if role == "controller" else {}
        )
        config = NodeConfig(
            role,
            addresses[role],
            controller=addresses["controller"],
            data=str(tmp_path / role),
            auth={"mode": mode, "secret_file": str(tmp_path / "secret")},
            **shared,
        )
        await getattr(import_module(f"alder_server.nodes.{role}"), f"{role}_node")(
            stacks[role], config
        )

    async def patiently(token, check):
        with connect(addresses["aggregator"], token=token) as connection:
            return await asyncio.to_thread(eventually, partial(check, connection), "it", Error)

    async def refusal(role, token):
        async with open_channel(addresses[role], security=ChannelSecurity(token)) as channel:
            with pytest.raises(AlderError) as refused:
                await FOR_NODES[role](channel)
        return refused.value.reason

    def roles_after_append(role, connection):
        appended = connection.append("events", [{"role": role}])
        return connection.execute("SELECT role FROM events", min_positions=appended).fetchall()

    def named_as_open(connection):
        warnings = connection.status().warnings
        return [one.split("reach ")[1].split(" may")[0] for one in warnings if "--auth" in one]

    async def scenario():
        async with AsyncExitStack() as stack:
            for role in FOR_NODES:
                await stack.enter_async_context(stacks[role])
                await restart(role, "off")
            token = (await patiently("", lambda at: at.access.create_token("ann", "admin"))).secret
            await patiently(
                "", lambda at: at.create_collection("events", key_path="role", shards=1)
            )
            still_open = [addresses["aggregator"], "leaf or tailer"]
            await patiently("", lambda at: named_as_open(at) == still_open)
            for count, role in enumerate(FOR_NODES, 1):
                await restart(role, "required")
                assert len(await patiently(token, partial(roles_after_append, role))) == count
                assert await refusal(role, "") is Reason.UNAUTHENTICATED
                assert await refusal(role, token) is Reason.FORBIDDEN
            await patiently(token, lambda at: named_as_open(at) == [])

    asyncio.run(scenario())


def test_an_access_change_applies_at_once_on_an_aggregator_that_lags(tmp_path, monkeypatch):
    monkeypatch.setattr("alder_server.guard.service._SPREAD_S_MAX", 60)
    controller, aggregator = (f"127.0.0.1:{free_port()}" for _ in range(2))
    new_secret_file(tmp_path / "secret")
    auth = {"mode": "required", "secret_file": str(tmp_path / "secret")}
    config = partial(NodeConfig, controller=controller, data=str(tmp_path), auth=auth)
    take = CatalogFollower._take

    def take_late(follower, snapshot):
        delay_s = 0 if isinstance(follower._catalog, Controller) else 0.1
        asyncio.get_running_loop().call_later(delay_s, take, follower, snapshot)

    def create_use_revoke():
        with connect(controller, token=(tmp_path / "secret").read_text()) as node:
            eventually(node.cluster.nodes, "the aggregator")
            token = node.access.create_token("ann")
            with connect(aggregator, token=token.secret) as ann:
                assert ann.execute("SELECT 1").fetchall() == [(1,)]
                node.access.revoke_token(token.token_id)
                with pytest.raises(Error, match="not valid here"):
                    ann.execute("SELECT 1")

    async def scenario():
        async with AsyncExitStack() as stack:
            await controller_node(stack, config("controller", controller))
            await aggregator_node(stack, config("aggregator", aggregator))
            await asyncio.to_thread(create_use_revoke)

    monkeypatch.setattr(CatalogFollower, "_take", take_late)
    asyncio.run(scenario())
