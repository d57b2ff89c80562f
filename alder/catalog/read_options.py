"""Options for reading a file, which override what is detected from its name and content.

Options are given as strings, in the query of a source's URL or as command-line flags.
"""

import codecs
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, TypeVar

from alder.catalog import paths
from alder.catalog.date_formats import date_pattern
from alder.catalog.line_pattern import line_pattern
from alder.common_errors import invalid

LOG_FORMATS: Final = (
    "access", "cri", "docker", "application", "syslog", "logfmt", "zeek", "text",
    "compose", "kubectl", "timestamped", "w3c", "slowlog",
)  # fmt: skip
FORMATS: Final = (
    "csv", "json", "jsonl", "xlsx", "parquet", "arrow", "orc", "avro", *LOG_FORMATS,
)  # fmt: skip
KINDS: Final = ("text", "number", "boolean", "date", "time")
"""The types that can be declared for a column."""
DAY_FIRST: Final = "day-first"
MONTH_FIRST: Final = "month-first"
_Value = TypeVar("_Value")
_DIGITS_MAX: Final = 4_300
"""Python does not convert longer numbers."""
_YES_NO: Final = {"yes": True, "true": True, "no": False, "false": False}
_DELIMITERS: Final = {
    "comma": ",", "semicolon": ";", "tab": "\t", "\\t": "\t", "pipe": "|", "space": " ",
}  # fmt: skip
_DECIMALS: Final = {"comma": ",", "point": "."}
_THOUSANDS: Final = {
    "comma": ",", "point": ".", "space": " ", "apostrophe": "'", "none": "",
    ",": ",", ".": ".", " ": " ", "'": "'",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class ReadOptions:
    """The options that were given for a file. An option that is None is auto-detected.

    ``skip`` is the number of lines above the header. ``decimal`` and ``thousands`` are the
    separators in numbers (``thousands`` is empty for no separator). ``dates`` is ``day-first``,
    ``month-first`` or a strptime format. ``types`` maps columns to one of :data:`KINDS`. ``sheet``
    is the name of a sheet, or its number counted from 1. ``pattern`` is a regular expression for
    the lines of a log. ``follow`` makes a source follow files that grow. ``links`` lists the
    folders to which a source's symbolic links may lead. ``records`` is the path of the JSON list
    whose elements are the events. ``origin`` says whether records get the field ``_origin``.
    ``totals`` says whether the last row of a table has totals, and so is not data.

    The other options are only for sources. ``partitions``: whether ``key=value`` folders become
    fields. ``removed``: what happens to the rows of a file that is gone. ``history``: its rows
    never override those of other sources. ``tables``: set to read a table's files one by one.
    ``spelling``: names that the files have in lower case.
    """

    format: str | None = None
    encoding: str | None = None
    delimiter: str | None = None
    header: bool | None = None
    skip: int | None = None
    decimal: str | None = None
    thousands: str | None = None
    dates: str | None = None
    types: Mapping[str, str] = field(default_factory=dict)
    sheet: str | None = None
    pattern: str | None = None
    follow: bool = False
    links: str = ""
    records: str | None = None
    origin: bool | None = None
    partitions: bool | None = None
    removed: str | None = None
    history: bool = False
    tables: str | None = None
    spelling: tuple[str, ...] = ()
    totals: bool | None = None

    @classmethod
    def parse(cls, texts: Mapping[str, str]) -> "ReadOptions":
        """Parses options such as ``{"delimiter": ";", "types": "zip:text,price:number"}``.

        Raises AlderError(INVALID_ARGUMENT) for an invalid option; the message names the option and
        its valid values.
        """
        unknown = sorted(texts.keys() - set(cls.__dataclass_fields__))
        if unknown:
            known = ", ".join(cls.__dataclass_fields__)
            raise invalid(f"there is no option {unknown[0]!r} for files; valid options are {known}")
        options = cls(
            format=_one_of("format", texts, {name: name for name in FORMATS}),
            encoding=_encoding(texts.get("encoding")),
            delimiter=_delimiter(texts.get("delimiter")),
            header=_one_of("header", texts, _YES_NO),
            skip=_count("skip", texts),
            decimal=_one_of("decimal", texts, _DECIMALS | {",": ",", ".": "."}),
            thousands=_one_of("thousands", texts, _THOUSANDS),
            dates=_dates(texts.get("dates")),
            types=_types(texts.get("types", "")),
            totals=_one_of("totals", texts, _YES_NO),
            sheet=texts.get("sheet") or None,
            pattern=texts.get("pattern") or None,
            follow=bool(_one_of("follow", texts, _YES_NO)),
            links=texts.get("links", ""),
            records=texts.get("records") or None,
            origin=_one_of("origin", texts, _YES_NO),
            partitions=_one_of("partitions", texts, _YES_NO),
            removed=_one_of("removed", texts, {"keep": "keep", "delete": "delete"}),
            history=bool(_one_of("history", texts, _YES_NO)),
            tables=_one_of("tables", texts, {"ignore": "ignore"}),
            spelling=tuple(filter(None, map(str.strip, texts.get("spelling", "").split(",")))),
        )
        if options.records:
            _check_records(options)
        if options.pattern:
            line_pattern(options.pattern)
            if options.format not in {None, "text"}:
                raise invalid(f"a pattern can't be combined with format={options.format}; omit one")
        if options.decimal is not None and options.decimal == options.thousands:
            raise invalid(
                "the options 'decimal' and 'thousands' can't be set to the same character"
            )
        return options


def collect_options(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """The value of each option. The lists of a repeated ``types`` are joined."""
    options: dict[str, str] = {}
    for name, value in pairs:
        is_continued = name == "types" and name in options
        options[name] = f"{options[name]},{value}" if is_continued else value
    return options


def _check_records(options: ReadOptions) -> None:
    try:
        paths.split(options.records or "")
    except ValueError as error:
        raise invalid(f"records={options.records} is not a path: {error}") from None
    if options.follow or options.pattern or options.format not in {None, "json", "jsonl"}:
        raise invalid("the option records is only for JSON files, and not with follow=true")


def _one_of(name: str, texts: Mapping[str, str], values: Mapping[str, _Value]) -> _Value | None:
    text = texts.get(name)
    if text is None:
        return None
    if text.lower() not in values:
        raise invalid(f"{name}={text} is not known; use one of {' '.join(values)}")
    return values[text.lower()]


def _delimiter(text: str | None) -> str | None:
    """Parses a delimiter, given as a single character or by its name."""
    if text is None:
        return None
    sign = _DELIMITERS.get(text.lower(), text)
    if len(sign) != 1 or not sign.isascii() or sign in '"\r\n' or sign.isalnum():
        raise invalid(
            f"delimiter={text} is not valid; use a single character, or one of "
            f"{' '.join(_DELIMITERS)}"
        )
    return sign


def _count(name: str, texts: Mapping[str, str]) -> int | None:
    text = texts.get(name)
    if text is None:
        return None
    if not (text.isascii() and text.isdigit() and len(text) <= _DIGITS_MAX):
        raise invalid(f"{name}={text} is not a number of lines; use 0, 1, 2 ...")
    return int(text)


def _encoding(text: str | None) -> str | None:
    if text is None:
        return None
    try:
        return codecs.lookup(text).name
    except (LookupError, ValueError):
        raise invalid(
            f"encoding={text} is not known; use a name like utf-8, utf-16, windows-1252, shift_jis"
        ) from None


def _dates(text: str | None) -> str | None:
    if text is None or text in {DAY_FIRST, MONTH_FIRST}:
        return text
    try:
        date_pattern(text)
    except ValueError as error:
        right = f"use {DAY_FIRST}, {MONTH_FIRST} or a format like %d.%m.%Y %H:%M"
        raise invalid(f"dates={text} is wrong: {error}; {right}") from None
    return text


def _types(text: str) -> dict[str, str]:
    types = {}
    for part in filter(None, text.split(",")):
        column, colon, kind = part.rpartition(":")
        if not colon or kind not in KINDS:
            raise invalid(
                f"types={text} is wrong at {part!r}; write column:type, with one of "
                f"{' '.join(KINDS)}, and commas between them"
            )
        types[column] = kind
    return types
