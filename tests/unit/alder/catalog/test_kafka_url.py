"""Parsing of Kafka topic URLs, and the errors for invalid ones."""

from contextlib import suppress

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from alder.catalog.kafka_url import OPTIONS, AtOffsets, AtTime, TopicUrl, check_new
from alder.catalog.sources import Source
from alder.errors import AlderError, Reason


def test_valid_urls_are_parsed() -> None:
    assert TopicUrl.parse("kafka://a:9092,b-2.x:1/my.topic_1-x") == TopicUrl(
        "a:9092,b-2.x:1", "my.topic_1-x"
    )
    assert TopicUrl.parse("kafka://[::1]:9092/t?start=latest") == TopicUrl(
        "[::1]:9092", "t", start="latest"
    )
    registry = "http://registry:8081"
    assert TopicUrl.parse(f"kafka://a:1/t?format=avro&registry={registry}") == TopicUrl(
        "a:1", "t", "avro", registry
    )
    both = TopicUrl.parse(f"kafka://a:1/t?format=avro&registry={registry}&keys=schema")
    assert both.keys == "schema"


@pytest.mark.parametrize(
    ("url", "why"),
    [
        ("kafka://a/t", "no brokers as host:port"),
        ("kafka:///t", "no brokers as host:port"),
        ("kafka://user:secret@a:9092/t", "credentials belong in the tailers' settings"),
        ("kafka://a:9092", "names no topic"),
        ("kafka://a:9092/", "names no topic"),
        ("kafka://a:9092/x/y", "names no topic"),
        ("kafka://a:9092/..", "names no topic"),
        ("kafka://a:9092/t?sasl.password=secret", "an unknown option 'sasl.password'"),
        ("kafka://a:9092/t?format=xml", "its format must be one of"),
        ("kafka://a:9092/t?start=middle", "its start must be"),
        ("kafka://a:9092/t?keys=schema", "must be plain, or schema with the formats avro"),
        ("kafka://[a:9092/t", "no brokers as host:port"),
        ("kafka://a:9092/t?start=0:1,0:2", "its start must be"),
        ("kafka://a:9092/t*?start=5", "with a topic pattern, start at a time"),
        ("kafka://a:9092/t?format=csv", "needs the names of the fields"),
        ("kafka://a:9092/t?format=csv&columns=a,a", "must be distinct names"),
        ("kafka://a:9092/t?format=csv&columns=a&delimiter=", "a single character or tab"),
        ("kafka://a:9092/t?format=avro", "a schema registry is needed"),
        ("kafka://a:9092/t?registry=http://r", "a registry is used only with"),
        ("kafka://a:9092/t?format=avro&registry=file:///x", "must be an http:// or https:// URL"),
    ],
)
def test_an_invalid_url_is_explained_without_secrets(url: str, why: str) -> None:
    with pytest.raises(AlderError, match=why) as caught:
        TopicUrl.parse(url)
    assert caught.value.reason is Reason.INVALID_ARGUMENT
    assert "secret" not in caught.value.message


@pytest.mark.parametrize(
    ("text", "start"),
    [
        ("120", AtOffsets(120)),
        ("0:120,2:7", AtOffsets(0, ((0, 120), (2, 7)))),
        ("1970-01-02", AtTime(86_400_000)),
        ("1970-01-01 00:00:01.5", AtTime(1_500)),
        ("1970-01-01T02:00:01+02:00", AtTime(1_000)),
        ("1969-12-31T23:59:59.999Z", AtTime(0)),
    ],
)
def test_start_positions_are_parsed(text: str, start: object) -> None:
    assert TopicUrl.parse(f"kafka://a:1/t?start={text}").start == start


@pytest.mark.parametrize(
    "registry", ["http://u:secret@r", "https://u:a@/secret@r", "http%3A%2F%2Fu%3Asecret%40r"]
)
def test_registry_credentials_are_rejected_in_new_urls_and_hidden_in_stored_ones(
    registry: str,
) -> None:
    url = f"kafka://a:1/t?registry={registry}&format=avro"
    with pytest.raises(AlderError, match=r"basic\.auth\.user\.info") as caught:
        check_new(url)
    shown = Source("kafka1", url).shown_url
    assert shown.endswith("***@r&format=avro")
    assert "secret" not in caught.value.message + shown
    assert "secret" in TopicUrl.parse(url).registry


@seed(1)
@given(st.sampled_from(OPTIONS), st.text("0129:,-+TZ a%&[") | st.text())
def test_any_text_is_read_or_refused(option: str, text: str) -> None:
    for url in (f"kafka://{text}", f"kafka://a:1/t?format=csv&columns=a&{option}={text}"):
        with suppress(AlderError):
            assert TopicUrl.parse(url).topic
