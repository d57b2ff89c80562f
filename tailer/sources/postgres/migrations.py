"""Decides whether a collection can follow its table through a migration. Does no I/O.

Replication does not report migrations, so two definitions are compared. Anything may have happened
between them, also a change that was undone.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace

from tailer.sources.postgres import values
from tailer.sources.postgres.tables import Column, NeedsSnapshot, Part, Table


@dataclass(frozen=True, slots=True)
class Definition:
    """A table as PostgreSQL describes it now.

    ``defaults`` has, by oid of a part and by column, the text of a value that the part's rows got
    without an event. ``to_publish`` has the names of the relations for Alder's own publication.
    """

    table: Table
    defaults: Mapping[int, Mapping[str, str]]
    to_publish: Mapping[int, str]

    @property
    def is_published(self) -> bool:
        """True if replication sends all changes of the table."""
        return all(one.published for one in self.table.parts)

    def unseen_parts(self, before: Table) -> list[Part]:
        """The new parts that may have had rows before replication covered them."""
        known = {one.oid for one in before.parts}
        return [one for one in self.table.parts if not (one.oid in known or one.is_born_published)]


def continued(now: Definition, before: Table, offset: int) -> Table:
    """The definition for the records from ``offset`` on, if the :meth:`unseen_parts` are empty.

    Raises NeedsSnapshot if rows may have changed without events.
    """
    table = now.table
    if table.oid != before.oid:
        raise NeedsSnapshot("the table was replaced")
    parts = {one.oid: one for one in table.parts}
    dropped = tuple(name for name in before.sent if name not in table.sent)
    if dropped and not (before.is_typed and _has_keys(before)):
        raise NeedsSnapshot("a column was dropped, and its rows have no key but their values")
    for old in before.parts:
        if old.oid not in parts:
            raise NeedsSnapshot(f"{old.name} was dropped or detached")
        left = tuple(name for name in before.sent_by(old) if name not in dropped)
        expected = _after_drops(old, len(dropped))
        _check_part(parts[old.oid], expected, table.sent_by(parts[old.oid]), left)
    kept = [one for one in before.columns if one.name not in dropped]
    count = len(kept)
    if len(table.columns) < count:
        raise NeedsSnapshot("a column was left out")
    columns = [
        *(_kept(*pair) for pair in zip(table.columns, kept, strict=False)),
        *(_added(one, now, before, offset) for one in table.columns[count:]),
    ]
    dropped = (*before.dropped, *dropped)
    return replace(table, columns=tuple(columns), is_typed=before.is_typed, dropped=dropped)


def _has_keys(table: Table) -> bool:
    return table.only_inserts or all(one.key for one in table.parts)


def _after_drops(part: Part, count: int) -> Part:
    """A part as it would be if so many columns were dropped, and nothing else had happened."""
    if count and not part.history:
        raise NeedsSnapshot("a column was dropped or renamed")
    history = re.sub(r"\((\d+),", lambda drops: f"({int(drops[1]) + count},", part.history)
    return replace(part, history=history)


def _check_part(now: Part, old: Part, sent: tuple[str, ...], old_sent: tuple[str, ...]) -> None:
    if now.published != old.published:
        raise NeedsSnapshot("its publication has changed")
    if now.key != old.key or sent[: len(old_sent)] != old_sent:
        raise NeedsSnapshot("a column or the key has changed")
    if old.history and now.history != old.history:
        raise NeedsSnapshot(f"a column, the key or the parent of {now.name} has changed")
    # TRUNCATE and VACUUM FULL also replace the file, but they leave the columns alone.
    if now.file != old.file and now.written != old.written:
        raise NeedsSnapshot("ALTER TABLE has rewritten its rows, perhaps with USING")
    if now.file != old.file and not (now.is_listed and old.is_listed):
        raise NeedsSnapshot(f"{now.name} was rewritten, and may have been unlogged")


def _kept(now: Column, old: Column) -> Column:
    """A column that no statement has rewritten, so that its values are the same."""
    if (now.number, now.name) != (old.number, old.name):
        raise NeedsSnapshot("a column was dropped or renamed")
    if not set(old.label_ids) <= set(now.label_ids):
        raise NeedsSnapshot(f"a value of the enum in {now.name} was renamed")
    kinds = {now.value_type, old.value_type}
    is_alike = len(kinds) == 1 or kinds == {"text", "varchar"} or now.type_id == old.type_id
    if not is_alike or now.is_array != old.is_array:
        raise NeedsSnapshot(f"the type of {now.name} has changed")
    return replace(
        old,
        type_id=now.type_id,
        modifier=now.modifier,
        value_modifier=now.value_modifier,
        labels=now.labels,
        label_ids=now.label_ids,
    )


def _added(column: Column, now: Definition, before: Table, offset: int) -> Column:
    if any(column.name in (*before.sent_by(one), *before.dropped) for one in before.parts):
        raise NeedsSnapshot(f"its rows already had values in {column.name}")
    if not _has_keys(before):
        raise NeedsSnapshot("a column was added, and its rows have no key but their values")
    # A part that is younger than the column has no rows without it.
    defaults = {own[column.name] for own in now.defaults.values() if column.name in own}
    if not defaults:
        return column if before.is_typed else values.untyped(column)
    text = defaults.pop()
    is_uniform = not defaults and all(column.name in now.defaults[one.oid] for one in before.parts)
    if not (is_uniform and before.is_typed and values.can_be_default(column, text)):
        raise NeedsSnapshot(f"{column.name} was added with a default that queries can't supply")
    return replace(column, default=text, added_at=offset)
