"""Shows the statements of a session the catalog with that session's own changes."""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Final

from alder.catalog.model import Snapshot
from alder_common.cluster.membership import CatalogFollower

CATALOG_VIEW: Final[ContextVar[Callable[[Snapshot], Snapshot] | None]] = ContextVar(
    "catalog_view", default=None
)
"""Adds the current statement's temporary tables and uncommitted edits to a snapshot."""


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
