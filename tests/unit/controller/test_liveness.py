"""Which tailers count as live when some of them reach no leaf."""

from pathlib import Path

from controller_scenario import Clock, use

from alder.protocol import PROTOCOL
from alder.v1 import catalog_pb2
from alder_log import EmbeddedLog
from controller.service import Controller

TAILER = catalog_pb2.NODE_ROLE_TAILER


def test_a_tailer_is_set_aside_only_while_another_reaches_leaves(tmp_path: Path) -> None:
    clock = Clock()

    async def scenario(controller: Controller, log: EmbeddedLog) -> None:
        async def live_after(**reaches_leaves: bool) -> str:
            for _ in range(3):
                before = controller.snapshot
                clock.now_s += 2
                for name, reaches in reaches_leaves.items():
                    node = catalog_pb2.Node(
                        node_id=name, role=TAILER, address=f"{name}:1", protocol=PROTOCOL
                    )
                    request = catalog_pb2.HeartbeatRequest(node=node, reaches_no_leaf=not reaches)
                    await controller.heartbeat(request)
                await controller._liveness.expire(controller._catalog)
            assert controller.snapshot is before, "the assignment has settled"
            return "".join(one.node_id for one in controller.snapshot.live_nodes(TAILER))

        assert await live_after(a=False) == "a"
        assert await live_after(a=False, b=True) == "b"
        assert await live_after(a=False, b=False) == "ab"
        assert await live_after(a=True, b=False) == "a"
        assert await live_after(b=False) == "b"
        assert await live_after(a=True, b=True) == "ab"
        assert controller.cluster(None, None).problems() == []

    use(tmp_path, scenario, clock)
