"""Chooses the reader of a partition by its source's URL."""

from collections.abc import Callable
from concurrent.futures import Executor

from alder.catalog.file_url import FileUrl
from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.read_options import ReadOptions
from alder.catalog.sources import Source, SourcePartition
from alder.contract.interfaces import LogReader
from alder.errors import AlderError, Reason
from tailer.settings import TailerSettings
from tailer.sources.files.listing import FILE_SCHEMES
from tailer.sources.files.partition import FileSource
from tailer.sources.kafka.clients import KafkaClients
from tailer.sources.kafka.source import KafkaSource
from tailer.sources.log import LogSource
from tailer.sources.model import PartitionSource, ReadLimits
from tailer.sources.skipped import WithoutSkipped


def open_partition(
    log: LogReader,
    topic: str,
    source: Source,
    partition: SourcePartition,
    settings: TailerSettings,
    executor: Executor,
    busy_partitions: Callable[[], int],
    kafka: KafkaClients,
    collection: Collection | None = None,
) -> PartitionSource:
    """Creates the reader of a partition. No file or connection is opened before the first read.

    The reader omits the offsets that a user skipped with ``seek``. ``busy_partitions`` returns how
    many partitions currently share the read-ahead memory.

    Raises AlderError: UNSUPPORTED for an unknown URL scheme, INVALID_ARGUMENT for a malformed URL.
    """
    limits = ReadLimits(
        settings.batch_size_bytes_max,
        settings.batch_rows_max,
        settings.decode.document_size_bytes_max,
        settings.quarantine_prefix_bytes_max,
    )
    reads: PartitionSource
    if source.url == LOG_SOURCE:
        reads = LogSource(
            log,
            topic,
            source.topic_id,
            partition.partition,
            limits,
            lambda: settings.log_read_bytes(busy_partitions()),
            skip_expired=settings.kafka.lost_records == "quarantine",
        )
    elif source.url.startswith(FILE_SCHEMES):
        options = ReadOptions.parse(FileUrl.parse(source.url).options)
        reads = FileSource(
            partition.name, partition.identity, limits, executor, options, partition.rules
        )
    elif source.is_topic:
        # The queue can't shrink later, so size it for the case that all partitions are busy.
        queue_bytes = settings.log_read_bytes(len(source.partitions))
        url = TopicUrl.parse(source.url)
        reads = KafkaSource(
            kafka, url, source.topic_id, partition, limits, queue_bytes, source.added_us, collection
        )
    else:
        raise AlderError(
            Reason.UNSUPPORTED,
            f"source {source.name!r} has the unsupported URL {source.url!r}; "
            "use 'log', file://, s3:// or kafka://",
        )
    return WithoutSkipped(reads, partition.skipped) if partition.skipped else reads
