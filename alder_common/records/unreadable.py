"""Takes a row that a file's reader has refused through the log, with the reason for that.

The record is not JSON, so it goes to quarantine, where the parser gives it that reason.
"""

from typing import Final

_PREFIX: Final = "unreadable: "


def unreadable_record(reason: str, row: bytes) -> str:
    """The record that stands for a refused row."""
    return f"{_PREFIX}{reason}\n{row.decode(errors='backslashreplace')}"


def unreadable_reason(record: str) -> str:
    """The reason in such a record; empty for any other record."""
    if not record.startswith(_PREFIX):
        return ""
    reason, line_feed, _ = record.removeprefix(_PREFIX).partition("\n")
    return reason[:1_000] if line_feed else ""
