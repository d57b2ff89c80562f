"""Holds back lines that repeat, so that code which tries again can simply log each failure."""

import logging
import re
import threading
from dataclasses import dataclass, field
from typing import Final

from alder.runtime.logs.lines import message_of

ALWAYS: Final = {"always": True}
"""As ``extra``: the line tells of a change, so it is news even if it was written a moment ago."""
SIMILAR_MAX: Final = 10
"""So many lines that differ only in numbers or in their query are written before they are held."""
KINDS_MAX: Final = 2_000
"""Bounds the memory. Lines of further kinds are all written."""
_NUMBERS: Final = re.compile(r"\d+")


@dataclass(slots=True)
class _Kind:
    """Lines that differ only in numbers."""

    written: set[tuple[str, str]] = field(default_factory=set)
    held: int = 0
    last: str = ""
    last_s: float = 0.0


class Repeats(logging.Filter):
    """Lets a line through once, and counts it from then on. Thread-safe."""

    def __init__(self) -> None:
        super().__init__()
        self._kinds: dict[tuple[str, int, str], _Kind] = {}
        # Reentrant, because the garbage collector may run a finalizer that logs.
        self._lock = threading.RLock()

    def filter(self, record: logging.LogRecord) -> bool:
        """Whether the line is written now."""
        if hasattr(record, "always"):
            return True
        try:
            message = message_of(record)
        except (TypeError, ValueError):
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
        """Logs how many lines of each kind were held back. Kinds that had none are forgotten."""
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
