"""Chooses the reader for a file by its name and its first bytes.

The offsets of records that are already indexed must never change, but a change to a reader could
change them. So the reading rules have versions (:data:`RULES`), and each file is always read with
the version under which it was registered.
"""

import codecs
import re
from collections.abc import Iterator
from functools import partial
from typing import Final, Protocol

from alder.catalog.capabilities import FILE_RULES_NEWEST, FileCapabilities
from alder.catalog.read_options import LOG_FORMATS, ReadOptions
from tailer.sources.files.archives import ZIP, ArchivedFile, ArchiveError, is_spreadsheet, only_file
from tailer.sources.files.compressions import CompressedFile, compressed_file, may_be_compressed
from tailer.sources.files.json.json_documents import JsonDocuments, comments_above, holds_documents
from tailer.sources.files.json.json_lines import JsonLines
from tailer.sources.files.json.json_lists import list_path
from tailer.sources.files.logs.detection import detect
from tailer.sources.files.logs.model import LogFormat
from tailer.sources.files.logs.reader import LogFile
from tailer.sources.files.storage import StoredFile
from tailer.sources.files.streams import ByteStream, format_suffix, is_compressed
from tailer.sources.files.text.csv import CsvRows
from tailer.sources.files.text.spreadsheets import SpreadsheetRows
from tailer.sources.files.text_encoding import (
    WINDOWS,
    WINDOWS_NOTE,
    begins_as_windows,
    marked_encoding,
)
from tailer.sources.files.typed.arrow import arrow_runs
from tailer.sources.files.typed.avro import avro_runs
from tailer.sources.files.typed.orc import orc_runs
from tailer.sources.files.typed.parquet import parquet_runs
from tailer.sources.files.typed.typed_files import Runs, TableRows
from tailer.sources.files.utf8 import utf8_blocks
from tailer.sources.model import RawBatch, ReadLimits, gap

RULES: Final = FILE_RULES_NEWEST
"""The version of the reading rules for newly registered files; see :class:`FileCapabilities`."""
_HEAD_BYTES: Final = 1 << 16
_SUFFIXES: Final = {
    ".csv": "csv",
    ".tsv": "csv",
    ".parquet": "parquet",
    ".pq": "parquet",
    ".arrow": "arrow",
    ".arrows": "arrow",
    ".feather": "arrow",
    ".ipc": "arrow",
    ".orc": "orc",
    ".avro": "avro",
    ".xlsx": "xlsx",
    ".xlsm": "xlsx",
    ".xlsb": "xlsx",
    ".xls": "xlsx",
    ".ods": "xlsx",
}
_MAGIC: Final = {
    b"PAR1": "parquet",
    b"ARROW1": "arrow",
    b"ORC": "orc",
    b"Obj\x01": "avro",
    b"\xd0\xcf\x11\xe0": "xlsx",
}
_UNCOMPRESSED: Final = {"parquet", "orc", "xlsx"}
"""These formats need random access, so they are never read from a compressed file."""
_LINE_FORMATS: Final = {"csv", "jsonl"}
NO_OPTIONS: Final = ReadOptions()
_DELIMITERS: Final = (b",", b";", b"\t", b"|")
_QUOTED: Final = re.compile(rb'"[^"]*"')


class FileFormat(Protocol):
    """The interface of a reader for one file."""

    @property
    def notes(self) -> tuple[str, ...]:
        """Warnings about guesses that were made while reading, one line each."""
        ...

    def batches(self, offset: int) -> Iterator[RawBatch]:
        """Yields consecutive non-empty batches to the end of the file.

        The first may begin before ``offset``. Unreadable parts of the file become quarantined
        records. Raises OSError.
        """
        ...


class Unreadable:
    """The reader for a file that can't be read at all. ``reason`` says what to do."""

    notes: Final = ()

    def __init__(self, reason: str) -> None:
        self._reason = reason

    def batches(self, offset: int) -> Iterator[RawBatch]:
        """Yields one quarantined record that represents the whole file."""
        yield gap(0, 1, self._reason)


def choose_format(
    file: StoredFile,
    log_time_us: int,
    limits: ReadLimits,
    options: ReadOptions = NO_OPTIONS,
    rules: int = RULES,
) -> FileFormat:
    """The reader of a file. Raises OSError."""
    is_log = options.pattern or options.format in LOG_FORMATS
    chosen = "" if is_log else options.format or _SUFFIXES.get(format_suffix(file.name), "")
    head, chosen = b"", "json" if options.records else chosen
    can = FileCapabilities(rules)
    needs_head = not chosen or options.records or format_suffix(file.name) == ".zip"
    if can.detects_formats and needs_head:
        head = _head(file, options.encoding)
    # Opening a file once more is a large part of what a small file costs.
    is_plain = (
        head and not (options.encoding or may_be_compressed(head))
    ) or chosen in _UNCOMPRESSED
    may_unpack = can.lake_files and not (is_plain or isinstance(file, CompressedFile))
    if may_unpack and (compressed := compressed_file(file)):
        return choose_format(compressed, log_time_us, limits, options, rules)
    if can.detects_formats and needs_head:
        if head.startswith(ZIP) and is_spreadsheet(file):
            chosen = "xlsx"
        elif head.startswith(ZIP) and not isinstance(file, ArchivedFile):
            try:
                return choose_format(only_file(file), log_time_us, limits, options, rules)
            except ArchiveError as error:
                return Unreadable(f"{file.name} can't be read: {error}")
        may_be_log = is_log or (can.detects_logs and not chosen)
        if may_be_log and (log := _log_reader(file, log_time_us, limits, options, head, rules)):
            return log
        chosen = chosen or _found_format(head)
    if runs := _typed_readers(can).get(chosen):
        return TableRows(runs, file, log_time_us, limits, can.json_columns)
    if chosen == "xlsx" and can.detects_formats:
        return SpreadsheetRows(file, log_time_us, limits, options)
    if chosen == "csv":
        return CsvRows(file, log_time_us, limits, options, rules)
    return json_reader(file, log_time_us, limits, options, head, chosen == "json")


