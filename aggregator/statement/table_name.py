"""Table names in a statement: the collection or view, its version, and its AS OF.

In DuckDB's grammar a table has only a name, so all three are encoded in one identifier. Names of
collections and views never contain ``@``, so the encoding is unambiguous.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from alder_common.sql.postgres_dialect import DATABASE

POSITION: Final = "POSITION"
TIMESTAMP: Final = "TIMESTAMP"
SNAPSHOT: Final = "SNAPSHOT"
STORED: Final = "STORED"
"""For ERASE: all stored rows at the query's cut, even deleted, replaced and expired ones."""
_DEFAULT_SCHEMAS: Final = frozenset(
    {("main",), ("alder",), ("alder", "main"), ("memory",), ("memory", "main")}
    | {("public",), ("alder", "public"), (DATABASE, "public")}
)
_KINDS: Final = {"P": POSITION, "T": TIMESTAMP, "N": SNAPSHOT, "S": STORED}
_LETTERS: Final = {kind: letter for letter, kind in _KINDS.items()}
_ENCODED: Final = re.compile(
    r"(?P<name>[^@]+)(?:@(?P<version>\d{1,18}))?(?:@U(?P<unfolded>\d{1,18}))?"
    r"(?:@@(?:D(?P<unless>[^@]*)@)?(?P<kind>[NPST])(?P<text>.*))?",
    re.DOTALL,
)


def is_default_schema(qualifier: Sequence[str]) -> bool:
    """True if the qualifier before a table name is empty or means Alder's only schema.

    All collections are in the schema ``main`` of the catalog ``alder``. Tools for DuckDB call the
    catalog ``memory``, and tools for PostgreSQL call the schema ``public``.
    """
    return not qualifier or tuple(part.lower() for part in qualifier) in _DEFAULT_SCHEMAS


@dataclass(frozen=True, slots=True)
class AsOf:
    """The AS OF of a table: ``text`` is the literal or name after the word ``kind``.

    ``except_at``: a position string, for DIFF; rows that also exist at those positions are left
    out.
    """

    kind: str
    text: str
    except_at: str | None = None

    def __str__(self) -> str:
        if self.kind == SNAPSHOT:
            return f"AS OF SNAPSHOT {self.text}"
        literal = self.text.replace("'", "''")
        but = "" if self.except_at is None else f" BUT NOT AT '{self.except_at}'"
        return f"AS OF {self.kind} '{literal}'{but}"


@dataclass(frozen=True, slots=True)
class TableName:
    """A table name from a statement, with an optional view version and an optional AS OF.

    Without a version, the name means the newest version. Without an AS OF, it means the current
    rows. ``unfolded_for_us`` is the retention of a view that keeps totals, if the table stands for
    the rows that such a view adds to its stored groups. Users can't write that.
    """

    name: str
    version: int | None = None
    as_of: AsOf | None = None
    unfolded_for_us: int | None = None

    @classmethod
    @lru_cache(64)
    def decode(cls, text: str) -> TableName:
        """Decodes the output of :meth:`encode`. Any other string is taken as a plain name."""
        found = _ENCODED.fullmatch(text)
        if found is None:
            return cls(text)
        version = int(found["version"]) if found["version"] else None
        kind = _KINDS.get(found["kind"])
        as_of = AsOf(kind, found["text"], found["unless"]) if kind is not None else None
        unfolded_for_us = int(found["unfolded"]) if found["unfolded"] else None
        return cls(found["name"], version, as_of, unfolded_for_us)

    @property
    def snapshot(self) -> str:
        """The name of the snapshot at which the table is read; empty if there is none."""
        return self.as_of.text if self.as_of and self.as_of.kind == SNAPSHOT else ""

    def encode(self) -> str:
        """Encodes name, version and AS OF as one identifier. A plain name is unchanged."""
        version = "" if self.version is None else f"@{self.version}"
        version += "" if self.unfolded_for_us is None else f"@U{self.unfolded_for_us}"
        moment = ""
        if self.as_of is not None:
            except_at = "" if self.as_of.except_at is None else f"D{self.as_of.except_at}@"
            moment = f"@@{except_at}{_LETTERS[self.as_of.kind]}{self.as_of.text}"
        return f"{self.name}{version}{moment}"

    def __str__(self) -> str:
        version = "" if self.version is None else f"@{self.version}"
        moment = "" if self.as_of is None else f" {self.as_of}"
        return f"{self.name}{version}{moment}"
