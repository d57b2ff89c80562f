"""Converts the records of a log to JSON documents. Each document depends only on its record."""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.arrays.json_tokens import escaped
from tailer.decode.model import RowIndices
from tailer.decode.time_grammar import (
    DATED_TIME,
    FIXED_TIME,
    SYSLOG_TIME,
    Calendar,
    iso_timestamps,
)
from tailer.sources.files.logs import json_values
from tailer.sources.files.logs.application import application_fields
from tailer.sources.files.logs.kinds import patterns
from tailer.sources.files.logs.lines import matches
from tailer.sources.files.logs.logfmt import logfmt_documents
from tailer.sources.files.logs.model import Kind, LogFormat
from tailer.sources.files.logs.patterns import NUMBERS
from tailer.sources.files.logs.plain_access import plain_access_documents
from tailer.sources.files.logs.records import Records
from tailer.sources.files.logs.slow_queries import slow_query_documents
from tailer.sources.files.logs.tables import table_documents

_LEVELS: Final = ("emerg", "alert", "crit", "err", "warning", "notice", "info", "debug")
_FACILITIES: Final = (
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv",
    "ftp", "ntp", "audit", "alert", "clock", *(f"local{number}" for number in range(8)),
)  # fmt: skip
_JAVA_LEVEL: Final = r"^\n(?P<level>SEVERE|WARNING|INFO|CONFIG|FINE|FINER|FINEST): "
"""java.util.logging writes it on the line after the time."""
_TIME_FIELDS: Final = {"zeek": "ts"} | dict.fromkeys(
    ("access", "slowlog", "syslog", "w3c"), "timestamp"
)
"""The formats in which every record has a time. A malformed record gets null in that field, so that
``--time auto`` does not take its time of arrival. In a container's stream, the envelope has one."""
_Converted = Iterator[tuple[RowIndices, pa.Array]]


def documents(records: Records, written_us: int) -> tuple[pa.Array, Counter[str]]:
    """Returns one document (binary) for each record, and how many records each format has.

    Records without a format count as ``text``, and are stored in the field ``message``.
    ``written_us`` is a time at or shortly after the last record, such as the file's modification
    time; it gives dates without a year their year.
    """
    log, counts = records.log, Counter[str]()
    calendar = Calendar(written_us, log.date_order)
    texts, rows, is_left = [], [], np.ones(len(records.heads), np.bool_)
    for kind in map(Kind, np.flatnonzero(np.bincount(records.kinds)).tolist()):
        own = np.flatnonzero(records.kinds == kind)
        for found, converted in _convert(records, kind, own, calendar):
            texts.append(converted)
            rows.append(own[found])
            is_left[own[found]] = False
            counts[kind.format] += len(converted)
    if len(texts) == 1 and not is_left.any():
        return texts[0].cast(pa.binary()), counts
    left = pc.binary_join_element_wise(records.heads, records.tails, "").filter(is_left)
    counts["text"] = len(left)
    values = {"message": escaped(left)}
    if (name := _TIME_FIELDS.get(log.name)) and not log.is_stream:
        values[name] = pa.repeat("null", len(left))
    texts.append(json_values.objects(values, _TIME_FIELDS.values()))
    order = np.argsort(np.concatenate([*rows, np.flatnonzero(is_left)]), kind="stable")
    return pa.concat_arrays(texts).take(order).cast(pa.binary()), +counts


def _convert(records: Records, kind: Kind, own: RowIndices, calendar: Calendar) -> _Converted:
    """Yields the documents of the records ``own``, each time with their indices among those."""
    log, heads, tails, left = records.log, records.heads, records.tails, np.arange(len(own))
    if len(own) < len(heads):
        heads, tails = heads.take(own), tails.take(own)
    if kind is Kind.JSON:
        yield left, heads
    elif kind is Kind.PLAIN_ACCESS:
        yield left, plain_access_documents(heads, calendar)
    elif kind is Kind.LOGFMT:
        yield left, logfmt_documents(log, heads)
    elif kind in {Kind.ZEEK, Kind.W3C} and records.headers is not None:
        yield from table_documents(log, heads, records.headers.take(own))
    elif kind is Kind.SLOWLOG:
        yield slow_query_documents(log, pc.binary_join_element_wise(heads, tails, ""), calendar)
    elif kind is Kind.APPLICATION:
        for found, fields in application_fields(heads, calendar):
            added = tails.take(found)
            if "level" not in fields and matches(added, _JAVA_LEVEL).any():
                fields["level"] = pc.struct_field(pc.extract_regex(added, _JAVA_LEVEL), 0)
            yield found, _objects(log, fields, added)
    elif kind not in {Kind.OTHER, Kind.FOREIGN}:
        times = {Kind.PATTERN: DATED_TIME, Kind.SYSLOG: SYSLOG_TIME}
        time = times.get(kind, FIXED_TIME)
        for pattern in patterns(log, kind):
            if (groups := pc.extract_regex(heads, pattern)).null_count == len(groups):
                continue
            is_found = np.asarray(groups.is_valid())
            fields = dict(zip(groups.type.names, groups.drop_null().flatten(), strict=True))
            if "timestamp" in fields and "timestamp" not in log.text_fields:
                fields["timestamp"] = iso_timestamps(fields["timestamp"], time, calendar)
            yield left[is_found], _objects(log, fields, tails.take(left[is_found]))
            heads, left = heads.filter(~is_found), left[~is_found]


def _objects(log: LogFormat, groups: Mapping[str, pa.Array], tails: pa.Array) -> pa.Array:
    is_built_in = not log.options.pattern
    fields = {}
    for name, texts in groups.items():
        if name == "message":
            fields[name] = pc.binary_join_element_wise(texts, tails, "")
        elif name == "priority" and is_built_in:
            priority = json_values.present(texts).cast(pa.int32())
            fields["facility"] = pa.array(_FACILITIES).take(pc.shift_right(priority, 3))
            fields["level"] = pa.array(_LEVELS).take(pc.bit_wise_and(priority, 7))
        else:
            fields[name] = json_values.present(texts)
    typed = (NUMBERS if is_built_in else frozenset(fields)).difference(log.text_fields)
    return json_values.objects(
        {
            name: json_values.inferred(texts) if name in typed else escaped(texts)
            for name, texts in fields.items()
        },
        typed,
    )
