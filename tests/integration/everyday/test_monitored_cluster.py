"""A cluster monitored by a real Prometheus with the shipped rules, and by a trace collector.

Each node has its own small disk. The last test breaks the cluster.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import urlopen

import grpc
import pytest
import yaml
from click.testing import CliRunner
from deployment import cluster
from jvm import free_port
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2, trace_service_pb2_grpc
from prometheus_client.parser import text_string_to_metric_families
from waiting import WAIT_S_MAX, eventually

from alder.cli.main import cli
from alder.client import Error

ROOT = Path(__file__).parents[3]
SHIPPED = ROOT / "deploy/monitoring"
PAGE = (ROOT / "docs/operate/monitoring.md").read_text()
CAUSED = {"SourceStandsStill", "DiskNearlyFull", "LeafGone", "LogUnwritable", "ErrorRate"}
DISK_MIB = 600
OWN_DISK = (
    *("unshare", "--mount", "--map-root-user", "sh", "-c"),
    f'mkdir -p "$0" && mount -t tmpfs -o size={DISK_MIB}m tmpfs "$0" && exec "$@"',
)
COUNT = "SELECT count(*) FROM events WHERE n >= 0"


class Collector(trace_service_pb2_grpc.TraceServiceServicer):
    def __init__(self, stack):
        self.spans = []
        server = grpc.server(stack.enter_context(ThreadPoolExecutor(1)))
        trace_service_pb2_grpc.add_TraceServiceServicer_to_server(self, server)
        self.environment = {
            "ALDER_TRACES": "1",
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}",
            "OTEL_EXPORTER_OTLP_TIMEOUT": "100",
            "OTEL_BSP_SCHEDULE_DELAY": "100",
        }
        server.start()
        stack.callback(server.stop, None)

    def Export(self, request, context):
        for sent in request.resource_spans:
            names = attributes(sent.resource)
            node = names["service.instance.id"] if names["service.name"] == "alder" else "client"
            self.spans += [(node, span) for scope in sent.scope_spans for span in scope.spans]
        return trace_service_pb2.ExportTraceServiceResponse()

    def of(self, query_id, count):
        def found():
            own = {n: one for n, one in self.spans if attributes(one)["alder.query_id"] == query_id}
            return len(own) == count and own

        return eventually(found, "the spans")


def attributes(message):
    return {one.key: one.value.string_value for one in message.attributes}


class Monitored:
    def __init__(self, root, stack):
        self.root, self.collector = root, Collector(stack)
        self.cluster = cluster(
            root,
            {"seal_rows": 50, "merge_factor": 2},
            2,
            1,
            {"slow_query_s": 0},
            {"lease_s": 60},
            {"retry_delay_s_max": 0.5},
        )
        self.ports = {name: free_port() for name in self.cluster.processes}
        traced = [f"{name}={value}" for name, value in self.collector.environment.items()]
        for name, process in self.cluster.processes.items():
            line = *OWN_DISK, str(root / name), "env", *traced, sys.executable, *process.program
            process.program = "-c", "import os, sys; os.execvp(sys.argv[1], sys.argv[1:])", *line
            process.arguments += ["--metrics-port", str(self.ports[name]), "--log-format", "json"]
            stack.callback(process.kill)
        self._start_prometheus(stack)
        self.cluster.start()
        self.connection = stack.enter_context(self.cluster.connect())
        eventually(lambda: len(self.connection.status().catalog.nodes) == 4, "all nodes")
        self.connection.create_collection("events", shards=2, replicas=1, log_partitions=1)
        token = self.connection.append("events", [{"n": n} for n in range(200)])
        assert self.connection.execute(COUNT, min_positions=token).fetchall() == [(200,)]

    def _start_prometheus(self, stack):
        """Starts Prometheus with the shipped files, but with other targets and durations."""
        rules = yaml.safe_load((SHIPPED / "alerts.yml").read_text().replace("[5m]", "[5s]"))
        for rule in rules["groups"][0]["rules"]:
            rule["for"] = "1s" if rule["alert"].removeprefix("Alder") in CAUSED else "1h"
        (self.root / "alerts.yml").write_text(yaml.dump(rules))
        config = yaml.safe_load((SHIPPED / "prometheus.yml").read_text())
        config["global"] = {"scrape_interval": "1s", "evaluation_interval": "500ms"}
        targets = [f"127.0.0.1:{port}" for port in self.ports.values()]
        config["scrape_configs"][0]["static_configs"] = [{"targets": targets}]
        (self.root / "prometheus.yml").write_text(yaml.dump(config))
        (self.root / "metrics.token").write_text("unused")
        self.prometheus = f"127.0.0.1:{free_port()}"
        options = "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--log.level=warn"
        line = ["prometheus", *options, f"--web.listen-address={self.prometheus}"]
        stack.callback(stack.enter_context(subprocess.Popen(line, cwd=self.root)).kill)

    def ask(self, expression):
        url = f"http://{self.prometheus}/api/v1/query?{urlencode({'query': expression})}"
        with urlopen(url, timeout=WAIT_S_MAX) as answer:
            return json.load(answer)["data"]["result"]

    def comes(self, expression):
        return eventually(lambda: self.ask(expression), expression, OSError)

    def alerts(self, expression='ALERTS{alertstate="firing"}'):
        found = (one["metric"] for one in self.ask(expression))
        return {one["alertname"].removeprefix("Alder"): one for one in found}

    def fires(self, name, meanwhile=lambda: None):
        def labels():
            with suppress(Error):
                meanwhile()
            return self.alerts().get(name)

        return eventually(labels, f"the alert {name}")

    def exposed(self, node):
        with urlopen(f"http://127.0.0.1:{self.ports[node]}/metrics", timeout=WAIT_S_MAX) as answer:
            return answer.read().decode()

    def fill(self, node, left_mib):
        """Fills the node's private disk until ``left_mib`` MiB are free."""
        disk = Path(f"/proc/{self.cluster.processes[node].process.pid}/root{self.root / node}")
        with (disk / "ballast").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - (left_mib << 20))
        return disk / "ballast"

    def alder(self, *arguments):
        return CliRunner().invoke(cli, [*arguments, "--server", self.cluster.target])


