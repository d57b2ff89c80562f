"""``alder ingest``: appends documents from files or stdin to a collection.

The command sends a batch only after the server has acknowledged the previous batch. The documents
therefore reach the log in file order, and the final summary counts only documents that are on the
server's disk. An interrupted run can be resumed (see :mod:`alder_server.ingest.resuming`).
"""

import difflib
import signal
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext, suppress
from typing import Final

import click
from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

from alder.catalog.conventions import Conventions
from alder.catalog.field_types import quote
from alder.catalog.model import Collection, CollectionSettings
from alder.catalog.read_options import ReadOptions
from alder.cli.connecting import connect
from alder.cli.errors import CommandError
from alder.cli.options import server_option, time_options
from alder.client import Connection, Token
from alder.client.producers import InDoubt
from alder.common_errors import ignoring
from alder.errors import AlderError, Reason
from alder.system.terminal import one_line
from alder_server.ingest import preview
from alder_server.ingest.document_input import DamagedInputError, DocumentInput
from alder_server.ingest.event_times import TimeCheck, TimeOptions, choose_time_path, describe_time
from alder_server.ingest.file_options import file_options
from alder_server.ingest.resuming import Uploads
from alder_server.ingest.sent_records import Before, SentFile, count_refused
from tailer.sources.files.json.mongodb_exports import keeps_wrappers, names_wrapper

WAIT_S: Final = 600
LAG_EVERY_S: Final = 1.0
RETRY_S: Final = 0.1


@click.command()
@click.argument("name")
@click.argument("files", nargs=-1, required=True, metavar="FILE...")
@click.option("--wait", is_flag=True, help="Wait until queries see every event.")
@click.option("--create", is_flag=True, help="Create the collection if it does not exist.")
@time_options("found in the first FILE, with --create")
@click.option(
    "--timeout",
    "timeout_s",
    metavar="SECONDS",
    type=click.FloatRange(min=0, min_open=True),
    default=WAIT_S,
    show_default=True,
    help="Time limit for --wait.",
)
@click.option("--dry-run", is_flag=True, help="Show how each FILE is read, and send nothing.")
@click.option(
    "--start-over", is_flag=True, help="Send everything, even what an interrupted run stored."
)
@file_options
@server_option
def ingest(
    name: str,
    files: tuple[str, ...],
    wait: bool,
    create: bool,
    time_path: str | None,
    time_zone: str | None,
    timeout_s: float,
    dry_run: bool,
    start_over: bool,
    options: ReadOptions,
    server: str | None,
) -> None:
    """Append the documents of each FILE to the collection NAME; - is stdin.

    A file holds JSON documents, or is a table whose rows become documents: CSV, a spreadsheet,
    Parquet, Arrow, ORC or Avro. It may also be a text log, such as an access log or syslog, and it
    may be compressed (gzip, zstd, bzip2, xz, deflate, snappy, lz4). Documents that can't be decoded
    go to quarantine; the others are kept. JSON, logs and CSV from a pipe are sent as they arrive.

    If a run is interrupted, run it again: it resumes where it stopped in each FILE that has not
    changed. After a completed run, the next run appends everything again.

    The exit code is 1 if a FILE is ambiguous or damaged, or if all of its records go to
    quarantine. Records that are not JSON objects are detected immediately; other problems are
    detected only with --wait. An empty FILE is not an error.
    """
    inputs = [DocumentInput(file, options) for file in files]
    for source in inputs:
        source.keeps_wrappers = names_wrapper(time_path or "")
    if dry_run:
        for source in inputs:
            preview.show(source)
            _print_notes(source)
        return
    with connect(server) as connection:
        wanted = TimeOptions(time_path, time_zone)
        times = TimeCheck(_ensure_collection(connection, name, create, wanted, inputs))
        wait_s = timeout_s if wait else 0
        send_files(connection, name, inputs, wait_s, start_over=start_over, times=times)


