"""Checks the privileges that a query needs, and expands its views.

Privileges are checked for every query, before any cached plan or result is used. Only the meaning
of the names is kept, for as long as the catalog does not change.
"""

from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import replace
from functools import partial
from hashlib import blake2b
from itertools import chain

from msgspec import Struct

from aggregator.binding import utc_views
from aggregator.execution.metadata import Metadata
from aggregator.execution.model import Run
from aggregator.execution.session_catalog import (
    TEMPORARY_NAMES,
    check_not_hidden,
    check_views_unchanged,
)
from aggregator.planning.prepared import PreparedStatement, ResolvedNames
from aggregator.planning.statement_cache import ParsedStatement, StatementCache
from aggregator.statement import privileges, views
from aggregator.statement.named_snapshots import pin_of
from aggregator.statement.reader_values import BARE_USER
from aggregator.statement.table_name import TableName
from alder.auth.model import Identity, Right
from alder.catalog.definitions import Version
from alder.catalog.model import Collection
from alder.common_errors import conflict, forbidden
from alder_common.rpc.caller import IDENTITY, note_names, note_recheck


class Authorized(Struct, frozen=True):
    """A statement that has passed the privilege check, with its views expanded.

    ``collections``: the collections that the statement may read; None if it may read all.
    ``pinned``: the views that were expanded. ``prepared`` belongs to the statement as written.
    """

    statement: ParsedStatement
    prepared: PreparedStatement
    pinned: views.Views
    collections: Set[str] | None = None

    def check(self, collections: Iterable[Collection]) -> None:
        """Raises AlderError(FORBIDDEN) if the privilege check did not cover these collections.

        That can happen if a collection is replaced while the query runs.
        """
        allowed = self.collections
        if allowed is not None and any(one.name not in allowed for one in collections):
            raise forbidden("a collection was replaced during the query; try again")


async def authorized(run: Run, statements: StatementCache, metadata: Metadata) -> Authorized:
    """Parses a query, checks its privileges and expands its views.

    Raises AlderError: FORBIDDEN, and the errors of parsing and name lookup.
    """
    parsed = await (
        statements.statement(run.sql) if run.node is None else statements.of_tree(run.node)
    )
    if run.version is not None and (run.version.tables or run.version.strict):
        parsed = await statements.attach_bindings(parsed, run.version)
    prepared, stamp = statements.prepared[parsed.shape.key], metadata.stamp()
    resolved = prepared.resolved if prepared.resolved and prepared.resolved.stamp == stamp else None
    tables = resolved.tables if resolved else [*map(TableName.decode, parsed.tables)]
    if not run.rights.node:
        # This comes first, so that no error shows whether a name exists.
        snapshot = metadata.snapshot
        if not run.lent_by:
            note_names([privileges.resolved(table.name, snapshot) for table in tables])
        for table in tables:
            privileges.require(run.rights, Right.QUERY, table.name, snapshot)
    if resolved is None:
        resolved = await _resolve(stamp, parsed, statements, metadata)
        prepared.resolved = prepared.resolved if stamp is None else resolved
    pinned, reads = resolved.pinned, resolved.reads
    if resolved.names_unfolded_rows and not run.has_expanded_views:
        raise forbidden("only a view that keeps totals may read rows that have expired")
    if run.zone and any(view.stored for view in pinned.values()):
        # Stored groups are in UTC, and a barrier is evaluated so too.
        pinned = {key: replace(one, barrier=bool(one.stored)) for key, one in pinned.items()}
    if pinned or run.views:
        _note_views(run, pinned)
    if stamp is None or TEMPORARY_NAMES.get():
        await _check_session(run, statements, parsed, pinned)
    if run.rights.node:
        parsed = await _expanded(run, statements, parsed, pinned)
        if resolved.reads_snapshot:
            await _fix_clock(run, parsed, metadata)
        return Authorized(parsed, prepared, pinned)
    snapshot = metadata.snapshot
    check = privileges.Check(IDENTITY.get(), snapshot, pinned, reads)
    check.follow(run.rights, tables)
    saved = (run.lent_by, run.version) if run.lent_by and run.version else None
    if saved or run.rights == check.caller:  # Other runs are internal, and return no rows.
        note_recheck(partial(_recheck, check, saved, tables, metadata))
    lending = {pinned[key].name for key in check.lending}
    if lending:
        run.borrow_from(min(lending))
        if run.zone:
            # Barriers are evaluated in UTC, and so must be the views that they read.
            lending |= {pinned[key].name for key in _inner_views(check.lending, reads)}
        pinned = {
            key: replace(one, barrier=one.barrier or one.name in lending)
            for key, one in pinned.items()
        }
    parsed = await _expanded(run, statements, parsed, pinned)
    if resolved.reads_snapshot:
        await _fix_clock(run, parsed, metadata)
    if lending and parsed.open_pivot is not None and run.zone:
        utc_views.check_pivots(parsed.statement.node)
    if run.lent_by:
        run.definitions = _hash_definitions(saved, pinned, parsed)
        if run.as_of_definitions is not None and not run.definitions <= run.as_of_definitions:
            raise conflict(
                "as_of is from a query with other views or claims, or one of them has changed; "
                "start again at the first page"
            )
    return Authorized(parsed, prepared, pinned, check.collections)


