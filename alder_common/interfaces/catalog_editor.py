"""The interface through which the log commits changes of the catalog together with records."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple, Protocol

from alder.v1.catalog_pb2 import CatalogEdit


class CheckedEdits(NamedTuple):
    """Edits that are known to apply. ``apply`` commits them, and returns the catalog's revision.

    The log stores ``intent`` with the records, and removes it once ``apply`` has succeeded.
    """

    intent: bytes
    apply: Callable[[], Awaitable[int]]


class CatalogEditor(Protocol):
    """The controller's part in a commit. The log's write decides it, and the catalog follows."""

    def editing(self, edits: Sequence[CatalogEdit]) -> AbstractAsyncContextManager[CheckedEdits]:
        """Checks edits and the caller's privileges, and keeps other edits away during the block.

        Topics that the edits drop refuse appends from the start of the block. ``apply`` renames
        and deletes topics, so the caller must not hold the log's write lock meanwhile.
        """

    async def redo(self, intent: bytes) -> int:
        """Applies the edits of an interrupted commit, unless the catalog has them.

        Returns a revision that has them.
        """
