"""Validates the Helm chart and the Compose file with their tools, Kubernetes' schemas and Alder."""

import json
import re
import shlex
import shutil
import subprocess
import tomllib
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock, patch

import kubernetes_validate
import pytest
import yaml
from click.testing import CliRunner
from conda_forge import installed
from jvm import ToolsMissing
from manual import ROOT

import alder
from alder.cli.main import cli
from alder.config import NodeConfig, settings_from
from alder_log.kafka.url import LogUrl
from alder_server.nodes.readiness import Readiness
from alder_server.nodes.security import auth_of
from alder_server.serve.standalone import StandaloneSettings

CHART = ROOT / "deploy/helm"
POD = {
    "metadata.name": "pod-7",
    "status.podIP": "127.0.0.7",
    "metadata.labels['topology.kubernetes.io/zone']": "west",
}
SHARED = (ROOT / "docs/operate/kubernetes.md").read_text().split("```yaml\n")[1].split("```")[0]
EXTRAS = """
env: [{name: TZ, value: UTC}]
volumes: [{name: logins, secret: {secretName: kafka}}]
volumeMounts: [{name: logins, mountPath: /etc/alder/logins}]
podAnnotations: {prometheus.io/port: "9700"}
leaf: {storage: {className: fast}, tolerations: [{key: storage, operator: Exists}]}
tls: {secretName: certificate}
aggregator: {ports: {http: 7780}, settings: "[settings.admission]\\nrunning_max = 16"}
"""


def tool(package: str, version: str, program: str, *arguments, stdin: str = "") -> str:
    try:
        line = [installed(package, version) / program, *arguments]
    except ToolsMissing as error:
        pytest.skip(f"DEPLOY TESTS SKIPPED: there is no {program}: {error}")
    ran = subprocess.run(line, input=stdin, capture_output=True, text=True)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


def helm(values: str, *command: str, chart: Path = CHART) -> str:
    given = ("--values", "-", "--set", "image.repository=alder", "--kubeconfig", "/dev/null")
    return tool("kubernetes-helm", "4.2.0", "helm", *command, chart, *given, stdin=values)


def objects_of(values: str, chart: Path = CHART) -> dict[tuple[str, str], dict]:
    rendered = filter(None, yaml.safe_load_all(helm(values, "template", "a", chart=chart)))
    return {(one["kind"], one["metadata"]["name"]): one for one in rendered}


def upgraded(running: dict, values: str, folder: Path) -> tuple[dict, str]:
    """The leaves' StatefulSet and the notes, if Kubernetes already has the set ``running``.

    `helm template` asks no cluster and prints no notes, so a copy of the chart is changed for both.
    """
    templates = shutil.copytree(CHART, folder / "chart", dirs_exist_ok=True) / "templates"
    found = f"fromJson {json.dumps(json.dumps(running))}"
    for file in templates.iterdir():
        text = re.sub(
            r'lookup "apps/v1" "StatefulSet".*?"leaf"\)\)', lambda _: found, file.read_text()
        )
        file.write_text(text)
    (templates / "notes.yaml").write_text(
        "kind: Notes\nmetadata: {name: a}\n"
        'text: {{ include (print .Template.BasePath "/NOTES.txt") . | toJson }}'
    )
    objects = objects_of(values, templates.parent)
    return objects["StatefulSet", "a-leaf"], objects["Notes", "a"]["text"]


def node_of(arguments: list[str]) -> NodeConfig:
    """The node configuration that these command-line arguments produce."""
    role, start = arguments[0], Mock()
    with (
        patch(f"alder_server.nodes.{role}.{role}_node", start),
        patch(
            f"alder_server.nodes.{role}.run_{role}", lambda one, _: start(None, one), create=True
        ),
        patch.multiple(
            "alder_server.commands.node",
            server_process=lambda *_: nullcontext(),
            check_ports=Mock(),
            THIS_HOST=Mock(),
            run_until_signal=lambda build, _: build(None),
        ),
    ):
        result = CliRunner().invoke(cli, arguments)
    assert result.exit_code == 0, result.output
    node = start.call_args.args[1]
    settings_from(StandaloneSettings, {role: node.settings}, role)
    assert auth_of(node).required
    if node.log:
        LogUrl.parse(node.log)
    return node


def from_pod(variable: dict) -> str:
    (reference,) = variable["valueFrom"].values()
    return POD[reference["fieldPath"]]


