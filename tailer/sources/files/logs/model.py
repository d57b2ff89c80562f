"""The description of how one log is read."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import Final

import orjson

from alder.catalog.read_options import LOG_FORMATS, ReadOptions


class Kind(IntEnum):
    """The format of one line."""

    OTHER = 0
    """No format is known, so the line may continue a record."""
    FOREIGN = 1
    """Begins a record, in another format than the one that the user has set."""
    JSON = 2
    PLAIN_ACCESS = 3
    ACCESS = 4
    APPLICATION = 5
    CRI = 6
    DOCKER = 7
    LOGFMT = 8
    SYSLOG = 9
    ZEEK = 10
    ZEEK_HEADER = 11
    PATTERN = 12
    COMPOSE = 13
    KUBECTL = 14
    TIMESTAMPED = 15
    W3C = 16
    W3C_HEADER = 17
    SLOWLOG = 18

    @property
    def format(self) -> str:
        """The name of the format in options and notes."""
        return self.name.lower().removeprefix("plain_").removesuffix("_header")


ENVELOPES: Final = (Kind.CRI, Kind.DOCKER, Kind.COMPOSE, Kind.KUBECTL, Kind.TIMESTAMPED)
"""The formats that wrap the lines of a program, which have a format of their own."""
GUESS: Final = "?"
_LENIENT: Final = "+"
_STREAMS: Final = "\0"
"""Precedes the formats of the streams in a stored state."""
_TITLES: Final = {
    "access": "a web server's access log",
    "application": "an application log",
    "compose": "the output of Docker Compose",
    "cri": "a container log",
    "docker": "Docker's log of a container",
    "kubectl": "the output of kubectl logs",
    "logfmt": "key=value pairs",
    "slowlog": "MySQL's log of slow queries",
    "syslog": "syslog",
    "text": "plain text, with each line in the field message",
    "timestamped": "a container's output, with a time before each line",
    "w3c": "a W3C extended log",
    "zeek": "a table of Zeek",
}


@dataclass(frozen=True, slots=True)
class LogFormat:
    """The format of most lines of a log: one of ``LOG_FORMATS``, or ``pattern``.

    ``detail`` is what earlier lines have shown about later ones: the header of a table, or else
    the order of the parts of a date, followed by :data:`GUESS` if another order is possible.

    A container log has *streams*, such as stderr or one service of Compose. ``streams`` has the
    :attr:`state` of each stream's own format, for which ``is_stream`` is true.

    ``is_strict``: it was registered when fewer envelopes were known, and must keep its records.
    """

    name: str
    options: ReadOptions
    detail: str = ""
    streams: Mapping[str, str] = field(default_factory=dict)
    is_stream: bool = False
    is_strict: bool = False

    @classmethod
    def restored(cls, state: str, options: ReadOptions) -> LogFormat:
        """The inverse of :attr:`state`."""
        name, _, detail = state.partition(":")
        log = cls(name.removesuffix(_LENIENT), options, detail, is_strict=_LENIENT not in name)
        if log.is_table or _STREAMS not in detail:
            return log
        detail, _, streams = detail.partition(_STREAMS)
        return replace(log, detail=detail, streams=orjson.loads(streams))

    @property
    def state(self) -> str:
        """What must be stored to continue reading the log later."""
        name = self.name if self.is_strict or self.is_stream else self.name + _LENIENT
        detail = self.detail
        if self.streams:
            detail += _STREAMS + orjson.dumps(self.streams).decode()
        return f"{name}:{detail}" if detail else name

    def of_stream(self, state: str) -> LogFormat:
        """The format of a stream of this log. The option ``format`` only names the envelope."""
        name, _, detail = state.partition(":")
        return LogFormat(name, replace(self.options, format=None), detail, {}, True)

    @property
    def is_table(self) -> bool:
        """Whether a header names the fields of the lines."""
        return self.name in {"zeek", "w3c"}

    @property
    def date_order(self) -> str:
        """The order of the parts of a date, if it is known."""
        return "" if self.is_table else self.detail.removesuffix(GUESS)

    @property
    def keeps_json(self) -> bool:
        """Whether a line that is a JSON object is a document of its own, as in JSON Lines."""
        return self.options.format != "text" and not self.options.pattern

    @property
    def finds_traces(self) -> bool:
        """Whether a stack trace is one record even if it follows no line of the log's format."""
        is_log = self.options.format in {None, *LOG_FORMATS}
        return self.keeps_json and is_log

    @property
    def text_fields(self) -> list[str]:
        """The fields that are strings even where they look like numbers."""
        return ["message", *(name for name, kind in self.options.types.items() if kind == "text")]

    @property
    def warning(self) -> str:
        """Says what detection had to guess; empty if nothing."""
        if self.is_table or not self.detail.endswith(GUESS):
            guessed = (state for state in self.streams.values() if state.endswith(GUESS))
            return next((self.of_stream(state).warning for state in guessed), "")
        return (
            f"dates like 01/02/03 are read {self.date_order.replace('-', ' ')}; if that is wrong, "
            "set the option dates to day-first, month-first or %y/%m/%d"
        )

    @property
    def note(self) -> str:
        """One line that names the format for the user."""
        if self.options.pattern:
            return "read with the given pattern"
        return f"read as {_TITLES[self.name]} (format={self.name})"
