"""Decides from the beginning of a text whether it is a log, and in which format."""

import re
from collections import Counter
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.read_options import LOG_FORMATS, ReadOptions
from tailer.sources.files.logs.lines import as_text, matches
from tailer.sources.files.logs.model import LogFormat
from tailer.sources.files.logs.patterns import EVIDENCE, TIMED_LINE

HEAD_BYTES: Final = 1 << 16
_CONTROL: Final = re.compile(rb"[\x00-\x06\x0e-\x19\x1c-\x1f]")
_CONTROL_SHARE_MAX: Final = 0.02
_JSON_START: Final = r'^\s*(?:\{|\[\s*(?:[\[{"\]]|$)|\[[-\d.]+(?:,|\]$))'
_NO_MESSAGE: Final = r"^(?:[-\d.]+$|<[?!]?[A-Za-z]|%PDF)"
"""How lists of numbers, XML, HTML and PDF begin. Their lines are no events, so they are refused."""
_JSON_NAME: Final = re.compile(r"\.(?:nd|geo)?jsonl?(?:\.gz|\.zst)?$", re.IGNORECASE)
_LOG_NAME: Final = re.compile(r"\.log(?:[-.]\d+)*(?:\.gz|\.zst)?$", re.IGNORECASE)
_QUOTED: Final = re.compile(rb'"[^"]*"')
_MILLISECONDS: Final = re.compile(rb"(?<=\d\d:\d\d:\d\d),(?=\d{3}[ \]:])")
_EVEN_ROWS_MIN: Final = 0.8


def detect(
    head: bytes, options: ReadOptions, name: str = "", is_table: bool = False
) -> LogFormat | None:
    """Returns the format of a log or of plain text, and None for JSON, tables and binary data.

    ``head`` is the beginning of the text, of which :data:`HEAD_BYTES` are used, and ``name`` is the
    file's name. ``is_table`` says that the text is read as CSV unless it is a log.
    """
    if options.pattern or options.format:
        chosen = "pattern" if options.pattern else options.format or ""
        return LogFormat(chosen, options) if chosen in {"pattern", *LOG_FORMATS} else None
    found = _format_name(head[:HEAD_BYTES].lstrip(b"\0"), name, is_table)
    return LogFormat(found, options) if found else None


def _format_name(head: bytes, name: str, is_table: bool) -> str | None:
    filled = [line for line in head.splitlines() if line.strip()]
    if not filled:
        return None
    lines = pc.ascii_rtrim_whitespace(as_text(pa.array(filled, pa.binary())))
    json_lines = int(matches(lines, _JSON_START).sum())
    evidence = {log: matches(lines, *patterns) for log, patterns in EVIDENCE.items()}
    is_timed = matches(lines, TIMED_LINE)
    is_even = is_table and _has_even_rows(head)
    # Stack traces can outnumber the records by far, but most of their lines are indented.
    unindented = int(matches(lines, r"^\S").sum())
    best = max(evidence, key=lambda log: int(evidence[log].sum()))
    count = int(evidence[best].sum())
    has_header = is_even and not evidence[best][0]
    is_common = count * (20 if best == "application" else 2) >= unindented
    if count > json_lines and is_common and not has_header:
        return best
    if not is_even and is_timed.sum() > json_lines and 4 * is_timed.sum() >= unindented:
        return "application"
    if is_even or (is_table and not _LOG_NAME.search(name)):
        return None
    is_binary = len(_CONTROL.findall(head)) > _CONTROL_SHARE_MAX * len(head)
    return None if is_binary or _is_json(lines, json_lines, name) else "text"


def _is_json(lines: pa.Array, json_lines: int, name: str) -> bool:
    """Whether a text is read as JSON, so that its other lines go to quarantine."""
    is_first = matches(lines[:1], _JSON_START, _NO_MESSAGE)[0]
    return bool(is_first or 4 * json_lines >= len(lines) or _JSON_NAME.search(name))


def _has_even_rows(head: bytes) -> bool:
    """Whether nearly all lines have the same number of one delimiter."""
    rows = list(filter(None, _MILLISECONDS.sub(b".", _QUOTED.sub(b"", head)).splitlines()))
    widths = Counter((sign, row.count(sign)) for row in rows for sign in b",;\t|" if sign in row)
    return max(widths.values(), default=0) >= _EVEN_ROWS_MIN * len(rows)
