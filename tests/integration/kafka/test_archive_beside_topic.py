"""An archive whose files change, beside a topic with updates and tombstones."""

import json

import pytest
import volume
from changing_files import Scenario
from kafka_cluster import Record


@pytest.mark.parametrize(("kind", "choice"), [("key", "delete"), ("versions", "keep")])
@pytest.mark.parametrize("seed", range(100, 100 + int(volume.size(1, 8))))
def test_the_collection_equals_its_sources(kafka, folder_server, tmp_path, seed, kind, choice):
    topic = kafka.new_topic(2)

    def send(document, is_deletion):
        value = json.dumps(document | {"__deleted": is_deletion}).encode()
        is_tombstone = is_deletion and kind == "key"
        record = Record(None if is_tombstone else value, b"%d" % document["id"])
        kafka.produce(topic, [record], document["id"] % 2)

    Scenario(folder_server, tmp_path, seed, kind, choice, send, [kafka.url(topic)]).run(8)
