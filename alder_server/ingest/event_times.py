"""Suggests a time path for a file, and warns if documents have no time at the chosen path."""

import difflib
import re
from collections.abc import Sequence
from typing import Final

import numpy as np
import pyarrow as pa

from alder.catalog.field_types import split_column_name
from alder.catalog.model import RULES_NEWEST, Collection
from alder.conversion.documents import Document, TypedDocument
from tailer.decode import JsonDecoder
from tailer.decode.engine import Engine
from tailer.rows.event_time import event_times
from tailer.rows.rules import rules_of

_SAMPLE_ROWS: Final = 100
_PATHS_NAMED: Final = 8
_NO_TIME: Final = np.iinfo(np.int64).min
_TIME_NAME: Final = re.compile(r"(?i:time|date|epoch|created|(\b|_)(ts|at|t)$)|[a-z]At$")
_USUAL_NAMES: Final = ("@timestamp", "timestamp", "time", "ts", "event_time", "created_at")
_PLAUSIBLE_US: Final = np.array(["1990", "2100"], "datetime64[us]").astype(np.int64)


def time_paths(columns: pa.Table, paths: Sequence[str]) -> list[str]:
    """Those of ``paths`` that look like the event time of these rows, the most likely first."""
    columns, rules, engine = columns.slice(0, _SAMPLE_ROWS), rules_of(RULES_NEWEST), Engine()
    missing = np.full(len(columns), _NO_TIME)
    tags = {path: tag for tag, path in map(split_column_name, columns.column_names)}
    ranks = {}
    for path in paths:
        times = event_times(columns, path, missing, rules, engine)
        is_time, is_named = times != _NO_TIME, bool(_TIME_NAME.search(path))
        tag = tags.get(path, "")
        if not tag.startswith(("timestamp", "date")):
            # Any number is a valid Unix time, also an id or a duration.
            is_time &= (times >= _PLAUSIBLE_US[0]) & (times < _PLAUSIBLE_US[1])
            is_time &= is_named or tag == "string"
        if 2 * is_time.sum() > len(columns):
            ranks[path] = path.lower() not in _USUAL_NAMES, tag == "date", not is_named
    return sorted(ranks, key=ranks.__getitem__)


class TimeCheck:
    """Checks the first documents of each file that is sent to a collection."""

    def __init__(self, collection: Collection) -> None:
        settings = collection.settings
        # With these settings, the path refers to another document than the one that is sent.
        is_indirect = settings.converts_records or settings.merge
        self._path = "" if is_indirect else collection.time_path
        self._rules = rules_of(min(collection.rules, RULES_NEWEST))
        self._decoder = JsonDecoder()
        self._engine = Engine()

    def warning(self, documents: Sequence[Document]) -> str:
        """The warning for a file that begins with these documents; empty if any has a time."""
        if not self._path or self._has_time(self._columns(documents[:1])):
            return ""
        columns = self._columns(documents[:_SAMPLE_ROWS])
        if not len(columns) or self._has_time(columns):
            return ""
        paths = {split_column_name(name)[1]: name for name in columns.column_names}
        if self._path in paths:
            found = f"it has values like {columns[paths[self._path]].drop_null()[0].as_py()!r:.60}"
        else:
            nearest = difflib.get_close_matches(self._path, paths, _PATHS_NAMED, cutoff=0)
            found = f"their fields include {', '.join(nearest) or 'none'}"
        return (
            f"the first events have no time at the collection's --time path {self._path!r} "
            f"({found}), so their _time is the time of ingest; if the path is wrong, create the "
            "collection again"
        )

    def _columns(self, documents: Sequence[Document]) -> pa.Table:
        sample = (one.text if isinstance(one, TypedDocument) else one for one in documents)
        texts = pa.array([one for one in sample if isinstance(one, bytes | str)], pa.binary())
        return self._decoder.decode(texts, repairs=self._rules.repairs_json).batch

    def _has_time(self, columns: pa.Table) -> bool:
        missing = np.full(len(columns), _NO_TIME)
        times = event_times(columns, self._path, missing, self._rules, self._engine)
        return bool((times != _NO_TIME).any())
