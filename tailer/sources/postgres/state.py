"""What the connector of a table stores in the log. Does no I/O."""

from dataclasses import dataclass
from typing import Final

import orjson

from alder.common_errors import unsupported

STATE_FORMAT: Final = 1


class NeedsSnapshot(Exception):
    """Change events can't bring the collection up to date. The message says why."""


@dataclass(frozen=True, slots=True)
class Column:
    """A row of ``pg_attribute``.

    ``value_type`` and ``value_modifier`` describe the type behind domains and arrays. ``is_filled``
    is true if the column was added with a default, which the existing rows got without an event.
    ``written_by`` is the transaction that last changed the column's definition.
    """

    number: int
    name: str
    type_id: int
    modifier: int
    value_type: str
    value_modifier: int = -1
    is_array: bool = False
    is_key: bool = False
    is_filled: bool = False
    written_by: str = ""

    @property
    def as_sent(self) -> tuple[str, int, int]:
        """How the replication stream describes the column."""
        return self.name, self.type_id, self.modifier


@dataclass(frozen=True, slots=True)
class Table:
    """A table's definition. ``name`` is quoted and qualified, and ``file`` changes with a rewrite.

    ``published`` is empty unless the publication sends all changes. It then identifies the
    publication's definition, so that an interruption shows later.
    """

    oid: int
    name: str
    file: int
    published: str
    columns: tuple[Column, ...]

    def check_continues(self, before: "Table") -> None:
        """Raises NeedsSnapshot if rows may have changed without events since ``before``."""
        if self.oid != before.oid:
            raise NeedsSnapshot("the table was replaced")
        if self.published != before.published:
            raise NeedsSnapshot("its publication has changed")
        now, then = ([(c.number, c.as_sent, c.is_key) for c in t.columns] for t in (self, before))
        if now[: len(then)] != then:
            raise NeedsSnapshot("a column or the key has changed")
        if any(one.is_filled or one.is_key for one in self.columns[len(then) :]):
            raise NeedsSnapshot("a column was added with a default")
        # TRUNCATE and VACUUM FULL also replace the file, but they leave the columns alone.
        if self.file != before.file and self.columns != before.columns:
            raise NeedsSnapshot("ALTER TABLE may have rewritten its rows")


@dataclass(frozen=True, slots=True)
class State:
    """Where the connector resumes. ``table`` is None until a snapshot is complete.

    The log has all transactions that were committed up to ``lsn``, and the first ``partial``
    changes of the next one. Before ``exact_from``, rows may have values from later transactions.
    ``server`` is the system identifier and timeline. ``records`` counts all appended records.
    """

    table: Table | None = None
    server: str = ""
    lsn: int = 0
    partial: int = 0
    exact_from: int = 0
    records: int = 0

    def encode(self) -> bytes:
        """Serializes the state."""
        return orjson.dumps([STATE_FORMAT, self])

    @classmethod
    def decode(cls, data: bytes) -> "State":
        """Parses a stored state. Raises AlderError(UNSUPPORTED) for that of a later release."""
        if not data:
            return cls()
        version, fields = orjson.loads(data)
        if version != STATE_FORMAT:
            raise unsupported("a later release has read this source; upgrade this tailer")
        if table := fields["table"]:
            columns = tuple(Column(**one) for one in table["columns"])
            fields["table"] = Table(**table | {"columns": columns})
        return cls(**fields)
