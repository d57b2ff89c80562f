"""Decides from the beginning of a text whether it is a log, and which format most lines have."""

import re
from collections import Counter
from dataclasses import replace
from itertools import accumulate
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.read_options import DAY_FIRST, LOG_FORMATS, MONTH_FIRST, ReadOptions
from tailer.decode.headers import sizes_of, split_header
from tailer.decode.model import Mask
from tailer.decode.time_grammar import DATED_TIME, UNDATED_TIME, YEAR_FIRST, date_order
from tailer.sources.files.logs import envelopes, tables
from tailer.sources.files.logs.application import (
    TIMED_LINE,
    UNTIMED_LINE,
    leveled_lines,
    written_dates,
)
from tailer.sources.files.logs.kinds import Kinds, classify
from tailer.sources.files.logs.lines import as_text, matches
from tailer.sources.files.logs.model import GUESS, Kind, LogFormat
from tailer.sources.files.logs.patterns import CRI, LEVEL_NAMES, LOGFMT_PAIR, SYSLOG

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
_NUMERIC_DATE: Final = r"(?:^|[^\d.-])\d\d?[-/.]\d\d?[-/.]\d{2,4}\D"
_LINES_PER_RECORD: Final = {"application": 19, "slowlog": 1_000}
"""How many unindented lines without a format a log may have for each line of its main format."""
_VALUE_CELL: Final = re.compile(rb"(?:^|[,;|]) *[-+\d][\d.:/TZ +-]*(?:[,;|]|$)")
_HEADER_WORDS_MAX: Final = 3
_NOTICE_LINES_MAX: Final = 3
_STACK_FRAME: Final = r'^\s+(?:at |File ")'
_ORDERS: Final = {"y": YEAR_FIRST, "Y": YEAR_FIRST, "m": MONTH_FIRST, "d": DAY_FIRST}


def detect(
    head: bytes,
    options: ReadOptions,
    written_us: int,
    name: str = "",
    is_table: bool = False,
    is_strict: bool = False,
) -> LogFormat | None:
    """Returns the format of a log or of plain text, and None for JSON, tables and binary data.

    ``head`` is the beginning of the text, of which :data:`HEAD_BYTES` are used, ``written_us`` the
    file's modification time, and ``name`` its name. ``is_table`` says that the first two lines have
    the same number of a delimiter.
    """
    head = head[:HEAD_BYTES].lstrip(b"\0")
    plain = LogFormat("text", ReadOptions(), is_strict=is_strict)
    filled = [line for line in head.splitlines() if line.strip()]
    lines = pc.ascii_rtrim_whitespace(as_text(pa.array(filled, pa.binary())))
    found = "pattern" if options.pattern else options.format
    if not found and filled:
        found = _format_name(plain, head, lines, name, is_table)
    if found is None or found not in {"pattern", *LOG_FORMATS}:
        return None
    log = LogFormat(found, options, is_strict=is_strict)
    if log.is_table and filled:  # A followed file may be recognised only after its first lines.
        return replace(log, detail=tables.headers_of(log, lines)[-1].as_py())
    if options.format == "text" and not options.pattern:
        return log
    return with_date_order(log, lines, written_us)


def detect_streams(log: LogFormat, lines: pa.Array, sizes: list[int], written_us: int) -> list[str]:
    """The states of the formats of streams. ``lines`` has the first ``sizes`` lines of each."""
    plain = replace(log.of_stream("text"), options=ReadOptions())
    lines = pc.ascii_rtrim_whitespace(lines)
    kinds, is_unknown = _evidence(plain, lines)
    is_header, has_date = matches(lines, "^#"), matches(lines, _NUMERIC_DATE)
    states = []
    for end, size in zip(accumulate(sizes), sizes, strict=True):
        own = slice(end - size, end)
        name = tables.table_name(lines[own]) if is_header[own].any() else None
        stream = log.of_stream(name or _main_format(kinds[own], is_unknown[own]) or "text")
        if not stream.is_table and (log.options.dates or has_date[own].any()):
            stream = with_date_order(stream, lines[own], written_us)
        states.append(stream.state)
    return states


def _format_name(
    plain: LogFormat, head: bytes, lines: pa.Array, name: str, is_table: bool
) -> str | None:
    json_lines = int(matches(lines, _JSON_START).sum())
    rows = list(filter(None, _MILLISECONDS.sub(b".", _QUOTED.sub(b"", head)).splitlines()))
    is_even = is_table and _are_even(rows)
    if not (found := _envelope_name(plain, lines)):
        is_table = is_even and _is_table(plain, lines, rows, name)
        found = None if is_table else _log_name(plain, lines, json_lines, name)
    if found or is_table:
        return found
    is_binary = len(_CONTROL.findall(head)) > _CONTROL_SHARE_MAX * len(head)
    return None if is_binary or _is_json(lines, json_lines, name) else "text"


def _envelope_name(plain: LogFormat, lines: pa.Array) -> str | None:
    """Recognises the prefixes that tables and the lines of programs may resemble."""
    inner = replace(plain, is_stream=True)
    if _is_compose(inner, lines):
        return "compose"
    return "timestamped" if _is_timestamped(inner, lines) else None


