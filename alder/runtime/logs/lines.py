"""A record as one line of text or of JSON. Only a defect of Alder gets a traceback."""

import logging
from datetime import UTC, datetime
from typing import Final

import orjson

from alder.errors import AlderError, Reason, without_secrets

FIELDS: Final = ("query_id", "trace_id", "reason", "user", "client", "sql", "held_back")
"""What a record may have beside its message, by ``extra``."""
_MAIN_PROCESS: Final = "MainProcess"


class TextLines(logging.Formatter):
    """For people."""

    def format(self, record: logging.LogRecord) -> str:
        """One line; a plan or a traceback follows indented."""
        process = "" if record.processName == _MAIN_PROCESS else f"[{record.processName}] "
        line = f"{self.formatTime(record)} {record.levelname} {process}{record.name}: "
        line += message_of(record)
        if fields := _fields(record):
            line += f" [{' '.join(f'{name}={value!r}' for name, value in fields.items())}]"
        below = [*getattr(record, "plan", ()), *_traceback(self, record).splitlines()]
        return without_secrets("\n  ".join(map(printable, [line, *below])))


class JsonLines(logging.Formatter):
    """For programs that collect logs."""

    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        """One object on one line."""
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
    """The message, followed by what its exception says."""
    error = record.exc_info[1] if record.exc_info else None
    if error is None:
        return record.getMessage()
    kind = f"{type(error).__name__}: " if is_defect(error) else ""
    return f"{record.getMessage()}: {kind}{error}"


def is_defect(error: BaseException | None) -> bool:
    """False for what users, operators and the machine cause: its place in the code helps nobody."""
    if isinstance(error, AlderError):
        return error.reason is Reason.INTERNAL
    return error is not None and not (isinstance(error, OSError) and error.errno)


def printable(text: str) -> str:
    """The text with control characters spelled out, so that data can't steer a terminal."""
    if text.isprintable():
        return text
    return "".join(
        character if character.isprintable() else character.encode("unicode_escape").decode()
        for character in text
    )


def _fields(record: logging.LogRecord) -> dict[str, object]:
    return {name: value for name in FIELDS if (value := getattr(record, name, None))}


def _traceback(formatter: logging.Formatter, record: logging.LogRecord) -> str:
    if record.exc_info and is_defect(record.exc_info[1]):
        return formatter.formatException(record.exc_info)
    return ""


def _encodable(value: object) -> object:
    """The name of a file that is not UTF-8 has surrogates, which orjson refuses."""
    if not isinstance(value, str):
        return value
    return without_secrets(value).encode(errors="backslashreplace").decode()
