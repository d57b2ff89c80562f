"""The connector of a Delta or Iceberg table."""

import asyncio
import time
from collections.abc import Callable, Set
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from importlib.util import find_spec
from typing import Any, Final, cast

from alder.catalog.conventions import Conventions
from alder.catalog.lake_url import DELTA, FILES, LakeUrl
from alder.catalog.table_copy import TableCopy
from alder.common_errors import unavailable, unsupported
from alder.errors import AlderError
from alder_common.records.lake_commits import HISTORY_KEY, TABLE_KEY, Commits
from tailer.settings import TailerSettings
from tailer.sources.connector import Connector, Target
from tailer.sources.driver import SourceDriver
from tailer.sources.files.links import Links
from tailer.sources.lake.folder import Folder
from tailer.sources.lake.follower import DeletedRows, Follower, RunBlocking
from tailer.sources.lake.ledger import Ledger
from tailer.sources.lake.listed import ListedTable, NoFiles
from tailer.sources.lake.model import LakeTable
from tailer.sources.lake.records import RecordWriter
from tailer.sources.model import ReadLimits

_MESSAGE_CHARACTERS_MAX: Final = 400
_LOWERED: Final = (
    "the table has lowered the --version of some keys, and the collection has other rows, so it "
    "can't be copied again; create the collection again, or remove the source to keep the rest"
)


class Driver(SourceDriver):
    """The driver of Delta and Iceberg tables."""

    def connector(self, targets: Set[Target]) -> Connector:
        return TableConnector(next(iter(targets)), self.limits, self.settings)


def open_table(url: LakeUrl, links: Links) -> LakeTable:
    """Imports the library of a table. Raises AlderError(UNSUPPORTED) if it is not installed."""
    if find_spec(library := "deltalake" if url.format == DELTA else "pyiceberg") is None:
        raise unsupported(
            f"it needs the package {library}; install Alder with the extra `lake` on the tailers, "
            "as in `pip install '.[lake]'`"
        )
    folder = Folder(url.location, url.links, links)
    if url.format == DELTA:
        from tailer.sources.lake.delta import DeltaTable

        return DeltaTable(folder)
    from tailer.sources.lake.iceberg import CatalogTable, FolderTable

    return CatalogTable(url) if url.catalog else FolderTable(folder)


