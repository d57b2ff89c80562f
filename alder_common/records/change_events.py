"""What tailers and leaves both know about the change events of databases.

Some events are not a whole document: they omit values, describe an update, or truncate the table.
Only the leaf has the earlier documents, so the tailer passes such an event on in the pushed column
:data:`CHANGE`.
"""

import base64
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import orjson

from alder.catalog.paths import split

CHANGE: Final = "_change"
"""A pushed column (string) that is not stored. It is null, or has one of five JSON texts.

- :data:`TRUNCATE`: the row has no document and no key, and is sent to every shard.
- :data:`NEW_GENERATION`: the same for the statement TRUNCATE. The row's version is the generation.
- ``{"before": ROW}``: the row before the change, if the document has placeholders.
- ``{"update": DESCRIPTION}``: MongoDB's description of an update. The document has only ``_id``.
- :data:`SNAPSHOT`: the row's version is the position of a snapshot, not that of its last change.
"""
FILE_RANK: Final = "_rank"
"""A pushed column (int64) that is not stored. It is null unless the row comes from a file or table.

It then takes the place of the log time in the order of the key's rows, so that no date decides.
"""
DECLARED_TYPES: Final = "_types"
"""A pushed column (string) that is not stored: the declared types of a patch or a change event.

It is null for a row from which the leaf will not build a document with such types.
"""
SNAPSHOT: Final = '{"snapshot":true}'
TRUNCATE: Final = '{"truncate":true}'
NEW_GENERATION: Final = '{"generation":true}'
BEFORE: Final = '{"before":'
UPDATE: Final = '{"update":'
TYPES: Final = '{"$types":'
"""Alder's own connector starts ``before`` with this and the types, if a row has placeholders."""
COPY: Final = '{"$copy":'
"""It starts an event with this and :attr:`alder.catalog.table_copy.TableCopy.begin`."""
NO_KEY: Final = "(*"
"""It starts the key of a row that has none with this; see :mod:`leaf.rows.duplicate_rows`."""

_TEXT: Final = "__debezium_unavailable_value"
PLACEHOLDER_JSON: Final = f'"{_TEXT}"'
_BYTES: Final = _TEXT.encode()
_BASE64: Final = base64.b64encode(_BYTES).decode()
_UUID: Final = "b68a35a7-17ad-35b3-af2a-ae46edb4545a"
"""The name-based UUID of the placeholder text."""
_SCALES: Final = range(39)
INTEGER_PLACEHOLDER: Final = orjson.dumps(list(_BYTES)).decode()
"""The placeholder in an array of integers, dates or times: one element for each byte."""


def precedes_commit(version_path: str) -> bool:
    """True if a change may get this version before a snapshot, and be committed after it.

    That holds for positions and times in the database's log, except those of the commit itself.
    """
    first, *others = split(version_path) if version_path else [""]
    return first == "source" and not any(name.startswith("commit") for name in others)


@dataclass(frozen=True, slots=True)
class Placeholders:
    """The values that Debezium writes instead of a large value that the database did not send.

    ``texts`` has their compact JSON. The regular expression ``pattern`` matches every document that
    contains one.
    """

    texts: frozenset[bytes]
    pattern: str

    def names_in(self, row: Mapping[str, object]) -> set[str]:
        """The members of a row whose value is a placeholder."""
        return {name for name, value in row.items() if orjson.dumps(value) in self.texts}


def _unscaled(number: int) -> str:
    """A positive decimal as Kafka Connect's JSON converter writes it."""
    return base64.b64encode(number.to_bytes(number.bit_length() // 8 + 1)).decode()


def _compact(*values: object) -> frozenset[bytes]:
    return frozenset(map(orjson.dumps, values))


_DIGITS: Final = [[f"{byte:.{scale}f}" for byte in _BYTES] for scale in _SCALES]
_UNSCALED: Final = [[_unscaled(byte * 10**scale) for byte in _BYTES] for scale in _SCALES]
PLACEHOLDERS: Final = Placeholders(
    _compact(_TEXT, _BASE64, _BASE64.rstrip("="), _BYTES.hex())
    | _compact([_TEXT], [_BASE64], [_UUID], list(_BYTES))
    | _compact({_TEXT: _TEXT}, f'{{"{_TEXT}":"{_TEXT}"}}')
    | _compact([_BASE64.rstrip("=")], [_BYTES.hex()], [{"key": _TEXT, "value": _TEXT}])
    | _compact(*_DIGITS, *(list(map(orjson.Fragment, numbers)) for numbers in _DIGITS))
    | _compact(*_UNSCALED, [{"scale": 0, "value": value} for value in _UNSCALED[0]]),
    "|".join(
        (
            *(_TEXT, _BASE64.rstrip("="), _BYTES.hex(), _UUID),
            r'(\.0+)?"?, ?"?'.join(map(str, _BYTES[:5])),
            *(rf'\["{re.escape(first)}", ?"{re.escape(first)}"' for first, *_ in _UNSCALED),
            rf'"value": ?"{_UNSCALED[0][0]}"',
        )
    ),
)
"""Text, bytes, maps, and arrays of those, of numbers, and of decimals in each encoding."""
