"""What the catalog knows about a collection that follows a database table.

Each snapshot of the table starts a new *copy* in the collection's log. A collection reads the
records of only one copy. A later copy is indexed beside it, and then replaces it as in a rebuild.
"""

from dataclasses import dataclass, replace

from alder.catalog.proto_fields import from_message, to_message
from alder.v1 import catalog_pb2

PADDED, UUID, BYTES, CITEXT = "bpchar", "uuid", "bytea", "citext"
DATE, LOCAL_TIME, INSTANT = "date", "timestamp", "timestamptz"
_LIMITS = {"infinity": "9999-12-31 23:59:59.999999", "-infinity": "0001-01-01"}
INFINITE_TIMES = {DATE: _LIMITS | {"infinity": "9999-12-31"}, LOCAL_TIME: _LIMITS, INSTANT: _LIMITS}
"""For each type of time, what is stored for its infinities. Clients can read no later time."""
REAL, VARYING = "float4", "varchar"
NUMERIC = "numeric"
"""The source type of a ``numeric`` without a declared scale, whose values have their own."""
SPECIAL_TYPES = frozenset({PADDED, VARYING, UUID, BYTES, CITEXT, REAL, *INFINITE_TIMES})
"""The types that have their own rules for literals or comparisons."""


@dataclass(frozen=True, slots=True)
class TableColumn:
    """A column of a followed table. An empty ``sql_type`` stands for JSON.

    - ``labels``: the values of an enum, in their order.
    - ``source_type``: the database's type, if it is one of :data:`SPECIAL_TYPES` or
      :data:`NUMERIC`, or if Alder has only the text of its values.
    - ``default``: the JSON of its value in the rows before the offset ``added_at``.
    - ``comparison_warning``: why comparisons are refused; for a time, only those with infinity.
    - ``has_shifted_arrays``: it has had an array that does not begin at index 1.
    """

    name: str
    sql_type: str = ""
    labels: tuple[str, ...] = ()
    source_type: str = ""
    default: str = ""
    added_at: int = 0
    comparison_warning: str = ""
    has_shifted_arrays: bool = False


@dataclass(frozen=True, slots=True)
class TableCopy:
    """One copy of a table. All numbers but ``version`` are offsets of the log.

    - ``begin``, ``end``: where its snapshot begins and ends; the end is None until it is complete.
    - ``columns``: empty for a copy by a release that declared none.
    - ``version``: increases with each change, and from one copy to the next.
    - ``is_outdated``: it no longer gets the table's changes, and waits for the next copy.
    - ``dropped``: the columns that the table has dropped. Older rows still have their values.
    """

    begin: int = 0
    end: int | None = None
    columns: tuple[TableColumn, ...] = ()
    version: int = 0
    is_outdated: bool = False
    dropped: tuple[str, ...] = ()

    def declares_same(self, stored: "TableCopy | None") -> bool:
        """True if the catalog has this declaration of a connector, apart from its own fields."""
        return stored is not None and self == replace(stored, version=0, is_outdated=False)

    @classmethod
    def from_proto(cls, message: catalog_pb2.TableCopy) -> "TableCopy":
        """Converts a protobuf message to a copy."""
        columns = (from_message(TableColumn, c, labels=tuple(c.labels)) for c in message.columns)
        end = message.end if message.HasField("end") else None
        return from_message(
            cls, message, end=end, columns=tuple(columns), dropped=(*message.dropped,)
        )

    def to_proto(self) -> catalog_pb2.TableCopy:
        """The copy as a protobuf message."""
        columns = [to_message(catalog_pb2.TableColumn, one) for one in self.columns]
        return to_message(catalog_pb2.TableCopy, self, columns=columns)
