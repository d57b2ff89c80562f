"""What appends and commits need of their log."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from alder.errors import AlderError
from alder_common.interfaces.catalog_editor import CatalogEditor
from alder_log.append_queue import AppendQueue
from alder_log.appending import Inspector
from alder_log.commits.edits import UnappliedEdits
from alder_log.commits.writer import Exclusively
from alder_log.disk import LogDisk
from alder_log.reading import Reads
from alder_log.registry import Topics
from alder_log.settings import LogSettings
from alder_log.topics import Topic
from alder_log.writing import Writes

Announcer = Callable[[Sequence[Topic], bool], Awaitable[None]]
"""Returns once all readers of these topics know that they must not divide commits.

The second argument is true if the commit has edits, which may give the topics new readers.
"""


class Hooks(Protocol):
    """What the controller adds to the log."""

    editor: CatalogEditor | None
    inspector: Inspector | None
    announcer: Announcer | None


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class LogParts:
    """The parts of one open log."""

    hooks: Hooks
    settings: LogSettings
    topics: Topics
    reads: Reads
    writes: Writes
    disk: LogDisk
    edits: UnappliedEdits
    exclusively: Exclusively
    is_in_kafka: bool
    staging_directory: Path | None
    store_refusal: Callable[[], AlderError | None]
    """The error with which the store refuses all records, if it does."""
    queue: AppendQueue
    run_to_end: Callable[[Awaitable[None]], Awaitable[None]]
    """Awaits work that goes on if the caller is cancelled."""
