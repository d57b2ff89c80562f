"""`alder collection`, `alder status` and `alder quarantine`."""

import base64
import json

import pytest
from click.testing import CliRunner, Result
from client_fakes import Model

from alder.cli.main import cli
from alder.client import ClusterStatus, Connection
from alder.v1 import catalog_pb2, common_pb2, quarantine_pb2, query_pb2


def run(server: tuple[str, Model], *arguments: str, stdin: str | None = None) -> Result:
    return CliRunner().invoke(cli, [*arguments, "--server", server[0]], input=stdin)


@pytest.mark.parametrize("key", [["a, b"], ["a", "--key", "b"]])
def test_a_key_of_several_fields_is_refused(server, model, key) -> None:
    result = run(server, "collection", "create", "new", "--key", *key)
    assert (result.exit_code, model.requests) == (2, [])
    assert "--key A --shard-by B" in result.stderr


def test_create_with_every_option(server: tuple[str, Model], model: Model) -> None:
    options = ["--key", "id", "--time", "at", "--shard-by", "user"]
    options += ["--shards", "3", "--partitions", "2", "--cluster-by", "kind, a.b"]
    options += ["--retain", "30 days", "--history", "1h"]
    options += ["--index", "tags=none", "--index", "a.b=sorted"]
    sources = ["--source", "file:///a/*.csv", "--source", "file:///b"]
    result = run(server, "collection", "create", "new", *options, *sources)
    assert (result.exit_code, result.stdout) == (0, "created new with 1 shard\n")
    assert model.requests == [
        catalog_pb2.CreateCollectionRequest(
            name="new",
            key_path="id",
            time_path="at",
            shard_by_path="user",
            shards=3,
            source_urls=["file:///a/*.csv", "file:///b"],
            owner_proof=model.requests[0].owner_proof or "missing",
            log_partitions=2,
            settings=catalog_pb2.CollectionSettings(
                cluster_by_paths=["kind", "a.b"],
                retain_us=30 * 86_400_000_000,
                history_us=3_600_000_000,
                indexes=[
                    catalog_pb2.IndexSetting(path="tags", kind="none"),
                    catalog_pb2.IndexSetting(path="a.b", kind="sorted"),
                ],
            ),
        )
    ]
    again = run(server, "collection", "create", "new")
    assert (again.exit_code, again.stderr) == (1, "alder: there is a collection 'new'\n")
    assert run(server, "collection", "create", "x", "--shards", "0").exit_code == 2
    refused = run(server, "collection", "create", "x", "--retain", "a while")
    assert refused.exit_code == 2
    assert "'a while' is not a period" in refused.stderr
    refused = run(server, "collection", "create", "x", "--index", "tags")
    assert refused.exit_code == 2
    assert "'tags' is not a valid index setting; write PATH=KIND" in refused.stderr


def test_list_and_show(server: tuple[str, Model]) -> None:
    listed = run(server, "collection", "list").stdout.splitlines()
    assert [line.split() for line in listed] == [
        ["name", "key", "time", "shards", "replicas", "sources"],
        ["gh", "1", "1", "log"],
    ]
    (entry,) = json.loads(run(server, "collection", "list", "--format", "json").stdout)
    assert (entry["name"], entry["key"], len(entry["shards"])) == ("gh", None, 1)
    shown = run(server, "collection", "show", "gh").stdout
    assert ["actor.login", "VARCHAR"] in [line.split() for line in shown.splitlines()]
    assert "_doc" in shown
    described = json.loads(run(server, "collection", "show", "gh", "--format", "json").stdout)
    assert described["columns"] == [
        {"path": "actor.login", "sql_type": "VARCHAR", "types": ["string"]}
    ]
    unknown = run(server, "collection", "show", "nope")
    assert (unknown.exit_code, unknown.stderr) == (1, "alder: there is no collection 'nope'\n")


def test_drop_asks_for_confirmation(server: tuple[str, Model], model: Model) -> None:
    for answer in ("n\n", ""):
        assert run(server, "collection", "drop", "gh", stdin=answer).exit_code == 1
        assert "gh" in model.collections
    assert run(server, "collection", "drop", "gh", stdin="y\n").stdout == "dropped gh\n"
    assert model.collections == {}
    model.create("gh")
    assert run(server, "collection", "drop", "gh", "--yes").exit_code == 0
    assert model.collections == {}


