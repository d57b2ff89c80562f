"""The private collections of one session, which the controller drops if their leases end."""

from collections.abc import Container
from contextlib import suppress
from typing import Final

from alder.errors import AlderError
from alder.v1.catalog_pb2 import KeepPrivateRequest
from alder_common.interfaces.tiers import CatalogClient

RENEW_S: Final = 10.0
"""How often the leases are renewed, which last a minute."""
CALL_S_MAX: Final = 10.0


class PrivateTables:
    """The hidden names of a session's temporary tables and of its transaction's new tables."""

    def __init__(self, catalog: CatalogClient) -> None:
        self.names: set[str] = set()
        self._catalog = catalog

    def add(self, hidden_name: str) -> None:
        """Notes a collection that was just created."""
        self.names.add(hidden_name)

    async def drop_all_but(self, kept: Container[str]) -> None:
        """Drops collections. One that was published no longer has its hidden name, and stays."""
        if dropped := [name for name in self.names if name not in kept]:
            self.names.difference_update(dropped)
            with suppress(AlderError):  # Their leases end by themselves.
                await self._catalog.keep_private(KeepPrivateRequest(dropped=dropped), CALL_S_MAX)