@pytest.fixture(scope="module")
def watched(tmp_path_factory):
    root = tmp_path_factory.mktemp("monitored")
    if not all(map(shutil.which, ("prometheus", "promtool", "unshare"))):
        pytest.skip("MONITORING TESTS SKIPPED: they need prometheus, promtool and unshare")
    if subprocess.run([*OWN_DISK, root, "true"]).returncode:
        pytest.skip("MONITORING TESTS SKIPPED: this system allows no mounts of one's own")
    with ExitStack() as stack:
        yield Monitored(root, stack)


def panels():
    shown = json.loads((SHIPPED / "dashboard.json").read_text())["panels"]
    return [one["expr"] for panel in shown for one in panel.get("targets", ())]


def test_promtool_finds_no_fault(watched):
    def check(*arguments, text=""):
        line = ["promtool", "check", *arguments]
        ran = subprocess.run(line, input=text, capture_output=True, text=True)
        assert ran.returncode == 0, ran.stdout + ran.stderr

    check("rules", "--lint-fatal", SHIPPED / "alerts.yml")
    check("config", "--syntax-only", SHIPPED / "prometheus.yml")
    for node in watched.ports:
        check("metrics", text=watched.exposed(node))


def test_the_manual_rules_and_panels_name_the_metrics_that_exist(watched):
    documented, labels = {}, set()
    for names, cell in re.findall(r"^\| (`alder_.*?)\|(.*?)\|", PAGE, re.MULTILINE):
        labels = labels if "the same" in cell else set(re.findall(r"\w+", cell))
        documented |= dict.fromkeys(re.findall(r"\w+", names), labels)
    for text in map(watched.exposed, watched.ports):
        assert set(re.findall(r"# TYPE (alder_\w+)", text)) == set(documented)
        for family in text_string_to_metric_families(text):
            for one in family.samples if family.name.startswith("alder_") else ():
                name = family.name if family.type == "histogram" else one.name
                assert set(one.labels) - {"le"} == documented[name], name
    for file in SHIPPED.iterdir():
        used = re.findall(r"(alder_\w+?)(?:_bucket|_count)?\b", file.read_text())
        assert set(used) <= set(documented)
    rules = yaml.safe_load((SHIPPED / "alerts.yml").read_text())["groups"][0]["rules"]
    listed = re.findall(r"^\| `(Alder\w+)` \|.*\| (\w+) \|$", PAGE, re.MULTILINE)
    assert listed == [(one["alert"], one["for"]) for one in rules]


