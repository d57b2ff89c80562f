"""Where the log is: ``kafka://host:port[,host:port...]/prefix``, and the names of its topics."""

import re
import uuid
from dataclasses import dataclass
from typing import Final
from urllib.parse import parse_qsl

from alder.catalog.kafka_url import TopicUrl
from alder.errors import AlderError, Reason
from alder_log.topics import TopicSpec

_PREFIX: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}")
_NUMBER: Final = re.compile(r"[1-9][0-9]?")
_OPTIONS: Final = ("config_file", "replicas", "timeout_s")
_ID_VERSION: Final = 8
"""UUIDs of this version are left to applications. Those of a log on disk have version 4."""


@dataclass(frozen=True, slots=True)
class LogUrl:
    """``replicas``: how many brokers keep a new topic; 0 if the URL does not say."""

    brokers: str
    prefix: str
    config_file: str | None = None
    replicas: int = 0
    timeout_s: int = 10

    @classmethod
    def parse(cls, url: str) -> "LogUrl":
        """Raises AlderError(INVALID_ARGUMENT) with the mistake and the right form."""
        place, _, query = url.partition("?")
        try:
            parsed = TopicUrl.parse(place)
        except AlderError:
            raise _wrong("it does not name brokers as host:port, then a prefix") from None
        if not _PREFIX.fullmatch(parsed.topic):
            raise _wrong("its prefix is not a letter or digit, then up to 99 of these and . _ -")
        options = dict(parse_qsl(query, keep_blank_values=True))
        if unknown := options.keys() - _OPTIONS:
            raise _wrong(f"it has an option {min(unknown)!r}; known are {', '.join(_OPTIONS)}")
        config_file = options.pop("config_file", None)
        for name, text in options.items():
            if not _NUMBER.fullmatch(text):
                raise _wrong(f"its {name} is no number from 1 to 99")
        numbers = {name: int(text) for name, text in options.items()}
        return cls(parsed.brokers, parsed.topic, config_file, **numbers)

    def __str__(self) -> str:
        return f"kafka://{self.brokers}/{self.prefix}"

    @property
    def state(self) -> TopicUrl:
        """The topic that says what the others have."""
        return TopicUrl(self.brokers, f"{self.prefix}.state")

    def topic(self, spec: TopicSpec) -> TopicUrl:
        """The topic of a collection. No name is used twice, so no late call can hit a newer one."""
        return TopicUrl(self.brokers, f"{self.prefix}.{spec.name}.{spec.topic_id.hex[:12]}")


def new_topic_id() -> uuid.UUID:
    """An id by which a catalog knows that the topic is in Kafka."""
    digits = uuid.uuid4().hex
    return uuid.UUID(f"{digits[:12]}{_ID_VERSION}{digits[13:]}")


def is_in_kafka(topic: TopicSpec) -> bool:
    """False for a topic of a log on disk."""
    return topic.topic_id.version == _ID_VERSION


def _wrong(why: str) -> AlderError:
    return AlderError(
        Reason.INVALID_ARGUMENT,
        f'log can\'t be used: {why}; write log = "kafka://broker1:9092,broker2:9092/alder"',
    )
