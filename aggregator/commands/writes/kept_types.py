"""The types that UPDATE declares for the fields that it keeps, because JSON does not show them."""

import base64
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import repeat
from typing import Any, Final

import orjson
import pyarrow as pa

from aggregator.statement.names import STORED_AS
from alder.catalog import paths
from alder.catalog.field_types import EMPTY_LIST
from alder.conversion.sent_types import BASE64
from alder_common.catalog.schema import Schema
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression

NOT_IN_JSON: Final = re.compile(r"date|time|interval|decimal|binary")
_AMBIGUOUS: Final = frozenset({"float", "list<float>", "json"})
"""NaN and infinities look like strings, and a map looks like an object with fields."""


@dataclass(frozen=True, slots=True)
class KeptTypes:
    """``same`` has the type of each field whose values all have one.

    ``varying`` has the other types and paths. Their stored columns say which rows have them.
    """

    same: dict[str, str]
    varying: Sequence[tuple[str, str]]

    @classmethod
    def of(cls, schema: Schema, changed: Sequence[str]) -> KeptTypes:
        """The types of all fields but the ``changed`` paths and their members."""
        same, varying = {}, []
        replaced = tuple(f"{path}." for path in (*changed, *paths.RECORD_FIELDS))
        for path, tags in sorted(schema.fields.items()):
            if f"{path}.".startswith(replaced):
                continue
            own = tags - {EMPTY_LIST}
            typed = {one for one in own if NOT_IN_JSON.search(one) or one in _AMBIGUOUS}
            is_plain = own == typed or (typed == {"float"} and "string" not in own)
            if len(typed) == 1 and is_plain and not re.search("binary|json", min(typed)):
                same[path] = min(typed)
            else:
                varying += [(tag, path) for tag in sorted(typed)]
        return cls(same, varying)

    def columns(self) -> list[Expression]:
        """The expressions from whose values :meth:`of_rows` tells the types."""
        return [
            tree.named(tree.column(STORED_AS, tag, path), f"stored {at}")
            for at, (tag, path) in enumerate(self.varying)
        ]

    def of_rows(
        self, rows: pa.Table, documents: Sequence[dict[str, Any]]
    ) -> Iterator[Mapping[str, str]]:
        """Yields the declaration of each row, given the row's document."""
        if not self.varying:
            yield from repeat(self.same, len(documents))
            return
        columns = []
        for at, (tag, _) in enumerate(self.varying):
            column = rows[f"stored {at}"]
            columns.append((column if "binary" in tag else column.is_valid()).to_pylist())
        for document, *values in zip(documents, *columns, strict=True):
            yield self.same | {
                path: declared
                for (tag, path), value in zip(self.varying, values, strict=True)
                if value not in (None, False)
                and (declared := _encoding(tag, path, value, document))
            }


def _encoding(tag: str, path: str, value: object, document: Any) -> str:
    """Clients write bytes in Base64, and the readers of files escape them as SQL does.

    Of JSON values, only maps and lists need their type, which keeps their long fractions too.
    """
    if "binary" not in tag and tag != "json":
        return tag
    for key in paths.split(path):
        document = document.get(key) if isinstance(document, dict) else None
    if tag == "json":
        return tag if isinstance(document, dict | list | orjson.Fragment) else ""
    return tag.replace("binary", BASE64) if document == _in_base64(value) else tag


def _in_base64(value: object) -> object:
    if isinstance(value, list):
        return list(map(_in_base64, value))
    return base64.b64encode(value).decode() if isinstance(value, bytes) else value
