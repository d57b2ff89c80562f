"""How a collection's key or shard key decides the slot of a row.

Tailers route rows by these rules, leaves split shards by them, and aggregators skip shards by them.

A value is hashed in a *normal form*, which is the same for all values that a query may find equal:
`42`, `42.0` and `"042"` share a slot, and so do the spellings of a UUID. A collection whose rows
were placed by another hash keeps that hash (:class:`alder.catalog.baseline.KeyForm`).

With both a key and another shard key, the key is *composite*: a JSON object that has the shard
key's value as a member. So a deletion, which has only a key, finds its shard too.

A key with a declared type is hashed in that type's text (:mod:`alder_common.catalog.key_types`).
"""

import json
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal
from functools import reduce
from math import isfinite
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog import paths, sql_types
from alder.catalog.baseline import KeyForm
from alder.catalog.model import Collection
from alder.catalog.sql_types import SqlType
from alder_common.catalog.key_types import UNTYPED, KeyTypes, declared_key_types, typed_texts
from alder_common.catalog.slots import slot_of_key, slots_of_keys

Slots = NDArray[np.int32]
_BLANKS: Final = r"[ \t\n\r\f\v]*"
_NUMERAL: Final = rf"^{_BLANKS}[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?{_BLANKS}$"
_PLAIN_INTEGER: Final = r"^(0|-?[1-9][0-9]*)$"
_UUID: Final = r"^\{?(-*[0-9a-fA-F]){32}-*\}?$"
_UUID_DIGITS: Final = 32
_UUID_MARKS: Final = r"[-{}]"
_NESTED: Final = r'^\s*(\{\s*["}]|\[)'
_IS_NUMERAL, _IS_UUID = re.compile(_NUMERAL).match, re.compile(_UUID).fullmatch
_DIGITS: Final = re.compile(r"([+-]?)([0-9]+)([.]0*)?")
_AS_TEXTS: Final = json.JSONDecoder(parse_int=str, parse_float=str)
_EXACT_MAX: Final = 1 << 53
_EQUAL_IN_NORMAL_FORM: Final = frozenset({sql_types.UUID, sql_types.BIGINT})
"""The types whose equal values have one normal form even before they are converted."""
_FEW: Final = 16
"""Up to this many values are examined faster one by one."""


def normal_form(text: str) -> str:
    """The text that is hashed for a string, or for another value that is written as ``text``.

    Stored rows depend on the result, so it must never change.
    """
    if _IS_UUID(text):
        text = re.sub(_UUID_MARKS, "", text).lower()
    if not _IS_NUMERAL(text):
        return text
    if whole := _DIGITS.fullmatch(text.strip()):
        digits = whole[2].lstrip("0")
        return whole[1].strip("+") + digits if digits else "0"
    if not isfinite(number := float(text)):
        return text
    if abs(number) >= _EXACT_MAX:  # Its float may not be the integer that was written.
        return str(int(Decimal(text.strip())))
    return str(int(number)) if number.is_integer() else repr(number)


def normal_forms(texts: pa.Array) -> pa.Array:
    """:func:`normal_form` of each string. Usual values need no Python call."""
    if len(texts) <= _FEW:
        return pa.array(map(normal_form, texts.to_pylist()), pa.string())
    is_long = (pc.max(pc.binary_length(texts)).as_py() or 0) >= _UUID_DIGITS
    if is_long and (is_uuid := pc.match_substring_regex(texts, _UUID)).true_count:
        bare = texts.filter(is_uuid)
        for mark in "-{}":
            bare = pc.replace_substring(bare, mark, "")
        texts = pc.replace_with_mask(texts, is_uuid, pc.ascii_lower(bare))
    is_odd = pc.match_substring_regex(texts, _NUMERAL)
    if is_odd.true_count:
        is_odd = pc.and_not(is_odd, pc.match_substring_regex(texts, _PLAIN_INTEGER))
    return rewrite_where(texts, is_odd, normal_form)


def rewrite_where(texts: pa.Array, mask: pa.Array, rewrite: Callable[[str], str]) -> pa.Array:
    """Applies a function to the few strings that a mask selects."""
    if not mask.true_count:
        return texts
    rewritten = pa.array(map(rewrite, texts.filter(mask).to_pylist()), pa.string())
    return pc.replace_with_mask(texts, mask, rewritten)


def hash_name(key_form: KeyForm, keyed: bool) -> tuple[KeyForm, bool]:
    """Equal for two collections that give every string the same slot."""
    return key_form, keyed or key_form is KeyForm.NORMAL


