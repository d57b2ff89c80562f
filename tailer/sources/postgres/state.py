"""What the connector stores in the log of each table. Does no I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import orjson

from alder.catalog.table_copy import INFINITE_TIMES
from alder.common_errors import unsupported
from tailer.sources.postgres.decimals import first_scale
from tailer.sources.postgres.tables import Column, Part, Table, written_by
from tailer.sources.postgres.values import untyped

STATE_FORMAT: Final = 3


@dataclass(frozen=True, slots=True)
class State:
    """Where a table resumes. Unless ``is_current``, it needs a snapshot.

    The log has all transactions that were committed up to ``lsn``, and the first ``partial``
    changes of the next one. Before ``exact_from``, rows may have values from later transactions.

    - ``server``: the system identifier and timeline. ``started``: when that server was started.
    - ``commit``: the LSN and time of the last transaction that changed the table.
    - ``records``: counts all appended records.
    - ``copies_requested``: the requests for a new copy that have been seen.
    - ``begin``, ``end``: as in :class:`alder.catalog.table_copy.TableCopy`.
    - ``near_infinity``: the columns that may have had finite times which are stored like infinite
      ones, or beyond them.
    - ``shifted_arrays``: the columns that have had an array that does not begin at index 1.
    - ``new_labels``: by column, values of an enum that its definition did not have yet.
    """

    table: Table | None = None
    is_current: bool = False
    server: str = ""
    started: str = ""
    lsn: int = 0
    partial: int = 0
    commit: tuple[int, ...] = ()
    exact_from: int = 0
    records: int = 0
    copies_requested: int = 0
    begin: int = 0
    end: int | None = None
    near_infinity: tuple[str, ...] = ()
    shifted_arrays: tuple[str, ...] = ()
    new_labels: Mapping[str, Sequence[str]] = field(default_factory=dict)

    def encode(self) -> bytes:
        """Serializes the state."""
        return orjson.dumps([STATE_FORMAT, self])

    @classmethod
    def decode(cls, data: bytes) -> State:
        """Parses a stored state. Raises AlderError(UNSUPPORTED) for that of a later release."""
        if not data:
            return cls()
        version, fields = orjson.loads(data)
        if version > STATE_FORMAT:
            raise unsupported("a later release has read this source; upgrade this tailer")
        if (table := fields["table"]) and version == 1:
            fields |= {"table": _first_format(table), "is_current": True}
        elif table:
            table["columns"] = [Column(**_frozen(one)) for one in table["columns"]]
            table["parts"] = [Part(**_frozen(one)) for one in table["parts"]]
            fields["table"] = Table(**_frozen(table))
        if table and "near_infinity" not in fields:  # Its times were not watched.
            columns = fields["table"].columns
            fields["near_infinity"] = [c.name for c in columns if c.value_type in INFINITE_TIMES]
        known = cls.__dataclass_fields__
        return cls(**_frozen({name: one for name, one in fields.items() if name in known}))


def _frozen(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: tuple(one) if isinstance(one, list) else one for name, one in fields.items()}


def _first_format(table: dict[str, Any]) -> Table:
    """A table of an earlier release, which followed one relation and declared no columns."""
    stored = table["columns"]
    kept = "number", "name", "type_id", "modifier", "value_type", "value_modifier", "is_array"
    columns = tuple(untyped(first_scale(Column(*(one[name] for name in kept)))) for one in stored)
    key = tuple(one["name"] for one in stored if one["is_key"])
    written = written_by([one["written_by"] for one in stored])
    part = Part(
        table["oid"], table["name"], table["file"], key, table["published"], written=written
    )
    sent = tuple(one.name for one in columns)
    return Table(part.oid, part.name, columns, (part,), sent, only_inserts=not key, is_typed=False)
