"""Assigns new files to the partitions of their source; see :mod:`alder.catalog.file_blocks`.

With a key, rows are ordered by log time and then by partition number. The assignment keeps that
order equal to the files' order by modification time. Of equal times, the file that was registered
later wins, unless it arrived after newer files.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from alder.catalog.file_blocks import UNCOUNTED, ListedFile, appended, time_us_of
from alder.catalog.sources import Source, SourcePartition
from alder.common_errors import invalid
from alder.v1 import catalog_pb2

_IDENTITY: Final = re.compile(r"\d{1,18}:-?\d{1,19}(:|$)")
SHARED_PARTITIONS: Final = 16
"""How many partitions a large source gets, so that several threads and tailers can read it."""
_RUN_BYTES_MIN: Final = 8 << 20
_FILE_BYTES: Final = 64 << 10
"""Opening a file takes about as long as reading this much."""


def files_of(listed: catalog_pb2.FileList) -> list[ListedFile]:
    """The files of a request. Raises AlderError(INVALID_ARGUMENT)."""
    columns = listed.names, listed.identities, listed.formats, listed.offsets
    is_valid = all(map(_IDENTITY.match, listed.identities)) and min(listed.offsets, default=0) >= 0
    if not is_valid or any(len(column) != len(listed.names) for column in columns):
        raise invalid("each new file needs a name, an identity, a format and a number of offsets")
    return [
        ListedFile(name, identity, file_format, 0, offsets)
        for name, identity, file_format, offsets in zip(*columns, strict=True)
    ]


def with_files(source: Source, files: Sequence[ListedFile]) -> Source:
    """Adds files, which are sorted by time. One that was not counted gets a partition to itself."""
    partitions = {entry.partition: entry for entry in source.partitions}
    sizes = [file.size_bytes + _FILE_BYTES for file in files]
    wanted_bytes = max(sum(sizes) // SHARED_PARTITIONS, _RUN_BYTES_MIN)
    first, size_bytes = 0, 0
    shared = sum(bool(entry.blocks) for entry in source.partitions)
    for end, file in enumerate(files, 1):
        size_bytes += sizes[end - 1]
        may_open = size_bytes >= wanted_bytes and shared < SHARED_PARTITIONS
        if end < len(files) and UNCOUNTED not in (file.end, files[end].end):
            # Of files with the same time, the later ones can't go to a lower partition.
            is_tie = files[end].time_us == file.time_us
            if size_bytes < wanted_bytes or (is_tie and not may_open):
                continue
        run, first, size_bytes = files[first:end], end, 0
        entry = None if may_open or file.end == UNCOUNTED else _shortest(partitions, run[0].time_us)
        if entry is None:
            number, head = max(partitions, default=-1) + 1, run[0]
            entry = SourcePartition(number, head.name, head.identity, format=head.format)
            shared += file.end != UNCOUNTED
        if file.end != UNCOUNTED:
            entry = replace(entry, blocks=appended(entry.blocks, run))
        partitions[entry.partition] = entry
    return replace(source, partitions=tuple(partitions.values()))


def _shortest(partitions: dict[int, SourcePartition], time_us: int) -> SourcePartition | None:
    """The shortest partition that may continue with a file of this time."""
    times_us = {
        number: entry.blocks[-1].time_us if entry.blocks else time_us_of(entry.identity)
        for number, entry in partitions.items()
    }
    lowest = max((number for number in partitions if times_us[number] == time_us), default=0)
    fitting = (
        entry
        for number, entry in partitions.items()
        if entry.blocks
        and number >= lowest
        and times_us[number] <= time_us
        # A seek beyond the end would skip the new files.
        and all(skipped.end <= entry.blocks[-1].end for skipped in entry.skipped)
    )
    return min(fitting, key=lambda entry: entry.blocks[-1].end, default=None)
