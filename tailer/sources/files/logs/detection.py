"""Decides from the beginning of a text whether it is a log, and which format most lines have."""

import re
from collections import Counter
from dataclasses import replace
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.read_options import DAY_FIRST, LOG_FORMATS, MONTH_FIRST, ReadOptions
from tailer.sources.files.logs import zeek
from tailer.sources.files.logs.application import TIMED_LINE, leveled_lines, written_dates
from tailer.sources.files.logs.first_rules import LOG_NAME, first_log_name
from tailer.sources.files.logs.kinds import classify
from tailer.sources.files.logs.lines import as_text, matches
from tailer.sources.files.logs.model import GUESS, Kind, LogFormat
from tailer.sources.files.logs.patterns import LOGFMT_PAIR, SYSLOG
from tailer.sources.files.logs.timestamps import DATED_TIME, OTHER_TIME, YEAR_FIRST, date_order

HEAD_BYTES: Final = 1 << 16
_CONTROL: Final = re.compile(rb"[\x00-\x06\x0e-\x19\x1c-\x1f]")
_CONTROL_SHARE_MAX: Final = 0.02
_JSON_START: Final = r'^\s*(?:\{|\[\s*(?:[\[{"\]]|$)|\[[-\d.]+(?:,|\]$))'
_NO_MESSAGE: Final = r"^(?:[-\d.]+$|<[?!]?[A-Za-z]|%PDF)"
"""How lists of numbers, XML, HTML and PDF begin. Their lines are no events, so they are refused."""
_JSON_NAME: Final = re.compile(r"\.(?:nd|geo)?jsonl?(?:\.gz|\.zst)?$", re.IGNORECASE)
_QUOTED: Final = re.compile(rb'"[^"]*"')
_MILLISECONDS: Final = re.compile(rb"(?<=\d\d:\d\d:\d\d),(?=\d{3}[ \]:])")
_EVEN_ROWS_MIN: Final = 0.8
_TIME_CELL: Final = (
    rf'(?:^|[,;\t|]) *"?(?:{DATED_TIME}|{OTHER_TIME})"? *(?:[;\t|]|,\S|, [^a-zA-Z]|$)'
)
_VALUE_CELL: Final = re.compile(rb"(?:^|[,;|]) *[-+\d][\d.:/TZ +-]*(?:[,;|]|$)")
_HEADER_WORDS_MAX: Final = 3
_ORDERS: Final = {"y": YEAR_FIRST, "Y": YEAR_FIRST, "m": MONTH_FIRST, "d": DAY_FIRST}


def detect(
    head: bytes,
    options: ReadOptions,
    written_us: int,
    name: str = "",
    is_table: bool = False,
    has_first_rules: bool = False,
) -> LogFormat | None:
    """Returns the format of a log or of plain text, and None for JSON, tables and binary data.

    ``head`` is the beginning of the text, of which :data:`HEAD_BYTES` are used, ``written_us`` the
    file's modification time, and ``name`` its name. ``is_table`` says that the first two lines have
    the same number of a delimiter.
    """
    head = head[:HEAD_BYTES].lstrip(b"\0")
    filled = [line for line in head.splitlines() if line.strip()]
    lines = pc.ascii_rtrim_whitespace(as_text(pa.array(filled, pa.binary())))
    found = "pattern" if options.pattern else options.format
    if not found and filled:
        found = _format_name(head, lines, name, is_table, has_first_rules)
    if found is None or found not in {"pattern", *LOG_FORMATS}:
        return None
    log = LogFormat(found, options, has_first_rules=has_first_rules)
    if found == "zeek" and filled:  # A followed file may be recognised only after its first lines.
        return replace(log, detail=zeek.headers_of("", lines)[-1].as_py())
    if has_first_rules or (options.format == "text" and not options.pattern):
        return log
    return with_date_order(log, lines, written_us)


def _format_name(
    head: bytes, lines: pa.Array, name: str, is_table: bool, has_first_rules: bool
) -> str | None:
    json_lines = int(matches(lines, _JSON_START).sum())
    rows = list(filter(None, _MILLISECONDS.sub(b".", _QUOTED.sub(b"", head)).splitlines()))
    is_even = is_table and _are_even(rows)
    if has_first_rules:
        found = first_log_name(lines, json_lines, is_even)
        is_table = is_even or (is_table and not LOG_NAME.search(name))
    else:
        is_table = is_even and _is_table(lines, rows, name)
        found = None if is_table else _log_name(lines, json_lines, name)
    if found or is_table:
        return found
    is_binary = len(_CONTROL.findall(head)) > _CONTROL_SHARE_MAX * len(head)
    return None if is_binary or _is_json(lines, json_lines, name) else "text"


