"""The connections of a tailer to brokers and schema registries."""

from alder.catalog.kafka_url import REGISTRY_FORMATS, TopicUrl
from alder.kafka.brokers import Brokers
from tailer.settings import KafkaSettings
from tailer.sources.kafka.plain_values import plain_values
from tailer.sources.kafka.registry import SchemaRegistry
from tailer.sources.kafka.values import SchemaKeys, ValueFormat, schema_values


class KafkaClients(Brokers):
    """The Kafka clients that a tailer uses to read source topics. Thread-safe."""

    def __init__(self, settings: KafkaSettings) -> None:
        super().__init__(settings.config_file, settings.timeout_s)
        self.settings = settings

    def formats(self, url: TopicUrl) -> tuple[ValueFormat, SchemaKeys | None]:
        """The formats of the topic's values and of its keys; the second is None for plain texts.

        Raises AlderError(INVALID_ARGUMENT) for an invalid login of the registry.
        """
        values: ValueFormat
        if url.value_format in REGISTRY_FORMATS:
            settings = self.settings
            registry = SchemaRegistry(url.registry, settings.config_file, settings.timeout_s)
            values = schema_values(url, registry)
        else:
            values = plain_values(url)
        return values, SchemaKeys(values) if url.keys == "schema" else None
