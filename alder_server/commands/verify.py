"""``alder verify``: rebuilds a collection from its log and compares it with the live data."""

import asyncio
import os
import secrets
import sys
from pathlib import Path
from typing import Final

import click

from alder.catalog.positions import PositionVector
from alder.cli.connecting import wait_until_listening
from alder.cli.options import format_option, plain, print_json, print_table, server_option
from alder.errors import AlderError
from alder_server.commands.verify_table import verify_table
from alder_server.verify.coverage import OFFSETS_FULL_MAX, Wanted
from alder_server.verify.model import EXIT_EQUAL, Finding, Report, ShardResult
from alder_server.verify.run import VerifySettings, prove

DOCUMENT_CHARACTERS_MAX: Final = 300
NICENESS: Final = 10
"""Lowers this process's priority, so that it does not slow down a server on the same machine."""
SEEDS: Final = 1 << 32


def _positions(
    context: click.Context, parameter: click.Parameter, value: str | None
) -> PositionVector | None:
    if value is None:
        return None
    try:
        return PositionVector.from_text(value)
    except AlderError as error:
        raise click.BadParameter(
            f"invalid positions {value!r}; use the form 'log/0:12, log/1:7'"
        ) from error


@click.command()
@click.argument("name")
@click.option(
    "--sample",
    "fraction",
    metavar="FRACTION",
    type=click.FloatRange(0, 1, min_open=True),
    help="Compare only this fraction of the offsets, or of the shards if the collection has a key "
    f"[default: 1 up to {OFFSETS_FULL_MAX:,} offsets, less above that].",
)
@click.option(
    "--shard",
    "shards",
    type=click.IntRange(0),
    multiple=True,
    help="Compare only this shard; repeatable.",
)
@click.option(
    "--at",
    metavar="POSITIONS",
    callback=_positions,
    help="Compare as of these positions, such as 'log/0:12, log/1:7' [default: the latest].",
)
@click.option(
    "--seed", type=click.IntRange(0, SEEDS - 1), help="Seed for the sample [default: random]."
)
@click.option(
    "--conditions",
    type=click.IntRange(0, 10_000),
    default=64,
    show_default=True,
    help="Number of filter conditions per shard to evaluate both by index and by scan; 0 skips "
    "the index checks.",
)
@click.option(
    "--scratch",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Directory for the temporary rebuilt shards [default: the system's temporary directory].",
)
@click.option(
    "--scratch-mb",
    type=click.IntRange(1),
    default=20_480,
    show_default=True,
    help="Disk space limit for the rebuilt shards.",
)
@click.option(
    "--timeout",
    "timeout_s",
    metavar="SECONDS",
    type=click.FloatRange(0, min_open=True),
    default=600.0,
    show_default=True,
    help="Time limit for each request to a shard.",
)
@click.option(
    "--kafka-config",
    "kafka_config_file",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False),
    help="File with Kafka broker credentials, the same as kafka.config_file of the tailers.",
)
@click.option(
    "--table",
    "with_table",
    is_flag=True,
    help="Compare with the PostgreSQL table that the collection follows, instead of its log.",
)
@click.option("--repair", is_flag=True, help="With --table: copy the table again if it differs.")
@format_option
@server_option
@click.pass_context
def verify(
    context: click.Context,
    name: str,
    fraction: float | None,
    shards: tuple[int, ...],
    at: PositionVector | None,
    seed: int | None,
    conditions: int,
    scratch: Path | None,
    scratch_mb: int,
    timeout_s: float,
    kafka_config_file: str | None,
    with_table: bool,
    repair: bool,
    form: str,
    server: str | None,
) -> None:
    """Check that the collection NAME matches its log.

    Rebuilds the shards from the log with the server's own code. Then compares the rebuilt shards
    with each replica on the server, as of the same positions: rows, deletions, quarantine and index
    results. Ingestion can continue meanwhile. A replica that differs is replaced by a copy of one
    that matches.

    The exit code is 0 if everything compared is equal, and 3 if something differs or is damaged;
    the output says what. The exit code is 4 if nothing differs but some data can't be verified.
    That happens if a leaf is down, or if the log no longer has the necessary records.
    """
    os.nice(NICENESS)
    if repair and not with_table:
        raise click.UsageError("--repair needs --table")
    if with_table:
        if fraction or shards or at:
            raise click.UsageError(
                "--table compares all rows; leave out --sample, --shard and --at"
            )
        context.exit(verify_table(server, name, repair, form, scratch, scratch_mb << 20, timeout_s))
    settings = VerifySettings(
        server=wait_until_listening(server),
        collection=name,
        wanted=Wanted(
            fraction, tuple(sorted(set(shards))), secrets.randbelow(SEEDS) if seed is None else seed
        ),
        at=at,
        scratch=scratch,
        scratch_bytes_max=scratch_mb << 20,
        conditions=conditions,
        timeout_s=timeout_s,
        kafka_config_file=kafka_config_file,
    )
    report = asyncio.run(prove(settings, _print_progress))
    if form == "json":
        print_json(_as_json(report))
    else:
        _print(report)
    if report.exit_code != EXIT_EQUAL:
        context.exit(report.exit_code)


