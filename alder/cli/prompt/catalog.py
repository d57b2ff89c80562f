"""Fetches names for tab completion. Nothing is cached, so new names appear at once."""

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
_TIMEOUT_S: Final = 30.0
Keys = tuple[str, ...]


class Catalog:
    """Looks up the collections, views and columns that the user may see.

    The methods raise DB-API exceptions on failure.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def names(self, *kinds: str) -> Mapping[str, str]:
        """Lists the objects of the given kinds, such as views, as ``{name: kind}``."""
        return {row[0]: kind for kind in kinds for row in self._rows(LISTINGS[kind])}

    def columns(self, name: str, kind: str) -> Mapping[Keys, str]:
        """Returns the SQL type of each column of a collection or view, keyed by path."""
        return {
            tuple(paths.split(path)) if kind == COLLECTION else (path,): sql_type
            for path, sql_type, *_ in self._rows(f"DESCRIBE {quote(name)}")
        }

    def _rows(self, sql: str) -> list[Any]:
        return self._connection.execute(sql, timeout_s=_TIMEOUT_S, as_of="").fetchall()


def spelled(name: str) -> str:
    """Quotes a name if it is a keyword or not a plain identifier."""
    return name if name.isidentifier() and name.lower() not in keywords() else quote(name)
