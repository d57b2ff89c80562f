"""Finds the shards that can have matching rows, from equalities on the key or the shard key.

Only index terms are used. They hold for every matching row (invariant I3), and already reflect
parameters, views and the keys of joins. A value is used only if all values that a query may find
equal to it have known slots (:mod:`alder_common.catalog.sharding`).
"""

import json
import re
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import replace
from operator import attrgetter
from typing import Final

from aggregator.reads.plan import Plan, Read, State
from alder.catalog import sql_types
from alder.catalog.baseline import KeyForm
from alder.catalog.model import Collection
from alder.v1.leaf_pb2 import Term
from alder_common.catalog.schema import Schema
from alder_common.catalog.sharding import Sharding, normal_form
from alder_common.fragments.merged_paths import merged_path
from alder_common.lru import LruCache
from alder_common.records.change_events import NO_KEY
from alder_common.sql.integer_widths import WIDE_MIN
from alder_common.sql.spellings import has_numbers, has_times, spellings_of_text

Slots = Set[int] | None
"""The slots that can have matching rows; None if any can."""
VALUES_MAX: Final = 1_024
"""A longer list is likely to need all shards anyway."""
_EQUAL: Final = frozenset({"=", "in"})
_COMPARED: Final = frozenset({"VARCHAR", "BIGINT", "INTEGER", "DOUBLE", sql_types.UUID})
_PLAIN: Final = frozenset({"string", "int"})
_NEVER_EQUAL: Final = frozenset({"json", "list<null>", "list<string>", "list<int>"})
"""Their values equal no number, and no string except one that looks like JSON."""
_LONG_INTEGER: Final = sql_types.LONG_INTEGER.lower()
_UNUSUAL: Final = re.compile(r"\s*[\[{]|\s*[-+]?(0[xXbB][\da-fA-F_]+|[\d.]+_[\d._]+)\s*\Z")
"""Strings that may equal an object, a list, or a number that they don't look like."""
_SLOT_END: Final = attrgetter("slot_end")
_NARROWED: Final[LruCache[tuple[int, ...], tuple[Collection, Collection]]] = LruCache(1 << 14)
"""By the ``id()`` of a collection, which the entry keeps from being reused, and some shards."""


def may_skip_shards(collection: Collection) -> bool:
    """True if a query may need only some shards of a collection."""
    return len(collection.shards) > 1 and bool(collection.sharded_by)


def slots_for(
    terms: Iterable[Term], collection: Collection, schema: Schema, is_current: bool
) -> Slots:
    """The slots of the rows that can meet all terms.

    ``is_current``: all shards have just reported the schema, so no row has a type that it lacks.
    """
    sharding = Sharding.of(collection)
    found = (
        _slots_of_term(term, sharding, schema, is_current)
        for term in terms
        if term.operator in _EQUAL and len(term.values_json) <= VALUES_MAX
    )
    return min(filter(None, found), key=len, default=None)


def slots_of_plan(
    plan: Plan,
    collections: Mapping[str, Collection],
    states: Mapping[int, State],
    is_current: bool = False,
) -> dict[int, Slots]:
    """By collection id, the slots that the reads of a plan need together."""
    needed: dict[int, Slots] = {}
    for read in plan.reads:
        collection = collections[read.collection]
        key, terms = collection.collection_id, [*read.fragment.terms, *_joined_terms(plan, read)]
        own = slots_for(terms, collection, states[key].schema, is_current)
        others = needed.get(key, set())
        needed[key] = None if own is None or others is None else {*own, *others}
    return needed


def with_slots(collection: Collection, slots: Slots) -> Collection:
    """The collection with only the shards that have these slots.

    At least one shard stays, because a result needs a cut, and an aggregate needs a partial.
    """
    shards = collection.shards
    if slots is None or len(shards) < 2:
        return collection
    kept = sorted({at for slot in slots if (at := _index_of(collection, slot)) is not None})
    if len(kept) == len(shards):
        return collection
    if (found := _NARROWED.get(key := (id(collection), *kept))) is None:
        found = collection, replace(collection, shards=tuple(shards[at] for at in kept or [0]))
        _NARROWED.put(key, found, 16 + len(shards))
    return found[1]


