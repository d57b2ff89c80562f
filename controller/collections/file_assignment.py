"""Assigns new files to the partitions of their source; see :mod:`alder.catalog.file_blocks`."""

import re
from collections.abc import Iterable, Mapping, Sequence, Sized
from dataclasses import replace
from itertools import repeat
from typing import Final

from alder.catalog.file_blocks import UNCOUNTED, ListedFile, appended, files_in
from alder.catalog.file_changes import range_at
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
    columns: tuple[Sized, ...] = (
        listed.identities,
        listed.formats,
        listed.offsets,
        listed.contents,
    )
    columns += (listed.found_us, listed.logged_us, listed.ranks, listed.first_records)
    is_valid = all(map(_IDENTITY.match, listed.identities)) and min(listed.offsets, default=0) >= 0
    if not is_valid or any(len(column) != len(listed.names) for column in columns):
        raise invalid("each new file needs a valid identity, and a value in every other list")
    return list(files_in(listed, repeat(0), listed.offsets))


def with_files(source: Source, files: Sequence[ListedFile], is_one_sequence: bool) -> Source:
    """Adds files, which are sorted by time. One that was not counted gets a partition to itself.

    ``is_one_sequence``: each record may build on earlier ones, so all go into one partition.
    """
    partitions = {entry.partition: entry for entry in source.partitions}
    sizes = [file.size_bytes + _FILE_BYTES for file in files]
    wanted_bytes = max(sum(sizes) // SHARED_PARTITIONS, _RUN_BYTES_MIN)
    first, size_bytes = 0, 0
    shared = sum(bool(entry.blocks) for entry in source.partitions)
    for end, file in enumerate(files, 1):
        size_bytes += sizes[end - 1]
        is_full = size_bytes >= wanted_bytes and not is_one_sequence
        if end < len(files) and UNCOUNTED not in (file.end, files[end].end) and not is_full:
            continue
        run, first, size_bytes = files[first:end], end, 0
        opens = file.end == UNCOUNTED or (is_full and shared < SHARED_PARTITIONS)
        fitting = () if opens else _fitting(partitions.values(), run[0].time_us)
        if is_one_sequence:
            entry = max(fitting, key=lambda one: one.partition, default=None)
        else:
            entry = min(fitting, key=lambda one: one.blocks[-1].end, default=None)
        if entry is None:
            entry = SourcePartition.of_file(max(partitions, default=-1) + 1, run[0])
            shared += file.end != UNCOUNTED
        if file.end != UNCOUNTED:
            entry = replace(entry, blocks=appended(entry.blocks, run))
        partitions[entry.partition] = entry
    return replace(source, partitions=tuple(partitions.values()))


def with_new_names(source: Source, renamed: Mapping[str, str]) -> Source:
    """Renames files that are not gone. Their records keep their offsets."""

    def current(partition: int, file: ListedFile) -> ListedFile:
        is_renamed = file.name in renamed and not range_at(
            source.changes.gone, partition, file.begin
        )
        return file._replace(name=renamed[file.name]) if is_renamed else file

    partitions = []
    for entry in source.partitions:
        files = [current(entry.partition, file) for file in entry.files()]
        if files != list(entry.files()):
            blocks = appended((), files) if entry.blocks else ()
            entry = replace(entry, name=files[0].name, blocks=blocks)
        partitions.append(entry)
    # The new round makes the tailers list the names again.
    changes = replace(source.changes, round=source.changes.round + 1)
    return replace(source, partitions=tuple(partitions), changes=changes)


def _fitting(partitions: Iterable[SourcePartition], time_us: int) -> list[SourcePartition]:
    """The partitions that may continue with a file of this log time."""
    return [
        entry
        for entry in partitions
        if entry.blocks
        and entry.blocks[-1].time_us <= time_us
        # A seek beyond the end would skip the new files.
        and all(skipped.end <= entry.blocks[-1].end for skipped in entry.skipped)
    ]