def _print_progress(what: str) -> None:
    print(f"alder: {what}", file=sys.stderr, flush=True)


def _print(report: Report) -> None:
    print_table(
        ("shard", "rows in log", "rows served", "deaths", "quarantined", "total checksum",
         "conditions", "blocks", "verdict"),
        (
            (
                _replica(shard.shard, shard.leaf),
                f"{shard.rows:,}",
                f"{shard.rows_serving:,}",
                f"{shard.deaths:,}",
                f"{shard.quarantined:,}",
                "compared" if shard.taken_in else "-",
                f"{shard.conditions:,}",
                f"{shard.blocks:,}",
                _verdict(shard),
            )
            for shard in report.shards
        ),
        right=("shard", "rows in log", "rows served", "deaths", "quarantined",
               "conditions", "blocks"),
    )  # fmt: skip
    for shard in report.shards:
        for finding in shard.findings:
            click.echo(_format_finding(finding, shard.leaf))
    for finding in report.findings:
        click.echo(_format_finding(finding))
    for refusal in report.all_refusals:
        click.echo(f"not verified: {refusal.part}: {refusal.why}")
    click.echo(_summary(report))


def _verdict(shard: ShardResult) -> str:
    return f"{len(shard.findings)} findings" if shard.findings else "equal"


def _replica(shard: int, leaf: str) -> str:
    return f"{shard} on {leaf}" if leaf else str(shard)


def _format_finding(finding: Finding, leaf: str = "") -> str:
    replica = _replica(finding.shard, leaf)
    lines = [f"{finding.kind}: shard {replica}: {finding.detail}"]
    if finding.row:
        lines[0] = f"{finding.kind}: {finding.row} (_id {finding.row_id}, shard {replica}): "
        lines[0] += finding.detail
        lines.append(f"  log:     {_shown(finding.log)}")
        lines.append(f"  serving: {_shown(finding.serving)}")
    return "\n".join(lines)


def _shown(document: str | None) -> str:
    if document is None:
        return "(none)"
    text = document if document.isprintable() else document.encode("unicode_escape").decode()
    limit = DOCUMENT_CHARACTERS_MAX
    return text if len(text) <= limit else text[: limit - 1] + "…"


def _summary(report: Report) -> str:
    coverage = report.coverage
    rows = {one.shard: one.rows for one in sorted(report.shards, key=lambda one: one.rows)}
    conditions = sum(shard.conditions for shard in report.shards)
    part = f"a sample ({coverage.sampled})" if coverage.sampled else "everything that can be read"
    compared = (
        f"compared {part}: {sum(rows.values()):,} rows in {len(coverage.ranges):,} ranges of "
        f"offsets, {len(rows)} of {report.shards_total} shards, {conditions:,} conditions, "
        f"{report.index_checks:,} access paths; seed {report.seed}, {report.elapsed_s:.1f} s\n"
        f"as of {str(coverage.at) or 'the beginning of the log'}"
    )
    verdict = "differs"
    if not report.all_findings:
        verdict = "matches its log"
        if report.all_refusals:
            why = "a leaf is down" if report.absent else "an earlier release has decoded a part"
            why = "a part of its log is gone" if coverage.refusals else why
            verdict = f"is not verified: {why}"
            verdict += ", and the rest is equal" if report.shards else ""
    return f"{compared}\n{report.collection} {verdict}"


def _as_json(report: Report) -> object:
    return {
        "collection": report.collection,
        "verdict": {0: "equal", 3: "different", 4: "not proven"}[report.exit_code],
        "coverage": plain(report.coverage),
        "shards_total": report.shards_total,
        "shards": plain(report.shards),
        "findings": plain(report.findings),
        "absent": plain(report.absent),
        "index_checks": report.index_checks,
        "seed": report.seed,
        "elapsed_s": report.elapsed_s,
    }
