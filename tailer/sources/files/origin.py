"""Adds the field ``_origin`` to records, which says from which file, host and pod they came."""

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
_OWN_ORIGIN: Final = rf'^(\s*\{{(?:{_NESTED})*?)"{ORIGIN_FIELD}"(\s*:)'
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
    records = records.cast(pa.binary())
    texts = pc.ascii_rtrim_whitespace(records.view(pa.string())).view(pa.binary())
    is_object = pc.and_(pc.match_substring_regex(texts, r'^\s*\{\s*"'), pc.ends_with(texts, "}"))
    if f'"{ORIGIN_FIELD}"'.encode() in bytes(texts.buffers()[2] or b""):
        texts = pc.replace_substring_regex(texts, _OWN_ORIGIN, rf'\1"{_RENAMED}"\2')
    end = b"," + orjson.dumps({ORIGIN_FIELD: origin})[1:]
    changed = pc.binary_replace_slice(texts, -1, 2**31, end)
    return (
        changed if is_object.true_count == len(texts) else pc.if_else(is_object, changed, records)
    )
