"""Kafka topics as sources: ``kafka://host:port[,host:port...]/topic?format=...``.

The URL contains no credentials. Otherwise anyone who may create a collection could make a tailer
send the configured passwords to any broker. Credentials are configured on the tailers, per broker.
"""

import re
from dataclasses import dataclass
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

from alder.common_errors import invalid
from alder.errors import AlderError

KAFKA_SCHEME: Final = "kafka://"
REGISTRY_FORMATS: Final = ("avro", "protobuf")
"""Formats that need a schema registry."""
SCHEMA_FORMATS: Final = (*REGISTRY_FORMATS, "json-schema", "connect")
FORMATS: Final = ("json", *SCHEMA_FORMATS, "json-array", "json-string", "text", "csv")
OPTIONS: Final = ("format", "registry", "keys", "start", "columns", "delimiter")
COLUMNS_MAX: Final = 256
_BROKER: Final = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+):[0-9]{1,5}")
_TOPIC: Final = re.compile(r"[A-Za-z0-9._-]{1,249}")
_OFFSET: Final = re.compile(r"[0-9]{1,18}")
_PARTITION_OFFSET: Final = re.compile(r"([0-9]{1,9}):([0-9]{1,18})")
_LOGIN: Final = re.compile(r"(https?(?::|%3A)(?:/|%2F){2})[^&]*(?:@|%40)", re.IGNORECASE)
_EXAMPLE: Final = "kafka://broker1:9092,broker2:9092/events?format=json&start=earliest"


@dataclass(frozen=True, slots=True)
class AtTime:
    """A start position: the first record at or after this time, in milliseconds since 1970 UTC."""

    time_ms: int


@dataclass(frozen=True, slots=True)
class AtOffsets:
    """A start position: an offset per partition, and ``default`` for all other partitions."""

    default: int = 0
    by_partition: tuple[tuple[int, int], ...] = ()


@dataclass(frozen=True, slots=True)
class CsvColumn:
    """A column of CSV-formatted record values; ``kind`` is ``text`` or ``number``."""

    name: str
    kind: str


@dataclass(frozen=True, slots=True)
class TopicUrl:
    """The components of a Kafka source's URL.

    - ``brokers``: ``host:port,...``.
    - ``topic``: a name, or a pattern with ``*``.
    - ``registry``: the URL of the schema registry, if there is one.
    - ``start``: where reading begins when the topic is first registered: a time, offsets,
      ``earliest`` or ``latest``.
    - ``keys``: ``plain`` if record keys are text, ``schema`` if keys are encoded in the same format
      as record values.
    """

    brokers: str
    topic: str
    value_format: str = "json"
    registry: str = ""
    start: str | AtTime | AtOffsets = "earliest"
    keys: str = "plain"
    columns: tuple[CsvColumn, ...] = ()
    delimiter: str = ","

    @classmethod
    def parse(cls, url: str) -> "TopicUrl":
        """Parses a Kafka URL.

        Raises AlderError(INVALID_ARGUMENT), whose message names the mistake and gives a valid
        example.
        """
        brokers, topic, options = _parts(url)
        if unknown := options.keys() - OPTIONS:
            raise _wrong(
                f"it has an unknown option {min(unknown)!r}; valid options are {', '.join(OPTIONS)}"
            )
        parsed = cls(
            brokers,
            topic,
            options.get("format", "json"),
            options.get("registry", ""),
            _start(options.get("start", "earliest")),
            options.get("keys", "plain"),
            _columns(options["columns"]) if "columns" in options else (),
            options.get("delimiter", ",").replace("tab", "\t"),
        )
        _check_format(parsed)
        if is_pattern(url) and isinstance(parsed.start, AtOffsets):
            raise _wrong(
                "start offsets apply to a single topic; with a topic pattern, start at a timestamp"
            )
        return parsed

    def matches(self, topic: str) -> bool:
        """True if the URL selects this topic.

        Internal topics, which begin with ``_``, match only a pattern that also begins with ``_``.
        """
        is_hidden = topic.startswith("_") and not self.topic.startswith("_")
        return bool(_TOPIC.fullmatch(topic)) and not is_hidden and fnmatchcase(topic, self.topic)


def is_pattern(url: str) -> bool:
    """True if the URL has a topic pattern instead of a single topic name."""
    return "*" in unquote(url.partition("?")[0])


def with_topic(url: str, topic: str) -> str:
    """Returns the URL with its topic replaced."""
    return urlsplit(url)._replace(path=f"/{topic}").geturl()


