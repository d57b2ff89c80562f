"""Parses the URL of a file source, local or in S3, such as ``file:///dir/*.csv?delimiter=;``.

``?`` is also a wildcard in the pattern, so a ``?`` counts as the start of the options only if an
option follows it. A regular expression is full of characters that are special in URLs, so the
option ``pattern`` may be written without percent-encoding. It then extends to the end of the URL.
"""

import difflib
import re
from dataclasses import dataclass
from typing import Final
from urllib.parse import parse_qsl

from alder.catalog.read_options import collect_options
from alder.common_errors import invalid

OPTIONS: Final = (
    "format", "encoding", "delimiter", "header", "skip", "decimal", "thousands", "dates", "types",
    "sheet", "pattern", "follow", "links", "records", "origin", "partitions", "removed", "history",
    "tables", "spelling", "totals",
)  # fmt: skip
_PATTERN_OPTION: Final = re.compile("(?:^|[?&])pattern=")


@dataclass(frozen=True, slots=True)
class FileUrl:
    """A parsed file URL: ``pattern`` is the URL without options, ``query`` the raw options."""

    pattern: str
    query: str = ""

    @classmethod
    def parse(cls, url: str) -> "FileUrl":
        """Splits a URL into pattern and options."""
        rest, expression = _split_expression(url)
        pattern, _, query = rest.rpartition("?")
        names = _names(query)
        has_options = pattern and names and names <= {*OPTIONS}
        return cls(pattern, query + expression) if has_options else cls(url)

    @property
    def options(self) -> dict[str, str]:
        """The value of each option, by name."""
        rest, expression = _split_expression(self.query)
        options = collect_options(parse_qsl(rest, keep_blank_values=True))
        return options | {"pattern": expression} if expression else options

    def is_set(self, option: str) -> bool:
        """True if an option that takes yes or no is switched on."""
        return self.options.get(option, "").lower() in ("yes", "true")

    @property
    def follows_removal(self) -> bool:
        """True if a file's rows are deleted when the file is."""
        return self.options.get("removed", "").lower() == "delete"

    @property
    def link_targets(self) -> list[str]:
        """The folders, besides the source's own, to which symbolic links may lead."""
        return [one for one in self.options.get("links", "").split(",") if one]

    def __str__(self) -> str:
        return f"{self.pattern}?{self.query}" if self.query else self.pattern


def check_options(url: str) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if a URL appears to have a misspelled option."""
    query = _split_expression(url)[0].rpartition("?")[2]
    if FileUrl.parse(url).query or "/" in query:
        return
    names = _names(query)
    for name in sorted(names - {*OPTIONS}):
        near = difflib.get_close_matches(name, OPTIONS, n=1)
        if near or names & {*OPTIONS}:
            hint = f"did you mean {near[0]}" if near else f"valid options are {', '.join(OPTIONS)}"
            raise invalid(f"{url!r} has an unknown file option {name!r}; {hint}")


def _split_expression(url: str) -> tuple[str, str]:
    """Splits off the value of the option ``pattern``, unless it is percent-encoded."""
    found = _PATTERN_OPTION.search(url)
    end = found.end() if found and "(?" in url[found.end() :] else len(url)
    return url[:end], url[end:]


def _names(query: str) -> set[str]:
    """Returns the option names, or an empty set if ``query`` is not a list of ``name=value``."""
    parts = query.split("&")
    return {part.partition("=")[0] for part in parts} if all("=" in one for one in parts) else set()
