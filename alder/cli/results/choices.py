"""The user's options for running statements and for writing their results."""

import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import click

FORMATS: Final = ("table", "csv", "jsonl", "json", "arrow", "parquet", "xlsx")
_BINARY: Final = ("arrow", "parquet", "xlsx")
ONE_RESULT: Final = ("json", *_BINARY)
"""The output formats that can't hold the results of several statements."""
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
    """Where and in which format results are written.

    If ``file`` is None, results go to stdout. If ``append`` is true, results are added to the end
    of the file.
    """

    form: str
    file: Path | None = None
    append: bool = False

    @classmethod
    def of(cls, form: str | None = None, file: Path | None = None) -> "Destination":
        """Creates a destination. Without ``form``, chooses a format that suits the file or stdout.

        Raises UsageError if the format ``table`` would be written to a file, or if a binary format
        would be written to a terminal.
        """
        if file is not None:
            if form == "table":
                raise click.UsageError(
                    "--format table can't be written to a file; choose another format"
                )
            return cls(form or _FORMATS_OF_SUFFIXES.get(file.suffix.lower(), "csv"), file)
        if form in _BINARY and sys.stdout.isatty():
            raise click.UsageError(
                f"{form} is a binary format, not for a terminal; use --output FILE or a pipe"
            )
        return cls(form or ("table" if sys.stdout.isatty() else "csv"))


@dataclass(slots=True)
class Choices:
    """The options of `alder sql`. Backslash commands at the prompt can change some options.

    If ``expanded`` is true, results are printed with one line per value instead of as a table. If
    ``expanded`` is None, that layout is used only when a table would be too wide.
    """

    destination: Destination = field(default_factory=Destination.of)
    parameters: Mapping[str, Scalar] | None = None
    timeout_s: float | None = None
    consistency: str | None = None
    policy: str | None = None
    stats: bool = False
    expanded: bool | None = None
