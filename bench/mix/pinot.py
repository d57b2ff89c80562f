"""Apache Pinot for `live-mix`: a realtime upsert table that consumes a Kafka topic.

Kafka, ZooKeeper and Pinot are three servers, and the CPU time and the memory of all of them count.
Pinot's controller, broker and server share one JVM. The settings are those of Pinot 0.11.
"""

import shutil
import socket
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

import orjson
from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from bench.harness import broker
from bench.harness.server import free_port
from bench.mix.servers import LOOPBACK, accepts_connections, find_home, run_server
from bench.mix.systems import System
from bench.mix.workload import DAY_US, KEY, PRODUCTS, Kind, Query, Rows
from bench.peers.base import MissingError

_NOTE: Final = (
    "a realtime upsert table fed by two Kafka partitions, with typed columns, segments sorted by "
    "shop, inverted indexes, a Bloom filter on the key, a range index on the time, and a dimension "
    "table for the products; Kafka and ZooKeeper count as part of it, and Kafka does not sync"
)
_TOPIC: Final = "orders"
_PARTITIONS: Final = 2
_CONSUMING_ROWS_MAX: Final = 600_000
"""The partitions share this limit. Only a committed segment is sorted and has all indexes."""
_CLUSTER: Final = "mix"
_TIMEOUT_S: Final = 120
_POLL_S: Final = 0.2
_OPENED_PACKAGES: Final = ("java.lang", "java.nio", "java.util", "sun.nio.ch")
"""Pinot 0.11 uses private parts of these packages, which Java has closed since version 17."""

_SUMMARY: Final = "SELECT id, placed_us, state, cents FROM orders"
_NEWEST_FIRST: Final = "ORDER BY placed_us DESC LIMIT 20"
_ALL_GROUPS: Final = "LIMIT 1000"
"""Without a limit, Pinot returns ten rows."""
_SQL: Final[Mapping[Kind, str]] = {
    Kind.ORDER: "SELECT id, shop, placed_us, state, cents, buyer_town, lines_json FROM orders "
    "WHERE id = '{}'",
    Kind.NEWEST: _SUMMARY + " WHERE shop = {} " + _NEWEST_FIRST,
    Kind.DAILY: f"SELECT floor(placed_us / {DAY_US}) AS epoch_day, count(*), sum(cents) "
    "FROM orders WHERE shop = {} AND placed_us >= {} "
    f"GROUP BY epoch_day ORDER BY epoch_day {_ALL_GROUPS}",
    Kind.CATEGORIES: "SELECT lookUp('products', 'category', 'product', product) AS category, "
    "sum(cents) FROM orders WHERE shop = {} AND placed_us >= {} "
    f"GROUP BY category ORDER BY category {_ALL_GROUPS}",
    Kind.SEARCH: _SUMMARY + " WHERE buyer_town = '{}' AND product = {} " + _NEWEST_FIRST,
    Kind.TOP: "SELECT shop, sum(cents) AS total FROM orders WHERE placed_us >= {} "
    "GROUP BY shop ORDER BY total DESC, shop LIMIT 10",
    Kind.COUNT: "SELECT count(*) FROM orders",
    Kind.TOTALS: "SELECT count(*), sum(cents), sum(version) FROM orders",
}
_ORDER_COLUMNS: Final = {
    "id": "STRING",
    "version": "INT",
    "shop": "INT",
    "product": "INT",
    "state": "STRING",
    "cents": "INT",
    "origin": "STRING",
    "buyer_email": "STRING",
    "buyer_town": "STRING",
    "buyer_member": "BOOLEAN",
    "lines_json": "STRING",
}
_NESTED_FIELDS: Final = {
    "buyer_email": "jsonPathString(buyer, '$.email')",
    "buyer_town": "jsonPathString(buyer, '$.town')",
    "buyer_member": "jsonPathString(buyer, '$.member')",
    "lines_json": "jsonFormat(lines)",
}
"""Pinot has no nested types, so it computes these columns as it consumes an order."""


class Ports(NamedTuple):
    """The ports of the servers. ``broker`` is Pinot's, and takes the queries."""

    kafka: int
    zookeeper: int
    controller: int
    broker: int
    server_queries: int
    server_admin: int


