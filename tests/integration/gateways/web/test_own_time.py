"""Every way in gives an event its own time, and a rebuild repairs a collection that lacks it."""

import json
import subprocess

import pytest
from click.testing import CliRunner
from http_client import Http
from listening_server import listening
from terminal import ALDER

from alder.catalog.model import CollectionSettings
from alder.cli.main import cli
from alder.client import Error
from alder.v1.catalog_pb2 import REBUILD_STEP_BEGIN

LOCAL = "2026-07-01 08:00:00"
IN_BERLIN = "2026-07-01 06:00:00"
BERLIN = "Europe/Berlin"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("own_time"), auth=True, postgres=False) as one:
        yield one


@pytest.fixture(scope="module")
def db(server):
    with server.connect() as connection:
        yield connection


@pytest.fixture
def http(server):
    return Http(server.http_port, server.token)


@pytest.fixture
def times(db, http):
    def found(name: str) -> list[str]:
        assert http("POST", f"/{name}/_refresh").status == 200
        sql = f"SELECT if(_time = _log_time, 'arrival', _time::VARCHAR) FROM {name} ORDER BY 1"
        return [one for (one,) in db.execute(sql).fetchall()]

    return found


@pytest.fixture
def alder(server):
    return lambda *words, **more: CliRunner().invoke(cli, words, env=server.environment(), **more)


def lines(*documents: dict) -> str:
    return "".join(json.dumps(one) + "\n" for one in documents)


def bulk(http, path: str, *documents: dict, **headers: str) -> None:
    body = "".join(lines({"index": {}}, one) for one in documents)
    assert not http("POST", path, body, **headers)["errors"]


def test_bulk(http, times, caplog):
    caplog.set_level("INFO")
    bulk(http, "/usual/_bulk", {"timestamp": LOCAL})
    bulk(http, "/usual/_bulk", {"ts": 1772352000}, {"time": 12}, {"n": 12})
    assert times("usual") == ["2026-03-01 08:00:00", LOCAL, "arrival", None]
    bulk(http, "/other/_bulk", {"seen": LOCAL}, alder_time_zone=BERLIN)
    assert times("other") == [IN_BERLIN]
    assert "created other on first use: _time comes from the field seen" in caplog.text
    bulk(http, "/arriving/_bulk?time_path=_log_time", {"@timestamp": LOCAL})
    assert times("arriving") == ["arrival"]


def test_an_index_that_is_created_empty_keeps_its_time_through_patches(db, http, times):
    assert http("PUT", f"/empty?time_zone={BERLIN}", {}).status == 200
    assert http("PUT", "/empty/_doc/a", {"time": LOCAL, "n": 1}).status == 201
    assert http("POST", "/empty/_update/a", {"doc": {"n": 2}}).status == 200
    db.execute("UPDATE empty SET n = 3")
    assert times("empty") == [IN_BERLIN]
    assert db.execute("SELECT n FROM empty").fetchall() == [(3,)]


@pytest.mark.parametrize("route", ["documents", "files"])
def test_documents_and_files(http, times, route):
    path, body = f"/v1/collections/{route}/{route}", lines({"id": 1772352000, "startedAt": LOCAL})
    assert "field startedAt" in http("POST", f"{path}?time_zone=europe/berlin", body)["event_time"]
    assert times(route) == [IN_BERLIN]
    assert http("POST", f"{path}?time_path=id", body).status == 409
    assert http("POST", f"{path}?time_zone=UTC", body).status == 409
    assert http("POST", f"{path}?time_zone=europe/berlin", body).status == 200
    assert http("POST", f"/v1/collections/never/{route}?time_zone=Mars", body).status == 400
    assert http("HEAD", "/never").status == 404


