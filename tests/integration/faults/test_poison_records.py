"""A record that exhausts a transformation's memory is quarantined, and the server stays small."""

import re
import resource
from pathlib import Path

import volume
from deployment import standalone
from waiting import eventually

from alder.catalog.model import CollectionSettings

SQL = "SELECT len(repeat('x', CAST(_doc->>'$.n' AS BIGINT))) AS n FROM _input"
REASON = "it can't be transformed: it needs too much memory or CPU time"
POISON = {"n": 1_200_000_000}
"""More than a record may use, but little enough for the machine if that limit fails."""


def peak_bytes(process) -> int:
    return (
        int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())[0]) << 10
    )


def test_a_poison_record_goes_to_quarantine_and_stays_there(tmp_path: Path) -> None:
    deployment = standalone(tmp_path, {})
    deployment.start()

    def check(token) -> None:
        with deployment.connect() as connection:
            found = connection.execute("SELECT n FROM c ORDER BY n", min_positions=token)
            assert found.fetchall() == [(1,), (2,)]
            assert [(one.offset, one.reason) for one in connection.quarantine("c")] == [(1, REASON)]

    try:
        servers = deployment.processes["serve"].family()
        for process in servers:
            process.rlimit(resource.RLIMIT_DATA, (4 << 30, 4 << 30))
        with deployment.connect() as connection:
            settings = CollectionSettings(transform_sql=SQL)
            connection.create_collection("c", shards=2, log_partitions=1, settings=settings)
            token = connection.append("c", [{"n": 1}, POISON, {"n": 2}])
            eventually(lambda: list(connection.quarantine("c")), "the verdict", wait_s_max=120)
        check(token)
        assert max(map(peak_bytes, servers)) < 1 << 30
        assert REASON in deployment.alder("quarantine", "c", "redrive").stdout
        if volume.IS_LONG:
            deployment.restart("serve")
            check(token)
            assert deployment.alder("rebuild", "c").returncode == 0
        check(token)
        done = deployment.alder("verify", "c")
        assert done.returncode == 0, done.stdout + done.stderr
    finally:
        deployment.stop()