def test_a_query_is_traced_from_the_client_to_the_leaves(watched, monkeypatch):
    for name, value in watched.collector.environment.items():
        monkeypatch.setenv(name, value)
    said = watched.cluster.alder("sql", COUNT, "--stats").stderr
    query_id = re.search(r"query (\w+)", said)[1]
    spans = watched.collector.of(query_id, 4)
    nodes = {span.span_id: node for node, span in spans.items()}
    assert {node: (one.name, nodes.get(one.parent_span_id)) for node, one in spans.items()} == {
        "client": ("alder.execute", None),
        "aggregator": ("alder.query", "client"),
        "leaf-0": ("alder.fragment", "aggregator"),
        "leaf-1": ("alder.fragment", "aggregator"),
    }
    log = watched.root / "aggregator.log"
    entry = json.loads(eventually(lambda: re.search(f".*{query_id}.*\n", log.read_text()), "it")[0])
    assert {one.trace_id.hex() for one in spans.values()} == {entry["trace_id"]}
    assert all(part in entry["plan"] for part in ("class partials", "n >= ?", "leaf-1"))

    with pytest.raises(Error) as failed:
        watched.connection.execute("SELECT 'secret' FROM nothing")
    span = watched.collector.of(failed.value.metadata["query_id"], 1)["aggregator"]
    assert attributes(span)["error.type"] == "UNKNOWN_COLLECTION"
    assert "secret" not in str(span)


def test_a_healthy_cluster_has_correct_metrics_and_no_alert(watched):
    for fact in (
        "sum(alder_appended_records_total) == 200",
        'alder_log_records{collection="events"} == 200',
        "alder_log_disk_bytes > 0",
        'sum(alder_leaf_rows{collection="events"}) == 200',
        'sum(alder_segment_seconds_count{stage="seal"}) > 0',
        "sum(alder_node_live) == 4",
        "alder_catalog_shards == 2",
        f"count(alder_disk_size_bytes == {DISK_MIB << 20}) == 5",
    ):
        watched.comes(fact)

    def mistakes_are_seen():
        with pytest.raises(Error):
            watched.connection.execute("SELECT FROM WHERE")
        return watched.ask('rate(alder_queries_total{outcome="invalid"}[5s] offset 2s) > 0')

    eventually(mistakes_are_seen, "mistakes of users, which are to raise no alert")
    watched.comes("sum(up) == 5 and absent(ALERTS)")
    assert not watched.alerts('last_over_time(ALERTS{alertstate="firing"}[1h])')
    assert watched.alder("status").stdout.startswith("No problems.\n")
    found = json.loads(watched.alder("doctor", "--format", "json").stdout)
    assert {one["level"] for one in found} == {"ok"}
    for check in ("disk", "memory", "open files", "clocks"):
        assert {one["node"] for one in found if one["check"] == check} == set(watched.ports)


def test_alerts_fire_on_failures_and_resolve_afterwards(watched):
    connection = watched.connection
    watched.comes("sum(up) == 5")
    ballast = watched.fill("leaf-0", 200)
    assert watched.fires("DiskNearlyFull")["path"] == str(watched.root / "leaf-0")
    doctor = watched.alder("doctor")
    assert (doctor.exit_code, doctor.stdout.split()[:3]) == (1, ["failed", "disk", "leaf-0:"])
    still = watched.fires("SourceStandsStill", lambda: connection.append("events", [{"n": -1}]))
    assert (still["collection"], still["source"]) == ("events", "log")
    assert re.match(
        r"leaf-0: \d+ MiB of 600 MiB free .*free some space", watched.alder("status").stdout
    )
    assert not {"LogUnwritable", "LeafGone", "ErrorRate"} & watched.alerts().keys()
    ballast.unlink()

    ballast = watched.fill("controller", 50)
    watched.fires("LogUnwritable")
    with pytest.raises(Error):
        connection.append("events", [{"n": -1}], timeout_s=0.5)
    ballast.unlink()
    watched.comes("absent(ALERTS)")

    watched.cluster.processes["leaf-1"].stop()
    watched.fires("ErrorRate", lambda: connection.execute(COUNT))
    assert watched.fires("LeafGone")["node_id"] == "leaf-1"
    assert watched.alder("status").stdout.startswith("leaf-1: the node is down")
    for expression in panels():
        watched.comes(expression.replace("$job", "alder").replace("$__rate_interval", "1h"))
    for node, alert in (("tailer-0", "NoTailer"), ("controller", "NoController")):
        watched.cluster.processes[node].stop()
        watched.comes(f'ALERTS{{alertname="Alder{alert}"}}')
    assert "ProcessDown" in watched.alerts("ALERTS")
