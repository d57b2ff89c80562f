"""The definition of a followed table."""

from collections.abc import Iterable
from dataclasses import dataclass

import xxhash


class NeedsSnapshot(Exception):
    """Change events can't bring the collection up to date. The message says why."""


@dataclass(frozen=True, slots=True)
class Column:
    """A column that the collection stores.

    ``value_type`` and ``value_modifier`` describe the type behind domains and arrays. ``labels``
    has the values of an enum, and ``label_ids`` changes if one of them is renamed.

    The rest is Alder's own. ``scale`` is that of stored decimals, and ``digits`` has the most
    digits seen before and after the point. ``default`` is the text of its value in the rows that
    are older than the column, whose records are before the offset ``added_at``.
    """

    number: int
    name: str
    type_id: int
    modifier: int
    value_type: str
    value_modifier: int = -1
    is_array: bool = False
    labels: tuple[str, ...] = ()
    label_ids: tuple[str, ...] = ()
    scale: int = 0
    digits: tuple[int, ...] = (0, 0)
    default: str | None = None
    added_at: int = 0


@dataclass(frozen=True, slots=True)
class Part:
    """A relation that has rows of the table: the table itself, a partition or a child.

    - ``name``: quoted and qualified.
    - ``file``: changes when its rows are rewritten or truncated.
    - ``key``: the names of its key columns; none if it has only ``REPLICA IDENTITY FULL``.
    - ``published``: identifies what publishes its changes, so that an interruption shows later.
    - ``is_listed``: the publication names it, which prevents ``SET UNLOGGED``.
    - ``own_sent``: the columns that replication sends, if they differ from the table's.
    - ``written``: changes with the definition of any column.
    - ``history``: changes if it was detached, lost its key, or had a column dropped or made plain.
    - ``is_born_published``: it began as a published partition and was never rewritten, so all its
      rows had events.

    An empty ``history`` was not recorded.
    """

    oid: int
    name: str
    file: int
    key: tuple[str, ...]
    published: str
    is_listed: bool = True
    own_sent: tuple[str, ...] = ()
    written: str = ""
    history: str = ""
    is_born_published: bool = False


@dataclass(frozen=True, slots=True)
class Table:
    """A table's definition. ``name`` is quoted and qualified.

    - ``sent``: the names of all columns but generated ones, in the order of replication.
    - ``excluded``: the numbers of the columns that the user has left out.
    - ``partitioned``: the table and its partitions, as far as they have partitions instead of rows.
    - ``is_typed``: false for a copy by a release that declared no columns.
    - ``dropped``: the columns that were dropped since the copy began. Older events still have them.
    """

    oid: int
    name: str
    columns: tuple[Column, ...]
    parts: tuple[Part, ...]
    sent: tuple[str, ...]
    excluded: tuple[int, ...] = ()
    partitioned: tuple[int, ...] = ()
    only_inserts: bool = False
    is_typed: bool = True
    dropped: tuple[str, ...] = ()

    @property
    def oids(self) -> list[int]:
        """All its relations."""
        return [*self.partitioned, *(one.oid for one in self.parts)]

    def sent_by(self, part: Part) -> tuple[str, ...]:
        """The columns that replication sends for a part."""
        return part.own_sent or self.sent

    def places(self, names: tuple[str, ...]) -> list[int]:
        """The index of each name among the columns; -1 if it is not stored."""
        found = {one.name: at for at, one in enumerate(self.columns)}
        return [found.get(name, -1) for name in names]


def written_by(transactions: Iterable[str]) -> str:
    """A short digest of the transactions that last changed each column's definition."""
    return xxhash.xxh3_64_hexdigest(" ".join(transactions).encode())
