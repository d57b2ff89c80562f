"""Compares a listing with the registered files of a source. Does no I/O.

This is the first step of :mod:`alder.catalog.file_changes`.
"""

import re
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, NamedTuple

from alder.catalog.file_blocks import UNCOUNTED, FileBlock, ListedFile, decoded
from alder.catalog.file_changes import NO_END, Gone, GoneRange, NewFiles, Ranges, range_at
from alder.catalog.sources import Source

_REVISION_BITS: Final = 19
"""A rank is the millisecond in which a file was found, followed by a number for its successors."""
_FILE_STEP: Final = 1 << 8
"""Room for replacements between the later files of a folder that must stay below a newer folder."""
_SUFFIXES: Final = re.compile(r"(\.[a-zA-Z]+\d?)+$")
_DIGITS: Final = re.compile(r"(\d{1,40})")


def name_order(name: str) -> str:
    """Sorts ``part-9`` before ``part-10``."""
    return _DIGITS.sub(lambda number: number[0].zfill(40), name)


def folder_of(name: str) -> str:
    """The part of a path or URL before its last slash."""
    return name.rpartition("/")[0]


class Entry(NamedTuple):
    """A registered version of a file, or the part by which it has grown."""

    partition: int
    file: ListedFile
    gone: GoneRange | None

    def marked(self, state: Gone) -> GoneRange:
        """Its offsets, as a range of gone files."""
        end = NO_END if self.file.end == UNCOUNTED else self.file.end
        if self.gone:
            return self.gone._replace(begin=self.file.begin, end=end, state=state)
        return GoneRange(self.partition, self.file.begin, end, state, self.file.found_us)


def entries_of(source: Source) -> Iterator[Entry]:
    """All that a source has registered, which may be a long list."""
    for one in source.partitions:
        for file in one.files():
            yield Entry(
                one.partition, file, range_at(source.changes.gone, one.partition, file.begin)
            )


@dataclass(slots=True)
class KnownFiles:
    """The identity of each registered file that is not gone. Decodes only new blocks.

    A file whose last line was unfinished has an empty identity, so that it keeps being examined.
    """

    identities: dict[str, str] = field(default_factory=dict)
    found_us: dict[str, int] = field(default_factory=dict)
    """For the files that have a checksum."""
    folder_ranks: dict[str, int] = field(default_factory=dict)
    """The highest rank that each folder has had."""
    _ranks: dict[str, int] = field(default_factory=dict)
    _blocks: set[FileBlock] = field(default_factory=set)
    _state: tuple[Ranges, int] = ((), 0)
    _count: int = 0

    def follow(self, source: Source) -> None:
        """Takes note of what has been registered since the last call."""
        gone = source.changes.gone
        state = gone, source.changes.round
        if state != self._state or source.file_count < self._count:  # It may have been restored.
            self.identities, self.found_us, self._ranks, self._blocks = {}, {}, {}, set()
        self._state, self._count = state, source.file_count
        for one in source.partitions:
            new = (block for block in one.blocks if block not in self._blocks)
            files = [file for block in new for file in decoded(block)]
            for file in files if one.blocks else one.files():
                folder = folder_of(file.name)
                self.folder_ranks[folder] = max(self.folder_ranks.get(folder, 0), file.rank)
                is_newest = file.rank > self._ranks.get(file.name, -NO_END << 20)
                if is_newest and not (gone and range_at(gone, one.partition, file.begin)):
                    self.identities[file.name] = file.identity if file.is_whole else ""
                    self._ranks[file.name] = file.rank
                    if file.content:
                        self.found_us[file.name] = file.found_us
        self._blocks = {block for one in source.partitions for block in one.blocks}


def current_entries(entries: Iterable[Entry], names: Collection[str]) -> dict[str, list[Entry]]:
    """The entries of some files that are not gone, oldest first."""
    by_name = defaultdict(list)
    for entry in entries:
        if entry.file.name in names and entry.gone is None:
            by_name[entry.file.name].append(entry)
    return {name: sorted(own, key=lambda one: one.file.rank) for name, own in by_name.items()}


def reopened_ranges(entries: Iterable[Entry], new: Collection[str], now_us: int) -> list[GoneRange]:
    """The settled files that new ones may replace, as when a job deletes first and then writes."""
    found = NewFiles(new, now_us)
    return [
        entry.marked(Gone.REOPENED)
        for entry in entries
        if entry.gone is not None and found.reopens(entry.gone, entry.file.name)
    ]


def new_ranks(
    names: Iterable[str], found_us: int, rank_max: int, inherited: Mapping[str, int]
) -> dict[str, int]:
    """Ranks files above all earlier ones, by name, or else just above an ``inherited`` rank.

    That has the ranks of some files, and of the folders that files were found in before.
    """
    first = max(found_us // 1_000, (rank_max >> _REVISION_BITS) + 1)
    last, ranks = dict(inherited), {}
    in_order = sorted(names, key=lambda name: (folder_of(name) not in last, name_order(name)))
    for number, name in enumerate(in_order):
        if name in last:
            ranks[name] = last[name] + 1
        elif inherited.get(folder := folder_of(name), rank_max) != rank_max:
            ranks[name] = last[folder] = last[folder] + _FILE_STEP
        else:
            ranks[name] = (first + number) << _REVISION_BITS
    return ranks


def inherited_ranks(
    entries: Collection[Entry], new: Collection[ListedFile], missing: Collection[str]
) -> dict[str, int]:
    """For new files that replace others, the highest rank of those.

    So no corrected, renamed, compressed, compacted or restored export undoes newer files.
    """
    folders = defaultdict[str, dict[str, ListedFile]](dict)
    for entry in sorted((one for one in entries if not one.gone), key=lambda one: one.file.rank):
        folders[folder_of(entry.file.name)][entry.file.name] = entry.file
    gone = sorted((folders[folder_of(name)][name] for name in missing), key=lambda one: one.rank)
    by_content = {file.content: file.rank for file in gone if file.content}
    restored = {(one.file.name, one.file.content): one.file.rank for one in entries if one.gone}
    by_stem = {_stem(file.name): file.rank for file in gone}
    last_gone = {folder_of(file.name): file.rank for file in gone}
    by_name = {folder: _ranks_by_name(folders[folder].values()) for folder in last_gone}
    ranks = {}
    for file in new:
        folder = folder_of(file.name)
        rank = folders[folder][file.name].rank if file.name in folders[folder] else None
        rank = rank or by_content.get(file.content) or by_stem.get(_stem(file.name))
        if rank is None and file.content:
            rank = restored.get((file.name, file.content))
        if rank is None and (named := by_name.get(folder)):
            # It follows the gone files, and those that precede it by name.
            before = bisect_left(named, (name_order(file.name),))
            rank = max(named[before - 1][1] if before else 0, last_gone[folder])
            rank = None if rank == named[-1][1] else rank
        if rank is not None:
            ranks[file.name] = rank
    return ranks


def _ranks_by_name(files: Iterable[ListedFile]) -> list[tuple[str, int]]:
    """The sorted names of a folder with their ranks; empty if names say nothing about age."""
    named = sorted((name_order(file.name), file.rank) for file in files)
    return named if all(one[1] <= other[1] for one, other in pairwise(named)) else []


def _stem(name: str) -> tuple[str, str]:
    """Equal for ``a.csv``, ``a.csv.gz`` and ``a.parquet``, but not for ``a.1.csv``."""
    return folder_of(name), _SUFFIXES.sub("", name.rpartition("/")[2])
