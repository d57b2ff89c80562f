"""URLs of sources and of the log are parsed, or refused with an AlderError. None is opened."""

from contextlib import suppress

from alder.catalog import file_url, kafka_url
from alder.catalog.read_options import ReadOptions
from alder.errors import AlderError
from alder_log.kafka.url import LogUrl

SEEDS = [
    b"kafka://127.0.0.1:9092,[::1]:1/topic*?start=2020-01-02T03:04:05Z",
    b"kafka://localhost:1/t?start=0:5,1:7&format=avro&registry=http://u:p@localhost:2",
    b"kafka://localhost:1/t?format=csv&columns=a:text,b:number&start=12",
    b"kafka://localhost:1/prefix?replicas=3",
    b"file:///a/*.csv?delimiter=%3B&skip=2&types=zip:text&encoding=latin-1&decimal=,&header=no",
    b"kafka://localhost:1/t?start=" + b"9" * 5_000,
    b"file:///a?dates=%25d.%25m.%25Y&skip=" + b"9" * 5_000,
]
PARSERS = [
    kafka_url.check_new,
    kafka_url.without_login,
    lambda url: kafka_url.TopicUrl.parse(url).matches("topic"),
    LogUrl.parse,
    file_url.check_options,
    lambda url: ReadOptions.parse(file_url.FileUrl.parse(url).options),
]


def check(data: bytes) -> None:
    for parse in PARSERS:
        with suppress(AlderError):
            parse(data.decode(errors="ignore"))