class PinotLink:
    """Implements Link."""

    def __init__(self, ports: Ports) -> None:
        self._kafka = f"{LOOPBACK}:{ports.kafka}"
        self._connection = _connect(ports.broker)
        self._producer: Producer | None = None

    def upsert(self, lines: Sequence[bytes]) -> None:
        """Returns once Kafka has acknowledged the lines. Pinot consumes them later."""
        if self._producer is None:  # Most links only query, and a producer runs threads.
            self._producer = Producer({"bootstrap.servers": self._kafka, "compression.type": "lz4"})
        failures: list[KafkaError] = []

        def record_failure(error: KafkaError | None, _: Message) -> None:
            if error is not None:
                failures.append(error)

        for line in lines:
            # An upsert table needs all versions of an order in the same partition.
            self._producer.produce(_TOPIC, line, key=line[KEY], on_delivery=record_failure)
        if (pending := self._producer.flush(_TIMEOUT_S)) or failures:
            raise RuntimeError(f"Kafka lacks {pending + len(failures)} orders: {failures[:1]}")

    def query(self, query: Query) -> Rows:
        """Runs a query with its values as literals."""
        return self.run(_SQL[query.kind].format(*query.values))

    def run(self, sql: str) -> Rows:
        """Runs any query. Raises RuntimeError with Pinot's message."""
        body = orjson.dumps({"sql": sql})
        try:
            response = _request(self._connection, "POST", "/query/sql", body)
        except ConnectionError:  # Pinot closes a connection that has been idle for 30 seconds.
            self._connection.close()
            response = _request(self._connection, "POST", "/query/sql", body)
        if response["exceptions"]:
            raise RuntimeError(f"Pinot failed to run {sql}: {response['exceptions']}")
        return response["resultTable"]["rows"] if "resultTable" in response else []


@contextmanager
def run_pinot(folder: Path) -> Iterator[System]:
    """Implements Starter."""
    home = find_home("PINOT_HOME", "lib/*.jar")
    if shutil.which("java") is None:
        raise MissingError("java is not on the PATH; install Java")
    _require_only_loopback()
    folder, ports = folder.absolute(), _choose_ports()
    java = ["java", f"-Djava.io.tmpdir={folder}", "-cp", f"{home}/lib/*"]
    java += [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in _OPENED_PACKAGES]
    with (
        _run_kafka(folder, ports) as kafka_pid,
        _run_zookeeper(java, folder, ports) as zookeeper_pid,
        _run_services(java, folder, ports) as pinot_pid,
    ):
        _create_products(ports)
        _create_orders(ports)
        yield System(
            partial(PinotLink, ports),
            [pinot_pid, kafka_pid, zookeeper_pid],
            _NOTE,
            segments=partial(_count_segments, ports),
        )


def _require_only_loopback() -> None:
    """Pinot's server takes unauthenticated queries on all interfaces, and has no setting for it."""
    if others := [name for _, name in socket.if_nameindex() if name != "lo"]:
        raise MissingError(
            f"Pinot would listen on {', '.join(others)}; run the benchmark in a network namespace "
            "that has only loopback (`unshare -n`, then `ip link set lo up`)"
        )


def _choose_ports() -> Ports:
    ports: set[int] = set()
    while len(ports) < len(Ports._fields):  # free_port() can return a port twice.
        ports.add(free_port())
    return Ports(*ports)


@contextmanager
def _run_kafka(folder: Path, ports: Ports) -> Iterator[int]:
    # broker.broker() gives no process id, and may use a cluster whose cost can't be measured.
    command = [sys.executable, str(broker.SCRIPT), "--port", str(ports.kafka)]
    command += ["--data", str(folder / "kafka")]
    is_ready = partial(accepts_connections, ports.kafka)
    with ExitStack() as stack:
        try:
            pid = stack.enter_context(run_server("kafka", command, folder, is_ready))
        except RuntimeError as error:
            raise MissingError(
                "Kafka can't be downloaded in the network namespace, so run "
                f"deploy/dev/{broker.SCRIPT.name} once outside it; {error}"
            ) from error
        yield pid