def test_otlp(http, times):
    record = {"timeUnixNano": "1772352000000000000"}
    record["attributes"] = [{"key": "at", "value": {"stringValue": LOCAL}}]
    body = {"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]}
    http("POST", "/v1/logs", body, alder_collection="found", alder_time_path="auto")
    assert times("found") == ["2026-03-01 08:00:00"]
    http("POST", f"/v1/logs?time_path=attributes.at&time_zone={BERLIN}", body)
    assert times("otel_logs") == [IN_BERLIN]


def test_ingest(alder, times, tmp_path):
    (tmp_path / "a.csv").write_text(f"day,left_at\n2026-01-01,{LOCAL}\n")
    (tmp_path / "b.csv").write_text("day,left_at\n2026-01-01,2026-07-01T08:00:00+01:00\n")
    files = [str(tmp_path / name) for name in ("a.csv", "b.csv")]
    done = alder("ingest", "trips", *files, "--create", "--time-zone", BERLIN)
    assert f"the field left_at; times without a zone are in {BERLIN}" in done.stderr
    assert times("trips") == [IN_BERLIN, "2026-07-01 07:00:00"]
    assert "alder rebuild trips --time" in alder("ingest", "trips", *files, "--time", "day").stderr
    assert alder("ingest", "unset", files[0], "--create", "--time", "_log_time").exit_code == 0
    assert times("unset") == ["arrival"]


def test_dev(tmp_path):
    (tmp_path / "a.jsonl").write_text(lines({"ts": LOCAL}))
    command = [*ALDER, "dev", tmp_path / "a.jsonl", "--time-zone", BERLIN]
    sql = "SELECT _time::VARCHAR FROM a"
    done = subprocess.run(command, input=sql, capture_output=True, text=True, check=True)
    assert IN_BERLIN in done.stdout
    assert "created a: _time comes from each event's" in done.stderr


@pytest.mark.parametrize(("sql_type", "expected"), [("VARCHAR", IN_BERLIN), ("TIMESTAMP", LOCAL)])
def test_sql_reads_timestamps_in_the_zone_of_the_connection(db, times, sql_type, expected):
    name = f"of_{sql_type.lower()}"
    options = f"time = 't', time_zone = '{BERLIN}'"
    db.execute(f"CREATE TABLE {name} (t {sql_type}, n INT) WITH ({options})")
    db.execute(f"INSERT INTO {name} VALUES ({sql_type} '{LOCAL}', 1)")
    db.execute(f"UPDATE {name} SET n = 2")
    assert times(name) == [expected]
    with pytest.raises(Error, match="no time zone 'Mars'"):
        db.execute("CREATE TABLE never WITH (time = 't', time_zone = 'Mars') AS SELECT now() AS t")


def test_a_rebuild_repairs_the_time(db, alder, times):
    assert alder("collection", "create", "late").exit_code == 0
    db.append("late", [{"time": LOCAL}])
    assert times("late") == ["arrival"]
    for options, expected in (
        (("--time", "auto"), LOCAL),
        (("--time-zone", BERLIN), IN_BERLIN),
        ((), IN_BERLIN),
        (("--time", "_log_time"), "arrival"),
    ):
        assert alder("rebuild", "late", *options).exit_code == 0
        assert times("late") == [expected]
    for path, is_absent in (("tmie", True), ("time", False)):
        assert ("no event has" in alder("rebuild", "late", "--time", path).stderr) == is_absent
    db.rebuild("late", REBUILD_STEP_BEGIN, time_path="time")
    with pytest.raises(Error, match="is being rebuilt with"):
        db.rebuild("late", REBUILD_STEP_BEGIN, time_path="other")


@pytest.mark.parametrize(("has", "lacks"), [("define", "operate"), ("operate", "define")])
def test_another_time_may_reveal_expired_rows_and_needs_both_privileges(server, db, has, lacks):
    name = f"with_{has}"
    db.create_collection(name, time_path="t", settings=CollectionSettings(retain_us=10**9))
    db.access.grant(name, [has], on=name)
    with server.connect(token=db.access.create_token(name, roles=[name]).secret) as user:
        for change in ({"time_path": ""}, {"time_zone": BERLIN}):
            with pytest.raises(Error, match=f"privilege {lacks}"):
                user.rebuild(name, REBUILD_STEP_BEGIN, **change)
