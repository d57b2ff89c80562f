"""The description of how one log is read."""

from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from alder.catalog.read_options import ReadOptions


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

    @property
    def format(self) -> str:
        """The name of the format in options and notes."""
        return self.name.lower().removeprefix("plain_").removesuffix("_header")


GUESS: Final = "?"
_TITLES: Final = {
    "access": "a web server's access log",
    "application": "an application log",
    "cri": "a container log",
    "docker": "Docker's log of a container",
    "logfmt": "key=value pairs",
    "syslog": "syslog",
    "text": "plain text, with each line in the field message",
    "zeek": "a table of Zeek",
}


@dataclass(frozen=True, slots=True)
class LogFormat:
    """The format of most lines of a log: one of ``LOG_FORMATS``, or ``pattern``.

    ``detail`` is what earlier lines have shown about later ones: the header of a Zeek table, or
    else the order of the parts of a date, followed by :data:`GUESS` if another order is possible.
    ``has_first_rules`` is true for a file that was registered under version 4 of the reading rules.
    """

    name: str
    options: ReadOptions
    detail: str = ""
    has_first_rules: bool = False

    @classmethod
    def restored(cls, state: str, options: ReadOptions) -> "LogFormat":
        """The inverse of :attr:`state`."""
        name, _, detail = state.partition(":")
        return cls(name, options, detail)

    @property
    def state(self) -> str:
        """What must be stored to continue reading the log later."""
        return f"{self.name}:{self.detail}" if self.detail else self.name

    @property
    def date_order(self) -> str:
        """The order of the parts of a date, if it is known."""
        return "" if self.name == "zeek" else self.detail.removesuffix(GUESS)

    @property
    def keeps_json(self) -> bool:
        """Whether a line that is a JSON object is a document of its own, as in JSON Lines."""
        return self.options.format != "text" and not self.options.pattern

    @property
    def text_fields(self) -> list[str]:
        """The fields that are strings even where they look like numbers."""
        return ["message", *(name for name, kind in self.options.types.items() if kind == "text")]

    @property
    def warning(self) -> str:
        """Says what detection had to guess; empty if nothing."""
        if self.name == "zeek" or not self.detail.endswith(GUESS):
            return ""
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
