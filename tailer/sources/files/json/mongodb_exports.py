"""Removes the type wrappers from the documents of MongoDB's exports, such as ``{"$date": ...}``."""

import re
from dataclasses import replace
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.model import Collection
from tailer.decode.engine import Engine
from tailer.decode.extended_json import NEEDS_TYPE, declare_types, plain_json
from tailer.decode.key_forms import keys_have_wrappers
from tailer.sources.model import RawBatch

_NAME: Final = r"\$(?:oid|date|binary|number(?:Int|Long|Double|Decimal))"
_SERVER_LOG: Final = '{"t":{"$date":'
"""How a line of MongoDB's own log begins. Its time has always been read at ``t.$date``."""


def names_wrapper(text: str) -> bool:
    """True if a path or a query refers to a wrapper, as ``_id.$oid`` does."""
    return re.search(_NAME, text) is not None


def keeps_wrappers(collection: Collection) -> bool:
    """True if a collection has keys with wrappers, or its definition refers to one."""
    kept = collection.settings
    texts = *collection.required_paths, collection.time_path, collection.shard_by_path
    is_named = any(map(names_wrapper, (*texts, kept.transform_sql)))
    return is_named or keys_have_wrappers(collection)


def without_wrappers(batch: RawBatch, engine: Engine) -> RawBatch:
    """Converts the documents that have wrappers. Other records stay as they are."""
    records = batch.records
    if isinstance(records, pa.Table) or batch.schemas is not None:
        return batch
    if b"$" not in bytes(records.buffers()[2] or b""):  # This is much faster than any search.
        return batch
    records = records.cast(pa.binary())
    has_wrapper = pc.and_not(
        pc.match_substring_regex(records, rf'\{{\s*"{_NAME}"'), pc.starts_with(records, _SERVER_LOG)
    )
    if not has_wrapper.true_count:
        return batch
    given = records.filter(has_wrapper)
    texts = engine.map("TRY(decode(v))", given).cast(pa.string())
    plain = plain_json(texts, engine)
    converted = pc.if_else(
        pc.starts_with(plain, "{").fill_null(False), plain.cast(pa.binary()), given
    )
    is_typed = pc.match_substring_regex(texts, rf"\$date|{NEEDS_TYPE}")
    types = None
    if is_typed.true_count:
        declared = declare_types(pc.if_else(is_typed, texts, None), engine, with_dates=True)
        types = pc.replace_with_mask(pa.nulls(len(records), pa.string()), has_wrapper, declared)
    return replace(
        batch, records=pc.replace_with_mask(records, has_wrapper, converted), types=types
    )