@dataclass(frozen=True, slots=True)
class Sharding:
    """The paths and the hash by which a collection is sharded."""

    key_path: str
    shard_by_path: str
    key_form: KeyForm = KeyForm.NORMAL
    types: KeyTypes = UNTYPED

    @classmethod
    def of(cls, collection: Collection) -> Sharding:
        """The sharding of a collection."""
        types = UNTYPED if collection.has_untyped_keys else declared_key_types(collection)
        return cls(collection.key_path, collection.shard_by_path, collection.key_form, types)

    @property
    def path(self) -> str:
        """The field whose value is hashed; empty if rows are sharded by their offsets."""
        return self.shard_by_path or self.key_path

    @property
    def hashes_normal_form(self) -> bool:
        """True if equal values have the same slot, whatever their types and spellings."""
        return self.key_form is KeyForm.NORMAL

    @property
    def hashes_json(self) -> bool:
        """True if strings are hashed with their quotes."""
        return not (self.key_path or self.hashes_normal_form)

    @property
    def is_composite(self) -> bool:
        """True if the key is an object, and only one of its members is hashed."""
        return bool(self.key_path) and self.path != self.key_path

    @property
    def is_paired(self) -> bool:
        """True if the composite key is made of two fields, as `{"id":"7","tenant":"a"}`.

        Otherwise the key is an object already: that of a Kafka record, or one in the document.
        """
        is_inside = self.shard_by_path.startswith(f"{self.key_path}.")
        return self.is_composite and not (is_inside or self.key_path in paths.RECORD_FIELDS)

    @property
    def member(self) -> Sequence[str]:
        """Where a composite key has the value of the shard key."""
        if self.is_paired:
            return [self.shard_by_path]
        is_of_record = self.key_path in paths.RECORD_FIELDS
        outer = 0 if is_of_record else len(paths.split(self.key_path))
        return paths.split(self.shard_by_path)[outer:]

    @property
    def hashed_type(self) -> SqlType:
        """The type to which values are converted for the hash; empty if that changes no slot."""
        is_equal = self.hashes_normal_form and self.types.shard_key in _EQUAL_IN_NORMAL_FORM
        return sql_types.UNKNOWN if is_equal else self.types.shard_key

    def typed_keys(self, keys: pa.Array) -> pa.Array:
        """Rewrites whole keys in the texts of their declared types."""
        if not (self.is_paired and any(self.types)):
            return typed_texts(keys, self.types.key)
        pairs = [_pair_in(key, self.key_path, self.shard_by_path) for key in keys.to_pylist()]
        ids, shard_values = (
            typed_texts(pa.array([pair and pair[at] for pair in pairs], pa.string()), target)
            for at, target in enumerate(self.types)
        )
        return pc.coalesce(self.paired_keys(ids, shard_values), keys)

    def paired_keys(self, keys: pa.Array, shard_by: pa.Array) -> pa.Array:
        """Joins the texts of the two fields to a JSON object; null if one of them is."""
        (first, firsts), (second, seconds) = sorted(
            {self.key_path: keys, self.shard_by_path: shard_by}.items()
        )
        begin, middle = f'{{"{_escaped(first)}":"', f'","{_escaped(second)}":"'
        parts = begin, _all_escaped(firsts), middle, _all_escaped(seconds), '"}'
        return pc.binary_join_element_wise(*parts, "")

    def slot_of_text(self, text: str) -> int:
        """The slot for one value of the hashed field."""
        if target := self.hashed_type:
            text = typed_texts(pa.array([text]), target)[0].as_py()
        return slot_of_key((normal_form(text) if self.hashes_normal_form else text).encode())

    def slots_of_texts(self, texts: pa.Array) -> Slots:
        """The slot for each value of the hashed field. The array must have no nulls."""
        encoded = texts.dictionary_encode()
        distinct = typed_texts(encoded.dictionary.cast(pa.string()), self.hashed_type)
        if self.is_composite:
            # Objects and lists share one slot, so that their text inside the key does not matter.
            distinct = pc.if_else(pc.match_substring_regex(distinct, _NESTED), "", distinct)
        if self.hashes_normal_form:
            distinct = normal_forms(distinct)
        hashed = slots_of_keys(distinct.cast(pa.binary()).to_pylist())
        slots: Slots = hashed[encoded.indices.to_numpy()]
        return slots

    def slots_of_keys(self, keys: Sequence[bytes]) -> Slots:
        """The slot for each stored key."""
        if not (self.hashes_normal_form or self.hashed_type):
            return slots_of_keys(keys)
        texts = [self._member_text(one.decode()) for one in keys] if self.is_composite else keys
        return self.slots_of_texts(pa.array(texts, pa.string()))

    def _member_text(self, key: str) -> str:
        value = reduce(_member_of, self.member, _AS_TEXTS.decode(key))
        return value if isinstance(value, str) else json.dumps(value)


def _pair_in(key: str | None, *names: str) -> list[str] | None:
    """The two texts of a paired key; None for any other text."""
    with suppress(ValueError, TypeError, KeyError):
        members = orjson.loads(key or "")
        pair = [members[name] for name in names]
        return pair if all(isinstance(text, str) for text in pair) else None
    return None


def _escaped(text: str) -> str:
    return orjson.dumps(text).decode()[1:-1]


def _all_escaped(texts: pa.Array) -> pa.Array:
    needs_escapes = pc.match_substring_regex(texts, r'["\\\x00-\x1f]').fill_null(False)
    return rewrite_where(texts, needs_escapes, _escaped)


def _member_of(value: object, name: str) -> object:
    if isinstance(value, list):
        return value[int(name)]
    return value.get(name) if isinstance(value, dict) else None
