"""The commands for shards, nodes and jobs, against a server with three leaves."""

import json
from collections.abc import Iterator

import pytest
from click.testing import CliRunner, Result
from deployment import standalone
from manual import ROOT
from waiting import eventually

import alder
from alder.cli.main import cli
from alder.client import Connection
from alder.defaults import SERVER_VARIABLE

LEAVES = {"leaf-0", "leaf-1", "leaf-2"}


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    server = standalone(tmp_path_factory.mktemp("serve"), {}, leaves=3)
    try:
        server.start()
        yield server.target
    finally:
        server.stop()


@pytest.fixture(autouse=True)
def connection(target: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Connection]:
    """A connection. After the test, checks that the collection still has the same rows."""
    monkeypatch.setenv(SERVER_VARIABLE, target)
    created = run("collection create events --shards 3 --replicas 2")
    assert created.stdout == "created events with 3 shards of 2 replicas\n"
    with alder.connect() as opened:
        token = opened.append("events", [{"n": n} for n in range(300)])
        sql = "SELECT count(*), sum(n) FROM events"
        assert opened.execute(sql, min_positions=token).fetchall() == [(300, 44_850)]
        yield opened
        rows, counted = opened.execute(sql).fetchall(), opened.status().rows("events")
        opened.drop_collection("events")
        assert (rows, counted) == ([(300, 44_850)], 300)


def run(line: str, code: int = 0, stdin: str | None = None) -> Result:
    result = CliRunner().invoke(cli, line, input=stdin)
    assert result.exit_code == code, result.output
    return result


def told(line: str, **options):
    return json.loads(run(f"{line} --format json", **options).stdout)


def placed() -> dict[int, set[str]]:
    return {one["shard"]: {r["leaf"] for r in one["replicas"]} for one in told("shards events")}


@pytest.mark.smoke
def test_a_saved_plan_runs_as_printed_and_only_once() -> None:
    before = placed()
    (old, kept), (new,) = before[0], LEAVES - before[0]
    move = f"move events/0 --from {old} --to {new} --dry-run"
    assert f"move events/0 from {old} to {new}" in run(move).stdout
    plan, rival = told(move), told(move)
    assert (plan["state"], plan["serving_min"], placed()) == ("planned", 2, before)
    job = told("rebalance --plan - --wait", stdin=json.dumps(plan))
    assert job["operations"] == [one | {"step": "done"} for one in plan["operations"]]
    assert placed() == before | {0: {kept, new}}
    assert told("rebalance --plan -", stdin=json.dumps(plan)) == job == told("jobs list")[-1]
    run("rebalance --plan -", 1, json.dumps(rival))
    assert "1 of 1" in run("jobs list").stdout
    assert "done" in run(f"jobs show {job['job_id']}").stdout.splitlines()[1]


def test_a_job_that_cannot_finish_is_paused_resumed_and_cancelled() -> None:
    before = placed()
    (new,) = LEAVES - before[0]
    plan = told(f"move events/0 --to {new} --dry-run") | {"min_serving": 3}
    job = told("rebalance --plan - --timeout 0.2", code=4, stdin=json.dumps(plan))["job_id"]
    eventually(lambda: f"{new} (joining)" in run("shards").stdout, "the new replica")
    assert told(f"jobs pause {job}")["state"] == "paused"
    assert told(f"jobs resume {job}")["state"] == "running"
    run(f"jobs cancel {job}")
    assert told(f"jobs wait {job}", code=3)["state"] == "cancelled"
    assert placed() == before


def test_split_as_in_the_manual_then_merge() -> None:
    page = (ROOT / "docs/operate/rebalancing.md").read_text()
    exec(page.split("```python\n")[1].split("```")[0], {})
    assert {3, 4} < placed().keys()
    merged = run("merge events/3 events/4 --wait")
    assert "merge events/3 on " in merged.stdout
    assert ": done" in merged.stderr
    assert placed().keys() - {0, 1, 2} == {5}


def test_a_drained_leaf_stays_empty_until_it_is_undrained() -> None:
    run("drain leaf-1 --wait --max-concurrent 1")
    assert list(placed().values()) == [{"leaf-0", "leaf-2"}] * 3
    assert "live, drained" in run("nodes").stdout
    assert run("rebalance --wait").stdout.startswith("nothing to move\n")
    run("nodes undrain leaf-1")
    run("rebalance --wait --min-serving 2")
    assert [one["replicas"] for one in told("nodes") if one["role"] == "leaf"] == [2, 2, 2]


def test_cluster_settings(connection: Connection) -> None:
    assert told("rebalance --auto --by load")["enabled"]
    assert "automatic balancing is on, by load" in run("nodes").stdout
    assert run("rebalance --no-auto").stdout == "automatic balancing is off\n"
    connection.cluster.set_replicas("events", 3)
    eventually(lambda: run("shards").stdout.count("3 of 3") == 3, "three replicas")


def test_seek_and_rebuild_with_replicas(connection: Connection) -> None:
    run("source events pause")
    connection.append("events", [{"n": 1}], partition=0)
    assert "skips 1 offsets" in run("source events seek log latest --yes").output
    run("source events resume")
    run("rebuild events")
    assert list(map(len, placed().values())) == [2, 2, 2]


def test_invalid_commands_are_explained_and_change_nothing() -> None:
    before = told("jobs list")
    for line, code, word in [
        ("split events", 2, "events/3"),
        ("split events/9", 1, "9"),
        ("shards other", 1, "other"),
        ("move events/0 --to nowhere", 1, "nowhere"),
        ("merge events/0 other/1", 2, "the same collection"),
        ("drain", 2, "--zone"),
        ("drain --zone moon", 1, "moon"),
        ("rebalance --auto --dry-run", 2, "--dry-run"),
        ("rebalance --plan - --min-serving 2", 2, "--min-serving"),
        ("rebalance --plan -", 1, "not a valid plan"),
        ("nodes remove leaf-0", 1, "leaf-0"),
        ("nodes --format json undrain leaf-0", 2, "after the subcommand undrain"),
        ("jobs wait 999", 1, "999"),
    ]:
        assert word in run(line, code).stderr, line
    assert told("jobs list") == before
