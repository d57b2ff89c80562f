"""Describes how a collection's rows are distributed over leaves, to optimize aggregates.

A leaf that has all rows of a group can compute the group's final value. The global top-N groups are
then among the leaves' local top-N groups, and distinct values are counted once. This holds if one
leaf has the whole collection, or if rows are sharded by a group key. Rows without a value for that
key are sharded by something other than that key, so the NULL group may span several leaves. If rows
are sharded by the column whose distinct values are counted, the leaves' counts can be added up.

Rows are sharded by the text form of a value. Equal values have the same text, and so are on the
same leaf, only if the field has a single type with one representation per value, which excludes
floats.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import Final

from aggregator.statement.names import Field
from alder.catalog.baseline import KeyForm
from alder.catalog.model import Collection
from alder.v1 import leaf_pb2
from alder_common.catalog.sharding import hash_name
from alder_common.syntax import tree
from alder_common.syntax.nodes import ColumnRef, Expression

INTEGERS: Final = frozenset({"TINYINT", "SMALLINT", "INTEGER", "BIGINT"})
EQUAL_BY_BYTES: Final = INTEGERS | {"BOOLEAN", "DATE", "TIMESTAMP", "VARCHAR"}
"""Types whose values are equal only if their bytes are. Arrow and DuckDB compare them alike."""
_ONE_SPELLING: Final = frozenset({("string",), ("int",), ("bool",)})
_COUNTS: Final = frozenset({"count", "count_star"})


@dataclass(frozen=True, slots=True)
class TopSearch:
    """Describes a search across leaves for the top-N groups by the column ``order``.

    ``rows`` is N, and NULL values sort last. If ``adds`` is true, a group's value is the sum of its
    integer values on all leaves. Otherwise it is the maximum of these values, or their minimum for
    ascending order.
    """

    keys: tuple[str, ...]
    order: str
    adds: bool
    rows: int
    descending: bool


def _no_field(name: str) -> Field | None:
    return None


@dataclass(frozen=True, slots=True)
class Distribution:
    """How the rows of a collection are distributed over leaves.

    ``sole``: all rows are on one leaf. ``sharded_by``: the path of the sharding field, or "" if
    there is none. ``keyed``: every row has a value in that field. ``slots``: the leaf, begin and
    end of each range of hash slots. ``key_form``: the hash that turns a value into the
    text to hash. ``whole_key``: a group key such that all rows with the same key value are on one
    leaf. Rows whose key is NULL may be on several leaves; ``never_null`` says that there are no
    such rows. ``incremental``: a subscription adds and removes rows later, so no group is final.
    """

    sole: bool = False
    sharded_by: str = ""
    keyed: bool = False
    slots: tuple[tuple[str, int, int], ...] = ()
    key_form: KeyForm = KeyForm.NORMAL
    field_of: Callable[[str], Field | None] = _no_field
    whole_key: str = ""
    never_null: bool = False
    incremental: bool = False

    @property
    def groups_whole(self) -> bool:
        """True if all rows of each group are on one leaf, except for groups with a NULL key."""
        return self.sole or bool(self.whole_key)

    def over(
        self, keys: Iterable[tuple[str, Expression]], terms: Iterable[leaf_pb2.Term]
    ) -> Distribution:
        """Returns a copy with ``whole_key`` and ``never_null`` set for these keys and filters."""
        whole = [name for name, node in keys if self._sharding(node) is not None]
        known = {term.path for term in terms if term.operator != "null"}
        never_null = self.keyed or self.sharded_by in known
        return replace(self, whole_key=whole[0] if whole else "", never_null=never_null)

    def counts_once(self, argument: Expression) -> bool:
        """True if the distinct values of an expression can be counted per leaf and added up."""
        by_group = bool(self.whole_key) and self.never_null
        return self.sole or by_group or self._sharding(argument) is not None

    def together(self, column: str, other: Distribution, other_column: str) -> bool:
        """True if two collections can be joined on these columns without moving any rows.

        That holds if both collections are on the same single leaf. It also holds if they are
        sharded by these columns, give equal values the same hash, and have the same slots on the
        same leaves. All key forms hash integers alike, but not strings.
        """
        if not self.slots or self.slots != other.slots:
            return False
        if self.sole:
            return True
        own = self._sharding(tree.column(column))
        others = other._sharding(tree.column(other_column))
        if own is None or others is None or own.types != others.types:
            return False
        alike = hash_name(self.key_form, self.keyed) == hash_name(other.key_form, other.keyed)
        return alike or own.types != ("string",)

    def _sharding(self, node: Expression) -> Field | None:
        """Returns the sharding field if the expression is just that field; otherwise None."""
        if not self.sharded_by or not isinstance(node, ColumnRef):
            return None
        entry = self.field_of(node.names[-1])
        if entry is None or entry.path != self.sharded_by or entry.overflow:
            return None
        return entry if entry.types in _ONE_SPELLING else None


def slots_of(collection: Collection) -> tuple[tuple[str, int, int], ...]:
    """Returns the leaf, begin and end of each range of hash slots, merging adjacent ranges."""
    ranges: list[tuple[str, int, int]] = []
    for shard in sorted(collection.shards, key=lambda one: one.slot_begin):
        if ranges and ranges[-1][0] == shard.leaf and ranges[-1][2] == shard.slot_begin:
            ranges[-1] = (shard.leaf, ranges[-1][1], shard.slot_end)
        else:
            ranges.append((shard.leaf, shard.slot_begin, shard.slot_end))
    return tuple(ranges)


UNKNOWN: Final = Distribution()
NO_DISTRIBUTIONS: Final[Mapping[str, Distribution]] = MappingProxyType({})


def can_search_top(top: leaf_pb2.TopGroups, functions: dict[str, str]) -> bool:
    """True if the multi-round threshold search can find these top-N groups across leaves."""
    if top.sql or len(top.columns) != 1:
        return False
    function = functions[top.columns[0]]
    if function in {"min", "max"}:
        return top.descending == (function == "max")
    return top.descending if function in _COUNTS else function == "sum"
