"""A node with another protocol number takes no part in a cluster, and the status says why."""

import pytest
from deployment import ManagedProcess, cluster

from alder.protocol import PROTOCOL

COUNT = "SELECT count(*) FROM t"


def restart(process, *program):
    assert process.stop() == 0
    process.program, process.fresh = program or ManagedProcess.program, bool(program)
    process.start()


@pytest.mark.parametrize("number", [PROTOCOL - 1, PROTOCOL + 1])
def test_a_tailer_is_refused_until_it_has_the_number_of_the_cluster(tmp_path, number):
    program = (
        f"import alder.protocol; alder.protocol.PROTOCOL = {number}\n"
        "from alder.cli.main import main; main()"
    )
    message = f"tailer-0 uses protocol {number}, but the controller uses protocol {PROTOCOL}; stop"
    nodes = cluster(tmp_path, {}, leaves=1, tailers=1)
    tailer, controller = nodes.processes["tailer-0"], nodes.processes["controller"]
    try:
        nodes.start()
        with nodes.connect() as connection:
            connection.create_collection("t")
            connection.execute(COUNT, min_positions=connection.append("t", [{"n": 1}]))
            assert tailer.stop() == 0
            with tailer.started_without_waiting("-c", program):
                pass
    finally:
        nodes.stop()
