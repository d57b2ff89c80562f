"""``alder rebuild``: fills a new copy of a collection from the log, then replaces the old copy."""

import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import groupby
from typing import Final

import click

from alder.catalog.field_types import quote
from alder.catalog.index_settings import IndexSetting
from alder.catalog.model import next_name
from alder.catalog.paths import system_column
from alder.catalog.positions import PositionVector, cut
from alder.catalog.time_paths import AUTO, stored_time_path
from alder.cli.connecting import connect
from alder.cli.options import (
    index_settings_value,
    period_value,
    server_option,
    text_or_file,
    time_options,
)
from alder.client import ClusterStatus, Connection, Error
from alder.states.health import State
from alder.states.source_state import problems
from alder.v1 import catalog_pb2

POLL_S: Final = 0.5
from_earliest_option: Final = click.option(
    "--from-earliest",
    is_flag=True,
    help="Rebuild even if the log or a topic has removed its oldest records. Their rows are lost.",
)


def _new_period(context: click.Context, option: click.Parameter, value: str | None) -> int | None:
    """Converts a period to microseconds; 0 for 'none', and None if the option is not given."""
    if value is None:
        return None
    period_us = 0 if value == "none" else period_value(context, option, value)
    if not period_us and value != "none":
        # The server takes 0 for no limit, which is the opposite of what the user wrote.
        raise click.BadParameter(f"{value!r} is too short; give at least a minute, or 'none'")
    return period_us


@click.command()
@click.argument("name")
@click.option(
    "--transform",
    metavar="SQL",
    help="A new transformation; @FILE reads it from a file (default: keep the current one).",
)
@click.option("--no-transform", is_flag=True, help="Rebuild without a transformation.")
@click.option(
    "--retain",
    metavar="PERIOD",
    callback=_new_period,
    help="A new retention, such as '30 days'; 'none' keeps all documents.",
)
@click.option(
    "--history",
    metavar="PERIOD",
    callback=_new_period,
    help="A new history; 'none' selects the default: forever, or an eighth of the retention.",
)
@click.option(
    "--index",
    "indexes",
    metavar="PATH=KIND",
    multiple=True,
    callback=index_settings_value,
    help="A new index for PATH; 'auto' selects the default. Other paths keep theirs; repeatable.",
)
@time_options("keep the current one")
@click.option("--shard-by", metavar="PATH", help="A new shard key; '' for none.")
@click.option("--shards", type=click.IntRange(1, 4096), help="A new number of shards.")
@click.option(
    "--colocate-with",
    metavar="NAME",
    help="Join the colocation group of the collection NAME; '' leaves the current group.",
)
@from_earliest_option
@click.option("--abort", is_flag=True, help="Abort the running rebuild and keep the old copy.")
@server_option
def rebuild(
    name: str,
    transform: str | None,
    no_transform: bool,
    retain: int | None,
    history: int | None,
    indexes: tuple[IndexSetting, ...],
    time_path: str | None,
    time_zone: str | None,
    shard_by: str | None,
    shards: int | None,
    colocate_with: str | None,
    from_earliest: bool,
    abort: bool,
    server: str | None,
) -> None:
    """Rebuild the collection NAME from its sources, optionally with new settings.

    Queries continue meanwhile, and see either the complete old copy or the complete new one. If
    this command is interrupted, the rebuild continues; run the same command again to wait for it.
    """
    if (transform is not None) + no_transform + abort > 1:
        raise click.UsageError("use at most one of --transform, --no-transform and --abort")
    values = retain, history, time_path, time_zone, shard_by, shards, colocate_with
    has_values = any(one is not None for one in values)
    if abort and (has_values or indexes or from_earliest):
        raise click.UsageError("--abort changes no settings; leave the other options out")
    with connect(server) as connection:
        if abort:
            connection.rebuild(name, catalog_pb2.REBUILD_STEP_ABORT)
            click.echo(f"aborted the rebuild of {name}")
            return
        sql = "" if no_transform else None if transform is None else text_or_file(transform)
        built = connection.rebuild(
            name,
            catalog_pb2.REBUILD_STEP_BEGIN,
            transform_sql=sql,
            retain_us=retain,
            history_us=history,
            time_path=time_path,
            time_zone=time_zone,
            indexes=indexes,
            from_earliest=from_earliest,
            shard_by_path=shard_by,
            shards=shards,
            colocate_with=colocate_with,
        )
        finish_rebuild(connection, name, built.collection_id)
        if time_path and stored_time_path(time_path):
            _check_event_times(connection, name, time_path)
        if shard_by:
            _check_shard_key(connection, name, shard_by)
    click.echo(f"rebuilt {name}")


def _check_shard_key(connection: Connection, name: str, path: str) -> None:
    """Warns of a path that is probably misspelled, if the user may query the collection."""
    with suppress(Error):
        found = connection.describe(name)
        known = {one.path for one in found.columns if not one.path.startswith("_")}
        if known and not (path in known or path.startswith("_") or found.overflow):
            message = f"no document has the field {path!r}, so queries can't skip shards by it"
            click.echo(f"warning: {message}", err=True)


