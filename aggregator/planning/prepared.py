"""Keeps what is prepared for the shape of a statement, so that a run only has to bind its values.

A text leads to its shape (:mod:`aggregator.planning.statement_cache`), and a shape to its
:class:`PreparedStatement`. The first run fills that in, so an ad-hoc query takes the same path as
any other. Each plan in it names the lookup that leaves have prepared for it.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import Final, NamedTuple

from aggregator.statement.table_name import TableName
from aggregator.statement.views import Views
from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache, count_lookup

ENTRIES_MAX: Final = 768
"""For all shapes, plans and rewritten statements together. A large one counts as several."""
_OWN_ENTRIES_MAX: Final = ENTRIES_MAX // 4
"""A shape that needs a plan for each value leaves room for the others."""


class ResolvedNames(NamedTuple):
    """What the table names of a statement mean in the catalog with some ``stamp``, for any caller.

    ``reads``: the tables in the SQL of each view, by its key in ``pinned``.
    """

    stamp: int | None
    tables: Sequence[TableName]
    pinned: Views
    reads: Mapping[str, Sequence[TableName]]
    names_unfolded_rows: bool
    reads_snapshot: bool


class PreparedStatement:
    """All that the statements of one shape share.

    ``is_brief``: the last run had nothing to wait for. ``needs_one_shard``: its values led to one
    shard of each table. The entries are the shape's plans and rewritten statements. The key of
    each has all that it depends on besides the shape.
    """

    __slots__ = ("_entries", "_key", "_owner", "_weight", "is_brief", "needs_one_shard", "resolved")

    def __init__(self, owner: LruCache[bytes, PreparedStatement], key: bytes) -> None:
        self._owner, self._key, self._weight = owner, key, 1
        self._entries: dict[Hashable, tuple[object, int]] = {}
        self.resolved: ResolvedNames | None = None
        self.is_brief = self.needs_one_shard = False

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: Hashable, label: Cache) -> object:
        """The entry or None. ``label``: the cache that the metrics count this lookup for."""
        entry = self._entries.get(key)
        count_lookup(label, entry is not None)
        return entry and entry[0]

    def put(self, key: Hashable, value: object, weight: int) -> None:
        """Adds an entry, and removes the oldest ones if the shape has too many."""
        self.remove(key)
        while self._entries and self._weight + weight > _OWN_ENTRIES_MAX:
            self.remove(next(iter(self._entries)))
        self._entries[key] = value, weight
        self._weight += weight
        self._owner.put(self._key, self, self._weight)

    def remove(self, key: Hashable) -> None:
        """Removes an entry if it exists."""
        self._weight -= self._entries.pop(key, (None, 0))[1]


class PreparedStatements:
    """The prepared statements of the most recently used shapes. Use it on one event loop only."""

    def __init__(self) -> None:
        self._by_key: LruCache[bytes, PreparedStatement] = LruCache(ENTRIES_MAX)

    def __getitem__(self, shape_key: bytes) -> PreparedStatement:
        if (found := self._by_key.get(shape_key)) is None:
            self._by_key.put(shape_key, found := PreparedStatement(self._by_key, shape_key))
        return found

    def count_entries(self) -> int:
        """The number of plans and rewritten statements."""
        return sum(len(one) for _, one in self._by_key.items())

    def clear(self) -> None:
        """Makes all statements be prepared again."""
        self._by_key.clear()