async def _check_session(
    run: Run, statements: StatementCache, parsed: ParsedStatement, pinned: views.Views
) -> None:
    """Checks that views mean the same in this session and transaction as anywhere else."""
    check_views_unchanged(pinned.values())
    if TEMPORARY_NAMES.get():
        stored = [await statements.statement(view.version.sql) for view in pinned.values()]
        tables = (name for one in stored + [parsed] * bool(run.version) for name in one.tables)
        names = [TableName.decode(name).name for name in tables]
        names += (view.stored.collection for view in pinned.values() if view.stored)
        check_not_hidden(names, "a view or saved query")


def _hash_definitions(
    saved: tuple[str, Version] | None, pinned: views.Views, parsed: ParsedStatement
) -> frozenset[str]:
    """Hashes everything that decides which rows a query with borrowed privileges may see."""
    versions = [(key, view.version) for key, view in pinned.items()] + ([saved] if saved else [])
    texts = [f"{name} {version.number} {version.sql}" for name, version in versions]
    texts += map(repr, parsed.reader)
    return frozenset(blake2b(text.encode(), digest_size=12).hexdigest() for text in texts)


def _inner_views(keys: Iterable[str], reads: Mapping[str, Sequence[TableName]]) -> set[str]:
    """The keys of the views that some views read, directly or through other views."""
    found, waiting = set[str](), [*keys]
    while waiting:
        inner = {views.bare(table) for table in reads[waiting.pop()]} & reads.keys()
        waiting += inner - found
        found |= inner
    return found


async def _expanded(
    run: Run, statements: StatementCache, parsed: ParsedStatement, pinned: views.Views
) -> ParsedStatement:
    parsed = await statements.expand_views(parsed, pinned) if pinned else parsed
    run.depends_on_reader = parsed.reader_uses not in ((), (BARE_USER,))
    # The reader is the caller. `run.rights` may be those of a saved query's publisher.
    return await statements.for_reader(parsed, IDENTITY.get())


def _recheck(
    passed: privileges.Check,
    saved: tuple[str, Version] | None,
    tables: Sequence[TableName],
    metadata: Metadata,
    caller: Identity,
) -> None:
    """Repeats a check with the current privileges of the caller and of all publishers.

    ``saved`` is the saved query whose publisher's privileges the statement uses, if any.
    """
    snapshot = replace(passed.snapshot, access=metadata.snapshot.access)
    check = privileges.Check(caller, snapshot, passed.pinned, passed.reads)
    check.follow(privileges.publisher_of(*saved, tables, snapshot) if saved else caller, tables)
    if not check.lending <= passed.lending:
        # The result was computed without the restrictions for borrowed privileges.
        raise forbidden(f"{caller.user} lost a privilege during the query; run the query again")


async def _resolve(
    stamp: int | None, parsed: ParsedStatement, statements: StatementCache, metadata: Metadata
) -> ResolvedNames:
    tables, names = [*map(TableName.decode, parsed.tables)], set(parsed.tables)
    while True:
        pinned = await metadata.views(sorted(names))
        # Check the tables in each view's SQL, not its stored `reads`, which any client can forge.
        reads = {key: await _tables_in(key, view, statements) for key, view in pinned.items()}
        # Only that text shows whether it has an AS OF of its own for another view.
        own = {one.encode() for key in reads for one in reads[key] if _has_own_cut(key, one)}
        if own <= names:
            break
        names |= own
    is_unfolded = (table.unfolded_for_us is not None for table in chain(tables, *reads.values()))
    at_snapshot = (table.snapshot for table in chain(tables, *reads.values()))
    return ResolvedNames(stamp, tables, pinned, reads, any(is_unfolded), any(at_snapshot))


async def _tables_in(key: str, view: views.Pinned, statements: StatementCache) -> list[TableName]:
    names = (await statements.statement(view.version.sql)).tables
    return [
        views.inside(TableName.decode(key), one) for one in views.tables_of(view.version, names)
    ]


def _has_own_cut(key: str, table: TableName) -> bool:
    return table.snapshot != TableName.decode(key).snapshot


async def _fix_clock(run: Run, parsed: ParsedStatement, metadata: Metadata) -> None:
    """In a statement that reads only one snapshot, now() is the time of that snapshot."""
    tables = [*map(TableName.decode, parsed.tables)]
    collections = await metadata.collections(parsed.tables)
    if len({table.snapshot for table in tables}) == 1:
        run.now_us = pin_of(collections[parsed.tables[0]], tables[0].snapshot).created_us


def _note_views(run: Run, pinned: views.Views) -> None:
    """Views whose names are not bound to fields yet are also added to ``run.unbound``."""
    run.views = [(one.name, one.version) for one in pinned.values()]
    unbound = [(name, version) for name, version in run.views if not version.is_bound]
    run.unbound = [*run.unbound, *unbound]
