"""Shows the statements of a session the catalog with that session's own changes."""

from collections.abc import Callable, Iterable
from contextvars import ContextVar
from typing import Any, Final

from aggregator.execution.log_snapshot import SNAPSHOT
from aggregator.statement.views import Pinned
from alder.catalog.model import Snapshot
from alder.common_errors import conflict, unsupported
from alder_common.cluster.membership import CatalogFollower

CATALOG_VIEW: Final[ContextVar[Callable[[Snapshot], Snapshot] | None]] = ContextVar(
    "catalog_view", default=None
)
"""Adds the current statement's temporary tables and uncommitted edits to a snapshot."""
TEMPORARY_NAMES: Final[ContextVar[frozenset[str]]] = ContextVar("temporary", default=frozenset())
"""The names of the current session's temporary tables, in lower case."""


def check_not_hidden(names: Iterable[str], reader: str) -> None:
    """Raises AlderError if a temporary table has a name that can only mean a permanent one."""
    for name in names:
        if name.lower() in TEMPORARY_NAMES.get():
            raise unsupported(
                f"{reader} can't mean the temporary table {name}, which hides any other {name}; "
                "give the temporary table another name"
            )


def check_views_unchanged(used: Iterable[Pinned]) -> None:
    """Raises AlderError(CONFLICT) for a view that is newer than the transaction's cut."""
    snapshot, with_own_edits = SNAPSHOT.get(), CATALOG_VIEW.get()
    if not (snapshot and snapshot.catalog and with_own_edits):
        return
    for view in used:
        known = with_own_edits(snapshot.catalog).definitions.get(view.name)
        versions = {(one.number, one.sql) for one in known.versions} if known else ()
        if (view.version.number, view.version.sql) not in versions:
            raise conflict(
                f"{view.name} was created or replaced after this transaction took its cut; repeat "
                "the transaction"
            )


class SessionFollower:
    """Stands in for a :class:`CatalogFollower`, and applies :data:`CATALOG_VIEW`."""

    def __init__(self, follower: CatalogFollower) -> None:
        self._follower = follower

    @property
    def snapshot(self) -> Snapshot:
        """The newest catalog, as the current statement sees it."""
        view = CATALOG_VIEW.get()
        return self._follower.snapshot if view is None else view(self._follower.snapshot)

    async def wait_until(self, condition: Callable[[Snapshot], bool], timeout_s: float) -> bool:
        """Waits until :attr:`snapshot` meets the condition. Returns False on timeout."""
        return await self._follower.wait_until(lambda _: condition(self.snapshot), timeout_s)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._follower, name)
