"""The name that tells a server from its restored copies in a store that they share."""

import secrets
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class ServerIdentity:
    """See the message of the same name in ``catalog.proto``."""

    name: str = ""
    is_restored: bool = False
    has_storage: bool = False
    is_held: bool = False

    def wrote(self, stamp: str) -> bool:
        """True if this server wrote a checkpoint with this name. The first ones have none."""
        return stamp == self.name if stamp else not self.is_restored


def new_server_name() -> str:
    """A name that no other server has."""
    return secrets.token_hex(4)