def send_files(
    connection: Connection,
    name: str,
    inputs: Sequence[DocumentInput],
    wait_s: float,
    *,
    start_over: bool = False,
    resumable: bool = True,
    times: TimeCheck | None = None,
) -> None:
    """Appends the documents of files to a collection, with progress and a summary on stderr.

    ``wait_s`` is the longest time to wait until queries see all documents; 0 means don't wait.
    Raises CommandError if a file is damaged or all its records are rejected.
    """
    conventions = inputs[0].conventions
    for source in inputs:
        source.conventions = conventions
    before = Before.of(connection, name, wait_s) if wait_s else None
    with closing(Uploads(connection, name, resumable)) as uploads:
        if start_over:
            uploads.start_over(inputs)
        display = _Display(sum(source.size_bytes for source in inputs))
        with _reporting_progress(uploads) if resumable else nullcontext(), display.progress:
            token, sent, failures = _append_all(connection, uploads, name, inputs, display, times)
            if before is not None:
                _wait_until_visible(connection, name, token, wait_s, display)
                count_refused(connection, name, before, sent)
        click.echo(display.summary(name, sum(file.refused for file in sent)), err=True)
        uploads.finish()
    for source in inputs:
        _print_notes(source)
    for file in sent:
        if file.failed:
            failures.append(file.report(name))
        elif file.refused:
            click.echo(file.report(name), err=True)
    if failures:
        raise CommandError("; ".join(failures))


def create_for(
    connection: Connection, name: str, wanted: TimeOptions, first: DocumentInput
) -> Collection:
    """Creates a collection for files, of which ``first`` shows where the event time is."""
    path = choose_time_path(first.first_documents()) if wanted.path is None else wanted.path
    settings = CollectionSettings(time_zone=wanted.zone or "")
    collection = connection.create_collection(name, time_path=path, settings=settings)
    click.echo(one_line(f"created {name}: {describe_time(collection)}"), err=True)
    return collection


def _ensure_collection(
    connection: Connection,
    name: str,
    create: bool,
    wanted: TimeOptions,
    inputs: Sequence[DocumentInput],
) -> Collection:
    known = {collection.name: collection for collection in connection.collections()}
    if name in known:
        wanted.check(known[name])
        for source in inputs:
            source.keeps_wrappers = keeps_wrappers(known[name])
            source.conventions = Conventions.of(known[name])
        return known[name]
    if create:
        with ignoring(Reason.ALREADY_EXISTS):
            return create_for(connection, name, wanted, inputs[0])
        return _ensure_collection(connection, name, False, wanted, inputs)
    near = difflib.get_close_matches(name, known, n=1)
    meant = f" (did you mean {near[0]}?)" if near else ""
    raise CommandError(f"there is no collection {name}{meant}; create it first, or add --create")


def _append_all(
    connection: Connection,
    uploads: Uploads,
    name: str,
    inputs: Sequence[DocumentInput],
    display: _Display,
    times: TimeCheck | None,
) -> tuple[Token, list[SentFile], list[str]]:
    """Appends the documents of all files to the collection.

    Returns a position token that covers the appends, the number of records in each file, and an
    error message for each damaged file.
    """
    token = Token()
    sent, damages = [], []
    before_bytes = 0
    for source in inputs:
        upload = uploads.begin(source)
        if upload.notice:
            display.say(f"{source.name}: {upload.notice}")
        token |= upload.earlier
        sent.append(SentFile(source.name, earlier=upload.stored))
        try:
            for batch in source.batches():
                for note in source.new_notes() if source.is_growing else ():
                    display.say(f"{source.name}: {note}")
                if unsaved := source.conventions.take_unsaved(name):
                    connection.add_conventions(unsaved)
                if documents := upload.missing(batch.documents):
                    if times and not sent[-1].records and (warning := times.warning(documents)):
                        display.say(f"warning: {source.name}: {warning}")
                    appended = upload.append(documents)
                    sent[-1].add(len(documents), appended, name)
                    token |= appended
                display.advance(len(documents), before_bytes + batch.position_bytes)
        except DamagedInputError as error:
            damages.append(one_line(error.message))
        sent[-1].reason = source.refused
        before_bytes += source.size_bytes
    return token, sent, damages


def _print_notes(source: DocumentInput) -> None:
    for note in source.new_notes():
        click.echo(f"{source.name}: {one_line(note)}", err=True)


