"""The interface between a tailer and one kind of source.

Each kind has a class ``Driver`` in ``tailer/sources/KIND/driver.py``. A kind with partitions
implements :meth:`SourceDriver.open`; any other implements :meth:`SourceDriver.connector`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from concurrent.futures import Executor
from dataclasses import dataclass
from importlib import import_module
from typing import Final, Protocol

from alder.catalog.model import Collection
from alder.catalog.sources import Source, SourcePartition
from alder.common_errors import unsupported
from alder.errors import AlderError
from alder.states.lag import EndsSeen
from alder.v1 import catalog_pb2
from alder_common.interfaces.tiers import CatalogClient, LogReader
from tailer.settings import TailerSettings
from tailer.sources.connector import Connector, Target
from tailer.sources.model import PartitionSource, ReadLimits
from tailer.sources.skipped import WithoutSkipped

CRASH_MESSAGE: Final = "unexpected failure, retrying; see the tailer's log for the cause"


@dataclass(frozen=True, slots=True)
class Opening:
    """A partition to read. ``busy_partitions`` counts those that share the read-ahead memory.

    ``current_source`` returns the source with the files that have been registered since.
    """

    collection: Collection
    source: Source
    partition: SourcePartition
    executor: Executor
    busy_partitions: Callable[[], int]
    current_source: Callable[[], Source] | None = None


@dataclass(frozen=True, slots=True)
class FollowedPartition:
    """A partition whose end offset is polled. ``topic`` is the collection's topic in the log."""

    source: Source
    partition: int
    topic: str


Polled = tuple[FollowedPartition, EndsSeen]


@dataclass(frozen=True, slots=True)
class Gap:
    """Records that a collection read from a partition, and that the source no longer has.

    ``begin_offset`` is the first offset that is left, or None if the partition is unreadable.
    """

    partition: int
    reason: str
    begin_offset: int | None = None


class PartitionDiscovery(Protocol):
    """Finds and registers the new partitions of one source. ``errors`` is keyed by partition."""

    collection: str
    source: Source
    errors: dict[int, str]
    warning: str

    def follow(self, collection: Collection, source: Source) -> None:
        """Takes note of a change in the catalog."""

    async def run(self) -> None:
        """Runs until cancelled. An exception means a bug."""
        ...


def read_limits(settings: TailerSettings) -> ReadLimits:
    """The limits of one read, by a tailer's settings."""
    return ReadLimits(
        settings.batch_size_bytes_max,
        settings.batch_rows_max,
        settings.decode.document_size_bytes_max,
        settings.quarantine_prefix_bytes_max,
    )


class SourceDriver:
    """What a tailer can do with the sources of one kind."""

    def __init__(self, settings: TailerSettings, log: LogReader) -> None:
        self.settings = settings
        self.log = log
        self.limits = read_limits(settings)

    def open(self, what: Opening) -> PartitionSource:
        """Creates the reader of a partition, without any I/O. Raises AlderError for a bad URL."""
        raise _unsupported(what.source)

    def connector(self, targets: Set[Target]) -> Connector:
        """Creates a connector, without any I/O. The caller keeps the set up to date."""
        raise _unsupported(next(iter(targets)).source)

    async def tables(
        self, selection: catalog_pb2.TableSelection
    ) -> list[catalog_pb2.MirroredTable]:
        """Lists the tables of a database. Raises AlderError."""
        raise unsupported("only a database has tables")

    def discovery(
        self, catalog: CatalogClient, collection: Collection, source: Source
    ) -> PartitionDiscovery | None:
        """Creates the task that finds new partitions; None if they are fixed."""
        return None

    async def poll_ends(self, partitions: Sequence[Polled]) -> None:
        """Notes the current end offsets, from which the lag is computed. Ignores failures."""

    def gaps(self, source: Source) -> Iterable[Gap]:
        """Checks what an external source has lost, by metadata. Blocks, and raises AlderError."""
        return ()

    def offsets_at(self, source: Source, time_us: int) -> Mapping[int, int]:
        """For a topic, the first later record of each partition. Blocks, and raises AlderError."""
        return {}

    def regrouped(self, source: Source) -> Iterable[Gap]:
        """The partitions that an earlier release divided into other records. Blocks."""
        return ()

    def replay_problem(self, source: Source) -> str:
        """Why a replay may differ even without gaps, if it may. Blocks, and raises AlderError."""
        return ""


class Drivers:
    """The drivers of one tailer. A kind's libraries are imported when it is first used."""

    def __init__(self, settings: TailerSettings, log: LogReader) -> None:
        self.settings = settings
        self._given = settings, log
        self._by_kind = {"": SourceDriver(settings, log)}

    def of(self, source: Source) -> SourceDriver:
        """The driver of a source's kind."""
        name = source.kind.name
        if name not in self._by_kind:
            made = import_module(f"tailer.sources.{name}.driver").Driver(*self._given)
            self._by_kind.setdefault(name, made)
        return self._by_kind[name]

    def open(self, what: Opening) -> PartitionSource:
        """Creates the reader of a partition, which omits the offsets that ``seek`` skipped."""
        reads, skipped = self.of(what.source).open(what), what.partition.skipped
        return WithoutSkipped(reads, skipped) if skipped else reads


def _unsupported(source: Source) -> AlderError:
    return unsupported(
        f"source {source.name!r} has the unsupported URL {source.url!r}; upgrade this tailer"
    )
