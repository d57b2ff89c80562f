"""Adds fields to records that say where they came from, such as ``_origin``."""

import os
import re
from collections.abc import Mapping
from functools import reduce
from typing import Final

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.paths import ORIGIN_FIELD

Origin = Mapping[str, str]
_RENAMED: Final = "_own_origin"
_FLAT: Final = r'[^{}"]|"(?:[^"\\]|\\.)*"'
_NESTED: Final = reduce(lambda inner, _: rf"{_FLAT}|\{{(?:{inner})*\}}", range(8), _FLAT)
_NAME: Final = "[a-z0-9.-]+"
_KUBERNETES_PATHS: Final = (
    re.compile(
        rf"/(?P<namespace>{_NAME})_(?P<pod>{_NAME})_[0-9a-f-]+/(?P<container>{_NAME})/\d+\.log[^/]*$"
    ),
    re.compile(
        rf"/(?P<pod>{_NAME})_(?P<namespace>{_NAME})_(?P<container>{_NAME})-[0-9a-f]{{64}}\.log[^/]*$"
    ),
)
"""How the kubelet names the logs in /var/log/pods, and the links in /var/log/containers."""


def origin_of(path: str, host: str = "") -> Origin:
    """The origin of a file's records. ``host`` is empty if any machine may read the file."""
    origin = {"file": os.fsencode(path).decode(errors="replace")} | ({"host": host} if host else {})
    found = next(filter(None, (pattern.search(path) for pattern in _KUBERNETES_PATHS)), None)
    return origin | (found.groupdict() if found else {})


def with_origin(records: pa.Array | pa.Table, origin: Origin) -> pa.Array | pa.Table:
    """Adds the origin to each row or JSON object.

    A program can't forge it: an object's own field of that name is renamed to ``_own_origin``.
    """
    if isinstance(records, pa.Table):
        names = [_RENAMED if name == ORIGIN_FIELD else name for name in records.column_names]
        return records.rename_columns(names).append_column(
            ORIGIN_FIELD, pa.repeat(origin, len(records))
        )
    texts = with_renamed_members(_texts(records), {ORIGIN_FIELD: _RENAMED})
    return _with_members(texts, {ORIGIN_FIELD: origin}, records)


def with_missing_members(records: pa.Array, members: Mapping[str, object]) -> pa.Array:
    """Adds each member to the JSON objects that have none of its name."""
    for name, value in members.items():
        texts = _texts(records)
        changed = _with_members(texts, {name: value}, records)
        if _has_text(texts, f'"{name}"'):
            has_own = pc.match_substring_regex(texts, _member(name))
            changed = pc.if_else(has_own, records.cast(pa.binary()), changed)
        # Spark writes a row of nulls as an empty object.
        is_empty = pc.equal(texts, b"{}")
        records = pc.if_else(is_empty, orjson.dumps({name: value}), changed)
    return records


def with_renamed_members(records: pa.Array, names: Mapping[str, str]) -> pa.Array:
    """Renames top-level members of JSON objects."""
    texts = records.cast(pa.binary())
    for old, new in names.items():
        if _has_text(texts, f'"{old}"'):
            written = orjson.dumps(new).replace(b"\\", b"\\\\")
            texts = pc.replace_substring_regex(texts, _member(old), rb"\1%b\2" % written)
    return texts


def with_respelled_members(records: pa.Array, names: Mapping[str, str]) -> pa.Array:
    """Renames top-level members, except in the objects that already have the new name."""
    for old, new in names.items():
        if _has_text(texts := records.cast(pa.binary()), f'"{old}"'):
            has_new = pc.match_substring_regex(texts, _member(new))
            records = pc.if_else(has_new, texts, with_renamed_members(texts, {old: new}))
    return records


def _texts(records: pa.Array) -> pa.Array:
    return pc.ascii_rtrim_whitespace(records.cast(pa.binary()).view(pa.string())).view(pa.binary())


def _has_text(texts: pa.Array, text: str) -> bool:
    return text.encode() in bytes(texts.buffers()[2] or b"")


def _member(name: str) -> str:
    """A regular expression for an object up to the name of one of its own members."""
    escaped = "".join(rf"\x{byte:02x}" for byte in name.encode())
    return rf'^(\s*\{{(?:{_NESTED})*?)"{escaped}"(\s*:)'


def _with_members(texts: pa.Array, members: Mapping[str, object], records: pa.Array) -> pa.Array:
    """Appends members to the texts that are objects with members. For others, takes ``records``."""
    is_object = pc.and_(pc.match_substring_regex(texts, r'^\s*\{\s*"'), pc.ends_with(texts, "}"))
    changed = pc.binary_replace_slice(texts, -1, 2**31, b"," + orjson.dumps(members)[1:])
    if is_object.true_count == len(texts):
        return changed
    return pc.if_else(is_object, changed, records.cast(pa.binary()))
