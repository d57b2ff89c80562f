"""Fills in the large, unchanged values that a database change event omits.

Debezium writes a placeholder if the database does not send such a value (see "Toasted values" in
https://debezium.io/documentation/reference/stable/connectors/postgresql.html). The placeholder is
replaced by the field's value in the previous document with the same key. If that value is unknown,
it is taken from the event's row before the change, or else the row goes to quarantine.
Likewise, MongoDB's description of an update is applied to the previous document.

For this purpose, the current document of each key is stored in the same way as for merge patches
(:mod:`leaf.rows.merge_patches`). The stored document depends only on its partition's log (invariant
I1), and an event with a lower version does not change it.

A transaction that is open during a snapshot has lower positions than the snapshot, although the
snapshot lacks its changes. So a change that is newer than the key's other changes gets at least the
version of the key's snapshot, and then wins because it is later in the log.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from itertools import repeat
from math import inf
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray
from orjson import Fragment

from alder.catalog.field_types import split_column_name
from alder.catalog.paths import RECORD_FIELDS
from alder_common.interfaces.tiers import DocumentColumns
from alder_common.records.change_events import (
    BEFORE,
    PLACEHOLDERS,
    SNAPSHOT,
    TYPES,
    UPDATE,
)
from leaf.rows import merge_patches
from leaf.rows.document_types import types_after_update
from leaf.rows.duplicate_rows import have_no_key, with_numbered_keys
from leaf.rows.key_map import UNNUMBERED, distinct_keys
from leaf.rows.merge_patches import (
    Json,
    KeyDocument,
    KeyDocuments,
    Patched,
    Read,
    document_text,
    first_rows,
    not_applied,
    parsed_json,
    stored_names,
    with_documents,
)
from leaf.rows.mongodb_updates import apply_update
from leaf.rows.pushed_rows import QUARANTINE_SCHEMA, SYSTEM_COLUMNS, PushedRows

_NOT_UPDATED: Final = "the update can't be applied"
_UPDATE_ADVICE: Final = (
    "set capture.mode=change_streams_update_full in the connector, and take a new snapshot"
)
_OWN: Final = BEFORE + TYPES
_NO_EARLIER: Final = (
    f"{_NOT_UPDATED}: it omits large values, and the row's previous version is in quarantine; "
    "write these values again in the database"
)
_UNKNOWN: Final = (
    f"{_NOT_UPDATED}: Debezium has left out the large value of {{!r}}, and its earlier value was "
    "not found; set REPLICA IDENTITY FULL on the table, and update the row or take a new snapshot"
)
_SCALAR_TAGS: Final = ("date", "time", "timestamp", "timestamp_ns", "float")
_TAGS: Final = (*_SCALAR_TAGS, *(f"list<{tag}>" for tag in _SCALAR_TAGS))
"""The types whose values a change event can have as strings."""
_EMPTY: Final[tuple[Json, ...]] = (None, "", [], {})
"""What Debezium writes into ``before`` for a column that the database did not send."""


@dataclass(eq=False, repr=False)
class UnsentValues:
    """Fills in the large, unchanged values that Debezium change events omit, for one shard.

    The function ``read`` fetches the stored current document of each given key. ``versioned`` is
    True if rows have version numbers. Not thread-safe.
    """

    documents: DocumentColumns
    read: Read
    versioned: bool

    def apply(self, stream: int, rows: PushedRows, may_end_early: bool = True) -> Patched:
        """Fills in the omitted values in pushed documents, from each key's previous document.

        Raises AlderError(CORRUPT) if a stored previous document is damaged.
        """
        rows = with_numbered_keys(rows, lambda keys: self.read(stored_names(stream, keys)))
        documents = rows.table.column("_doc").combine_chunks()
        lacks = pc.fill_null(pc.match_substring_regex(documents, PLACEHOLDERS.pattern), False)
        keys, owners = distinct_keys(rows.table.column("_key").combine_chunks())
        names = stored_names(stream, keys)
        states = KeyDocuments(self.read, names, owners)
        if not (lacks.true_count or self.versioned or rows.changes is not None):
            states.update((key, KeyDocument()) for key in range(len(names)))
        size_bytes_max = merge_patches.PUSH_DOCUMENT_BYTES_MAX if may_end_early else inf
        completed: dict[int, tuple[bytes, str]] = {}
        refusals: dict[int, tuple[str, bytes]] = {}
        numbers, count = rows.numbers.copy(), len(owners)
        for place, (key, number, is_part, document, change, types) in enumerate(
            zip(
                owners.tolist(),
                rows.numbers.tolist(),
                lacks.to_pylist(),
                documents.cast(pa.binary()).to_pylist(),
                [None] * len(lacks) if rows.changes is None else rows.changes.to_pylist(),
                repeat("", len(lacks)) if rows.types is None else rows.declarations().to_pylist(),
                strict=True,
            )
        ):
            if states.size_bytes > size_bytes_max and rows.begins_record(place):
                count = place
                break
            state = states[key]
            if change == SNAPSHOT:
                is_late = _is_outdated_snapshot(state, number)
                if is_late:
                    numbers[place] = number - 1  # With an equal version, the later row would win.
            else:
                is_late = UNNUMBERED < number < state.number
                if not is_late and UNNUMBERED < number < state.snapshot:
                    numbers[place] = state.snapshot
            if change and change.startswith(UPDATE) and not is_late:
                try:
                    document, types = completed[place] = self._updated(state, change, types)
                except ValueError as error:
                    value = orjson.dumps(_members(document.decode()) | {"change": Fragment(change)})
                    refusals[place] = f"{_NOT_UPDATED}: {error}; {_UPDATE_ADVICE}", value
                    continue
            elif is_part and state.text is None and (change or "").startswith(_OWN):
                refusals[place] = _NO_EARLIER, document
                continue
            elif is_part:
                earlier = None if is_late else state.text
                whole, unknown = _completed(document, earlier, change)
                is_own = (change or "").startswith(_OWN)
                if unknown and not (is_late or is_own):
                    refusals[place] = _UNKNOWN.format(min(unknown)[:100]), document
                    state.text, state.types = None, ""  # Its other values may be outdated now.
                    continue
                document, _ = completed[place] = whole, types
            if place in completed:
                states.size_bytes += len(document)
            if not is_late:
                _advance(state, number, change == SNAPSHOT)
                state.text, state.types = document, types
        rows, end = first_rows(replace(rows, numbers=numbers), count)
        living = {
            names[key]: states[key].value()
            for key in np.flatnonzero(np.bincount(owners[:count])).tolist()
        }
        overflow = False
        if completed:
            rows, overflow = self._made(rows, completed)
        if not refusals:
            return Patched(rows, QUARANTINE_SCHEMA.empty_table(), living, overflow, end)
        reasons, values = zip(*refusals.values(), strict=True)
        refused = not_applied(rows.offsets[list(refusals)].tolist(), reasons, values)
        kept = np.setdiff1d(np.arange(count), list(refusals))
        return Patched(rows.taken(kept) if len(kept) else None, refused, living, overflow, end)

    def _updated(self, earlier: KeyDocument, change: str, types: str) -> tuple[bytes, str]:
        """Applies MongoDB's description of an update, and returns the document and its types.

        Raises ValueError if that is impossible.
        """
        if earlier.text is None:
            raise ValueError("its partition has no earlier document with its key")
        document = parsed_json(earlier.text.decode())
        try:
            fields = apply_update(document, _members(change)["update"])
        except (TypeError, RecursionError) as error:
            raise ValueError("its updateDescription is nested too deeply") from error
        text = document_text(document, self.documents)
        return text, types_after_update(earlier.types, fields, types)

    def _made(
        self, rows: PushedRows, completed: Mapping[int, tuple[bytes, str]]
    ) -> tuple[PushedRows, bool]:
        """Replaces the documents of some rows, and rebuilds the columns of these rows.

        ``completed`` has the document and declared types by ascending row number. Returns the new
        rows, and a flag that is True if some fields got no column.
        """
        own = [name for name in rows.table.column_names if _is_of_record(name)]
        places = np.array(list(completed))
        documents, declared = zip(*completed.values(), strict=True)
        changed = rows.taken(places)
        types = _declared_types(changed.table)
        if any(declared):
            pushed = pa.array([one or None for one in declared], pa.string())
            types = pushed if types is None else pc.coalesce(pushed, types)
        if (
            changed.changes is not None
            and (is_own := pc.starts_with(changed.changes, _OWN)).true_count
        ):
            # The placeholders have no types, so the columns of these rows don't show them all.
            sent = pc.utf8_slice_codeunits(changed.changes, len(_OWN), -len("}}"))
            types = pc.if_else(is_own.fill_null(False), sent, types)
        changed = replace(changed, table=changed.table.select(own))
        texts = pa.array(documents, pa.binary()).cast(pa.string())
        changed, overflow = with_documents(changed, texts, self.documents, types)
        others = np.setdiff1d(np.arange(rows.table.num_rows), places)
        table = pa.concat_tables(
            [rows.table.take(pa.array(others)), changed.table], promote_options="default"
        )
        order = np.argsort(np.concatenate([others, places]))
        return replace(rows, table=table.take(pa.array(order)).combine_chunks()), overflow


def is_partial(rows: PushedRows) -> NDArray[np.bool_]:
    """A mask of the rows that are truncations, lack a key, or only describe an update."""
    mask = have_no_key(rows)
    if rows.changes is not None:
        is_whole = pc.fill_null(pc.starts_with(rows.changes, BEFORE), True)
        is_whole = pc.or_(is_whole, pc.equal(rows.changes, SNAPSHOT).fill_null(False))
        is_own = pc.fill_null(pc.starts_with(rows.changes, _OWN), False)
        mask = mask | np.asarray(pc.or_(pc.invert(is_whole), is_own))
    return mask


def _is_outdated_snapshot(state: KeyDocument, position: int) -> bool:
    is_repeat = position == state.snapshot and state.is_changed
    return is_repeat or position < max(state.number, state.snapshot)


def _advance(state: KeyDocument, number: int, is_snapshot: bool) -> None:
    """Records an event that has won. ``state.number`` is the lowest version that can follow it."""
    state.is_changed = not is_snapshot
    if not is_snapshot:
        state.number = max(state.number, number)
    elif number > state.snapshot:
        state.snapshot = number
        if state.number != UNNUMBERED:  # A repeat of the change before the snapshot must lose.
            state.number = min(state.number + 1, number)


def _is_of_record(name: str) -> bool:
    return name in SYSTEM_COLUMNS or split_column_name(name)[1] in RECORD_FIELDS


def _declared_types(table: pa.Table) -> pa.Array | None:
    """Declares each row's decimals and other typed values, so that decoding keeps the types."""
    pieces = []
    for name in table.column_names:
        tag, path = split_column_name(name)
        if "decimal(" in tag or tag in _TAGS:
            entry = f'{orjson.dumps(path).decode()}:"{tag}",'
            pieces.append(pc.if_else(table.column(name).combine_chunks().is_valid(), entry, ""))
    if not pieces:
        return None
    members = pc.utf8_rtrim(pc.binary_join_element_wise(*pieces, ""), ",")
    return pc.binary_join_element_wise("{", members, "}", "")


