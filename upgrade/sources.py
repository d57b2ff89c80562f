"""Takes the catalog entries of file sources to today's form. Does no I/O.

Earlier releases stored a version of their reading rules with each file. Offsets in positions, in
ERASE and in DELETE count the records into which that version divided the file. So each file gets a
format that divides it in the same way:

- Version 0 chose by the name alone, and took the first line of a CSV file for its header.
- Versions 1 to 5 detected formats as today, but read no compression of Hadoop. They grouped the
  lines of logs in ways that no format reproduces. A log's offsets are line numbers in all versions,
  so reading can resume, but an erased line could become a part of another record. For that case,
  the source gets the mark ``has_old_offsets``.
- Version 6 is today's, so the file needs no format.
"""

import re
import time
from collections.abc import Iterator
from typing import Final, NamedTuple

import zstandard

from alder.catalog.conventions import TIME_KEYS
from alder.catalog.file_blocks import CSV_WITH_HEADER, EARLIER_FORMAT, time_us_of
from alder.catalog.file_changes import NO_END, Gone, GoneRange, overlay, ranges_to_proto
from alder.catalog.file_url import FileUrl
from alder.catalog.read_options import LOG_FORMATS
from alder.catalog.sources import Source
from alder.v1 import catalog_pb2

_LAST_VERSION: Final = 6


def _ends_with(suffixes: str) -> re.Pattern[str]:
    return re.compile(rf"\.(?:{suffixes})(?:\.gz|\.zst)?$", re.IGNORECASE)


_CSV: Final = _ends_with("csv|tsv")
_JSON: Final = _ends_with("(?:nd|geo)?jsonl?")
_PARQUET: Final = _ends_with("parquet|pq")
_ORC_OR_AVRO: Final = _ends_with("orc|avro")
_TYPED: Final = _ends_with("parquet|pq|orc|avro|arrows?|feather|ipc")
_SPREADSHEET: Final = _ends_with("xls[xmb]?|ods")
_OF_SPARK: Final = re.compile(r"/(?:part-[^/]*|\d{6}_\d[^/]*)$")
"""The names that Spark and Hive give their files."""


class _File(NamedTuple):
    name: str
    version: int
    format: str


def migrate_sources(message: catalog_pb2.Collection) -> None:
    """Stores a format with each file of an earlier version. Repeating this changes nothing."""
    for source in message.sources:
        for entry in source.partitions:
            for block in entry.blocks:
                listed = _unpack(block)
                if not listed.formats and min(listed.rules, default=_LAST_VERSION) < _LAST_VERSION:
                    listed.formats.extend(map(_format_of, listed.names, listed.rules, strict=True))
                    block.data = zstandard.compress(listed.SerializeToString())
            if entry.name and not entry.blocks:
                entry.format = entry.format or _format_of(entry.name, entry.rules)
        source.has_old_offsets = any(file.format == EARLIER_FORMAT for file in _files(source))


def keep_earlier_versions(message: catalog_pb2.Collection) -> None:
    """Marks the versions of files as gone that ``changed_files = "reread"`` had replaced.

    Their rows had stayed. Repeating this changes nothing.
    """
    for stored in message.sources:
        source = Source.from_proto(stored)
        newest = {one.name: one.partition for one in source.partitions if not one.blocks}
        replaced = [
            GoneRange(one.partition, file.begin, file.end or NO_END, Gone.KEPT)
            for one in source.partitions
            for file in one.files()
            if newest.get(file.name, one.partition) != one.partition
        ]
        if replaced and not stored.HasField("changes"):
            stored.changes.gone.extend(ranges_to_proto(overlay((), replaced)))


def keep_time_keys(message: catalog_pb2.Collection) -> None:
    """Makes later CSV files replace the rows whose keys earlier ones have stored as times."""
    if (message.key_path or message.shard_by_path) and TIME_KEYS not in message.file_decisions:
        message.file_decisions.append(TIME_KEYS)


