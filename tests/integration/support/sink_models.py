"""Rebuilds a result from what a sink has sent, as a consumer would."""

import json
from collections import Counter

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition


def replayed(changes, columns):
    """The sorted rows after a log of changes, given as mappings."""
    rows = Counter()
    for change in changes:
        if change["_change"] == "reset":
            rows.clear()
            continue
        row = tuple(change[name] for name in columns)
        rows[row] += 1 if change["_change"] == "added" else -1
        assert rows[row] >= 0, f"{row} was removed twice"
    return sorted(rows.elements())


def state_of(db, name):
    """The row of SHOW SINKS."""
    shown = db.execute("SHOW SINKS").fetch_arrow_table().to_pylist()
    return next(row for row in shown if row["name"] == name)


class TopicReader:
    """Collects the committed records of a topic."""

    def __init__(self, kafka, topic, partitions):
        settings = {"group.id": "test", "isolation.level": "read_committed", "log_level": 0}
        self.consumer = Consumer({"bootstrap.servers": kafka.bootstrap, **settings})
        self.consumer.assign(
            [TopicPartition(topic, n, OFFSET_BEGINNING) for n in range(partitions)]
        )
        self.records, self.close = [], self.consumer.close

    def read(self):
        while messages := self.consumer.consume(10_000, 0.1):
            self.records += [(one.key(), one.value()) for one in messages if not one.error()]
        return self.records

    def latest(self, columns):
        rows = [json.loads(value) for value in dict(self.read()).values() if value]
        return sorted(tuple(row[name] for name in columns) for row in rows if row)

    def changes(self):
        return [json.loads(value) for _, value in self.read()]