def _completed(
    document: bytes, earlier: bytes | None, change: str | None
) -> tuple[bytes, set[str]]:
    """Replaces Debezium's placeholders in a document with values from the ``earlier`` document.

    The row before the change comes second, because it may have defaults instead of real values.
    Also returns the members that are left out because their values are unknown.
    """
    members, known = _members(document.decode()), _members((earlier or b"{}").decode())
    unsent = PLACEHOLDERS.names_in(members)
    known = _sent_before(change) | known
    unknown = unsent.difference(known)
    values = members | {name: known[name] for name in unsent - unknown}
    return orjson.dumps({name: values[name] for name in values if name not in unknown}), unknown


def _sent_before(change: str | None) -> dict[str, Json]:
    """The values that the database sent of the row before the change."""
    try:
        before = _members(change or "{}").get("before")
        orjson.dumps(before)
    except ValueError, TypeError, RecursionError:
        # Unlike the document, this row was not checked against the limit on nesting.
        return {}
    return {
        name: value
        for name, value in (before.items() if isinstance(before, dict) else ())
        if value not in _EMPTY and orjson.dumps(value) not in PLACEHOLDERS.texts
    }


def _members(text: str) -> dict[str, Json]:
    found = parsed_json(text)
    return found if isinstance(found, dict) else {}
