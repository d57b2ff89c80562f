"""Start offsets, topic patterns, ACLs and unusual records, with a real broker and server."""

import time
import uuid
from collections.abc import Iterator
from pathlib import Path

import deltalake
import pyarrow as pa
import pytest
from click.testing import CliRunner
from confluent_kafka.admin import AclBinding
from deployment import Deployment, standalone
from jvm import free_port
from kafka_broker import GUEST, Broker
from kafka_cluster import PASSWORD, KafkaCluster, Record
from raw_produce import produce_with_header
from topics import errors, numbered, read_up_to, values
from waiting import WAIT_S_MAX, eventually

from alder.catalog.model import CollectionSettings
from alder.cli.main import cli
from alder.client import Connection, ProgrammingError


@pytest.fixture(scope="module")
def logins(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("logins") / "kafka.toml"
    path.write_text("")
    return path


@pytest.fixture(scope="module")
def deployment(tmp_path_factory: pytest.TempPathFactory, logins: Path) -> Iterator[Deployment]:
    settings = {"kafka.config_file": str(logins), "discovery_interval_s": 0.2}
    made = standalone(tmp_path_factory.mktemp("options"), {}, tailer_settings=settings)
    made.start()
    yield made
    assert made.stop() == {"serve": 0}


@pytest.fixture
def connection(deployment: Deployment) -> Iterator[Connection]:
    with deployment.connect() as opened:
        yield opened
        for collection in opened.collections():
            opened.drop_collection(collection.name)


def alder(deployment: Deployment, command: str) -> str:
    """The whole output of a command, with whitespace collapsed to single spaces."""
    done = CliRunner().invoke(cli, [*command.split(), "--server", deployment.target])
    assert done.exit_code == 0, done.output
    return " ".join(done.output.split())


def has(connection: Connection, name: str, numbers: list[int]) -> None:
    eventually(lambda: values(connection, name) == numbers, f"{numbers}", ProgrammingError)


def says(connection: Connection, name: str, text: str) -> None:
    eventually(lambda: text in "".join(errors(connection, name)), text)


def stamped(number: int, time_ms: int) -> Record:
    return Record(b'{"n": %d}' % number, timestamp_ms=time_ms)


def write_login(logins: Path, brokers: str, more: str = "") -> None:
    fresh = logins.with_suffix(".new")
    fresh.write_text(
        f'["{brokers}"]\n"security.protocol" = "SASL_PLAINTEXT"\n"sasl.mechanism" = "PLAIN"\n'
        f'"sasl.username" = "{GUEST}"\n"sasl.password" = "{PASSWORD}"\n{more}'
    )
    fresh.replace(logins)


@pytest.mark.parametrize("group", ["", '"group.id" = "ours"', '"group.id" = ""'])
def test_a_read_acl_is_enough_and_latest_means_when_the_source_was_added(
    kafka: KafkaCluster, kafka_broker: Broker, connection: Connection, logins: Path, group: str
) -> None:
    topic, brokers = kafka.new_topic(), kafka_broker.login_bootstrap
    kafka.produce(topic, [stamped(0, 1_000)])
    write_login(logins, brokers, group)
    connection.create_collection("c", source_urls=[f"kafka://{brokers}/{topic}?start=latest"])
    says(connection, "c", "needs an ACL that allows Read on this topic")
    kafka.produce(topic, numbered(range(1, 3)))
    right = AclBinding("topic", topic, "literal", f"User:{GUEST}", "*", "read", "allow")
    kafka.admin.create_acls([right])[right].result(WAIT_S_MAX)
    eventually(read_up_to(connection, "c", 3), "reading without an error")
    assert values(connection, "c") == [1, 2]
    for number in range(3, 6):
        kafka.produce(topic, numbered(range(number, number + 1)))
        has(connection, "c", [*range(1, number + 1)])
        assert errors(connection, "c") == []


def test_a_missing_topic_is_reported_and_read_in_full_once_it_is_created(
    kafka: KafkaCluster, deployment: Deployment, connection: Connection
) -> None:
    topic = uuid.uuid4().hex
    urls = [kafka.url(topic, "start=latest"), f"kafka://127.0.0.1:{free_port()}/t"]
    said = alder(deployment, f"collection create c --source {' --source '.join(urls)}")
    assert "warning: kafka1" in said
    assert "warning: kafka2" in said
    says(connection, "c", "the brokers have no such topic")
    status = alder(deployment, "status")
    assert "c kafka1 ? ? ? ? stalled c kafka2 ? ? ? ?" in status
    assert "c log" not in status
    kafka.create(topic)
    kafka.produce(topic, [stamped(0, 1_000), stamped(1, 1_000)])
    has(connection, "c", [0, 1])
    connection.append("c", [{"n": 2}])
    assert "c log" in alder(deployment, "status")


def test_starts_at_offsets_and_times(kafka: KafkaCluster, connection: Connection) -> None:
    topic = kafka.new_topic(2)
    for partition, numbers in enumerate([range(3), range(3, 6)]):
        kafka.produce(topic, [stamped(n, 1_000 * n + 1) for n in numbers], partition)
    starts = {
        "2": [2, 5],
        "1:2": [0, 1, 2, 5],
        "1970-01-01T00:00:04Z": [4, 5],
        "4": "partition 0 ends at 3",
        "2:0": "names partition 2",
        "2999-01-01": "in the future",
    }
    for number, (start, expected) in enumerate(starts.items()):
        name = f"c{number}"
        connection.create_collection(name, source_urls=[kafka.url(topic, f"start={start}")])
        if isinstance(expected, str):
            says(connection, name, expected)
        else:
            eventually(read_up_to(connection, name, 3, 3), start)
            assert values(connection, name) == expected


def test_a_pattern_finds_topics_now_and_later(
    kafka: KafkaCluster, deployment: Deployment, connection: Connection
) -> None:
    topic = kafka.new_topic()
    kafka.produce(topic, [Record(b"0", timestamp_ms=1)])
    url = kafka.url(f"{topic}*", "start=latest&format=csv&columns=n:number")
    connection.create_collection("c", source_urls=[url])
    kafka.produce(topic, [b"1"])
    has(connection, "c", [1])
    kafka.create(f"{topic}.eu")
    kafka.produce(f"{topic}.eu", [Record(b"2", timestamp_ms=1)])
    has(connection, "c", [1, 2])
    alder(deployment, "rebuild c")
    name = f"kafka1_{topic.replace('-', '_')}"
    rows = connection.execute("SELECT _source, n FROM c ORDER BY n").fetchall()
    assert rows == [(name, 1), (f"{name}_eu", 2)]
    assert "c kafka1 " not in alder(deployment, "status")
    assert deployment.alder("verify", "c").returncode == 0


def test_seek_to_earliest_skips_what_retention_removed(
    kafka: KafkaCluster, deployment: Deployment, connection: Connection
) -> None:
    topic = kafka.new_topic(2)
    kafka.produce(topic, numbered(range(1)), partition=1)
    connection.create_collection("c", source_urls=[kafka.url(topic)])
    has(connection, "c", [0])
    alder(deployment, "source c pause")

    def begins() -> list[int | None]:
        return [one.begin_offset for one in connection.status().progress()][:2]

    eventually(lambda: begins() == [0, 0], "the pause")
    kafka.produce(topic, numbered(range(1, 6)))
    kafka.delete_records(topic, 3)
    eventually(lambda: begins() == [3, 0], "the loss")
    assert "kafka1/0: skips 3 offsets" in alder(deployment, "source c seek kafka1 earliest --yes")
    alder(deployment, "source c resume")
    has(connection, "c", [0, 4, 5])


def test_a_record_without_a_time_inherits_the_previous_one_wherever_reading_begins(
    kafka: KafkaCluster, connection: Connection
) -> None:
    topic, time_ms = kafka.new_topic(), time.time_ns() // 1_000_000 - 600_000
    times_ms = [time_ms - 1, time_ms, *[-1] * 1_200]
    kafka.produce(topic, [stamped(n, at) for n, at in enumerate(times_ms)])
    kept = CollectionSettings(retain_us=3_600_000_000)
    for start in (1, 1_150):
        name, url = f"c{start}", kafka.url(topic, f"start={start}")
        connection.create_collection(name, source_urls=[url], settings=kept)
        eventually(read_up_to(connection, name, 1_202), "reading it")
        rows = connection.execute(f"SELECT epoch_ms(_time), count(*) FROM {name} GROUP BY 1")
        assert rows.fetchall() == [(time_ms, 1_202 - start)]


def test_a_record_from_the_future_stops_its_partition_instead_of_expiring_all_rows(
    kafka: KafkaCluster, deployment: Deployment, connection: Connection
) -> None:
    topic = kafka.new_topic(message_timestamp_after_max_ms=str(2**62))
    now_ms, year_ms = time.time_ns() // 1_000_000, 365 * 86_400_000
    ahead_ms = [0, 60_000, year_ms, year_ms, 0]
    kafka.produce(topic, [stamped(n, now_ms + ahead) for n, ahead in enumerate(ahead_ms)])
    kept = CollectionSettings(retain_us=3_600_000_000)
    connection.create_collection("c", source_urls=[kafka.url(topic)], settings=kept)
    # A skipped record does not vouch for the next one.
    for offset in (2, 3):
        says(connection, "c", f"`alder source c seek SOURCE {offset + 1} --partition 0`")
        has(connection, "c", [0, 1])
        for step in ("pause", f"seek kafka1 {offset + 1} --partition 0 --yes", "resume"):
            alder(deployment, f"source c {step}")
    has(connection, "c", [0, 1, 4])
    alder(deployment, "rebuild c")
    has(connection, "c", [0, 1, 4])


def test_the_first_record_of_a_partition_expires_no_row_either(
    kafka: KafkaCluster, connection: Connection
) -> None:
    topic = kafka.new_topic(message_timestamp_after_max_ms=str(2**62))
    later_ms = time.time_ns() // 1_000_000 + 86_400_000
    kafka.produce(topic, [stamped(n, later_ms + n) for n in range(3)])
    kept = CollectionSettings(retain_us=3_600_000_000)
    for start in (0, 2):
        url = kafka.url(topic, f"start={start}")
        connection.create_collection(f"c{start}", source_urls=[url], settings=kept)
        connection.append(f"c{start}", [{"n": 9}])
        says(connection, f"c{start}", f"seek SOURCE {start + 1} --partition 0`")
        has(connection, f"c{start}", [9])


def test_unusual_records_do_not_stop_ingest(kafka: KafkaCluster, connection: Connection) -> None:
    topic = kafka.new_topic()
    kafka.produce(topic, [Record(b'\xef\xbb\xbf{"n": 0}', None, (("a", b"b"),), -1)])
    produce_with_header(kafka.bootstrap, topic, b'{"n": 1}', b"\xff")
    kafka.produce(topic, [b'{"n": 2}', b"\0\0\0\0\1{}"])
    made = connection.create_collection("c", source_urls=[kafka.url(topic)])
    eventually(read_up_to(connection, "c", 4), "reading it")
    rows = connection.execute("SELECT _headers::VARCHAR, epoch_us(_time) FROM c ORDER BY n")
    headers, times_us = zip(*rows.fetchall(), strict=True)
    assert headers == ('{"a":"b"}', '{"_error":"the name of a header is not UTF-8"}', None)
    assert times_us[0] == made.source("kafka1").added_us
    (refused,) = connection.quarantine("c")
    assert "format=json-schema" in refused.reason


def test_kafka_connect_rows_and_json_arrays(kafka: KafkaCluster, connection: Connection) -> None:
    rows, arrays = kafka.new_topic(), kafka.new_topic()
    wrapped = b'{"schema": {}, "payload": %s}'
    records = [Record(wrapped % b'{"n": %d}' % n, wrapped % b"%d" % n) for n in (1, 2)]
    kafka.produce(rows, [*records, Record(None, wrapped % b"1")])
    for name, key, options in (("a", "n", ""), ("b", "_key", "&keys=schema")):
        url = kafka.url(rows, f"format=connect{options}")
        connection.create_collection(name, key_path=key, source_urls=[url])
        eventually(read_up_to(connection, name, 3), "reading it")
        assert connection.execute(f"SELECT _id, n FROM {name}").fetchall() == [("2", 2)]
    kafka.produce(arrays, [b'[{"n": 1}, {"n": 2}]'])
    each = CollectionSettings(transform_sql="SELECT unnest(_doc->'$.items[*]') AS _doc FROM _input")
    url = kafka.url(arrays, "format=json-array")
    connection.create_collection("c", source_urls=[url], settings=each)
    has(connection, "c", [1, 2])


def test_sources_are_added_to_a_collection_that_has_rows(
    kafka: KafkaCluster, deployment: Deployment, connection: Connection, tmp_path: Path
) -> None:
    topic = kafka.new_topic()
    kafka.produce(topic, [b'{"n": 1}'])
    (tmp_path / "a.jsonl").write_text('{"n": 2}\n')
    connection.create_collection("c")
    connection.append("c", [{"n": 0}])
    has(connection, "c", [0])
    said = alder(deployment, f"source c add {kafka.url(topic)} file://{tmp_path}/*")
    assert "added kafka1 to c" in said
    assert "added file1 to c" in said
    has(connection, "c", [0, 1, 2])


def test_a_delta_table_is_the_history_of_a_topic(kafka, connection, tmp_path) -> None:
    def archive(*ids: int) -> None:
        deltalake.write_deltalake(tmp_path, pa.table({"id": ids, "n": ids}), mode="append")

    topic = kafka.new_topic()
    kafka.produce(topic, [Record(b'{"id": 1, "n": 10}', key=b"1"), Record(None, key=b"2")])
    archive(1, 2, 3)
    urls = [kafka.url(topic), f"file://{tmp_path}?format=delta&history=true"]
    connection.create_collection("archived", key_path="id", source_urls=urls)
    has(connection, "archived", [3, 10])
    kafka.produce(topic, [Record(b'{"id": 4, "n": 40}', key=b"4"), Record(None, key=b"3")])
    has(connection, "archived", [10, 40])
    deltalake.DeltaTable(tmp_path).update({"n": "n + 100"})
    archive(4, 5)
    has(connection, "archived", [5, 10, 40])
    deltalake.DeltaTable(tmp_path).delete()
    has(connection, "archived", [10, 40])