def test_status(server: tuple[str, Model], model: Model) -> None:
    model.records["gh"] = []
    result = run(server, "status")
    lines = [line.split() for line in result.stdout.splitlines()]
    assert ["leaf-1", "leaf", "(in", "process)", "live"] in lines
    assert ["tailer-1", "tailer", "(in", "process)", "no", "answer"] in lines
    assert ["gh", "1", "0", "9", "4", "5", "0", "0", "2.0"] in lines
    assert ["leaf-1", "pages", "1.0", "2.0", "3", "4", "5"] in lines
    assert "gh/0 is damaged: a page is" in result.stdout
    assert "gh/log/0 is stalled at 3: the topic changed" in result.stdout
    assert result.stderr == "no answer from: tailer-1\n"
    state = json.loads(run(server, "status", "--format", "json").stdout)
    assert state["collections"][0]["lag_records"] == 5
    assert state["nodes"][0]["role"] == "leaf"
    assert state["leaves"][0]["shards"][0]["disk_bytes"] == 2_000_000
    assert state["unreachable"] == ["tailer-1"]


def test_status_begins_with_problems(
    server: tuple[str, Model], monkeypatch: pytest.MonkeyPatch
) -> None:
    answer = query_pb2.StatusResponse()
    for name in "abc":
        answer.problems.add(collection=name, part="log", state="unavailable", message="no room")
    monkeypatch.setattr(Connection, "status", lambda *_, **__: ClusterStatus.from_proto(answer))
    assert run(server, "status").stdout.startswith("a, log (and 2 more): unavailable: no room\n\n")
    paused = json.loads(run(server, "status", "--format", "json").stdout)["problems"]
    assert [one["collection"] for one in paused] == ["a", "b", "c"]


