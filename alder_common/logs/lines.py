"""Formats log records as lines of text or JSON. Only bugs in Alder get a traceback."""

import logging
from datetime import UTC, datetime
from typing import Final

import orjson

from alder.errors import AlderError, Reason, without_secrets
from alder.sql.tokens import with_placeholders
from alder.system.terminal import printable

FIELDS: Final = ("query_id", "trace_id", "reason", "user", "client", "sql", "held_back")
"""The fields that a log record may have besides its message, passed with ``extra``."""
_MAIN_PROCESS: Final = "MainProcess"


class TextLines(logging.Formatter):
    """Formats log records as human-readable text."""

    def format(self, record: logging.LogRecord) -> str:
        """Formats a record as one line, followed by an indented plan or traceback if it has one."""
        process = "" if record.processName == _MAIN_PROCESS else f"[{record.processName}] "
        line = f"{self.formatTime(record)} {record.levelname} {process}{record.name}: "
        line += message_of(record)
        if fields := _fields(record):
            line += f" [{' '.join(f'{name}={value!r}' for name, value in fields.items())}]"
        below = [*getattr(record, "plan", ()), *_traceback(self, record).splitlines()]
        return without_secrets("\n  ".join(map(printable, [line, *below])))


class JsonLines(logging.Formatter):
    """Formats log records as JSON lines, for log collectors."""

    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        entry = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname,
            "node": self._node,
            "process": "main" if record.processName == _MAIN_PROCESS else record.processName,
            "pid": record.process,
            "logger": record.name,
            "message": message_of(record),
            **_fields(record),
        }
        if plan := getattr(record, "plan", ()):
            entry["plan"] = "\n".join(plan)
        if traceback := _traceback(self, record):
            entry["traceback"] = traceback
        return orjson.dumps({name: _encodable(value) for name, value in entry.items()}).decode()


def message_of(record: logging.LogRecord) -> str:
    """The record's message, followed by the text of its exception."""
    error = record.exc_info[1] if record.exc_info else None
    if error is None:
        return record.getMessage()
    kind = f"{type(error).__name__}: " if is_defect(error) else ""
    return f"{record.getMessage()}: {kind}{error}"


def is_defect(error: BaseException | None) -> bool:
    """True for a bug in Alder; False for errors caused by users, operators or the machine."""
    if isinstance(error, AlderError):
        return error.reason is Reason.INTERNAL
    return error is not None and not (isinstance(error, OSError) and error.errno)


def _fields(record: logging.LogRecord) -> dict[str, object]:
    fields = {name: value for name in FIELDS if (value := getattr(record, name, None))}
    if (
        "sql" in fields
    ):  # Some drivers, and the aggregator for leaves, put parameters into the text.
        fields["sql"] = with_placeholders(fields["sql"])
    return fields


def _traceback(formatter: logging.Formatter, record: logging.LogRecord) -> str:
    if record.exc_info and is_defect(record.exc_info[1]):
        return formatter.formatException(record.exc_info)
    return ""


def _encodable(value: object) -> object:
    """Redacts secrets, and escapes surrogates (from non-UTF-8 file names), which orjson rejects."""
    if not isinstance(value, str):
        return value
    return without_secrets(value).encode(errors="backslashreplace").decode()