def without_login(url: str) -> str:
    """Redacts the schema registry's user name and password in a topic URL or registry URL."""
    return _LOGIN.sub(r"\1***@", url)


def check_new(url: str) -> None:
    """Validates the URL of a source that is being added. Raises AlderError(INVALID_ARGUMENT)."""
    if "@" in TopicUrl.parse(url).registry:
        raise invalid(
            "the URL of the schema registry contains credentials, which anyone who lists "
            "collections could read; remove the credentials, and set basic.auth.user.info for the "
            "registry in the tailers' kafka.config_file"
        )


def _parts(url: str) -> tuple[str, str, dict[str, str]]:
    no_brokers = "it names no brokers as host:port (credentials belong in the tailers' settings)"
    try:
        parts = urlsplit(url)
    except ValueError:
        raise _wrong(no_brokers) from None
    if not url.startswith(KAFKA_SCHEME) or not all(map(_BROKER.fullmatch, parts.netloc.split(","))):
        raise _wrong(no_brokers)
    topic = unquote(parts.path.removeprefix("/"))
    if not _TOPIC.fullmatch(topic.replace("*", "x")) or topic in {".", ".."} or parts.fragment:
        raise _wrong("it names no topic (or topic pattern, such as orders-*) after the brokers")
    return parts.netloc, topic, dict(parse_qsl(parts.query, keep_blank_values=True))


def _check_format(url: TopicUrl) -> None:
    form = url.value_format
    if form not in FORMATS:
        raise _wrong(f"its format must be one of {', '.join(FORMATS)}")
    if url.keys != "plain" and (url.keys != "schema" or form not in SCHEMA_FORMATS):
        raise _wrong(
            f"option keys= must be plain, or schema with the formats {', '.join(SCHEMA_FORMATS)}"
        )
    if form in REGISTRY_FORMATS and not url.registry:
        raise _wrong("a schema registry is needed for Avro and Protobuf")
    if url.registry and form not in {*REGISTRY_FORMATS, "json-schema"}:
        raise _wrong("a registry is used only with format=avro, protobuf or json-schema")
    if url.registry and not url.registry.startswith(("http://", "https://")):
        raise _wrong("its registry must be an http:// or https:// URL")
    if form == "csv" and not url.columns:
        raise _wrong("format=csv needs the names of the fields, such as columns=id:number,name")
    if form != "csv" and (url.columns or url.delimiter != ","):
        raise _wrong("the options 'columns' and 'delimiter' are for format=csv only")
    if len(url.delimiter) != 1 or url.delimiter in '"\r\n':
        raise _wrong("its delimiter must be a single character or tab")


def _start(text: str) -> str | AtTime | AtOffsets:
    if text in {"earliest", "latest"}:
        return text
    if _OFFSET.fullmatch(text):
        return AtOffsets(int(text))
    pairs = [_PARTITION_OFFSET.fullmatch(part) for part in text.split(",")]
    offsets = {int(pair[1]): int(pair[2]) for pair in pairs if pair}
    if len(offsets) == len(pairs):
        return AtOffsets(by_partition=tuple(offsets.items()))
    try:
        # URL decoding turns the plus sign of a time zone into a space.
        moment = datetime.fromisoformat(re.sub(r"(:[0-9.]+) ", r"\1+", text))
    except ValueError:
        raise _wrong(
            "its start must be earliest, latest, an offset, offsets by partition (0:120,1:80) or "
            "a time (2026-01-31T12:00:00Z)"
        ) from None
    seconds = moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
    # Brokers interpret negative timestamps as special values.
    return AtTime(max(round(seconds * 1_000), 0))


def _columns(text: str) -> tuple[CsvColumn, ...]:
    parts = (part.strip().partition(":") for part in text.split(","))
    columns = tuple(CsvColumn(name, kind or "text") for name, _, kind in parts)
    if len(columns) > COLUMNS_MAX:
        raise _wrong(f"it has more than {COLUMNS_MAX} columns")
    names = {one.name for one in columns if one.name and one.kind in {"text", "number"}}
    if len(names) < len(columns):
        raise _wrong(
            "its columns must be distinct names, each optionally followed by :number or :text"
        )
    return columns


def _wrong(why: str) -> AlderError:
    return invalid(
        f"the source can't be read as a Kafka topic: {why}; a valid example is {_EXAMPLE}"
    )
