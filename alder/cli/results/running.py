"""Runs statements, and delivers their results."""

import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final

import click

from alder.cli.connecting import connect
from alder.cli.errors import CommandError
from alder.cli.results import changes, output, tables
from alder.cli.results.choices import ONE_RESULT, Choices
from alder.cli.results.layout import Rows, counted
from alder.cli.results.progress import Progress
from alder.client import Connection, Cursor, ResultInfo
from alder.client.results import describe_quarantined
from alder.client.settings import is_setting
from alder.sql.tokens import statements, tokens, verb_of
from alder.system.terminal import one_line

_REPORTS: Final = frozenset({"CHECK", "DESC", "DESCRIBE", "EXPLAIN", "SHOW"})
"""The first keywords of statements whose output is wrapped instead of truncated in a table."""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of a finished statement.

    ``rows`` is the table that still has to be printed. ``rows`` is None if the result was already
    written in another format.
    """

    rows: Rows | None
    is_report: bool
    info: ResultInfo
    elapsed_s: float


def run_script(server: str | None, text: str, choices: Choices) -> None:
    """Runs the statements in ``text`` and prints their results. Stops at the first error."""
    parts = _statements(text, choices.destination.form, choices.destination.file)
    with connect(server) as connection:
        for part in parts:
            if result := run_statement(connection, part, choices):
                show(result, choices)


def run_statement(connection: Connection, sql: str, choices: Choices) -> Result | None:
    """Runs one statement and returns its result, if any. Ctrl-C cancels the running query."""
    if verb_of(sql) == "SUBSCRIBE":
        changes.follow(connection, sql, choices)
        return None
    progress, to = Progress(connection), choices.destination
    with progress.shown(), Cursor(progress) as cursor:
        cursor.execute(
            sql,
            None if is_setting(sql) else choices.parameters,
            timeout_s=choices.timeout_s,
            consistency=choices.consistency,
            policy=choices.policy,
        )
        if cursor.description is None:
            return None
        reader = cursor.fetch_record_batch()
        batches, rows = progress.counted(reader), None
        if to.form == "table":
            rows = tables.first_rows(reader.schema, batches)
        elif to.file is None:
            progress.hide()
            output.write(to.form, reader.schema, batches, sys.stdout.buffer)
            sys.stdout.buffer.flush()
        else:
            with (_continued if to.append and to.file.is_file() else _new_file)(to.file) as sink:
                output.write(to.form, reader.schema, batches, sink)
        is_report = next((token.word for token in tokens(sql)), "") in _REPORTS
        return Result(rows, is_report, cursor.trailer, progress.elapsed_s)


def show(result: Result, choices: Choices) -> None:
    """Prints a result's table (if any), followed by warnings and statistics."""
    if result.rows is not None:
        tables.print_rows(result.rows, choices.expanded, result.is_report)
    _print_warnings(result.info)
    if choices.stats:
        _print_stats(result.info)


def _statements(text: str, form: str, target: Path | None) -> list[str]:
    """Splits a script into statements.

    A script with only one statement is returned unchanged, so that positions in error messages
    match the text that the user wrote.
    """
    found = statements(text)
    queries = sum(1 for part in found if not is_setting(part))
    if queries > 1 and (target is not None or form in ONE_RESULT):
        where = "a file" if target is not None else form
        raise click.UsageError(
            f"{where} can hold only one result, but {queries} statements return one each"
        )
    return found if len(found) > 1 else [text]


@contextmanager
def _new_file(target: Path) -> Iterator[IO[bytes]]:
    """Opens a temporary file that replaces ``target`` if the ``with`` block ends without an error.

    If ``target`` is a device or a pipe, it is opened directly instead.
    """
    if target.exists() and not target.is_file():
        with target.open("wb") as device:
            yield device
        return
    if not target.parent.is_dir():
        raise CommandError(f"there is no folder {target.parent}")
    handle, name = tempfile.mkstemp(prefix=f".{target.name}.", dir=target.parent)
    try:
        with os.fdopen(handle, "wb") as file:
            yield file
        umask = os.umask(0)
        os.umask(umask)
        Path(name).chmod(0o666 & ~umask)
        Path(name).replace(target)
    except BaseException:
        Path(name).unlink(missing_ok=True)
        raise


@contextmanager
def _continued(target: Path) -> Iterator[IO[bytes]]:
    """Opens a file for appending. After an error, the file is truncated to its previous size."""
    size_bytes = target.stat().st_size
    try:
        with target.open("ab") as file:
            yield file
    except BaseException:
        os.truncate(target, size_bytes)
        raise


def _print_warnings(info: ResultInfo) -> None:
    """Prints the server's warnings and what is missing from a result, on stderr."""
    for warning in info.warnings:
        click.echo(one_line(f"alder: warning: {warning}"), err=True)
    for sentence in describe_quarantined(info.quarantined):
        click.echo(one_line(f"alder: {sentence}"), err=True)
    if info.stale_s:
        click.echo(
            f"alder: rows of the last {info.stale_s:.1f} s may be missing, because the server's "
            "writer process is not responding; see the server's log",
            err=True,
        )
    for read in info.collections:
        if read.shards_missing:
            shards = "; ".join(
                f"shard {one.shard} on {one.leaf}: {one.reason}" for one in read.shards_missing
            )
            click.echo(
                one_line(
                    f"alder: the result covers only {100 * read.coverage:.1f} % of "
                    f"{read.collection}; missing: {shards}"
                ),
                err=True,
            )


def _print_stats(info: ResultInfo) -> None:
    total_s = info.plan_s + info.scatter_s + info.finish_s
    rows = counted(info.rows)
    click.echo(
        f"{rows} in {total_s * 1000:.1f} ms (plan {info.plan_s * 1000:.1f}, leaves "
        f"{info.scatter_s * 1000:.1f}, finish {info.finish_s * 1000:.1f}), class "
        f"{info.plan_class_name or '-'}, query {info.query_id}",
        err=True,
    )
    for read in info.collections:
        click.echo(
            f"{read.collection}: {len(read.shards_answered)} of {len(read.shards_asked)} shards, "
            f"{read.rows_scanned:,} of {read.rows_total:,} rows scanned, "
            f"{read.segments_pruned:,} of {read.segments_total:,} segments pruned, "
            f"cut {str(read.positions) or 'empty'}, {read.lag_records:,} records behind"
            + ("" if read.lag_s is None else f", {read.lag_s:.3f} s behind the log"),
            err=True,
        )
