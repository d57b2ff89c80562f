"""Recognises the lines of stack traces, as Java, Python, Go, Node.js and .NET print them."""

from typing import Final

import numpy as np
import pyarrow as pa

from tailer.decode.model import Mask
from tailer.sources.files.logs.lines import matches

LIKELY_LINE: Final = (
    r"^(?:\s|$|Traceback \(|During handling of|The above exception|Caused by|goroutine \d"
    r"|[\w.$]*(?:Error|Exception)\b|[A-Z]+: )"
)
"""Continues a message even in a log that is mostly plain text."""
_EXCEPTION: Final = r"[\w.$]*(?:Error|Exception|Throwable)(?: \[\w+\])?(?::|$)"
_PYTHON_START: Final = r"^Traceback \(most recent call last\):"
FIRST_LINE: Final = (
    rf"{_PYTHON_START}|^(?:{_EXCEPTION}|Exception in thread |Unhandled exception|panic: "
    r"|fatal error: )"
)
"""Begins the trace of an uncaught exception, which no logger has written."""
_LATER_LINE: Final = (
    r"^(?:\s|$|Caused by|During handling of|The above exception|goroutine \d|created by |\[signal "
    r"|[\w./@-]*(?:\.|panic)\S*\([^()]*\)$|\}$|Node\.js v\d)"
)


def continuations(lines: pa.Array) -> Mask:
    """Which lines continue a trace if the line before them is part of it."""

    def after(pattern: str) -> Mask:
        return np.append(False, matches(lines[:-1], pattern))

    # Python names the exception after the frames. After those of Java, it begins the next trace.
    is_named = (
        matches(lines, r"^[\w.]+(?::|$)") & after(r"^  \S|^    ") & ~after(r"^\s+(?:at|\.{3}) ")
    )
    is_chained = matches(lines, _PYTHON_START) & after("^$")
    return matches(lines, _LATER_LINE) | is_named | is_chained