def _check_event_times(connection: Connection, name: str, time_path: str) -> None:
    """Warns of a path that is probably misspelled, if the user may query the collection."""
    time, log_time = map(system_column, ("_time", "_log_time"))
    sql = f"SELECT bool_and({time} IS NULL OR {time} = {log_time}) FROM {quote(name)}"
    with suppress(Error):
        if connection.execute(sql).fetchall() == [(True,)]:
            instead = "NULL or the time of arrival" if time_path == AUTO else "NULL"
            message = f"no event has a time at {time_path!r}, so _time is {instead}"
            click.echo(f"warning: {message}", err=True)


def finish_rebuild(connection: Connection, name: str, collection_id: int) -> None:
    """Waits until a rebuild's new copy has caught up, then makes that copy replace the old one.

    ``collection_id`` identifies the new copy. Progress is printed to stderr.
    """
    for line, _ in groupby(_finishing(connection, name, collection_id)):
        click.echo(line, err=True)


def building(connection: Connection, name: str, transform_sql: str | None) -> Iterator[str]:
    """Runs a rebuild to its end, and yields messages about its progress."""
    built = connection.rebuild(name, catalog_pb2.REBUILD_STEP_BEGIN, transform_sql=transform_sql)
    yield from _finishing(connection, name, built.collection_id)


def _finishing(connection: Connection, name: str, collection_id: int) -> Iterator[str]:
    ends = None
    while True:
        # Read the positions of the old copy first: they only grow, so the new copy can reach them.
        state = connection.status()
        if silent := _silent_leaves(state, name):
            yield f"waiting for {', '.join(silent)}: no answer; see `alder status`"
        else:
            target, at = _target(state, name), _cut_of_all(connection.status(), next_name(name))
            if target is None or _has_lost_rows(state, name):
                # The positions that queries have seen are unknown, so wait for the current end.
                target = ends = _ends(state, next_name(name)) if ends is None else ends
            if target is not None and at is not None and at.reaches(target):
                break
            stalled = problems(one for one in state.progress() if one.collection == next_name(name))
            yield "; ".join([f"{_records(at)} of {_records(target)} records", *stalled.values()])
        time.sleep(POLL_S)
    connection.rebuild(name, catalog_pb2.REBUILD_STEP_FINISH, collection_id=collection_id)


def _has_lost_rows(state: ClusterStatus, name: str) -> bool:
    states = {one.state for one in state.problems if one.collection == name}
    return not states.isdisjoint({State.REFILLING, State.CANNOT_REFILL})


def _silent_leaves(state: ClusterStatus, name: str) -> list[str]:
    """Returns the unresponsive leaves that block a rebuild.

    A rebuild is blocked if no replica of some shard responds. Shards of both the old and the new
    copy of the collection are checked.
    """
    copies = map(state.catalog.collections.get, (name, next_name(name)))
    answered = {leaf.node_id for leaf in state.leaves}
    holders = (shard.leaves for copy in copies if copy is not None for shard in copy.shards)
    return sorted({leaf for leaves in holders if answered.isdisjoint(leaves) for leaf in leaves})


def _cut(state: ClusterStatus, name: str) -> PositionVector | None:
    """Returns the positions that all shards have reached; None if a shard is closed or damaged."""
    collection = state.catalog.collections.get(name)
    shards = [shard for shard in state.shards(name) if not shard.damage]
    if collection is None or len(shards) < len(collection.shards):
        return None
    return cut([shard.positions for shard in shards])


def _target(state: ClusterStatus, name: str) -> PositionVector | None:
    """Returns the old copy's cut, without the sources that the new copy does not read."""
    at, built = _cut(state, name), state.catalog.collections.get(next_name(name))
    return at if at is None or built is None else built.still_read(at)


def _cut_of_all(state: ClusterStatus, name: str) -> PositionVector | None:
    """Returns the positions that every undamaged replica of the collection has reached.

    Unlike :func:`_cut`, this function includes the slowest replicas, because a query may read any
    replica. Returns None if a shard is closed or damaged.
    """
    if _cut(state, name) is None:
        return None
    return cut(one.positions for one in state.replicas(name).values() if not one.damage)


def _ends(state: ClusterStatus, name: str) -> PositionVector | None:
    """The end offsets of all partitions; None until all of them are known."""
    lags = [lag for lag in state.lags if lag.collection == name]
    ends = {
        (lag.source, lag.partition): lag.end_offset for lag in lags if lag.end_offset is not None
    }
    return PositionVector(ends) if lags and len(ends) == len(lags) else None


def _records(at: PositionVector | None) -> str:
    return "?" if at is None else f"{sum(at.offsets.values()):,}"
