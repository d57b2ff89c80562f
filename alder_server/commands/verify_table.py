"""``alder verify --table``: compares a collection with its PostgreSQL table, and repairs it."""

from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path

import click

from alder.cli.connecting import connect
from alder.cli.options import print_json, print_table
from alder_server.verify.model import EXIT_DIFFERS, EXIT_EQUAL
from alder_server.verify.table import TableComparison, TableReport


def verify_table(
    server: str | None,
    name: str,
    repair: bool,
    form: str,
    scratch: Path | None,
    scratch_bytes_max: int,
    timeout_s: float,
) -> int:
    """Returns the exit code."""

    def progress(what: str) -> None:
        click.echo(f"alder: {what}", err=True)

    with connect(server) as connection:
        comparison = TableComparison(connection, scratch, scratch_bytes_max, timeout_s, progress)
        report = comparison.run(name)
        if report.ranges and repair:
            if form != "json":
                _print(report)
            progress(f"copying {report.table} again")
            connection.change_sources(report.collection, copy_again=True)
            report = comparison.run(name)
    if form == "json":
        print_json({**asdict(report), "verdict": "different" if report.ranges else "equal"})
    else:
        _print(report)
    return EXIT_DIFFERS if report.ranges else EXIT_EQUAL


def _print(report: TableReport) -> None:
    if report.ranges:
        counts = "missing", "extra", "different"
        rows = (
            (_key(one.first), _key(one.last), one.missing, one.extra, one.different)
            for one in report.ranges
        )
        print_table((f"from {_key(report.key)}", "to", *counts), rows, right=counts)
    if more := report.range_count - len(report.ranges):
        click.echo(f"and {more:,} more ranges of keys")
    verdict = "differs from" if report.ranges else "matches"
    click.echo(
        f"{report.collection} {verdict} {report.table} at {report.lsn}: {report.rows:,} rows"
    )


def _key(values: Sequence[str | None]) -> str:
    text = ", ".join("NULL" if one is None else one for one in values)[:60]
    return text if text.isprintable() else text.encode("unicode_escape").decode()
