"""The controller tells a second process with a node's id from a restart of that node."""

from pathlib import Path

from controller_scenario import Clock, beat, create, use
from log_scenario import refused

from alder.errors import Reason
from alder.protocol import PROTOCOL
from alder.v1 import catalog_pb2
from alder_log import EmbeddedLog
from controller.duplicates import REPORT_S
from controller.service import Controller


def test_a_second_process_is_refused_and_reported(tmp_path: Path) -> None:
    clock = Clock()

    async def scenario(controller: Controller, log: EmbeddedLog) -> None:
        await beat(controller, "leaf", "h:1")
        before, problems = controller.snapshot, controller.cluster(None, None).problems
        for _ in range(3):
            await refused(beat(controller, "leaf", "h:2"), Reason.CONFLICT)
            assert problems() == []
            await beat(controller, "leaf", "h:1")
        error = await refused(beat(controller, "leaf", "h:2"), Reason.ALREADY_EXISTS)
        await beat(controller, "leaf", "h:2", leaving=True)
        await controller._liveness.expire(controller._catalog)
        assert controller.snapshot == before
        (problem,) = problems()
        assert (problem.part, problem.state, problem.message) == (
            "leaf",
            "duplicate",
            error.message,
        )
        assert "h:1" in error.message
        assert "h:2" in error.message
        clock.now_s += REPORT_S
        assert problems() == []

    use(tmp_path, scenario, clock)


def test_a_restarted_node_gets_its_id_back(tmp_path: Path) -> None:
    clock = Clock()

    async def scenario(controller: Controller, log: EmbeddedLog) -> None:
        await beat(controller, "leaf", "h:1")
        await beat(controller, "leaf", "h:1", leaving=True)
        await beat(controller, "leaf", "h:2")
        for _ in range(10):
            await refused(beat(controller, "leaf", "h:3"), Reason.CONFLICT)
        clock.now_s += 3
        await controller._liveness.expire(controller._catalog)
        await beat(controller, "leaf", "h:3")
        assert controller.snapshot.nodes["leaf"].address == "h:3"
        await beat(controller, "leaf")
        assert controller.snapshot.nodes["leaf"].address == "", "`alder serve` never waits"
        assert controller.cluster(None, None).problems() == []

    use(tmp_path, scenario, clock)


def test_a_tailer_does_not_get_the_id_of_a_leaf_with_replicas(tmp_path: Path) -> None:
    async def scenario(controller: Controller, log: EmbeddedLog) -> None:
        await beat(controller, "leaf", "h:1")
        await create(controller, "t")
        await beat(controller, "leaf", "h:1", leaving=True)
        tailer = catalog_pb2.Node(
            node_id="leaf", role="NODE_ROLE_TAILER", address="h:2", protocol=PROTOCOL
        )
        request = catalog_pb2.HeartbeatRequest(node=tailer)
        await refused(controller.heartbeat(request), Reason.ALREADY_EXISTS)

    use(tmp_path, scenario)
