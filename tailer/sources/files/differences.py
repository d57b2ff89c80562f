"""Compares a listing with the registered files of a source. Does no I/O.

This is the first step of :mod:`alder.catalog.file_changes`.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from alder.catalog.file_blocks import UNCOUNTED, FileBlock, ListedFile, decoded
from alder.catalog.file_changes import NO_END, Gone, GoneRange, Ranges, range_at
from alder.catalog.sources import Source

_REVISION_BITS: Final = 19
"""A rank is the millisecond in which a file was found, followed by a number for its successors."""
_REWRITE_US: Final = 3_600_000_000
"""For so long, a new file in the folder of a gone one may be its rewritten form."""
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
    rank_max: int = 0
    _ranks: dict[str, int] = field(default_factory=dict)
    _blocks: set[FileBlock] = field(default_factory=set)
    _gone: Ranges = ()
    _count: int = 0

    def follow(self, source: Source) -> None:
        """Takes note of what has been registered since the last call."""
        gone = source.changes.gone
        if gone != self._gone or source.file_count < self._count:  # It may have been restored.
            self.identities, self._ranks, self._blocks = {}, {}, set()
        self._gone, self._count = gone, source.file_count
        for one in source.partitions:
            new = (block for block in one.blocks if block not in self._blocks)
            files = [file for block in new for file in decoded(block)]
            for file in files if one.blocks else one.files():
                self.rank_max = max(self.rank_max, file.rank)
                is_newest = file.rank > self._ranks.get(file.name, -NO_END << 20)
                if is_newest and not (gone and range_at(gone, one.partition, file.begin)):
                    self.identities[file.name] = file.identity if file.is_whole else ""
                    self._ranks[file.name] = file.rank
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
    folders = set(map(folder_of, new))
    return [
        entry.marked(Gone.REOPENED)
        for entry in entries
        if entry.gone is not None and entry.gone.state in (Gone.KEPT, Gone.WITHDRAWN)
        if entry.file.name in new
        or (folder_of(entry.file.name) in folders and now_us - entry.gone.settled_us < _REWRITE_US)
    ]


def new_ranks(
    names: Iterable[str], found_us: int, rank_max: int, inherited: Mapping[str, int]
) -> dict[str, int]:
    """Ranks files above all earlier ones, by name, or else just above what they replace.

    ``inherited`` is the result of :func:`inherited_ranks`.
    """
    first = max(found_us // 1_000, (rank_max >> _REVISION_BITS) + 1)
    last, ranks = dict(inherited), {}
    for number, name in enumerate(sorted(names, key=name_order)):
        if owner := next((one for one in (name, folder_of(name)) if one in last), None):
            ranks[name] = last[owner] = last[owner] + 1
        else:
            ranks[name] = (first + number) << _REVISION_BITS
    return ranks


def inherited_ranks(
    entries: Iterable[Entry], changed: Collection[str], missing: Collection[str]
) -> dict[str, int]:
    """The highest rank of each changed file, and of each folder whose files are being replaced.

    So neither a corrected export nor the compaction of an old partition undoes newer files.
    """
    ranks, in_use = dict[str, int](), set[str]()
    for entry in entries:
        name, folder = entry.file.name, folder_of(entry.file.name)
        for owner in (folder, name) if name in changed else (folder,):
            ranks[owner] = max(ranks.get(owner, 0), entry.file.rank)
        if entry.gone is None:
            in_use.add(folder)
    in_use.difference_update(map(folder_of, missing))
    return {owner: rank for owner, rank in ranks.items() if owner not in in_use}
