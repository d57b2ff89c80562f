"""A node with another protocol number takes no part in a cluster, and the status says why."""

from dataclasses import replace

import pytest
from deployment import cluster
from waiting import eventually

from alder.protocol import PROTOCOL

COUNT = "SELECT count(*) FROM t"
ADVICE = "stop all nodes, upgrade them all to the same release"


@pytest.mark.parametrize("number", [PROTOCOL - 1, PROTOCOL + 1])
def test_a_tailer_is_refused_until_it_has_the_number_of_the_cluster(tmp_path, number):
    program = (
        f"import alder.protocol; alder.protocol.PROTOCOL = {number}\n"
        "from alder.cli.main import main; main()"
    )
    message = f"tailer-0 uses protocol {number}, but the controller uses protocol {PROTOCOL}; stop"
    nodes = cluster(tmp_path, {}, leaves=1, tailers=1)
    controller, tailer = nodes.processes["controller"], nodes.processes["tailer-0"]
    other_controller = replace(controller, program=("-c", program), fresh=True)
    other_tailer = replace(tailer, program=("-c", program), fresh=True)
    try:
        # The tailer keeps running while the other nodes get their new release.
        other_controller.start()
        other_tailer.start()
        assert other_controller.stop() == 0
        for name in "controller", "leaf-0", "aggregator":
            nodes.processes[name].start()
        with nodes.connect() as connection:

            def is_reported() -> bool:
                return any(message in one.message for one in connection.status().problems)

            connection.create_collection("t")
            token = connection.append("t", [{"n": 1}])
            eventually(is_reported, "the refusal in the status")
            eventually(lambda: message in tailer.log_path.read_text(), "the tailer's log line")
            assert message in controller.log_path.read_text()
            assert connection.execute(COUNT).fetchall() == [(0,)]
            assert other_tailer.stop() == 0

            tailer.log_path.write_text("")
            ready = other_tailer.launch()
            eventually(lambda: ADVICE in tailer.log_path.read_text(), "the refusal at the start")
            assert f"uses protocol {number}" in tailer.log_path.read_text()
            assert not ready.is_set()
            other_tailer.kill()

            tailer.start()
            assert connection.execute(COUNT, min_positions=token).fetchall() == [(1,)]
            assert not is_reported()
    finally:
        other_tailer.kill()
        other_controller.kill()
        nodes.stop()