def test_seek_is_refused_while_a_replica_is_down(
    server: tuple[str, Model], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("alder.cli.commands.source.PAUSE_WAIT_S_MAX", 0)
    collection = server[1].collections["gh"]
    collection.sources[0].paused = True
    collection.shards[0].other_leaves.append("leaf-2")
    refused = run(server, "source", "gh", "seek", "log", "5", "--yes")
    assert "replicas of gh on leaf-2 have not reported their positions" in refused.stderr


def test_quarantine(server: tuple[str, Model], model: Model) -> None:
    model.quarantined = [
        common_pb2.QuarantinedRecord(
            source="log", partition=1, offset=7, reason="not valid JSON", value=b"{\x1b[2J\n"
        ),
        common_pb2.QuarantinedRecord(
            source="log", offset=9, reason="invalid UTF-8", value=b"\xff" * 200, size_bytes=200
        ),
    ]
    listed = run(server, "quarantine", "gh", "list", "--format", "jsonl", "--limit", "5").stdout
    first, second = map(json.loads, listed.splitlines())
    assert first == {
        "source": "log",
        "partition": 1,
        "offset": 7,
        "reason": "not valid JSON",
        "size_bytes": 0,
        "value": "{\x1b[2J\n",
    }
    assert base64.b64decode(second["value_base64"]) == b"\xff" * 200
    assert model.requests[0] == quarantine_pb2.QuarantineRequest(collection="gh", records_max=5)
    assert [request.after.offset for request in model.requests] == [0, 9]
    table = run(server, "quarantine", "gh", "list").stdout
    assert "\x1b" not in table
    assert "{\\x1b[2J\\n" in table
    assert "\\xff\\xff" in table


def test_quarantine_shows_one_record_whole(server: tuple[str, Model], model: Model) -> None:
    value = b"\xff{" * 5_000
    model.quarantined = [
        common_pb2.QuarantinedRecord(
            source="log", partition=1, offset=7, reason="not UTF-8", value=value, size_bytes=20_000
        )
    ]
    shown = run(server, "quarantine", "gh", "show", "log/1/7")
    assert shown.stdout_bytes == value
    assert "log/1/7, 20000 bytes: not UTF-8" in shown.stderr
    assert "first 10000 bytes" in shown.stderr
    missing = run(server, "quarantine", "gh", "show", "log/1/8")
    assert missing.exit_code == 1
    assert "log/1/8" in missing.stderr
    assert run(server, "quarantine", "gh", "show", "seven").exit_code == 1


def test_quarantine_redrives_and_drops(server: tuple[str, Model], model: Model) -> None:
    model.good_to_offset = 3
    model.quarantined = [
        common_pb2.QuarantinedRecord(source="log", offset=offset, reason="still bad")
        for offset in range(5)
    ]
    done = run(server, "quarantine", "gh", "redrive").stdout
    assert "3 applied, 2 still in quarantine" in done
    assert "log/0/4" in done
    assert "still bad" in done
    one = run(server, "quarantine", "gh", "redrive", "log/0/1").stdout
    assert one == "1 applied, 0 still in quarantine\n"
    assert run(server, "quarantine", "gh", "drop").exit_code == 2
    assert run(server, "quarantine", "gh", "drop", "--all", "log/0/1").exit_code == 2
    assert run(server, "quarantine", "gh", "drop", "--all").exit_code == 1
    assert run(server, "quarantine", "gh", "drop", "--all", "--yes").stdout == "dropped 5\n"
    dropped = run(server, "quarantine", "gh", "drop", "log/0/4", "--yes").stdout
    assert dropped == "dropped 1\n"


def test_rebuild_can_be_aborted(server: tuple[str, Model], model: Model) -> None:
    assert "aborted the rebuild of gh" in run(server, "rebuild", "gh", "--abort").stdout
    step = catalog_pb2.REBUILD_STEP_ABORT
    assert model.requests == [catalog_pb2.RebuildRequest(name="gh", step=step)]
    assert run(server, "rebuild", "gh", "--abort", "--no-transform").exit_code == 2


def test_source_pause_seek_and_resume(server: tuple[str, Model], model: Model) -> None:
    model.create("gh")
    source = model.collections["gh"].sources.add(name="kafka1", url="kafka://h/t", topic_id="t")
    source.partitions.add(partition=0, skipped=[catalog_pb2.SkippedRange(begin=4, end=1004)])
    listed = run(server, "source", "gh", "list").stdout
    assert ["kafka1", "0", "4", "1003", "1000"] in [line.split() for line in listed.splitlines()]
    early = run(server, "source", "gh", "seek", "kafka1", "latest")
    assert (early.exit_code, early.stdout) == (1, "")
    assert "`alder source gh pause kafka1` first" in early.stderr
    assert run(server, "source", "gh", "pause", "kafka1").stdout == "paused kafka1 of gh\n"
    unknown = run(server, "source", "gh", "seek", "kafka1", "latest", "--yes")
    assert "the end offset of kafka1/0 is not known" in unknown.stderr
    assert (
        "'x' is not a valid position" in run(server, "source", "gh", "seek", "kafka1", "x").stderr
    )
    assert run(server, "source", "gh", "seek", "kafka1", "7").exit_code == 1, "nobody said yes"
    sought = run(server, "source", "gh", "seek", "kafka1", "7", "--yes").stdout
    assert "kafka1/0: skips 7 offsets, 0 to 6" in sought
    assert (
        "kafka1/0: nothing is skipped"
        in run(server, "source", "gh", "seek", "kafka1", "earliest", "--yes").stdout
    )
    rows = [" ".join(line.split()) for line in run(server, "status").stdout.splitlines()]
    assert "gh kafka1 ? ? ? ? paused, 1,000 skipped" in rows
    assert run(server, "source", "gh", "resume").stdout == "resumed all sources of gh\n"
    asked = [one for one in model.requests if isinstance(one, catalog_pb2.ChangeSourcesRequest)]
    assert [one.paused for one in asked if one.HasField("paused")] == [True, False]
    assert asked[1].seeks == [catalog_pb2.PartitionSeek(partition=0, position=0, offset=7)]
    assert run(server, "source", "nothing", "list").exit_code == 1
    assert "no source 'k'" in run(server, "source", "gh", "seek", "k", "3").stderr


def test_no_listing_has_a_stored_password(server: tuple[str, Model], model: Model) -> None:
    model.create("gh")
    url = "kafka://h:1/t?format=avro&registry=http://u:secret@r"
    model.collections["gh"].sources.add(name="kafka1", url=url)
    for command in ("collection list", "collection list --format json", "source gh list"):
        assert "registry=http://***@r" in run(server, *command.split()).stdout