def _run_zookeeper(java: Sequence[str], folder: Path, ports: Ports) -> AbstractContextManager[int]:
    settings = {
        "dataDir": folder / "zookeeper",
        "clientPortAddress": LOOPBACK,
        "clientPort": ports.zookeeper,
        "admin.enableServer": "false",
    }
    command = [*java, "-Xmx256m", "org.apache.zookeeper.server.ZooKeeperServerMain"]
    command.append(_write_properties(folder / "zookeeper.properties", settings))
    return run_server("zookeeper", command, folder, partial(accepts_connections, ports.zookeeper))


def _run_services(java: Sequence[str], folder: Path, ports: Ports) -> AbstractContextManager[int]:
    """Runs Pinot's controller, broker and server in one JVM."""
    zookeeper = f"{LOOPBACK}:{ports.zookeeper}"
    roles: Mapping[str, Mapping[str, object]] = {
        "CONTROLLER": {
            **_build_listener("controller.access.protocols", ports.controller),
            "controller.access.protocols.http.vip": "true",
            "controller.host": LOOPBACK,
            "controller.data.dir": folder / "controller",
        },
        "BROKER": {
            **_build_listener("pinot.broker.client.access.protocols", ports.broker),
            "pinot.broker.timeoutMs": _TIMEOUT_S * 1000,
        },
        "SERVER": {
            **_build_listener("pinot.server.adminapi.access.protocols", ports.server_admin),
            "pinot.server.netty.host": LOOPBACK,
            "pinot.server.netty.port": ports.server_queries,
            "pinot.server.grpc.enable": "false",
            "pinot.server.instance.dataDir": folder / "segments",
            "pinot.server.instance.segmentTarDir": folder / "archives",
        },
    }
    shared = {
        "pinot.cluster.name": _CLUSTER,
        "pinot.zk.server": zookeeper,
        # The default is the address of the default route, which the namespace does not have.
        "pinot.set.instance.id.to.hostname": "true",
    }
    command = [*java, "-Xmx4g", "org.apache.pinot.tools.admin.PinotAdministrator"]
    command += ["StartServiceManager", "-zkAddress", zookeeper, "-clusterName", _CLUSTER]
    command += ["-port", "-1", "-bootstrapConfigPaths"]  # -1 turns the manager's own API off.
    for role, settings in roles.items():
        path = folder / f"{role.lower()}.properties"
        command.append(_write_properties(path, {"pinot.service.role": role, **shared, **settings}))
    http_ports = (ports.controller, ports.broker, ports.server_admin)
    return run_server("pinot", command, folder, lambda: all(map(_is_healthy, http_ports)))


def _build_listener(prefix: str, port: int) -> dict[str, object]:
    return {prefix: "http", f"{prefix}.http.host": LOOPBACK, f"{prefix}.http.port": port}


def _write_properties(path: Path, settings: Mapping[str, object]) -> str:
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return str(path)


def _create_products(ports: Ports) -> None:
    """Creates and fills a dimension table, which the server keeps in a hash map for lookUp()."""
    schema = _build_schema("products", "product", {"product": "INT", "category": "STRING"})
    table = {
        "tableType": "OFFLINE",
        "isDimTable": True,
        "segmentsConfig": {
            "schemaName": "products",
            "replication": "1",
            "segmentPushType": "REFRESH",
        },
        "tableIndexConfig": {},
    }
    _create_table(ports, schema, table)
    parameters = urlencode(
        {"tableNameWithType": "products_OFFLINE", "batchConfigMapStr": '{"inputFormat":"json"}'}
    )
    form_lines = [
        b"--products",
        b'Content-Disposition: form-data; name="file"; filename="products.json"',
        b"",
        *map(orjson.dumps, PRODUCTS),
        b"--products--",
    ]
    _request(
        _connect(ports.controller),
        "POST",
        f"/ingestFromFile?{parameters}",
        b"\r\n".join(form_lines),
        content_type="multipart/form-data; boundary=products",
    )
    _await_count(ports, "products", len(PRODUCTS))


