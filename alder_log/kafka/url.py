"""Parses the log's URL, ``kafka://host:port[,host:port...]/prefix``, and derives topic names."""

import re
import uuid
from dataclasses import dataclass
from typing import Final
from urllib.parse import parse_qsl

from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import LOG_SOURCE, Collection
from alder.common_errors import invalid
from alder.errors import AlderError
from alder_log.topics import TopicSpec

_PREFIX: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}")
_NUMBER: Final = re.compile(r"[1-9][0-9]?")
_OPTIONS: Final = ("config_file", "managed", "replicas", "timeout_s")
_ID_VERSION: Final = 8
"""The UUID version that marks the id of a topic as stored in Kafka.

Version 8 is reserved for custom use. The ids of topics on disk have version 4.
"""


@dataclass(frozen=True, slots=True)
class LogUrl:
    """The parsed URL of a log in Kafka.

    ``replicas`` is the replication factor, or 0 if unset. ``managed`` limits the settings of topics
    to those that managed services accept.
    """

    brokers: str
    prefix: str
    config_file: str | None = None
    replicas: int = 0
    timeout_s: int = 10
    managed: bool = False

    @classmethod
    def parse(cls, url: str) -> LogUrl:
        """Parses the URL of a log in Kafka.

        Raises AlderError(INVALID_ARGUMENT); the message describes the mistake and shows a valid
        URL.
        """
        place, _, query = url.partition("?")
        try:
            parsed = TopicUrl.parse(place)
        except AlderError:
            raise _wrong("it must contain brokers as host:port, then a prefix") from None
        if not _PREFIX.fullmatch(parsed.topic):
            raise _wrong(
                "its prefix must be a letter or digit, followed by up to 99 letters, digits or . "
                "_ -"
            )
        options = dict(parse_qsl(query, keep_blank_values=True))
        if unknown := options.keys() - _OPTIONS:
            raise _wrong(
                f"it has an unknown option {min(unknown)!r}; valid options are "
                f"{', '.join(_OPTIONS)}"
            )
        config_file = options.pop("config_file", None)
        if (managed := options.pop("managed", "false")) not in ("true", "false"):
            raise _wrong(f"its option managed must be true or false, not {managed!r}")
        for name, text in options.items():
            if not _NUMBER.fullmatch(text):
                raise _wrong(f"its {name} must be a number from 1 to 99")
        numbers = {name: int(text) for name, text in options.items()}
        return cls(parsed.brokers, parsed.topic, config_file, managed=managed == "true", **numbers)

    def __str__(self) -> str:
        return f"kafka://{self.brokers}/{self.prefix}"

    @property
    def state(self) -> TopicUrl:
        """The state topic, which describes all other topics of the log."""
        return TopicUrl(self.brokers, f"{self.prefix}.state")

    def topic(self, spec: TopicSpec) -> TopicUrl:
        """Returns the Kafka topic that stores a collection's log.

        The name of the Kafka topic includes part of the topic id. A collection that is dropped and
        created again therefore gets a different Kafka topic, which delayed requests for the old
        topic can't affect.
        """
        name = spec.first_name or spec.name.partition("#")[0]
        return TopicUrl(self.brokers, f"{self.prefix}.{name}.{spec.topic_id.hex[:12]}")


def new_topic_id() -> uuid.UUID:
    """Generates a topic id. The id is a UUID, and its version field means "stored in Kafka"."""
    digits = uuid.uuid4().hex
    return uuid.UUID(f"{digits[:12]}{_ID_VERSION}{digits[13:]}")


def is_in_kafka(collection: Collection) -> bool:
    """True if a collection's log is stored in Kafka, False if it is on disk."""
    topic_id = uuid.UUID(collection.source(LOG_SOURCE).topic_id)
    return collection.log_moved or topic_id.version == _ID_VERSION


def _wrong(why: str) -> AlderError:
    return invalid(
        f"the setting log can't be used: {why}; write log = "
        '"kafka://broker1:9092,broker2:9092/alder"'
    )
