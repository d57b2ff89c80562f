"""Shippers with their default settings: their index names, their handshakes and their bad text."""

import json
import os
import shutil
import socket
import subprocess
import tomllib
from datetime import UTC, datetime, timedelta
from pathlib import Path

import jvm
import pytest
from http_client import Http
from listening_server import listening
from waiting import WAIT_S_MAX, eventually

from alder.config import settings_from
from alder.errors import AlderError
from alder_server.gateways.http import otlp
from alder_server.gateways.otlp.signals import LOGS
from alder_server.serve.standalone import StandaloneSettings

HERE = Path(__file__).parent
MANUAL = (HERE.parents[3] / "docs/load/shippers.md").read_text()
PACKAGES = [
    "pino@10.4.0",
    "pino-elasticsearch@9.0.0",
    "winston@3.19.0",
    "winston-elasticsearch@0.19.0",
]
SYSLOG_NG = "syslog-ng-core syslog-ng-mod-http syslog-ng-scl libivykis0 libnet1 libpcre3 libwrap0"
TEXTS = [f'disk "{number:03}" is é' for number in range(150)]
RULES = """
[aggregator.index_rules."kept-*"]
time = "sent"
time_zone = "Asia/Tokyo"
retain = "52000 weeks"
[aggregator.index_rules."guessed"]
retain = "1 day"
[aggregator.index_rules."made-*"]
collection = "made"
"""


def example(start: str) -> str:
    return start + MANUAL.split(f"\n{start}")[1].split("```")[0]


def settings_of(text: str) -> StandaloneSettings:
    return settings_from(StandaloneSettings, tomllib.loads(text), "file")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    settings = settings_of(example("[aggregator.index_rules") + RULES)
    root = tmp_path_factory.mktemp("defaults")
    with listening(root, auth=True, postgres=False, settings=settings) as one:
        yield one


@pytest.fixture(scope="module")
def http(server, admin) -> Http:
    admin.access.grant("shipper", ["append", "define"], on="*")
    return Http(server.http_port, admin.access.create_token("shipper", roles=["shipper"]).secret)


def bulk(http: Http, index: str, *documents: bytes) -> None:
    body = b"".join(b'{"index":{}}\n' + one + b"\n" for one in documents)
    assert http("POST", f"/{index}/_bulk?refresh=true", body)["errors"] is False


def await_values(admin, sql: str, expected: list[str]) -> None:
    def arrived() -> bool:
        return sorted(row[0] for row in admin.execute(sql).fetchall()) == sorted(expected)

    eventually(arrived, "the messages", (AssertionError, AlderError))


def install_loggers(directory: Path) -> None:
    options = ["--prefix", str(directory), "--ignore-scripts", "--no-audit", "--no-fund"]
    subprocess.run(["npm", "install", *options, *PACKAGES], check=True)


def unpack_syslog_ng(directory: Path) -> None:
    """Debian can't install it beside rsyslog."""
    (directory / "lists/partial").mkdir(parents=True)
    apt = ["apt-get", "-qq", "-o", f"Dir::State::Lists={directory}/lists", "-o", "Dir::Cache=."]
    subprocess.run([*apt, "update"], cwd=directory, check=True)
    subprocess.run([*apt, "download", *SYSLOG_NG.split()], cwd=directory, check=True)
    for package in directory.glob("*.deb"):
        subprocess.run(["dpkg-deb", "--extract", package, directory], check=True)
    shutil.rmtree(directory / "lists")


@pytest.mark.skipif(not shutil.which("npm"), reason="JAVASCRIPT TESTS SKIPPED: npm is missing")
@pytest.mark.parametrize(
    ("name", "sql"),
    [
        ("pino", "SELECT msg FROM pino WHERE _time = time::TIMESTAMP"),
        ("winston", """SELECT message FROM logs WHERE _time = "@timestamp"::TIMESTAMP"""),
    ],
)
def test_node_loggers_deliver_every_record(admin, http, name, sql) -> None:
    modules = jvm.cached("-".join(PACKAGES).replace("@", "-"), install_loggers) / "node_modules"
    url, texts = f"http://127.0.0.1:{http.port}", json.dumps([*TEXTS, "cut \ud83d"])
    subprocess.run(
        ["node", HERE / "node_loggers.js", name, url, http.token, texts],
        env={"PATH": os.environ["PATH"], "NODE_PATH": str(modules)},
        timeout=WAIT_S_MAX,
        check=True,
    )
    await_values(admin, sql, [*TEXTS, "cut \ufffd"])


@pytest.mark.skipif(not shutil.which("apt-get"), reason="SYSLOG-NG TESTS SKIPPED: needs Debian")
def test_syslog_ng_delivers_every_record(admin, http, tmp_path_factory) -> None:
    home, root = jvm.cached("syslog-ng", unpack_syslog_ng), tmp_path_factory.mktemp("ng")
    destination = (
        example("destination ").replace("8080", str(http.port)).replace("TOKEN", http.token)
    )
    (root / "conf").write_text(
        f'@version: 3.38\n@include "{home}/usr/share/syslog-ng/include/scl/elas*/*-http.conf"\n'
        f'{destination}log {{ source {{ unix-dgram("{root}/in"); }}; destination(alder); }};\n'
    )
    [modules] = home.glob("usr/lib/syslog-ng/3.*")
    libraries = [modules.parent, *home.glob("usr/lib/*-gnu"), *home.glob("lib/*-gnu")]
    command = [home / "usr/sbin/syslog-ng", "-F", "--no-caps", f"--module-path={modules}"]
    command += ["-f", root / "conf", "-R", root / "state", "-p", root / "pid", "-c", root / "ctl"]
    with subprocess.Popen(
        command, env={"LD_LIBRARY_PATH": ":".join(map(str, libraries))}
    ) as process:
        try:
            eventually((root / "in").exists, "the socket")
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                for text in (*map(str.encode, TEXTS), b"caf\xe9"):
                    sender.sendto(b"<11>app: " + text, f"{root}/in")
            sql = """SELECT MESSAGE FROM syslog WHERE _time = "@timestamp"::TIMESTAMP"""
            await_values(admin, f"{sql} AND PROGRAM = 'app'", [*TEXTS, r"caf\xe9"])
        finally:
            process.kill()


