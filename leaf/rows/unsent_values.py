"""Fills in the large, unchanged values that a database change event omits.

Debezium writes a placeholder if the database does not send such a value (see "Toasted values" in
https://debezium.io/documentation/reference/stable/connectors/postgresql.html). The placeholder is
replaced by the field's value in the previous document with the same key. If that value is unknown,
the field is omitted.

For this purpose, the current document of each key is stored in the same way as for merge patches
(:mod:`leaf.rows.merge_patches`). The stored document depends only on its partition's log (invariant
I1), and an event with a lower version does not change it.
"""

import base64
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.field_types import split_column_name
from alder.catalog.paths import RECORD_FIELDS
from alder.contract.interfaces import DocumentColumns
from leaf.rows.key_map import UNNUMBERED
from leaf.rows.merge_patches import (
    KeyDocument,
    Patched,
    parsed_json,
    stored_names,
    with_documents,
)
from leaf.rows.pushed_rows import QUARANTINE_SCHEMA, SYSTEM_COLUMNS, PushedRows

_TEXT: Final = "__debezium_unavailable_value"
_BASE64: Final = base64.b64encode(_TEXT.encode()).decode()
_HEX: Final = _TEXT.encode().hex()
_UUID: Final = "b68a35a7-17ad-35b3-af2a-ae46edb4545a"
"""The name-based UUID of the placeholder text."""
_FORMS: Final = frozenset(
    map(
        orjson.dumps,
        (
            *(_TEXT, _BASE64, _BASE64.rstrip("="), _HEX),
            *([_TEXT], [_BASE64], [_UUID], list(_TEXT.encode())),
            *({_TEXT: _TEXT}, f'{{"{_TEXT}":"{_TEXT}"}}'),
        ),
    )
)
"""The JSON forms of the placeholder for each column type: text, bytes, lists and maps."""
_PARTS: Final = "|".join((_TEXT, _BASE64.rstrip("="), _HEX, _UUID, "95, ?95, ?100, ?101, ?98"))


@dataclass(eq=False, repr=False)
class UnsentValues:
    """Fills in the large, unchanged values that Debezium change events omit, for one shard.

    The function ``read`` fetches the stored current document of each given key. ``versioned`` is
    True if rows have version numbers. Not thread-safe.
    """

    documents: DocumentColumns
    read: Callable[[Sequence[bytes]], list[bytes | None]]
    versioned: bool

    def apply(self, stream: int, rows: PushedRows) -> Patched:
        """Fills in the omitted values in pushed documents, from each key's previous document.

        Raises AlderError(CORRUPT) if a stored previous document is damaged.
        """
        documents = rows.table.column("_doc").combine_chunks()
        lacks = pc.fill_null(pc.match_substring_regex(documents, _PARTS), False)
        distinct = rows.table.column("_key").combine_chunks().dictionary_encode()
        names = stored_names(stream, distinct.dictionary)
        if lacks.true_count or self.versioned:
            states = list(map(KeyDocument.stored, self.read(names)))
        else:
            states = [KeyDocument() for _ in names]
        completed: dict[int, bytes] = {}
        for place, (key, number, is_part, document) in enumerate(
            zip(
                distinct.indices.to_pylist(),
                rows.numbers.tolist(),
                lacks.to_pylist(),
                documents.cast(pa.binary()).to_pylist(),
                strict=True,
            )
        ):
            state = states[key]
            number = state.number if number == UNNUMBERED else number
            is_late = number < state.number
            if is_part:
                document = completed[place] = _completed(document, None if is_late else state.text)
            if not is_late:
                state.number, state.text = number, document
        living = {name: state.value() for name, state in zip(names, states, strict=True)}
        refused = QUARANTINE_SCHEMA.empty_table()
        if not completed:
            return Patched(rows, refused, living, False)
        made, overflow = self._made(rows, np.array(list(completed)), list(completed.values()))
        return Patched(made, refused, living, overflow)

    def _made(
        self, rows: PushedRows, places: NDArray[np.int64], documents: Sequence[bytes]
    ) -> tuple[PushedRows, bool]:
        """Replaces the documents of some rows, and rebuilds the columns of these rows.

        The argument ``places`` has the ascending row numbers. Returns the new rows, and a flag that
        is True if some fields got no column.
        """
        own = [name for name in rows.table.column_names if _is_of_record(name)]
        changed = rows.taken(places)
        changed = replace(changed, table=changed.table.select(own))
        texts = pa.array(documents, pa.binary()).cast(pa.string())
        changed, overflow = with_documents(changed, texts, self.documents)
        others = np.setdiff1d(np.arange(rows.table.num_rows), places)
        table = pa.concat_tables(
            [rows.table.take(pa.array(others)), changed.table], promote_options="default"
        )
        order = np.argsort(np.concatenate([others, places]))
        return replace(rows, table=table.take(pa.array(order)).combine_chunks()), overflow


def _is_of_record(name: str) -> bool:
    return name in SYSTEM_COLUMNS or split_column_name(name)[1] in RECORD_FIELDS


def _completed(document: bytes, earlier: bytes | None) -> bytes:
    """Replaces Debezium's placeholders in a document with values from the ``earlier`` document."""
    members, known = parsed_json(document.decode()), parsed_json((earlier or b"{}").decode())
    if not isinstance(members, dict) or not isinstance(known, dict):
        return document
    unsent = {name for name, value in members.items() if orjson.dumps(value) in _FORMS}
    return orjson.dumps(
        {
            name: known[name] if name in unsent else value
            for name, value in members.items()
            if name not in unsent or name in known
        }
    )