def _create_orders(ports: Ports) -> None:
    kafka = f"{LOOPBACK}:{ports.kafka}"
    admin = AdminClient({"bootstrap.servers": kafka})
    admin.create_topics([NewTopic(_TOPIC, _PARTITIONS, 1)])[_TOPIC].result(_TIMEOUT_S)
    schema = _build_schema("orders", "id", _ORDER_COLUMNS)
    schema["dateTimeFieldSpecs"] = [
        {
            "name": "placed_us",
            "dataType": "LONG",
            "format": "1:MICROSECONDS:EPOCH",
            "granularity": "1:MICROSECONDS",
        }
    ]
    plugins = "org.apache.pinot.plugin.stream"
    stream = {
        "streamType": "kafka",
        "stream.kafka.broker.list": kafka,
        "stream.kafka.topic.name": _TOPIC,
        "stream.kafka.consumer.type": "lowlevel",
        "stream.kafka.consumer.prop.auto.offset.reset": "smallest",
        "stream.kafka.consumer.factory.class.name": f"{plugins}.kafka20.KafkaConsumerFactory",
        "stream.kafka.decoder.class.name": f"{plugins}.kafka.KafkaJSONMessageDecoder",
        "realtime.segment.flush.threshold.rows": str(_CONSUMING_ROWS_MAX),
    }
    table = {
        "tableType": "REALTIME",
        "upsertConfig": {"mode": "FULL", "comparisonColumn": "version"},
        "routing": {"instanceSelectorType": "strictReplicaGroup"},  # Upserts require it.
        "segmentsConfig": {
            "schemaName": "orders",
            "timeColumnName": "placed_us",
            "replicasPerPartition": "1",
        },
        "ingestionConfig": {
            "transformConfigs": [
                {"columnName": column, "transformFunction": function}
                for column, function in _NESTED_FIELDS.items()
            ]
        },
        "tableIndexConfig": {
            "sortedColumn": ["shop"],
            # A consuming segment is not sorted yet, so the shop needs an index too.
            "invertedIndexColumns": ["id", "shop", "buyer_town", "product"],
            "bloomFilterColumns": ["id"],
            "rangeIndexColumns": ["placed_us"],
            # These values rarely repeat, and no query filters by them.
            "noDictionaryColumns": ["buyer_email", "lines_json"],
            "streamConfigs": stream,
        },
    }
    _create_table(ports, schema, table)
    _await_count(ports, "orders", 0)


def _build_schema(name: str, key: str, columns: Mapping[str, str]) -> dict[str, object]:
    fields = [{"name": column, "dataType": data_type} for column, data_type in columns.items()]
    return {"schemaName": name, "primaryKeyColumns": [key], "dimensionFieldSpecs": fields}


def _create_table(ports: Ports, schema: Mapping[str, object], table: Mapping[str, object]) -> None:
    controller = _connect(ports.controller)
    _request(controller, "POST", "/schemas", orjson.dumps(schema))
    required = {"tableName": schema["schemaName"], "tenants": {}, "metadata": {}}
    _request(controller, "POST", "/tables", orjson.dumps({**required, **table}))


def _await_count(ports: Ports, table: str, rows: int) -> None:
    """Waits until a new table can be queried. Pinot's broker and server learn of it later."""
    link, deadline_s = PinotLink(ports), time.monotonic() + _TIMEOUT_S
    while True:
        try:
            outcome: object = link.run(f"SELECT count(*) FROM {table}")
        except RuntimeError as error:
            outcome = error
        if outcome == [[rows]]:
            return
        if time.monotonic() > deadline_s:
            raise RuntimeError(f"Pinot's table {table} should have {rows} rows: {outcome}")
        time.sleep(_POLL_S)


def _count_segments(ports: Ports) -> int:
    (segments,) = _request(_connect(ports.controller), "GET", "/segments/orders?type=REALTIME")
    return len(segments["REALTIME"])


def _is_healthy(port: int) -> bool:
    connection = _connect(port)
    try:
        connection.request("GET", "/health")
        return connection.getresponse().status == HTTPStatus.OK
    except ConnectionError:
        return False
    finally:
        connection.close()


def _connect(port: int) -> HTTPConnection:
    return HTTPConnection(LOOPBACK, port, timeout=_TIMEOUT_S)


def _request(
    connection: HTTPConnection,
    method: str,
    path: str,
    body: bytes | None = None,
    content_type: str = "application/json",
) -> Any:
    """Returns the parsed JSON response. Raises RuntimeError unless the status is 200."""
    connection.request(method, path, body, {"Content-Type": content_type})
    response = connection.getresponse()
    content = response.read()
    if response.status != HTTPStatus.OK:
        raise RuntimeError(f"{method} {path} failed with {response.status}: {content[:500]!r}")
    return orjson.loads(content)
