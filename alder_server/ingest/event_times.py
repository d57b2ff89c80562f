"""Chooses the time path of a new collection, and warns if documents have no time at a path."""

import difflib
import re
import shlex
from collections.abc import Sequence
from itertools import accumulate
from typing import Final, NamedTuple

import pyarrow as pa

from alder.catalog.field_types import split_column_name
from alder.catalog.model import Collection
from alder.catalog.time_paths import AUTO, is_usual, stored_time_path, usual_paths
from alder.common_errors import conflict
from alder.conversion.documents import Document, TypedDocument
from alder_common.sql.zone_names import checked_zone
from tailer.decode import JsonDecoder
from tailer.decode.engine import Engine
from tailer.rows.event_time import DAY_US, event_times, is_recent

SAMPLE_ROWS: Final = 100
_SAMPLE_BYTES: Final = 1 << 20
_PATHS_TRIED: Final = 200
_PATHS_NAMED: Final = 8
_TIME_NAME: Final = re.compile(r"(?i:time|date|epoch|created|(\b|_)(ts|at|t)$)|[a-z]At$")
_OTHER_TIME_NAME: Final = re.compile("expir|until|deadline|birth|build|release", re.IGNORECASE)
"""Such a field has the time of something else than the event."""


class TimeOptions(NamedTuple):
    """The time path and the time zone that a user has asked for; None if one was not given."""

    path: str | None = None
    zone: str | None = None

    def check(self, collection: Collection) -> None:
        """Raises AlderError(CONFLICT) if the collection has another time path or time zone."""
        name = collection.name
        if self.path and stored_time_path(self.path) != collection.time_path:
            what, option = "time path", "--time"
        elif self.zone and checked_zone(self.zone) != collection.settings.time_zone:
            what, option = "time zone", "--time-zone"
        else:
            return
        raise conflict(
            f"{name} already exists with another {what}; choose another name, or change it with "
            f"`alder rebuild {name} {option} ...`"
        )


def choose_time_path(documents: Sequence[Document]) -> str:
    """The time path for a new collection that begins with these documents.

    A usual name gives ``auto``, because later documents may come from a logger with another one.
    """
    columns = _decode_sample(documents, JsonDecoder())
    every = dict.fromkeys(split_column_name(name)[1] for name in columns.column_names)
    paths = [path for path in every if not _OTHER_TIME_NAME.search(path)]
    named_first = sorted(paths, key=lambda path: not (is_usual(path) or _TIME_NAME.search(path)))
    best = next(iter(time_paths(columns, named_first[:_PATHS_TRIED])), AUTO)
    return AUTO if is_usual(best) else best


def describe_time(collection: Collection) -> str:
    """Tells a user where a collection takes its event time from."""
    path, zone = collection.time_path, collection.settings.time_zone or "UTC"
    if not path:
        return "_time is the time of arrival"
    source = f"the field {path}"
    if path == AUTO:
        source = "each event's @timestamp, timestamp, time or similar field, else its arrival"
    return f"_time comes from {source}; times without a zone are in {zone}"


def time_paths(columns: pa.Table, paths: Sequence[str]) -> list[str]:
    """Those of ``paths`` that look like the event time of these rows, the most likely first.

    ``auto`` comes first if the rows have their times under several of the usual names.
    """
    columns, engine = columns.slice(0, SAMPLE_ROWS), Engine()
    tags = {path: tag for tag, path in map(split_column_name, columns.column_names)}
    usual, ranks, counts = usual_paths(paths), {}, {}
    for path in paths:
        times, is_time = event_times(columns, path, engine)
        is_named = path in usual or bool(_TIME_NAME.search(path))
        tag = tags.get(path, "")
        if not tag.startswith(("timestamp", "date")):
            is_time &= is_recent(times) & (is_named or tag == "string")
        counts[path] = is_time.sum()
        if 2 * counts[path] > len(columns):
            has_only_dates = not (times[is_time] % DAY_US).any()
            ranks[path] = (
                usual.index(path) if path in usual else len(usual),
                has_only_dates,
                not is_named,
            )
    found = event_times(columns, AUTO, engine)[1].sum()
    is_mixed = 2 * found > len(columns) and all(counts[path] < found for path in usual)
    return [AUTO] * bool(is_mixed) + sorted(ranks, key=ranks.__getitem__)


class TimeCheck:
    """Checks the first documents of each file that is sent to a collection."""

    def __init__(self, collection: Collection) -> None:
        settings = collection.settings
        # With these settings, the path refers to another document than the one that is sent.
        is_indirect = settings.converts_records or settings.merge
        self._path = "" if is_indirect else collection.time_path
        self._is_auto = self._path == AUTO
        self._name = collection.name
        self._decoder = JsonDecoder()
        self._engine = Engine()

    def warning(self, documents: Sequence[Document]) -> str:
        """The warning for a file that begins with these documents; empty if any has a time."""
        if not self._path or self._has_time(self._columns(documents[:1])):
            return ""
        columns = self._columns(documents)
        if not len(columns) or self._has_time(columns):
            return ""
        remedy = f"`alder rebuild {self._name} --time"
        paths = {split_column_name(name)[1]: name for name in columns.column_names}
        if self._is_auto:
            usual, other = usual_paths(paths), choose_time_path(documents)
            start = "the first events have no time in a field with a usual name, so their _time is"
            if other != AUTO:
                return (
                    f"{start} {'NULL' if usual else 'the time of ingest'}; to take it from "
                    f"{other}, run {remedy} {shlex.quote(other)}`"
                )
            if not usual:
                return ""
            return (
                f"{start} NULL; if {usual[0]} is not their time, run {remedy} _log_time` to use "
                "the time of ingest"
            )
        if self._path in paths:
            found = f"it has values like {columns[paths[self._path]].drop_null()[0].as_py()!r:.60}"
        else:
            nearest = difflib.get_close_matches(self._path, paths, _PATHS_NAMED, cutoff=0)
            found = f"their fields include {', '.join(nearest) or 'none'}"
        return (
            f"the first events have no time at the collection's --time path {self._path!r} "
            f"({found}), so their _time is NULL; if the path is wrong, run "
            f"{remedy} PATH`"
        )

    def _columns(self, documents: Sequence[Document]) -> pa.Table:
        return _decode_sample(documents, self._decoder)

    def _has_time(self, columns: pa.Table) -> bool:
        _, has_time = event_times(columns, self._path, self._engine)
        return bool(has_time.any())


def _decode_sample(documents: Sequence[Document], decoder: JsonDecoder) -> pa.Table:
    """Decodes the first documents: at least one, and no more than a server can afford."""
    sample = (
        one.text if isinstance(one, TypedDocument) else one for one in documents[:SAMPLE_ROWS]
    )
    texts = [one for one in sample if isinstance(one, bytes | str)]
    count = sum(size_bytes <= _SAMPLE_BYTES for size_bytes in accumulate(map(len, texts)))
    return decoder.decode(pa.array(texts[: count or 1], pa.binary()), repairs=True).batch