def _log_name(lines: pa.Array, json_lines: int, name: str) -> str | None:
    """The format of most lines, leaving out JSON. None if too few lines have one."""
    if all(pc.starts_with(lines, start).true_count for start in (zeek.FIELDS, zeek.TYPES)):
        return "zeek"
    kinds = classify(LogFormat("text", ReadOptions()), lines)
    kinds[(kinds == Kind.OTHER) & matches(lines, f"^(?:{LOGFMT_PAIR}){{2,}}$")] = Kind.LOGFMT
    if (is_doubtful := kinds == Kind.APPLICATION).any():
        is_doubtful &= ~leveled_lines(lines)
        kinds[is_doubtful & matches(lines, *SYSLOG)] = Kind.SYSLOG
        kinds[is_doubtful & matches(lines, _JSON_START)] = Kind.JSON
    counts = Counter(Kind(kind).format for kind in kinds.tolist())
    best = max(LOG_FORMATS, key=counts.__getitem__)
    if not counts[best] or (best != "docker" and json_lines and _JSON_NAME.search(name)):
        return None
    # Stack traces can outnumber the records by far, but most of their lines are indented.
    unknown = int(((kinds == Kind.OTHER) & matches(lines, r"^\S")).sum())
    return best if counts[best] * (19 if best == "application" else 1) >= unknown else None


def _is_json(lines: pa.Array, json_lines: int, name: str) -> bool:
    """Whether a text is read as JSON, so that its other lines go to quarantine."""
    is_first = matches(lines[:1], _JSON_START, _NO_MESSAGE)[0]
    return bool(is_first or 4 * json_lines >= len(lines) or _JSON_NAME.search(name))


def _are_even(rows: list[bytes]) -> bool:
    """Whether nearly all rows have the same number of one delimiter."""
    widths = Counter((sign, row.count(sign)) for row in rows for sign in b",;\t|" if sign in row)
    return max(widths.values(), default=0) >= _EVEN_ROWS_MIN * len(rows)


def _is_table(lines: pa.Array, rows: list[bytes], name: str) -> bool:
    """Whether even rows are a table, and not the lines of a log that happen to look alike."""
    kind = classify(LogFormat("logfmt", ReadOptions()), lines[:1])[0]
    is_bare = re.search(rb"[,;]\S", rows[0])
    if kind == Kind.APPLICATION and not matches(lines[:1], TIMED_LINE)[0]:
        return bool(2 * leveled_lines(lines).sum() <= len(lines))  # A header may begin with ERROR.
    if kind == Kind.APPLICATION:
        has_cell = matches(as_text(pa.array(rows[:1], pa.binary())), _TIME_CELL)[0]
        if is_bare:
            return has_cell and all(is_bare[0][0] in row for row in rows)
        return (
            has_cell and not LOG_NAME.search(name) and 2 * leveled_lines(lines).sum() < len(lines)
        )
    if kind != Kind.OTHER:
        return False
    if is_bare or re.search(rb"\t|\|\S", rows[0]) or any(map(_VALUE_CELL.search, rows[1:3])):
        return True
    # Sentences also have a space after each delimiter. Only a header is short and has no digits.
    words = [cell.split() for cell in re.split(rb"[,;|]", rows[0])]
    is_data = re.search(rb"\d", rows[0]) or (words[0] and words[0][:1] == rows[-1].split()[:1])
    return not is_data and max(map(len, words)) <= _HEADER_WORDS_MAX


def with_date_order(log: LogFormat, lines: pa.Array, written_us: int) -> LogFormat:
    """Learns the order of a date's parts from lines. A guess replaces no earlier result."""
    if given := log.options.dates:
        return replace(log, detail=_ORDERS.get(given.partition("%")[2][:1], given))
    lines = lines.filter(matches(lines, r"(?:^|[^\d.-])\d\d?[-/.]\d\d?[-/.]\d{2,4}\D"))
    order, is_guess = date_order(written_dates(lines) if len(lines) else [], written_us)
    if not order or (is_guess and log.detail):
        return log
    return replace(log, detail=order + GUESS * is_guess)