def test_bad_text_is_repaired(admin, http) -> None:
    texts = {
        b"caf\xe9 \xc3\xa9": "café é",
        rb"\ud83d \ude00\ud83d\ude00\uD83D": "\ufffd \ufffd😀\ufffd",
        rb"\\ud83d \\\ud83d": "\\ud83d \\\ufffd",
    }
    bulk(http, "broken", *(b'{"message":"%b"}' % one for one in texts))
    assert http("POST", "/broken/_doc", b'{"message":"\xe4"}').status == 201
    await_values(admin, "SELECT message FROM broken", [*texts.values(), "ä"])
    records = b",".join(b'{"body":{"stringValue":"%b"}}' % one for one in texts)
    body = b'{"resourceLogs":[{"scopeLogs":[{"logRecords":[%b]}]}]}' % records
    http("POST", "/v1/logs", body, content_type="application/json", alder_collection="as_json")
    await_values(admin, "SELECT message FROM as_json", [*texts.values()])


def test_bad_text_in_protobuf_is_repaired_at_every_level(admin, http) -> None:
    pair = {"key": "k~", "value": {"array_value": {"values": [{"string_value": "v~"}]}}}
    record = {"body": {"string_value": "b~"}, "severity_text": "s~", "attributes": [pair]}
    scope = {"scope": {"name": "n~"}, "log_records": [record]}
    request = LOGS.request(
        resource_logs=[{"resource": {"attributes": [pair]}, "scope_logs": [scope]}]
    )
    body = request.SerializeToString().replace(b"~", b"\xe9")
    http("POST", "/v1/logs", body, content_type=otlp.PROTOBUF, alder_collection="as_protobuf")
    parts = 'message, level, scope.name, attributes."ké"[1], resource."ké"[1]'
    await_values(admin, f"SELECT concat({parts}) FROM as_protobuf", ["bésénévévé"])


def test_rules_define_the_collections_that_are_created_on_first_use(admin, http) -> None:
    now = datetime.now(UTC)
    for age in (0, 1, 40):
        day = now - timedelta(age)
        bulk(http, f"logs-{day:%Y.%m.%d}", f'{{"@timestamp":"{day}","age":"{age}"}}'.encode())
    await_values(admin, "SELECT age FROM logs WHERE age IS NOT NULL", ["0", "1"])
    document = b'{"time":"2020-01-01T00:00:00Z","sent":"2021-01-01 09:00:00"}'
    bulk(http, "kept-2021.01.01", document)
    assert http("POST", "/v1/collections/kept_too/documents", document).status == 200
    for name in ("kept_2021_01_01", "kept_too"):
        await_values(admin, f"SELECT _time::VARCHAR FROM {name}", ["2021-01-01 00:00:00"])
    bulk(http, "guessed", b'{"installed_at":"2020-01-01T08:00:00Z"}')
    await_values(admin, "SELECT installed_at FROM guessed", ["2020-01-01T08:00:00Z"])
    assert [http("PUT", f"/made-{number}", {}).status for number in (1, 2)] == [200, 200]
    assert http("HEAD", "/made-3").status == http("GET", "/made-3/_refresh").status == 200


def test_daily_indexes_without_a_rule_get_a_hint(server, admin, http) -> None:
    long = "app-kubernetes.container_logs-payments-backend-production-eu-{}-2026.12.{}"
    for name in (long.format(1, 30), long.format(1, 31), long.format(2, 31)):
        bulk(http, name, b'{"a":1}')
    hints = [one for one in admin.status().warnings if "index_rules" in one]
    assert sorted("_2026_12_31 and 1 more" in one for one in hints) == [False, True]
    admin.access.grant("tenant", ["query"], on="logs")
    token = admin.access.create_token("tenant", roles=["tenant"]).secret
    with server.connect(token=token) as tenant:
        assert not any("index_rules" in one for one in tenant.status().warnings)


def test_logstash_gets_its_rollover_alias(http) -> None:
    path = "/%3Cecs-logstash-%7Bnow%2Fd%7D-000001%3E"
    assert http("PUT", path, {"aliases": {"ecs-logstash": {"is_write_index": True}}}).status == 200
    assert "needs exactly one alias" in http("PUT", path, {})["error"]["reason"]


@pytest.mark.parametrize(
    "rule",
    [
        '"a*".retain = "soon"',
        '"a*".collection = "a-b"',
        '"a*".time_zone = "Mars"',
        '"a*".x = ""',
        '"a?" = {}',
        "a = 1",
    ],
)
def test_an_invalid_rule_stops_the_server(rule: str) -> None:
    with pytest.raises(AlderError, match="index_rules"):
        settings_of(f"[aggregator.index_rules]\n{rule}")
