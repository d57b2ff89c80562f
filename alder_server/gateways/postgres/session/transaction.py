"""What a session's transaction remembers. Changes apply at once, so it can undo none of them."""

from dataclasses import dataclass, field
from typing import Final

from alder.errors import AlderError, Reason
from alder_server.gateways.postgres.errors import PgError, State

_SAVEPOINTS_MAX: Final = 1_000


def may_have_written(error: AlderError) -> bool:
    """True if a statement may have changed something before it failed with this error."""
    unclear = Reason.UNAVAILABLE, Reason.DEADLINE, Reason.CANCELLED, Reason.INTERNAL
    return error.reason in unclear or "rows_stored" in error.metadata


@dataclass(slots=True)
class Transaction:
    """``changes`` counts the changes that make a ROLLBACK fail.

    Outside PostgreSQL's dialect, released programs expect only a warning after COPY and after
    changes of views. ``rows_copied`` and ``has_defined`` are for those.
    """

    read_only: bool = False
    changes: int = 0
    rows_copied: int = 0
    has_defined: bool = False
    _savepoints: dict[int, int] = field(default_factory=dict)

    def check_writable(self) -> None:
        """Raises PgError in a read-only transaction."""
        if self.read_only:
            raise PgError(State.READ_ONLY, "a read-only transaction can't change anything")

    def save(self, name: str) -> None:
        """Notes a savepoint. One that is not noted counts as the start of the transaction."""
        if len(self._savepoints) < _SAVEPOINTS_MAX:
            # A repeated name keeps its first count, because RELEASE can uncover that savepoint.
            self._savepoints.setdefault(hash(name), self.changes)

    def rollback_warnings(self, savepoint: str | None) -> list[str]:
        """The warnings for a ROLLBACK. Raises PgError if it would have to undo a change."""
        if count := self.changes - self._savepoints.get(hash(savepoint), 0):
            raise PgError(
                State.NOT_SUPPORTED,
                f"ROLLBACK can't undo the changes of this transaction ({count}), because Alder "
                "commits each statement at once; they stay in effect",
            )
        copied = f"ROLLBACK does not undo COPY: its {self.rows_copied} rows stay stored"
        defined = "ROLLBACK does not undo CREATE, ALTER or DROP"
        return [copied] * bool(self.rows_copied) + [defined] * self.has_defined
