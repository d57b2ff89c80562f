"""The description of how one log is read."""

from dataclasses import dataclass
from typing import Final

from alder.catalog.line_pattern import line_pattern
from alder.catalog.read_options import ReadOptions
from tailer.sources.files.logs.patterns import PATTERNS

_TITLES: Final = {
    "access": "a web server's access log",
    "application": "an application log",
    "cri": "a container log",
    "logfmt": "key=value pairs",
    "syslog": "syslog",
    "text": "plain text, with each line in the field message",
}


@dataclass(frozen=True, slots=True)
class LogFormat:
    """A log format: ``name`` is one of ``LOG_FORMATS``, or ``pattern`` for the user's pattern."""

    name: str
    options: ReadOptions

    @property
    def patterns(self) -> tuple[str, ...]:
        """The RE2 patterns for the first line of a record."""
        pattern = self.options.pattern
        return (line_pattern(pattern),) if pattern else PATTERNS.get(self.name, ())

    @property
    def keeps_json(self) -> bool:
        """Whether a line that is a JSON object is a document of its own, as in JSON Lines."""
        return self.options.format != "text" and not self.options.pattern

    @property
    def text_fields(self) -> list[str]:
        """The fields that are strings even where they look like numbers."""
        return ["message", *(name for name, kind in self.options.types.items() if kind == "text")]

    @property
    def note(self) -> str:
        """One line that names the format for the user."""
        if self.options.pattern:
            return "read with the given pattern"
        return f"read as {_TITLES[self.name]} (format={self.name})"
