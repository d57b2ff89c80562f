"""The names that can be completed. The server is asked each time, so new ones are there at once."""

from collections.abc import Mapping
from typing import Any, Final

from alder.catalog import paths
from alder.catalog.field_types import quote
from alder.client import Connection
from alder.sql.vocabulary import keywords

COLLECTION: Final = "collection"
VIEW: Final = "view"
SAVED_QUERY: Final = "saved query"
LISTINGS: Final = {COLLECTION: "SHOW TABLES", VIEW: "SHOW VIEWS", SAVED_QUERY: "SHOW SAVED QUERIES"}
_ASK_S_MAX: Final = 30.0
Keys = tuple[str, ...]


class Catalog:
    """What a server shows to the user. Methods raise the errors of the client."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def names(self, *kinds: str) -> Mapping[str, str]:
        """The names of these kinds, each with its kind."""
        return {row[0]: kind for kind in kinds for row in self._rows(LISTINGS[kind])}

    def columns(self, name: str, kind: str) -> Mapping[Keys, str]:
        """The paths of a collection or view, each with its type."""
        return {
            tuple(paths.split(path)) if kind == COLLECTION else (path,): sql_type
            for path, sql_type, *_ in self._rows(f"DESCRIBE {quote(name)}")
        }

    def _rows(self, sql: str) -> list[Any]:
        return self._connection.execute(sql, timeout_s=_ASK_S_MAX, as_of="").fetchall()


def spelled(name: str) -> str:
    """A name as SQL needs it: in quotes only if it is no plain word."""
    return name if name.isidentifier() and name.lower() not in keywords() else quote(name)
