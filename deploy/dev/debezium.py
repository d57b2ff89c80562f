"""Debezium's PostgreSQL connector in a standalone Kafka Connect worker on loopback, for tests."""

import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from jvm import command, free_port, prepared, start
from kafka_broker import LOGGER_VERSION, LOOPBACK
from kafka_broker import VERSION as KAFKA_VERSION

VERSION: Final = "3.6.1"
_ARTIFACTS: Final = (
    *(
        f"org.apache.kafka:connect-{one}:{KAFKA_VERSION}"
        for one in ("runtime", "json", "transforms")
    ),
    f"io.debezium:debezium-connector-postgres:{VERSION}.Final",
    f"org.slf4j:slf4j-simple:{LOGGER_VERSION}",
)
_OPTIONS: Final = ("-Xmx768m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
_JSON: Final = "org.apache.kafka.connect.json.JsonConverter"
_MAIN: Final = "org.apache.kafka.connect.cli.ConnectStandalone"


def start_connect(
    directory: Path, bootstrap: str, connectors: Mapping[str, Mapping[str, str]]
) -> subprocess.Popen[bytes]:
    """Starts a worker, which resumes from the offsets in ``directory``. Raises ServerError.

    ``connectors`` has the settings of each connector by its name, which is also its topic prefix.
    """
    home = prepared(f"debezium-{VERSION}-connect-{KAFKA_VERSION}", _ARTIFACTS)
    port = free_port()
    files: dict[str, Mapping[str, str]] = {
        "worker": {
            "bootstrap.servers": bootstrap,
            "listeners": f"http://{LOOPBACK}:{port}",
            "key.converter": _JSON,
            "value.converter": _JSON,
            "offset.storage.file.filename": str(directory / "offsets"),
            "offset.flush.interval.ms": "2000",
            "plugin.discovery": "service_load",
        }
    }
    for name, settings in connectors.items():
        files[name] = {
            **dict.fromkeys(("name", "topic.prefix", "slot.name", "publication.name"), name),
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "plugin.name": "pgoutput",
            **settings,
        }
    paths = [directory / f"{name}.properties" for name in files]
    for path, settings in zip(paths, files.values(), strict=True):
        path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return start(command(home, _OPTIONS, _MAIN, *map(str, paths)), port, directory / "connect.out")