def node_in_pod(pod: dict, objects: dict, folder: Path) -> NodeConfig:
    """A pod's node configuration, with its file mounted and its variables expanded."""
    (container,) = pod["containers"]
    mounts = {one["name"]: one["mountPath"] for one in container["volumeMounts"]}
    (config,) = (one for one in pod["volumes"] if "configMap" in one)
    for name, text in objects["ConfigMap", config["configMap"]["name"]]["data"].items():
        (folder / name).write_text(text)
    variables = {one["name"]: one.get("value") or from_pod(one) for one in container["env"]}
    filled = (re.sub(r"\$\((\w+)\)", lambda at: variables[at[1]], one) for one in container["args"])
    node = node_of([one.replace(mounts[config["name"]], str(folder)) for one in filled])
    assert Path(node.data).is_relative_to(mounts["data"])
    ports = {one["name"]: one["containerPort"] for one in container["ports"]}
    assert (node.listen, node.metrics_port) == (f"0.0.0.0:{ports['grpc']}", ports["metrics"])
    assert (node.pg_port, node.http_port) == (ports.get("pg", ""), ports.get("http", ""))
    secrets = {
        one["name"]: one["secret"]["secretName"] for one in pod["volumes"] if "secret" in one
    }
    files = {f"{mounts['auth']}/{key}" for key in objects["Secret", secrets["auth"]]["data"]}
    assert {auth_of(node).secret_file, auth_of(node).metrics_token_file} == files
    assert node.tls.cert == (f"{mounts['tls']}/tls.crt" if "tls" in secrets else "")
    assert not any("grpc" in probe for name, probe in container.items() if name.endswith("Probe"))
    return node


def test_leaves_and_aggregators_are_sized_by_their_limits(tmp_path: Path) -> None:
    """Without limits they would start a thread for each core of a large machine."""
    values = 'leaf: {resources: {requests: {memory: 16Gi}, limits: {cpu: "8"}}}'
    objects = objects_of(values)
    for key, limits in {
        ("StatefulSet", "a-leaf"): {"cpu": "8", "memory": "16Gi"},
        ("Deployment", "a-aggregator"): {"cpu": "1", "memory": "2Gi"},
    }.items():
        pod = objects[key]["spec"]["template"]["spec"]
        assert pod["containers"][0]["resources"].get("limits") == limits
        # The default budget leaves a margin below the limit.
        assert node_in_pod(pod, objects, tmp_path).memory_bytes == 0


@pytest.mark.parametrize("values", [EXTRAS, SHARED], ids=["one controller", "three"])
def test_the_chart_gives_valid_objects_and_nodes(values: str, tmp_path: Path) -> None:
    helm(values, "lint", "--strict")
    objects = objects_of(values)
    for one in objects.values():
        kubernetes_validate.validate(one, "1.35", strict=True)
    shared = values is SHARED
    for role in ("controller", "tailer", "aggregator", "leaf"):
        spec = objects["StatefulSet" if role == "leaf" else "Deployment", f"a-{role}"]["spec"]
        pod, labels = spec["template"]["spec"], spec["template"]["metadata"]["labels"]
        node = node_in_pod(pod, objects, tmp_path)
        assert [node.node_id, node.advertise, node.zone] == list(POD.values())[:3]
        assert node.controller == ("" if role == "controller" else "a-controller:7700")
        assert bool(node.catalog and node.log and node.storage) == shared
        assert bool(node.tls.cert and node.tls.peer_name) != shared
        budget = objects["PodDisruptionBudget", f"a-{role}"]["spec"]
        assert budget["selector"] == spec["selector"] == {"matchLabels": labels}
        assert role == "tailer" or objects["Service", f"a-{role}"]["spec"]["selector"] == labels
    (leaf,) = pod["containers"]
    paths = [leaf[probe]["httpGet"]["path"] for probe in ("startupProbe", "readinessProbe")]
    assert paths == list(Readiness("", Mock(), Mock(), 0).probes)
    assert leaf["image"] == f"alder:{alder.__version__}"
    controller = objects["Deployment", "a-controller"]["spec"]
    assert controller["strategy"]["type"] == ("RollingUpdate" if shared else "Recreate")
    assert (("PersistentVolumeClaim", "a-controller") in objects) != shared
    assert (objects["Service", "a-controller"]["spec"].get("clusterIP") == "None") == shared


