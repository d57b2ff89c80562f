"""The stored fields at and below a path, which leaves can read together as derived columns."""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, NamedTuple

from alder_common.fragments.derived_columns import DerivedColumn
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression

if TYPE_CHECKING:
    from aggregator.values.value import Value


class Extent(NamedTuple):
    """The number of stored columns in a subtree, and their types.

    ``is_mixed``: some path in it has both objects and other values.
    """

    columns: int = 0
    tags: frozenset[str] = frozenset()
    is_mixed: bool = False

    def plus(self, other: Extent) -> Extent:
        """The extent of two subtrees together."""
        columns, tags = self.columns + other.columns, self.tags | other.tags
        return Extent(columns, tags, self.is_mixed or other.is_mixed)


@dataclass(frozen=True, slots=True, eq=False)
class Subtree:
    """What is stored for the column ``node``, which is the field at ``path``.

    Subtrees with the same ``origin`` come from the same row of one collection. ``derive`` reads a
    derived column of that row; callers pass only the paths of such subtrees as its roots.
    ``others`` reads the field's values other than objects with members, if it has any.
    """

    node: Expression
    origin: Hashable
    path: str
    has_members: bool
    extent: Callable[[], Extent]
    derive: Callable[[DerivedColumn], Value]
    others: Callable[[], Value | None] = lambda: None

    def moved(self, move: Callable[[Expression], Expression], node: Expression) -> Subtree:
        """The same subtree for ``node``, by which another scope reads the column."""

        def others() -> Value | None:
            found = self.others()
            return found and found.moved(move)

        origin = self.origin, tuple(names[0] for names in tree.column_names(node))
        return replace(
            self,
            node=node,
            origin=origin,
            derive=lambda column: self.derive(column).moved(move),
            others=others,
        )
