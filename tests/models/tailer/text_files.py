"""Reads texts in memory as if they were files."""

import json
from dataclasses import dataclass
from datetime import datetime

import pyarrow as pa

from alder.catalog.read_options import ReadOptions
from tailer.sources.files.formats import choose_format
from tailer.sources.model import ReadLimits

LIMITS = ReadLimits(1 << 20, 1_000, 1 << 20, 20)


@dataclass
class File:
    name: str
    data: bytes

    def open(self):
        return pa.BufferReader(self.data)


def reader(text, name="a", limits=LIMITS, written="2026-03-02", **options):
    file = File(name, text if isinstance(text, bytes) else text.encode())
    time_us = int(datetime.fromisoformat(f"{written}T00:00Z").timestamp()) * 10**6
    return choose_format(file, time_us, limits, ReadOptions.parse(options))


def by_offset(opened, offset=0):
    found, end = {}, None
    for batch in opened.batches(offset):
        assert batch.begin <= offset if end is None else batch.begin == end
        end = batch.end
        found |= zip(batch.offsets, map(json.loads, batch.records.to_pylist()), strict=True)
        found |= {entry.offset: entry for entry in batch.quarantined}
    return {at: found[at] for at in sorted(found) if at >= offset}


def rows(text, **options):
    return list(by_offset(reader(text, **options)).values())
