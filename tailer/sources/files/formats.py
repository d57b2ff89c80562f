"""Detects the format of a file from its name and its first bytes, and creates its reader.

The offsets of records that are already indexed must never change. So the catalog stores the
:class:`Format` of each file when it is registered, and later detection affects only new files.
"""

import codecs
import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Final, Protocol

from alder.catalog.conventions import Conventions
from alder.catalog.file_blocks import CSV_WITH_HEADER
from alder.catalog.read_options import LOG_FORMATS, ReadOptions
from tailer.sources.files.archives import ZIP, ArchivedFile, is_spreadsheet, only_file
from tailer.sources.files.compressions import CompressedFile, compressed_file, may_be_compressed
from tailer.sources.files.damage import UnreadableError
from tailer.sources.files.json.json_documents import JsonDocuments, comments_above, holds_documents
from tailer.sources.files.json.json_lines import JsonLines
from tailer.sources.files.json.json_lists import list_path
from tailer.sources.files.logs.detection import detect
from tailer.sources.files.logs.model import LogFormat
from tailer.sources.files.logs.reader import LogFile
from tailer.sources.files.storage import StoredFile
from tailer.sources.files.streams import ByteStream, format_suffix, is_compressed
from tailer.sources.files.text.column_readings import Rules
from tailer.sources.files.text.csv import CsvRows
from tailer.sources.files.text.csv_survey import Survey
from tailer.sources.files.text.spreadsheets import as_text_table
from tailer.sources.files.text_encoding import (
    WINDOWS,
    WINDOWS_NOTE,
    begins_as_windows,
    marked_encoding,
    read_head,
)
from tailer.sources.files.typed.arrow import arrow_runs
from tailer.sources.files.typed.avro import avro_runs
from tailer.sources.files.typed.orc import orc_runs
from tailer.sources.files.typed.parquet import parquet_runs
from tailer.sources.files.typed.typed_files import Runs, TableRows
from tailer.sources.model import RawBatch, ReadLimits, gap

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
_TYPED_READERS: Final[dict[str, Runs]] = {
    "parquet": parquet_runs,
    "arrow": arrow_runs,
    "orc": orc_runs,
    "avro": avro_runs,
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


@dataclass(frozen=True, slots=True)
class Format:
    """What detection has decided about a file.

    ``wrappers`` enclose the content, the outermost first: ``compressed`` or ``zip``. ``detail`` is
    the state of a log's format, the survey of a text table, or ``comments`` if such precede JSON
    documents. ``head`` has the first bytes if detection has just read them, and is not stored.
    """

    kind: str
    wrappers: tuple[str, ...] = ()
    encoding: str = ""
    ends_with_cr: bool = False
    detail: str = ""
    head: bytes = field(default=b"", compare=False)

    @classmethod
    def parse(cls, text: str) -> Format:
        """The inverse of :meth:`text`."""
        layers, encoding, line_end, detail = [*text.split(";", 3), "", "", ""][:4]
        *wrappers, kind = layers.split("+")
        return cls(kind, tuple(wrappers), encoding, bool(line_end), detail)

    def text(self) -> str:
        """The form that the catalog stores, such as ``zip+csv`` or ``log;;;syslog``."""
        layers, line_end = "+".join([*self.wrappers, self.kind]), "cr" if self.ends_with_cr else ""
        text = f"{layers};{self.encoding};{line_end};{self.detail}"
        return text if self.detail else text.rstrip(";")

    def inside(self, wrapper: str) -> Format:
        """The format of a file that encloses this one."""
        return replace(self, wrappers=(wrapper, *self.wrappers))


def choose_format(
    file: StoredFile,
    log_time_us: int,
    limits: ReadLimits,
    options: ReadOptions = NO_OPTIONS,
    conventions: Conventions | None = None,
) -> FileFormat:
    """The reader of a file that has no stored format. Raises OSError."""
    found = detect_format(file, log_time_us, options)
    return open_format(
        file, found, log_time_us, limits, Rules(options, conventions or Conventions())
    )


def detect_format(
    file: StoredFile, written_us: int, options: ReadOptions, stored: str | None = None
) -> Format:
    """Decides how a file is read. Raises OSError.

    ``stored``: the mark of a file that an earlier release has registered. It keeps its records.
    """
    is_log = options.pattern or options.format in LOG_FORMATS
    chosen = "" if is_log else options.format or _SUFFIXES.get(format_suffix(file.name), "")
    chosen = "json" if options.records else chosen
    needs_head = not chosen or options.records or format_suffix(file.name) == ".zip"
    head = _head(file, options.encoding) if needs_head else b""
    # Opening a file once more is a large part of what a small file costs.
    is_plain = (
        head and not (options.encoding or may_be_compressed(head))
    ) or chosen in _UNCOMPRESSED
    may_be_packed = not stored and not (is_plain or isinstance(file, CompressedFile))
    if may_be_packed and (compressed := compressed_file(file)):
        return detect_format(compressed, written_us, options, stored).inside("compressed")
    if head.startswith(ZIP) and is_spreadsheet(file):
        chosen = "xlsx"
    elif head.startswith(ZIP) and not isinstance(file, ArchivedFile):
        try:
            return detect_format(only_file(file), written_us, options, stored).inside("zip")
        except UnreadableError:
            return Format("jsonl").inside("zip")  # The reader reports why it can't be opened.
    is_strict = stored is not None
    if (is_log or not chosen) and (log := _log_format(file, written_us, options, head, is_strict)):
        return log
    chosen = chosen or _found_format(head)
    if chosen not in {"json", "jsonl"}:
        return Format(chosen)
    is_windows = begins_as_windows(head, len(head) < _HEAD_BYTES)
    encoding = options.encoding or (WINDOWS if is_windows else "")
    detail = "comments" if chosen == "json" and comments_above(head) else ""
    return Format(chosen, encoding=encoding, detail=detail, head=head)


def open_format(
    file: StoredFile, found: Format, log_time_us: int, limits: ReadLimits, rules: Rules
) -> FileFormat:
    """The reader of a file in a known format. Raises OSError."""
    kind, encoding, options = found.kind, found.encoding or None, rules.options
    try:
        for wrapper in found.wrappers:
            file = only_file(file) if wrapper == "zip" else compressed_file(file) or file
        if kind in ("csv", CSV_WITH_HEADER, "xlsx"):
            if kind == CSV_WITH_HEADER:
                rules = replace(rules, options=replace(options, skip=0))
            survey = Survey.parse(found.detail) if found.detail else None
            rows = CsvRows(file, log_time_us, limits, rules, survey)
            return as_text_table(rows) if kind == "xlsx" else rows
    except UnreadableError as error:
        return Unreadable(f"{file.name} can't be read: {error}")
    if kind == "log":
        log = LogFormat.restored(found.detail, options)
        return LogFile(file, log_time_us, limits, log, encoding, found.ends_with_cr)
    if kind in _TYPED_READERS:
        return TableRows(_TYPED_READERS[kind], file, log_time_us, limits)
    head = found.head
    if not head:
        head = _head(file, options.encoding) if found.detail else b""
        options = replace(options, encoding=encoding)
    return json_reader(file, log_time_us, limits, options, head, kind == "json")


def adds_origin(reader: object, options: ReadOptions) -> bool:
    """Whether the records of a reader are to say where they came from. Those of logs do."""
    return isinstance(reader, LogFile) if options.origin is None else options.origin


def _log_format(
    file: StoredFile, written_us: int, options: ReadOptions, head: bytes, is_strict: bool
) -> Format | None:
    encoding = options.encoding
    if b"\0" in head and not encoding and _found_format(head) in _LINE_FORMATS:
        encoding = marked_encoding(head)
        head = _head(file, encoding)
    log = _found_log(head, options, written_us, file.name, is_strict)
    if log is None:
        return None
    return Format("log", (), encoding or "", _ends_lines_with_cr(head), log.state)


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
    return _found_log(head, options, now_us, "") or options.format or _found_format(head)


def _found_log(
    head: bytes, options: ReadOptions, written_us: int, name: str, is_strict: bool = False
) -> LogFormat | None:
    found = _found_format(head)
    if not (found in _LINE_FORMATS or options.format or options.pattern):
        return None
    return detect(head, options, written_us, name, found == "csv", is_strict)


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
    with ByteStream(file) as stream:
        return read_head(stream, _HEAD_BYTES, encoding)
