"""Adds the values of Hive's ``key=value`` folders to the records of the files in them.

A value's type follows from its text alone, so that a file's rows don't depend on other files.
"""

import os
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import date, datetime
from functools import lru_cache
from typing import Final
from urllib.parse import unquote

import orjson
import pyarrow as pa

from alder.catalog import paths
from alder.catalog.read_options import ReadOptions
from tailer.sources.files.origin import with_missing_members, with_respelled_members
from tailer.sources.model import RawBatch

Value = bool | int | float | date | datetime | str
_NULL: Final = "__HIVE_DEFAULT_PARTITION__"
_READINGS: Final[tuple[tuple[str, str, Callable[[str], Value]], ...]] = (
    # Each number has only one of these notations, so 007 and 7, or 1.10 and 1.1, stay apart.
    ("number", r"0|-?[1-9]\d{0,17}", int),
    ("number", r"-?(0|[1-9]\d{0,8})\.\d{0,5}[1-9]", float),
    ("boolean", "true|false", lambda text: text == "true"),
    ("date", r"\d{4}-\d\d-\d\d", date.fromisoformat),
    ("time", r"\d{4}-\d\d-\d\d (?!24)\d\d:\d\d:\d\d(\.\d{1,6})?", datetime.fromisoformat),
)
_DECLARED_READINGS: Final[tuple[tuple[str, str, Callable[[str], Value]], ...]] = (
    ("number", r"-?\d{1,18}", int),
    ("number", r"-?\d+(\.\d+)?([eE][-+]?\d\d?)?", float),
    ("date", r"\d{8}", date.fromisoformat),
)
_CALENDAR_UNIT: Final = re.compile(
    r"(.*_)?(month|week|day|doy|day_?of_?(month|year)|hour|minute|mm|dd|hh|hr)", re.IGNORECASE
)
"""The keys under which 03 is the number 3, and not a code."""
_TAGS: Final[dict[type, str]] = {date: "date", datetime: "timestamp"}


def partition_values(name: str, root: str, options: ReadOptions) -> dict[str, Value]:
    """The values of a file's partition, without the nulls.

    They come from the folders below ``root``, and from the partition folders that end ``root``.
    """
    if name == root:
        root = name.rpartition("/")[0]
    while "=" in (outer := root.rstrip("/").rpartition("/"))[2]:
        root = outer[0]
    name = os.fsencode(name[len(root) :]).decode(errors="replace")
    folders = name.split("/")[:-1] if options.partitions is not False else []
    pairs = (map(unquote, folder.split("=", 1)) for folder in folders if "=" in folder[1:])
    return {key: _parse(key, text, options.types.get(key)) for key, text in pairs if text != _NULL}


@lru_cache(maxsize=1_024)
def _parse(key: str, text: str, declared: str | None) -> Value:
    if not declared and _CALENDAR_UNIT.fullmatch(key) and re.fullmatch("[0-9]{2,3}", text):
        return int(text)
    for kind, form, parse in (*_READINGS, *(_DECLARED_READINGS if declared else ())):
        if declared in (None, kind) and re.fullmatch(form, text, re.ASCII):
            with suppress(ValueError):
                return parse(text)
    return text


def with_spelling(raw: RawBatch, names: Sequence[str]) -> RawBatch:
    """Gives these names to the top-level fields that have them in another letter case.

    In JSON, that is only the lower case, which Hive writes.
    """
    spelled, records = {name.lower(): name for name in names}, raw.records
    if not isinstance(records, pa.Table):
        changed = {old: new for old, new in spelled.items() if old != new}
        return replace(raw, records=with_respelled_members(records, changed)) if changed else raw
    renamed = records.column_names
    for index, name in enumerate(records.column_names):
        if spelled.get(name.lower(), name) not in renamed:
            renamed[index] = spelled[name.lower()]
    if renamed == records.column_names:
        return raw
    table = records.rename_columns(renamed).replace_schema_metadata(records.schema.metadata)
    return replace(raw, records=table)


def with_values(raw: RawBatch, values: Mapping[str, Value]) -> RawBatch:
    """Adds the values to each record. A record's own field of the same name is kept instead."""
    records = raw.records
    if isinstance(records, pa.Table):
        own = {name.lower() for name in records.column_names}
        for key, value in values.items():
            if key.lower() not in own:
                records = records.append_column(key, pa.repeat(value, len(records)))
        return replace(raw, records=records)
    tags = {paths.join([key]): _TAGS.get(type(value)) for key, value in values.items()}
    declared = {path: tag for path, tag in tags.items() if tag}
    types = raw.types
    if declared and types is None and raw.schemas is None:
        types = pa.repeat(orjson.dumps(declared).decode(), len(records))
    return replace(raw, records=with_missing_members(records, values), types=types)