def future_date_faults(message: catalog_pb2.Collection) -> list[str]:
    """Names a file whose date has moved the clock of retention beyond the present."""
    names = [
        file.name
        for source in (message.sources if message.settings.retain_us else ())
        for entry in Source.from_proto(source).partitions
        for file in entry.files()
        if file.time_us > time.time_ns() // 1_000
    ]
    return [f"a date in the future made rows expire, as in {name}" for name in names[:1]]


def limit_log_times(message: catalog_pb2.Collection) -> None:
    """Gives the files that are dated in the future today's log time, for the rebuild."""
    if not future_date_faults(message):
        return
    now_us = time.time_ns() // 1_000
    for entry in (one for source in message.sources for one in source.partitions if one.name):
        entry.logged_us = min(time_us_of(entry.identity), now_us)
        for block in entry.blocks:
            listed = _unpack(block)
            listed.logged_us[:] = [min(time_us_of(one), now_us) for one in listed.identities]
            block.data = zstandard.compress(listed.SerializeToString())
            block.time_us = listed.logged_us[-1]


def source_faults(message: catalog_pb2.Collection) -> list[str]:
    """Says what earlier versions may have misread in the files of an unmigrated collection."""
    faults: dict[str, str] = {}
    for source in message.sources:
        for file in _files(source):
            if file.version < _LAST_VERSION:
                for fault in _faults_of(file, source):
                    faults.setdefault(fault, file.name)
    return [f"{fault}, as in {name}" for fault, name in faults.items()]


def rebuild_obstacle(message: catalog_pb2.Collection) -> str:
    """Says why a rebuild could bring deleted rows back, or lose others; empty if it can't.

    The collection may be migrated or not. A log with the name of a JSON file is not found here, but
    the tailer refuses to read it.
    """
    for source in message.sources if message.has_deletions else ():
        for file in _files(source):
            is_old = source.has_old_offsets if file.format else 0 < file.version < _LAST_VERSION
            if is_old and file.format in ("", EARLIER_FORMAT) and _may_be_log(file, source):
                return (
                    "rows were deleted or erased by their offsets, and an earlier release may have "
                    f"divided {file.name} into other records"
                )
    return ""


def _format_of(name: str, version: int) -> str:
    if version >= _LAST_VERSION:
        return ""
    if version or _TYPED.search(name):
        return EARLIER_FORMAT
    return CSV_WITH_HEADER if _CSV.search(name) else "jsonl"


def _faults_of(file: _File, source: catalog_pb2.Source) -> Iterator[str]:
    if file.version < 1 and _PARQUET.search(file.name):
        yield "Parquet times before 1678 or after 2261 may be wrong"
    if file.version < 2 and _ORC_OR_AVRO.search(file.name):
        yield "ORC and Avro files may lack their NaN values, and the rows after a distant time"
    if _TYPED.search(file.name) and _OF_SPARK.search(file.name):
        yield "dates before 1900 from Spark or Hive may be wrong"
    if file.version and _may_be_log(file, source):
        yield "the lines of logs may be unparsed, or divided into wrong records"
    fixed_folder = re.split(r"[*?\[]", FileUrl.parse(source.url).pattern)[0].partition("://")[2]
    if "=" in file.name.partition(fixed_folder)[2].rpartition("/")[0]:
        yield "rows lack the values of their key=value folders"


def _may_be_log(file: _File, source: catalog_pb2.Source) -> bool:
    options = FileUrl.parse(source.url).options
    if options.get("pattern") or options.get("format") in LOG_FORMATS:
        return True
    is_named = any(kind.search(file.name) for kind in (_CSV, _JSON, _TYPED, _SPREADSHEET))
    return not (is_named or options.get("format") or options.get("records"))


def _files(source: catalog_pb2.Source) -> Iterator[_File]:
    for entry in source.partitions:
        for listed in map(_unpack, entry.blocks):
            versions = listed.rules or [_LAST_VERSION] * len(listed.names)
            formats = listed.formats or [""] * len(listed.names)
            yield from map(_File, listed.names, versions, formats, strict=True)
        if entry.name and not entry.blocks:
            yield _File(entry.name, entry.rules, entry.format)


def _unpack(block: catalog_pb2.FileBlock) -> catalog_pb2.FileList:
    return catalog_pb2.FileList.FromString(zstandard.decompress(block.data))