@contextmanager
def _reporting_progress(uploads: Uploads) -> Iterator[None]:
    """After an error, Ctrl-C or SIGTERM, reports how much was stored and how to resume."""
    gets_signals = threading.current_thread() is threading.main_thread()
    if gets_signals:
        handler = signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    try:
        yield
    except KeyboardInterrupt, SystemExit:
        click.echo(f"alder: interrupted ({uploads.describe_progress()})", err=True)
        raise
    except (AlderError, OSError) as error:
        if not uploads.stored and not isinstance(error, InDoubt):
            raise
        raise CommandError(f"{error} ({uploads.describe_progress()})") from error
    finally:
        if gets_signals:
            signal.signal(signal.SIGTERM, handler)


def _wait_until_visible(
    connection: Connection, name: str, token: Token, timeout_s: float, display: _Display
) -> None:
    """Waits until queries see all appended documents. Raises CommandError on timeout.

    One query gets all the time, because the server logs each query that runs into its deadline.
    """
    deadline = time.monotonic() + timeout_s
    while (left_s := deadline - time.monotonic()) > 0:
        try:
            with _showing_lag(connection, name, display):
                connection.execute(
                    f"SELECT count(*) FROM {quote(name)}", min_positions=token, timeout_s=left_s
                ).fetchall()
        except AlderError as error:
            if error.reason not in (Reason.DEADLINE, Reason.OVERLOADED):
                raise
            time.sleep(max(0.0, min(RETRY_S, deadline - time.monotonic())))
        else:
            display.lag(0)
            return
    lag = connection.status().lag_records(name)
    raise CommandError(
        f"the events are stored, but {lag:,} of them are not visible after {timeout_s:g} s; see "
        "`alder status`, or wait longer with --timeout"
    )


@contextmanager
def _showing_lag(connection: Connection, name: str, display: _Display) -> Iterator[None]:
    """Updates the lag in the progress bar while the ``with`` block runs."""
    ended = threading.Event()

    def show() -> None:
        while not ended.wait(LAG_EVERY_S):
            with suppress(AlderError):
                display.lag(connection.status(LAG_EVERY_S).lag_records(name))

    thread = threading.Thread(target=show, name="ingest-lag", daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


class _Display:
    """Shows a progress bar if stderr is a terminal, and collects the numbers for the summary."""

    def __init__(self, total_bytes: int) -> None:
        self.events = 0
        self._visible_s: float | None = None
        self.progress = Progress(
            TextColumn("{task.fields[stage]}"),
            BarColumn(),
            TextColumn("{task.fields[events]:,} events"),
            TextColumn("{task.fields[rate]:,.0f}/s"),
            TextColumn("{task.fields[lag]}"),
            TimeElapsedColumn(),
            console=Console(file=sys.stderr),
            disable=not sys.stderr.isatty(),
            transient=True,
        )
        self._task = self.progress.add_task(
            "", total=total_bytes or None, stage="appending", events=0, rate=0.0, lag=""
        )
        self._started = time.monotonic()
        self._appended_s = 0.0

    def say(self, line: str) -> None:
        """Prints a line above the progress bar."""
        self.progress.console.out(one_line(line), highlight=False)

    def advance(self, events: int, position_bytes: int) -> None:
        """Updates the progress bar after the server has acknowledged a batch.

        ``events`` is the number of documents in the batch. ``position_bytes`` is the number of
        bytes read so far from all files.
        """
        self.events += events
        self._appended_s = time.monotonic() - self._started
        rate = self.events / max(self._appended_s, 1e-9)
        self.progress.update(self._task, completed=position_bytes, events=self.events, rate=rate)

    def lag(self, records: int) -> None:
        """Shows in the progress bar how many records are not yet visible to queries."""
        self._visible_s = time.monotonic() - self._started
        self.progress.update(self._task, stage="waiting", lag=f"lag {records:,}")

    def summary(self, name: str, refused: int) -> str:
        """Returns a line with the number of ingested events, the elapsed time and the rate.

        ``refused`` is the number of quarantined records, which don't count as ingested.
        """
        events = self.events - refused
        rate = events / max(self._appended_s, 1e-9)
        line = f"{events:,} events into {name} in {self._appended_s:.2f} s ({rate:,.0f}/s)"
        if self._visible_s is not None:
            line += f", visible after {self._visible_s:.2f} s"
        return line
