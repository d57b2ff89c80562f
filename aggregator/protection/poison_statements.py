"""Refuses statements that kill leaves: a statement is refused for a while after two deaths.

A leaf that dies can't say why. So every statement that had a fragment on it is a suspect, unless
other replicas then answered it. Statements that differ in literals alone count as one. Calls that
break off together are one death: a leaf can only die again after it has answered again.

A statement that ran during two deaths within an hour is refused. It may be innocent, so after some
time one query of it runs as a trial, while others are still refused. If the trial ends without a
death, the statement is free again; if a leaf dies, it is refused for twice as long. A fragment is
never sent again to a leaf that died while it ran it. The methods take the time as an argument.
"""

import hashlib
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from alder.errors import AlderError, Reason
from alder.sql.tokens import Kind, tokens

DEATHS_MAX: Final = 2
MEMORY_S: Final = 3_600.0
DOUBLINGS_MAX: Final = 6
SUSPECTS_MAX: Final = 1_000
SQL_CHARACTERS_MAX: Final = 500
_LITERALS: Final = frozenset({Kind.TEXT, Kind.NUMBER})
_LISTS: Final = re.compile(r"\?(?: , \?)+")


def fingerprint(sql: str) -> str:
    """The same 16 hexadecimal digits for all statements that differ in literals alone."""
    words = " ".join(
        "?" if token.kind in _LITERALS else token.text.lower() for token in tokens(sql)
    )
    shape = _LISTS.sub("?", words)
    return hashlib.blake2b(shape.encode("utf-8", "surrogatepass"), digest_size=8).hexdigest()


@dataclass(slots=True)
class Suspect:
    """A statement that ran when leaves died. Times are in seconds of the clock that callers use."""

    statement: str
    sql: str
    deaths: dict[tuple[str, int], float] = field(default_factory=dict)
    refused_until_s: float | None = None
    refused_s: float = 0.0
    on_trial: bool = False


class PoisonStatements:
    """The statements that ran when leaves died. With ``refused_s`` 0 none is refused."""

    def __init__(self, refused_s: float) -> None:
        self._refused_s = refused_s
        self._suspects: dict[str, Suspect] = {}
        self._deaths: dict[str, int] = {}
        self._dead: set[str] = set()

    def answered(self, leaves: Iterable[str]) -> None:
        """Notes that leaves are alive: the next call that breaks off there is another death."""
        self._dead.difference_update(leaves)

    def died(self, leaf: str, sql: str, now_s: float) -> None:
        """Notes that the connection to a leaf broke while it ran a fragment of the statement."""
        if leaf not in self._dead:
            self._dead.add(leaf)
            self._deaths[leaf] = self._deaths.get(leaf, 0) + 1
        if not self._refused_s:
            return
        statement = fingerprint(sql)
        if statement not in self._suspects and len(self._suspects) >= SUSPECTS_MAX:
            del self._suspects[next(iter(self._suspects))]
        suspect = self._suspects.setdefault(statement, Suspect(statement, sql[:SQL_CHARACTERS_MAX]))
        suspect.deaths[leaf, self._deaths[leaf]] = now_s
        suspect.deaths = {
            death: at_s for death, at_s in suspect.deaths.items() if at_s > now_s - MEMORY_S
        }
        if suspect.on_trial:
            suspect.refused_s = min(2 * suspect.refused_s, self._refused_s * 2**DOUBLINGS_MAX)
        elif suspect.refused_until_s is None and len(suspect.deaths) >= DEATHS_MAX:
            suspect.refused_s = self._refused_s
        else:
            return
        suspect.on_trial = False
        suspect.refused_until_s = now_s + suspect.refused_s

    def check(self, sql: str, now_s: float) -> bool:
        """Raises AlderError(QUARANTINED) for a statement that is refused.

        True if the statement runs as a trial; the caller then calls :meth:`tried` at its end.
        """
        suspect = self._suspect(sql)
        if suspect is None or suspect.refused_until_s is None:
            return False
        if not suspect.on_trial and now_s >= suspect.refused_until_s:
            suspect.on_trial = True
            return True
        left_s = max(suspect.refused_until_s - now_s, 1.0)
        raise AlderError(
            Reason.QUARANTINED,
            f"leaves died twice while they ran statements like this one, so it is refused "
            f"for {left_s:.0f} s; change it, or lift this by RELEASE '{suspect.statement}'",
            left_s,
        )

    def tried(self, sql: str, ended_well: bool) -> None:
        """Notes the end of a trial."""
        suspect = self._suspect(sql)
        if suspect is not None and suspect.on_trial:
            suspect.on_trial = False
            if ended_well:
                del self._suspects[suspect.statement]

    def release(self, statement: str) -> None:
        """Lets a statement run again. Raises AlderError(INVALID_ARGUMENT) if it is not refused."""
        if statement not in {suspect.statement for suspect in self.refused()}:
            raise AlderError(
                Reason.INVALID_ARGUMENT,
                f"no statement {statement!r} is refused here; SHOW QUARANTINED STATEMENTS lists "
                "those that are",
            )
        del self._suspects[statement]

    def _suspect(self, sql: str) -> Suspect | None:
        return self._suspects.get(fingerprint(sql)) if self._suspects else None

    def refused(self) -> list[Suspect]:
        """The statements that are refused or on trial."""
        return [one for one in self._suspects.values() if one.refused_until_s is not None]
