"""Encodes the log's blocks as Kafka messages, and decodes them.

A message uses the same key and value format as a block on disk. The only difference is that the log
generation is appended to the key.
"""

import struct
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from alder.catalog.kafka_url import TopicUrl
from alder_log import block as blocks
from alder_log.block import Block, block_key, partition_prefix
from alder_log.topics import TopicSpec

_GENERATION: Final = struct.Struct(">i")
_KEY_BYTES: Final = len(block_key(b"", 0, 0))


class Outgoing(NamedTuple):
    """A Kafka message to write. A ``value`` of None deletes the key from the log's state topic."""

    topic: str
    partition: int
    key: bytes
    value: bytes | None


@dataclass(frozen=True, slots=True)
class Fetched:
    """A block that was read from Kafka. The field ``stored`` is its on-disk key and value."""

    kafka_offset: int
    generation: int
    block: Block
    stored: tuple[bytes, bytes] = field(repr=False)


@dataclass(frozen=True, slots=True)
class KafkaPartition:
    """A log partition, stored as the Kafka partition with the same number in the topic ``url``."""

    url: TopicUrl
    topic: TopicSpec
    number: int

    def encode(self, block: Block, generation: int) -> Outgoing:
        """Encodes a block as a Kafka message."""
        key = block_key(self.topic.key, self.number, block.first_offset)
        value = blocks.encode(key, block)
        return Outgoing(self.url.topic, self.number, key + _GENERATION.pack(generation), value)

    def decode(self, kafka_offset: int, key: bytes, value: bytes) -> Fetched | None:
        """Decodes a Kafka message into a block. Returns None if Alder did not write the message.

        Raises AlderError(CORRUPT, UNSUPPORTED).
        """
        is_ours = key.startswith(partition_prefix(self.topic.key, self.number))
        if not is_ours or len(key) != _KEY_BYTES + _GENERATION.size:
            return None
        (generation,) = _GENERATION.unpack_from(key, _KEY_BYTES)
        stored = key[:_KEY_BYTES], value
        return Fetched(kafka_offset, generation, blocks.decode(self.topic.name, *stored), stored)
