"""Runs the page "Grow from one server" as written, and appends and queries after each step."""

import re
import uuid

from jvm import free_port
from manual import ROOT, commands, terminal

PAGE = "docs/operate/growing.md"


def test_a_server_grows_into_a_cluster_with_its_log_in_kafka(tmp_path, kafka):
    title, *steps = re.findall(r"^##? (.+)", (ROOT / PAGE).read_text(), re.MULTILINE)
    log = f"{kafka.bootstrap}/grown-{uuid.uuid4().hex[:8]}?timeout_s=60"
    with terminal(tmp_path) as shell, shell.connect() as connection:
        addresses = {"7700": shell.target, "7701": f"127.0.0.1:{free_port()}", "9092/alder": log}

        def follow(heading):
            typed = commands(PAGE, heading)
            for old, new in addresses.items():
                typed = [one.replace(f"127.0.0.1:{old}", new) for one in typed]
            return [shell.run(one).stdout for one in typed]

        def totals(**options):
            return connection.execute("SELECT count(*), sum(n) FROM events", **options).fetchall()

        def append(partition=None):
            return connection.append("events", [{"n": 1, "tenant": "t7"}], partition)

        follow(title)
        first = append()
        printed = {}
        for number, step in enumerate(steps, 1):
            printed[step] = follow(step)
            last = append(7 if number >= 4 else None)
            assert totals(min_positions=last) == [(10_001 + number, 50_005_001 + number)]
        assert "1 shard on 1 leaf" in printed["Another shard key"][-1]
        assert (
            len({one.leaf for shard in connection.cluster.shards() for one in shard.replicas}) == 3
        )
        assert totals(as_of=first)[0][0] <= 10_001

        shell.run("rm -r alder-data/log.moved; alder log partitions events 10")
        last = append(9)
        expected = [(10_002 + len(steps), 50_005_002 + len(steps))]
        assert totals(min_positions=last) == expected
        shell.run("alder rebuild events && alder verify events")
        assert totals() == expected
        refused = shell.run("alder log partitions tenants 2", check=False)
        assert "which document of a key is current" in refused.stderr
        shell.run("kill $(jobs -p); wait")
