"""Remembers the offsets of a producer's records, so that a retry can be compared. Does no I/O.

A *run* is a range of sequence numbers at consecutive offsets. The producer's own entry describes
its newest run. Earlier runs are in numbered *pages*, of which only the last one, the *open* page,
changes. Pages are stored as producer entries with a state.
"""

import struct
from bisect import bisect_right
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from alder_log.producers import Producer, has_random_name, page_key

PAGE_RUNS: Final = 32
_NUMBER_BYTES: Final = 8
_RUN: Final = struct.Struct(">qqIq")
Lookup = Callable[[bytes], Producer]


class Run(NamedTuple):
    """The sequence numbers ``[begin, end)``, of which the first is at ``offset``."""

    begin: int
    end: int
    partition: int
    offset: int


def close_run(key: bytes, producer: Producer, lookup: Lookup) -> dict[bytes, bytes]:
    """Adds the producer's newest run to its pages. Returns the entries to store."""
    run, entries = _newest_run(producer), {}
    # A producer that starts at 0 may find the pages of a forgotten one with the same name.
    page = lookup(page_key(key)) if run.begin else Producer()
    number, packed = _split_page(page)
    if len(packed) >= PAGE_RUNS * _RUN.size:
        # Every plain append of a client has such a producer, and they would displace all others.
        if not has_random_name(key):
            entries[page_key(key, number)] = page.encode()
        number, packed = number + 1, b""
    state = number.to_bytes(_NUMBER_BYTES) + packed + _RUN.pack(*run)
    ends = {run.partition: producer.ends[run.partition]}
    entries[page_key(key)] = Producer(producer.used_us, run.end, ends=ends, state=state).encode()
    return entries


def find_runs(key: bytes, begin: int, end: int, lookup: Lookup) -> tuple[list[Run], bool]:
    """Locates stored sequence numbers. The flag is true if a page with some of them is gone.

    Releases without pages recorded only the newest run, so the result may lack their others.
    """
    runs, is_forgotten = [_newest_run(lookup(key))], False
    if begin < runs[0].begin:
        open_page = lookup(page_key(key))
        count, _ = _split_page(open_page)

        def page_at(number: int) -> Producer:
            return open_page if number == count else lookup(page_key(key, number))

        # The oldest pages are removed first, and a missing one counts as ending at 0.
        first = bisect_right(range(count), begin, key=lambda number: page_at(number).next_sequence)
        for page in map(page_at, range(first, count + 1)):
            runs += _runs_in(page)
            if page.next_sequence >= end:
                break
        is_forgotten = first > 0 and begin < min(runs).begin
    return [
        Run(low, high, run.partition, run.offset + low - run.begin)
        for run in sorted(runs)
        if (low := max(run.begin, begin)) < (high := min(run.end, end))
    ], is_forgotten


def _newest_run(producer: Producer) -> Run:
    begin, end, partition = producer.last_sequence, producer.next_sequence, producer.last_partition
    return Run(begin, end, partition, producer.ends[partition] - (end - begin))


def _split_page(page: Producer) -> tuple[int, bytes]:
    state = page.state or b""
    return int.from_bytes(state[:_NUMBER_BYTES]), state[_NUMBER_BYTES:]


def _runs_in(page: Producer) -> Iterator[Run]:
    return map(Run._make, _RUN.iter_unpack(_split_page(page)[1]))