def test_the_chart_refuses_several_controllers_on_one_disk() -> None:
    with pytest.raises(AssertionError, match="need both catalog and log"):
        helm("controller: {pods: 2}", "template")


def test_each_role_can_have_its_own_image_tag() -> None:
    objects = objects_of("image: {tag: old}\nleaf: {imageTag: new}\naggregator: {imageTag: new}")
    containers = (
        one["spec"]["template"]["spec"]["containers"][0]
        for (kind, _), one in objects.items()
        if kind in ("StatefulSet", "Deployment")
    )
    assert {one["name"]: one["image"] for one in containers} == {
        "leaf": "alder:new",
        "aggregator": "alder:new",
        "tailer": "alder:old",
        "controller": "alder:old",
    }


def test_an_upgrade_keeps_the_immutable_fields_of_the_leaves(tmp_path: Path) -> None:
    values = "leaf: {storage: {size: 200Gi}, podManagementPolicy: OrderedReady}"
    running = objects_of("")["StatefulSet", "a-leaf"]
    after, notes = upgraded(running, values, tmp_path)
    assert after["spec"] == running["spec"]
    recreate = "kubectl delete statefulset a-leaf --namespace default --cascade=orphan"
    assert recreate in notes
    assert "kubectl patch pvc data-a-leaf-2" in notes
    assert "kubectl patch" not in upgraded(running, "", tmp_path)[1]

    created, notes = upgraded({}, values, tmp_path)
    (claim,) = created["spec"]["volumeClaimTemplates"]
    assert claim["spec"]["resources"]["requests"]["storage"] == "200Gi"
    assert created["spec"]["podManagementPolicy"] == "OrderedReady"
    assert recreate not in notes


def test_leaves_are_not_restarted_while_one_is_not_ready(tmp_path: Path) -> None:
    running = objects_of("")["StatefulSet", "a-leaf"]
    ready, degraded = (running | {"status": {"readyReplicas": count}} for count in (3, 2))
    with pytest.raises(AssertionError, match=r"2 of 3 leaves are ready.*restartWhileUnready"):
        upgraded(degraded, "leaf: {imageTag: new}", tmp_path)
    for before, values, restarts in (
        (ready, "leaf: {imageTag: new}", True),
        (degraded, "leaf: {imageTag: new, restartWhileUnready: true}", True),
        (degraded, "leaf: {pods: 4}\ntailer: {imageTag: new}", False),
    ):
        after, _ = upgraded(before, values, tmp_path)
        assert (after["spec"]["template"] != running["spec"]["template"]) == restarts


def test_compose_gives_nodes_that_find_each_other() -> None:
    file = ROOT / "deploy/compose.yaml"
    text = tool("docker-compose", "5.5.1", "docker-compose", "--file", file, "config")
    services = yaml.safe_load(text)["services"]
    for name, service in services.items():
        node = node_of(service["command"])
        assert (node.node_id, node.listen) == (name, "0.0.0.0:7700")
        (secret,) = service["secrets"]
        assert auth_of(node).secret_file == f"/run/secrets/{secret['source']}"
        if name != "controller":
            assert (node.advertise, node.controller) == (name, "controller:7700")
        if service["command"][0] in ("controller", "leaf"):
            (volume,) = service["volumes"]
            assert (volume["source"], volume["target"]) == (name, node.data)
        assert Path(service["build"]["context"], service["build"]["dockerfile"]).is_file()
    published = [port["host_ip"] for one in services.values() for port in one.get("ports", ())]
    assert set(published) == {"127.0.0.1"}


def copied_files() -> set[str]:
    lines = re.findall(r"^COPY (\w.*)", (ROOT / "deploy/Dockerfile").read_text(), re.MULTILINE)
    return {name for line in lines for name in shlex.split(line)[:-1]}


def test_the_image_gets_all_files_that_the_package_is_built_from() -> None:
    copied = copied_files()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    packages = project["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    assert {*packages, project["project"]["readme"]} <= copied
    assert all((ROOT / name).exists() for name in copied)


def test_the_build_context_has_only_the_files_of_the_image() -> None:
    """Data directories, keys and environments in a checkout must not be sent to the builder."""
    first, *patterns = re.findall(r"^[^#\n].*", (ROOT / ".dockerignore").read_text(), re.MULTILINE)
    assert first == "*"
    assert {one[1:] for one in patterns if one.startswith("!")} == copied_files()