def has_slots(collection: Collection, slots: Slots) -> bool:
    """True if some shards of a collection include all these slots."""
    return slots is not None and all(_index_of(collection, one) is not None for one in slots)


def _index_of(collection: Collection, slot: int) -> int | None:
    shards = collection.shards
    at = bisect_right(shards, slot, key=_SLOT_END)
    return at if at < len(shards) and shards[at].slot_begin <= slot else None


def _joined_terms(plan: Plan, read: Read) -> Iterator[Term]:
    """The equalities of other tables, for the columns of this table that must equal theirs."""
    reads = {one.table: one for one in plan.reads}
    for reduction in plan.reductions:
        if reduction.target == read.table:
            source = reads[reduction.source]
            path, theirs = (
                _path_of(read, reduction.column),
                _path_of(source, reduction.source_column),
            )
            for term in source.fragment.terms if path and theirs else ():
                if term.path == theirs and not term.is_hint:
                    yield Term(path=path, operator=term.operator, values_json=term.values_json)


def _path_of(read: Read, column: str) -> str:
    """The path of a column whose values are compared as they are stored; otherwise empty."""
    found = (one for one in read.fragment.columns if one.name == column)
    return next(
        (one.path for one in found if one.sql_type in _COMPARED and "[" not in one.path), ""
    )


def _slots_of_term(term: Term, sharding: Sharding, schema: Schema, is_current: bool) -> Slots:
    merged = merged_path(term.path)
    path = merged.path if merged else term.path
    if path == "_id" and sharding.key_path:
        return _slots_of_ids([*map(json.loads, term.values_json)], sharding)
    if path != sharding.path or (merged and merged.sql_type not in _COMPARED):
        return None
    tags = schema.fields.get(path, frozenset()) - _NEVER_EQUAL
    if sharding.hashes_normal_form:
        is_known = tags <= _PLAIN | {"float", _LONG_INTEGER}
    else:
        is_known = tags <= _PLAIN and schema.column_types.get(path) != sql_types.UUID
    if not (tags and is_known):
        return None
    if not (is_current or sharding.hashes_normal_form):
        tags |= {"string"}  # A skipped shard may have got the first one, such as "042".
    found = [_hashed_texts(json.loads(one), sharding, tags) for one in term.values_json]
    return {sharding.slot_of_text(one) for own in found for one in own} if all(found) else None


def _hashed_texts(value: object, sharding: Sharding, tags: Set[str]) -> Sequence[str]:
    """The texts that were hashed for all stored values that equal a value; empty if unknown."""
    if isinstance(value, bool) or not isinstance(value, str | int | float):
        return ()
    text, is_number = str(value), True
    if isinstance(value, str):
        spellings = spellings_of_text(value)
        if has_times(spellings) or _UNUSUAL.match(value):
            return ()
        is_number = has_numbers(spellings)
    # Beyond 2^53, a float stands for several of the numbers that may have been sent.
    if is_number and ("float" in tags or isinstance(value, float)) and abs(float(text)) >= WIDE_MIN:
        return ()
    if sharding.hashes_normal_form:
        return [text]
    is_verbatim = sharding.key_form is KeyForm.VERBATIM
    if is_number and (is_verbatim or ("string" in tags and not isinstance(value, str))):
        return ()  # Each of a number's many spellings has its own slot.
    number = [normal_form(text)] if is_number else []
    if not isinstance(value, str):
        return number
    return [json.dumps(text, ensure_ascii=False) if sharding.hashes_json else text, *number]


def _slots_of_ids(ids: Sequence[object], sharding: Sharding) -> Slots:
    keys = [one for one in ids if isinstance(one, str) and not one.startswith(NO_KEY)]
    if len(keys) == len(ids) and not any(has_times(spellings_of_text(one)) for one in keys):
        with suppress(ValueError, LookupError, RecursionError):  # Not a composite key.
            return set(sharding.slots_of_keys([one.encode() for one in keys]).tolist())
    return None
