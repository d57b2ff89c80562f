"""Converts the records of a log to JSON documents. Each document depends only on its record."""

from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.model import Mask
from tailer.sources.files.logs import json_values
from tailer.sources.files.logs.lines import matches
from tailer.sources.files.logs.logfmt import logfmt_documents
from tailer.sources.files.logs.model import LogFormat
from tailer.sources.files.logs.patterns import JSON_LINE, LOGFMT_LINE, NUMBERS
from tailer.sources.files.logs.plain_access import PLAIN_ACCESS_LINE, plain_access_documents
from tailer.sources.files.logs.records import Records
from tailer.sources.files.logs.timestamps import iso_timestamps

_LEVELS: Final = ("emerg", "alert", "crit", "err", "warning", "notice", "info", "debug")
_FACILITIES: Final = (
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv",
    "ftp", "ntp", "audit", "alert", "clock", *(f"local{number}" for number in range(8)),
)  # fmt: skip


def documents(log: LogFormat, records: Records, written_us: int) -> tuple[pa.Array, int]:
    """Returns one document (binary) for each record, and how many did not match the format.

    Those have their text in the field ``message``. ``written_us`` is a time at or shortly after the
    last record, such as the file's modification time; it gives syslog's dates their year.
    """
    heads, left = records.heads, np.arange(len(records.heads))
    texts, rows = [], []

    def add(is_parsed: Mask, parsed: pa.Array) -> None:
        nonlocal heads, left
        texts.append(parsed)
        rows.append(left[is_parsed])
        heads, left = heads.filter(~is_parsed), left[~is_parsed]

    if log.name == "access" and not log.options.types:
        is_parsed = matches(heads, PLAIN_ACCESS_LINE)
        if is_parsed.all() and len(heads):
            return plain_access_documents(heads, written_us).cast(pa.binary()), 0
        if is_parsed.any():
            add(is_parsed, plain_access_documents(heads.filter(is_parsed), written_us))
    for pattern in log.patterns:
        if len(left) and (groups := pc.extract_regex(heads, pattern)).null_count < len(left):
            is_parsed = np.asarray(groups.is_valid())
            tails = records.tails.take(left[is_parsed])
            add(is_parsed, _objects(log, groups.drop_null(), tails, written_us))
    if log.name == "logfmt" and (is_parsed := matches(heads, LOGFMT_LINE)).any():
        add(is_parsed, logfmt_documents(heads.filter(is_parsed), log.text_fields))
    if log.keeps_json and (is_parsed := matches(heads, JSON_LINE)).any():
        add(is_parsed, heads.filter(is_parsed))
    texts.append(json_values.objects({"message": json_values.escaped(heads)}))
    order = np.argsort(np.concatenate([*rows, left]), kind="stable")
    unmatched = 0 if log.name == "text" else len(left)
    return pa.concat_arrays(texts).take(order).cast(pa.binary()), unmatched


def _objects(log: LogFormat, groups: pa.StructArray, tails: pa.Array, written_us: int) -> pa.Array:
    is_built_in = not log.options.pattern
    fields = {}
    for name, texts in zip(groups.type.names, groups.flatten(), strict=True):
        if name == "message":
            fields[name] = pc.binary_join_element_wise(texts, tails, "")
            continue
        present = json_values.present(texts)
        if name == "priority" and is_built_in:
            priority = present.cast(pa.int32())
            fields["facility"] = pa.array(_FACILITIES).take(pc.shift_right(priority, 3))
            fields["level"] = pa.array(_LEVELS).take(pc.bit_wise_and(priority, 7))
        elif name == "timestamp" and name not in log.text_fields:
            fields[name] = iso_timestamps(present, written_us)
        else:
            fields[name] = present
    typed = (NUMBERS if is_built_in else frozenset(fields)).difference(log.text_fields)
    return json_values.objects(
        {
            name: json_values.inferred(texts) if name in typed else json_values.escaped(texts)
            for name, texts in fields.items()
        },
        typed,
    )
