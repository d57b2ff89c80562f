"""Suppresses repeated log lines, so that a retry loop can simply log each failure."""

import logging
import re
import threading
from dataclasses import dataclass, field
from typing import Final

from alder_common.logs.lines import message_of

ALWAYS: Final = {"always": True}
"""Pass as ``extra`` for a line that reports a state change and must never be suppressed."""
SIMILAR_MAX: Final = 10
"""How many lines that differ only in numbers or query id are written before suppression."""
KINDS_MAX: Final = 2_000
"""How many distinct log lines are tracked, to limit memory. Further lines are never suppressed."""
_NUMBERS: Final = re.compile(r"\d+")


@dataclass(slots=True)
class _Kind:
    """The suppression state for a group of log lines that differ only in numbers."""

    written: set[tuple[str, str]] = field(default_factory=set)
    held: int = 0
    last: str = ""
    last_s: float = 0.0


class Repeats(logging.Filter):
    """A logging filter that lets a line through once, and then only counts repeats. Thread-safe."""

    def __init__(self) -> None:
        super().__init__()
        self._kinds: dict[tuple[str, int, str], _Kind] = {}
        # Reentrant, because the garbage collector may run a finalizer that logs.
        self._lock = threading.RLock()

    def filter(self, record: logging.LogRecord) -> bool:
        """True if the record should be written now."""
        if hasattr(record, "always"):
            return True
        try:
            message = message_of(record)
        except TypeError, ValueError:
            return True  # The handler reports a wrong format without failing the caller.
        key = record.name, record.levelno, _NUMBERS.sub("0", message)
        line = message, getattr(record, "query_id", "")
        with self._lock:
            if key not in self._kinds and len(self._kinds) >= KINDS_MAX:
                return True
            kind = self._kinds.setdefault(key, _Kind())
            if line not in kind.written and len(kind.written) < SIMILAR_MAX:
                kind.written.add(line)
                return True
            kind.held, kind.last, kind.last_s = kind.held + 1, message, record.created
            return False

    def summarize(self, now_s: float) -> None:
        """Logs how many repeats of each line were suppressed. Forgets lines without repeats."""
        with self._lock:
            held = {key: kind for key, kind in list(self._kinds.items()) if kind.held}
            self._kinds = {key: _Kind(kind.written) for key, kind in held.items()}
        for (name, level, _), kind in sorted(held.items(), key=lambda one: one[1].last_s):
            logging.getLogger(name).log(
                level,
                "repeated, last %.0f s ago: %s",
                now_s - kind.last_s,
                kind.last,
                extra={**ALWAYS, "held_back": kind.held},
            )