def _typed_readers(can: FileCapabilities) -> dict[str, Runs]:
    return {
        "parquet": partial(parquet_runs, far_times=can.far_parquet_times, rebases=can.lake_files),
        "arrow": arrow_runs,
        "orc": partial(orc_runs, far_times=can.all_orc_and_avro_values, rebases=can.lake_files),
        "avro": partial(avro_runs, all_values=can.all_orc_and_avro_values, rebases=can.lake_files),
    }


def adds_origin(reader: object, options: ReadOptions) -> bool:
    """Whether the records of a reader are to say where they came from. Those of logs do."""
    is_log = isinstance(reader, LogFile) and not reader.log.has_first_rules
    return is_log if options.origin is None else options.origin


def _log_reader(
    file: StoredFile,
    log_time_us: int,
    limits: ReadLimits,
    options: ReadOptions,
    head: bytes,
    rules: int,
) -> LogFile | None:
    encoding = options.encoding
    if b"\0" in head and not encoding and _found_format(head) in _LINE_FORMATS:
        encoding = marked_encoding(file)
        head = _head(file, encoding)
    log = _found_log(head, options, log_time_us, file.name, rules)
    if log is None:
        return None
    return LogFile(file, log_time_us, limits, log, encoding, _ends_lines_with_cr(head))


def json_reader(
    file: StoredFile,
    log_time_us: int,
    limits: ReadLimits,
    options: ReadOptions,
    head: bytes,
    has_documents: bool,
) -> FileFormat:
    """Creates a JSON reader. ``head`` is the file's start, or empty if it was not examined."""
    notes, encoding = [], options.encoding
    if not options.records and (path := list_path(head)):
        notes.append(
            f"most of the text is the list {path!r} inside one document, which becomes one row; "
            f"for a row per element, set the option records to {path}"
        )
    if encoding is None and begins_as_windows(head, len(head) < _HEAD_BYTES):
        encoding = WINDOWS
        notes.append(WINDOWS_NOTE)
    if not has_documents:
        return JsonLines(file, log_time_us, limits, encoding, tuple(notes))
    above = comments_above(head)
    if above:
        line = above.strip().partition(b"\n")[0][:40].decode(errors="replace")
        notes.append(f"the text begins with {line!r}, which is not JSON and was left out")
    return JsonDocuments(file, log_time_us, limits, encoding, above, tuple(notes), options.records)


def streamed_format(head: bytes, options: ReadOptions, now_us: int) -> LogFormat | str:
    """The format of input that starts with these bytes; empty if it must be converted first."""
    if is_compressed(head) or may_be_compressed(head) or b"\0" in head or _ends_lines_with_cr(head):
        return ""
    if options.records:
        return "json"
    head = head.removeprefix(codecs.BOM_UTF8)[:_HEAD_BYTES]
    return _found_log(head, options, now_us, "", RULES) or options.format or _found_format(head)


def _found_log(
    head: bytes, options: ReadOptions, written_us: int, name: str, rules: int
) -> LogFormat | None:
    found = _found_format(head)
    if not (found in _LINE_FORMATS or options.format or options.pattern):
        return None
    return detect(head, options, written_us, name, found == "csv", rules)


def _ends_lines_with_cr(head: bytes) -> bool:
    return b"\r" in head and b"\n" not in head


def _found_format(head: bytes) -> str:
    """Detects the format of a file from its first bytes."""
    for magic, name in _MAGIC.items():
        if head.startswith(magic):
            return name
    if holds_documents(head.removeprefix(comments_above(head))):
        return "json"
    return "csv" if holds_table(head) else "jsonl"


def holds_table(head: bytes) -> bool:
    """Whether a text looks like a CSV table.

    Its first two lines must have the same number of delimiters, and no line may look like JSON.
    """
    lines = [line.strip() for line in head.splitlines() if line.strip()]
    if len(lines) < 2 or any(line.startswith((b"{", b"[")) for line in lines):
        return False
    first, second = (_QUOTED.sub(b"", line) for line in lines[:2])
    return any(first.count(sign) == second.count(sign) > 0 for sign in _DELIMITERS)


def _head(file: StoredFile, encoding: str | None) -> bytes:
    """The first bytes of a file's text, decompressed and converted to UTF-8."""
    head = b""
    with ByteStream(file) as stream:
        for block in utf8_blocks(stream, _HEAD_BYTES, encoding):
            head += block
            if len(head) >= _HEAD_BYTES:
                break
    return head
