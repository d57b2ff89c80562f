"""What the user chose about how statements run and where their results go."""

import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import click

FORMATS: Final = ("table", "csv", "jsonl", "json", "arrow", "parquet", "xlsx")
_BINARY: Final = ("arrow", "parquet", "xlsx")
ONE_RESULT: Final = ("json", *_BINARY)
"""Formats in which no result can follow another."""
_FORMATS_OF_SUFFIXES: Final = {
    ".json": "json",
    ".jsonl": "jsonl",
    ".ndjson": "jsonl",
    ".arrow": "arrow",
    ".arrows": "arrow",
    ".parquet": "parquet",
    ".xlsx": "xlsx",
}
Scalar = str | int | float | bool | None


@dataclass(frozen=True, slots=True)
class Destination:
    """A format, and a file or else stdout. ``append``: the file keeps what it holds."""

    form: str
    file: Path | None = None
    append: bool = False

    @classmethod
    def of(cls, form: str | None = None, file: Path | None = None) -> "Destination":
        """Chooses the format if none is named. Raises UsageError if the two don't go together."""
        if file is not None:
            if form == "table":
                raise click.UsageError(
                    "a table is for the terminal; choose another --format for a file"
                )
            return cls(form or _FORMATS_OF_SUFFIXES.get(file.suffix.lower(), "csv"), file)
        if form in _BINARY and sys.stdout.isatty():
            raise click.UsageError(f"{form} is not for a terminal; use --output FILE or a pipe")
        return cls(form or ("table" if sys.stdout.isatty() else "csv"))


@dataclass(slots=True)
class Choices:
    """The flags of `alder sql`, and what commands of the prompt change.

    ``expanded``: a line for each value; None if only where a table would be too wide.
    """

    destination: Destination = field(default_factory=Destination.of)
    parameters: Mapping[str, Scalar] | None = None
    timeout_s: float | None = None
    consistency: str | None = None
    policy: str | None = None
    stats: bool = False
    expanded: bool | None = None
