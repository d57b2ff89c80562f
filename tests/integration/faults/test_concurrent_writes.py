"""Statements and appends through two aggregators have the outcome of some serial order."""

import random
import tomllib
from concurrent.futures import ThreadPoolExecutor

import pytest
import volume
from deployment import cluster, node
from jvm import free_port
from write_histories import Write, has_serial_order, run_history

import alder


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    root = tmp_path_factory.mktemp("concurrent")
    deployment = cluster(root, {}, leaves=1, tailers=1)
    controller = tomllib.loads((root / "aggregator.toml").read_text())["controller"]
    second = f"127.0.0.1:{free_port()}"
    deployment.processes["second"] = node(root, "aggregator", "second", second, controller, {})
    try:
        deployment.start()
        yield deployment, [deployment.target, second]
    finally:
        for process in deployment.processes.values():
            process.kill()


@pytest.mark.parametrize("keyed", [False, True])
def test_nearly_all_statements_succeed(nodes, keyed):
    # The histories are short, because a later append of its key would hide a lost one.
    writes = [
        write
        for seed in range(volume.size(3, 24))
        for write in run_history(nodes[1], f"calm_{keyed:d}_{seed}", keyed, 8, seed)
    ]
    statements = [one.outcome for one in writes if one.kind != "append"]
    assert "unknown" not in statements
    assert statements.count("done") >= 0.95 * len(statements)


def test_replacements_from_own_rows_lose_no_acknowledged_write(nodes):
    def client(number):
        """The marks of its acknowledged statements. One may find no table, and then fails."""
        done = []
        with alder.connect(nodes[1][number % 2]) as connection:
            for mark in range(number * 1000, number * 1000 + volume.cases(30)):
                replace = f"CREATE OR REPLACE TABLE marks AS FROM marks UNION ALL SELECT {mark}"
                try:
                    connection.execute(
                        replace if mark % 3 else f"INSERT INTO marks VALUES ({mark})"
                    )
                    done.append(mark)
                except alder.Error as error:
                    print(error)
        return done

    with alder.connect(nodes[1][0]) as connection, ThreadPoolExecutor(4) as threads:
        connection.execute("CREATE TABLE marks AS SELECT -1 AS mark")
        done = [mark for own in threads.map(client, range(4)) for mark in own]
        connection.execute("DELETE FROM marks WHERE mark = -1")
        assert connection.execute("FROM marks ORDER BY 1").fetchall() == [(one,) for one in done]
    assert done


@pytest.mark.parametrize("keyed", [False, True])
def test_kills_lose_and_double_nothing(nodes, keyed):
    deployment, targets = nodes
    names = random.Random(keyed).sample(sorted(deployment.processes), len(deployment.processes))
    killed = []

    def kill():
        killed.append(names[len(killed) % len(names)])
        deployment.restart(killed[-1])

    writes = run_history(targets, f"killed_{keyed:d}", keyed, volume.cases(80), 2, kill)
    assert killed
    assert sum(one.outcome == "done" for one in writes) > len(writes) / 2


@pytest.mark.quick
def test_the_search_notices_a_lost_or_doubled_update():
    writes = [Write("increment", n, 0, 1, 0, 1, 1, "done") for n in (1, 2)]
    outcomes = [((0, 2, "0 2 1"),), ((0, 1, "0 1"),), ((0, 1, "0 1"), (0, 1, "0 2"))]
    found = [has_serial_order(writes, ((0, 0, "0"),), last, False) for last in outcomes]
    assert found == [True, False, False]