class TableConnector(Connector):
    """Looks for a new version of its table as often as a source looks for new files."""

    def __init__(self, target: Target, limits: ReadLimits, settings: TailerSettings) -> None:
        self._target = target
        self._limits = limits
        self._settings = settings
        self._interval_s = settings.discovery_interval_s

    async def run(self) -> None:
        target = self._target
        if target.source.paused:
            return
        ledger, thread = Ledger(target.log), ThreadPoolExecutor(1, "lake-table")
        run = partial(_run_blocking, thread, target)
        conventions = Conventions.of(target.collection)
        try:
            table = await self._open(target, conventions, run)
            await ledger.load()
            follower, name = await self._follower(target, ledger, run), ""
            restore = partial(self._restore_from_others, thread)
            while True:
                begun_s = time.monotonic()
                if version := await run(table.newer_than, "" if follower.needs_copy else name):
                    target.backlog_bytes = None
                    conventions.decisions.update(target.collection.file_decisions)
                    await follower.apply(version, restore)
                    if unsaved := conventions.take_unsaved(target.collection.name):
                        await target.add_conventions(unsaved)
                    name, version = version.name, None
                target.problem, target.activity = "", ""
                target.current_at_s, target.backlog_bytes = begun_s, 0
                await self._swap_copy(ledger, follower.needs_copy)
                await asyncio.sleep(self._interval_s)
        except AlderError as error:
            # Queries wait for the first commit, which for an empty folder has no rows.
            if isinstance(error.__cause__, NoFiles) and ledger.commits == Commits():
                await ledger.commit()
            raise
        finally:
            thread.shutdown(wait=False)

    async def _open(self, target: Target, conventions: Conventions, run: RunBlocking) -> LakeTable:
        url = LakeUrl.parse(target.source.url)
        if url.format == FILES:
            return cast(
                LakeTable, await run(ListedTable, target.source, self._settings, conventions)
            )
        return cast(LakeTable, await run(open_table, url, Links.of(target.source)))

    async def _follower(self, target: Target, ledger: Ledger, run: RunBlocking) -> Follower:
        collection = target.collection
        paths = collection.key_paths, collection.settings.version_path
        mark = _mark_of_rows(target, ledger)
        writer = await run(RecordWriter, self._limits, mark, *paths, target.find_erased)
        return Follower(target, ledger, writer, run)

    async def _restore_from_others(self, thread: ThreadPoolExecutor, deleted: DeletedRows) -> None:
        """Appends the rows of the collection's other tables again that these rows had replaced.

        It acts as their connectors for a moment. The log lets only one of the two append, and the
        other starts again.
        """
        for other in self._target.other_tables():
            ledger, run = Ledger(other.log), partial(_run_blocking, thread, other)
            await ledger.load()
            follower = await self._follower(other, ledger, run)
            if not await follower.has_keys_of(deleted):
                continue
            if other.source.paused:
                raise unavailable(f"it waits for rows of {other.source.name}, which is paused")
            table = await self._open(other, Conventions.of(other.collection), run)
            await follower.apply(await run(table.newer_than, ""), deleted_elsewhere=deleted)

    async def _swap_copy(self, ledger: Ledger, needs_copy: bool) -> None:
        """Swaps in a copy without earlier generations, whose fields and versions would remain.

        The copy is built from the end of the log, so the table must be all that the collection has.
        """
        target, begin = self._target, ledger.state.copy_from
        collection = target.collection
        target.warning = ""
        has_copy = begin > collection.copy_begin and len(collection.sources) <= 2
        if not has_copy or await target.log.has_other_partitions():
            if ledger.commits.differs_at > collection.copy_begin and not needs_copy:
                target.problem = _LOWERED
            return
        try:
            # Later commits wait, or the swap could take queries back to an earlier one.
            while (await target.declare(TableCopy(begin, target.log.end))).topic:
                target.activity = "indexing a new copy of the table"
                await asyncio.sleep(self._interval_s / 4)
        except AlderError as error:
            target.warning = f"the table's former columns are still listed: {error.message}"
        target.activity = ""


def _mark_of_rows(target: Target, ledger: Ledger) -> bytes:
    """The key of a table's records. Raises AlderError if its connector can't continue."""
    if ledger.commits.is_cut:
        raise unavailable(
            "a restore or repair of the log has removed some of its commits, so it can't "
            "continue; create the collection again, or remove the source to keep these rows"
        )
    # New rows must not rank below the table's earlier rows, which are then deleted.
    state, collection = ledger.state, target.collection
    is_history = LakeUrl.parse(target.source.url).is_history
    if not state.records:
        ledger.state = state = replace(state, is_history=is_history, is_ranked=True)
    if is_history and not state.is_history and collection.keyed:
        raise unsupported(
            "the table was loaded without history=true; add its source without that option, or "
            "create the collection again"
        )
    if state.is_history or state.is_ranked:
        return HISTORY_KEY if state.is_history else TABLE_KEY
    has_topic = any(one.kind.is_external_stream for one in collection.sources)
    if has_topic and collection.keyed and not collection.settings.version_path:
        raise unsupported(
            "an earlier release loaded the table so that its rows would replace those of the "
            "Kafka topic; create the collection again"
        )
    return b""


async def _run_blocking(
    thread: ThreadPoolExecutor, target: Target, function: Callable[..., Any], *arguments: object
) -> Any:
    try:
        return await asyncio.wrap_future(thread.submit(function, *arguments))
    except Exception as error:
        # The libraries have no common base class for what is wrong with a table.
        raise unavailable(f"{target.source.url} can't be read: {_cause(error)}") from error


def _cause(error: Exception) -> str:
    """The start of an error's message. The body of a store's response may repeat credentials."""
    if isinstance(error, AlderError):
        return error.message
    text = str(error) or type(error).__name__
    if isinstance(error, OSError) and error.strerror:
        text = f"{error.strerror}: {error.filename}" if error.filename else error.strerror
    text = text.partition("<?xml")[0].partition("<Error")[0]
    return " ".join(text.split())[:_MESSAGE_CHARACTERS_MAX]