def _is_compose(inner: LogFormat, lines: pa.Array) -> bool:
    pattern = envelopes.prefix_of(inner, Kind.COMPOSE) if inner.is_strict else envelopes.NAMED_LINE
    is_named, prefixes, texts = split_header(lines, pattern)
    if 2 * len(texts) <= len(lines):
        return False
    if 2 * matches(lines, envelopes.certain_lines(inner)[Kind.COMPOSE]).sum() > len(texts):
        return True
    names = prefixes["container"]
    # The name of a container repeats, unlike the header of a table.
    has_header = is_named[0] and len(names) > 1 and pc.equal(names, names[0]).true_count == 1
    has_cells = matches(texts, r"\|").all() and not leveled_lines(texts).any()
    if has_header or has_cells or matches(names, f"^(?i:{LEVEL_NAMES})$").any():
        return False
    kinds, is_unknown = _evidence(inner, texts)
    return bool(_main_format(kinds, is_unknown) or (kinds == Kind.JSON).any())


def _is_timestamped(inner: LogFormat, lines: pa.Array) -> bool:
    is_timed, prefixes, texts = split_header(lines, envelopes.prefix_of(inner, Kind.TIMESTAMPED))
    times = prefixes["timestamp"]
    is_trimmed = len(np.unique(sizes_of(times))) > 1 and not matches(times, r"\.\d*0\D").any()
    if not (is_trimmed or matches(times, envelopes.NINE_DIGITS).any()):
        return False
    # The tool may begin with a notice of its own, and the head may end in the middle of a line.
    first = min(int(is_timed.argmax()), _NOTICE_LINES_MAX)
    if not (len(texts) and is_timed[first:-1].all()) or matches(lines, CRI).any():
        return False
    # A program that writes this time itself continues with its level or its message.
    is_whole = (classify(inner, texts) != Kind.OTHER) & ~matches(texts, UNTIMED_LINE)
    is_whole |= matches(texts, _STACK_FRAME)
    whole, unindented = is_whole.sum(), matches(texts, r"^\S").sum()
    if 2 * whole >= unindented:
        return True
    leveled = (leveled_lines(lines.filter(is_timed)) & ~is_whole).sum()
    return bool(whole >= leveled and whole * _LINES_PER_RECORD["application"] >= unindented)


def _log_name(plain: LogFormat, lines: pa.Array, json_lines: int, name: str) -> str | None:
    if table := tables.table_name(lines):
        return table
    best = _main_format(*_evidence(plain, lines))
    return None if best != "docker" and json_lines and _JSON_NAME.search(name) else best


def _evidence(plain: LogFormat, lines: pa.Array) -> tuple[Kinds, Mask]:
    """The most likely format of each line, and which lines speak against any format."""
    kinds = classify(plain, lines)
    kinds[(kinds == Kind.OTHER) & matches(lines, f"^(?:{LOGFMT_PAIR}){{2,}}$")] = Kind.LOGFMT
    if (is_doubtful := kinds == Kind.APPLICATION).any():
        is_doubtful &= ~leveled_lines(lines)
        kinds[is_doubtful & matches(lines, *SYSLOG)] = Kind.SYSLOG
        kinds[is_doubtful & matches(lines, _JSON_START)] = Kind.JSON
    # Stack traces can outnumber the records by far, but most of their lines are indented.
    return kinds, (kinds == Kind.OTHER) & matches(lines, r"^\S")


def _main_format(kinds: Kinds, is_unknown: Mask) -> str | None:
    """The format of most lines, leaving out JSON. None if too few lines have one."""
    counts = Counter[str]()
    for kind, count in enumerate(np.bincount(kinds).tolist()):
        counts[Kind(kind).format] += count
    best = max(LOG_FORMATS, key=counts.__getitem__)
    lines_per_record = _LINES_PER_RECORD.get(best, 1)
    return best if counts[best] and counts[best] * lines_per_record >= is_unknown.sum() else None


def _is_json(lines: pa.Array, json_lines: int, name: str) -> bool:
    """Whether a text is read as JSON, so that its other lines go to quarantine."""
    is_first = matches(lines[:1], _JSON_START, _NO_MESSAGE)[0]
    return bool(is_first or 4 * json_lines >= len(lines) or _JSON_NAME.search(name))


def _are_even(rows: list[bytes]) -> bool:
    """Whether nearly all rows have the same number of one delimiter."""
    widths = Counter((sign, row.count(sign)) for row in rows for sign in b",;\t|" if sign in row)
    return max(widths.values(), default=0) >= _EVEN_ROWS_MIN * len(rows)


def _is_table(plain: LogFormat, lines: pa.Array, rows: list[bytes], name: str) -> bool:
    """Whether even rows are a table, and not the lines of a log that happen to look alike."""
    kind = classify(replace(plain, name="logfmt"), lines[:1])[0]
    is_bare = re.search(rb"[,;]\S", rows[0])
    if kind == Kind.APPLICATION and not matches(lines[:1], TIMED_LINE)[0]:
        return bool(2 * leveled_lines(lines).sum() <= len(lines))  # As in ERROR CODE,HOST
    if kind == Kind.APPLICATION:
        time = f"{DATED_TIME}|{UNDATED_TIME}"
        cell = rf'(?:^|[,;\t|]) *"?(?:{time})"? *(?:[;\t|]|,\S|, [^a-zA-Z]|$)'
        has_cell = matches(as_text(pa.array(rows[:1], pa.binary())), cell)[0]
        if is_bare:
            return has_cell and all(is_bare[0][0] in row for row in rows)
        return bool(
            has_cell and not _LOG_NAME.search(name) and 2 * leveled_lines(lines).sum() < len(lines)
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
    lines = lines.filter(matches(lines, _NUMERIC_DATE))
    order, is_guess = date_order(written_dates(lines) if len(lines) else [], written_us)
    if not order or (is_guess and log.detail):
        return log
    return replace(log, detail=order + GUESS * is_guess)
