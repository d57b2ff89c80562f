"""Finds the rows in which two copies of a shard differ, by comparing checksums of offset ranges.

A range whose checksums differ is split repeatedly, until it is short enough to compare row by row.
Each step examines a limited number of differing ranges; any further differing ranges are only
counted. This module does no I/O: it decides which ranges its caller should fetch next.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from alder.v1 import proof_pb2
from alder_server.verify.model import Finding, Kind, Range

PARTS: Final = 32
"""The number of parts into which a range with a difference is divided."""
OFFSETS_SINGLE_MAX: Final = 64
"""Ranges with no more offsets than this are compared row by row."""
RANGES_FOLLOWED_MAX: Final = 32
"""The maximum number of differing ranges examined per step, which keeps responses small."""


def cut_up(one: Range, parts: int, offsets_min: int = 1) -> list[Range]:
    """Splits an offset range into subranges of about the same size.

    ``parts`` is the maximum number of subranges. Fewer are made if a subrange would otherwise be
    shorter than ``offsets_min``.
    """
    count = max(1, min(parts, one.offsets // offsets_min))
    bounds = [one.begin + one.offsets * part // count for part in range(count + 1)]
    return [Range(one.key, begin, end) for begin, end in pairwise(bounds)]


def same(a: proof_pb2.RangeDigest, b: proof_pb2.RangeDigest, deaths: bool) -> bool:
    """True if two copies of an offset range have the same row counts and checksums.

    If ``deaths`` is true, the copies must also agree on which rows were replaced or deleted.
    """
    if (a.deaths, a.deaths_digest) != (b.deaths, b.deaths_digest) and deaths:
        return False
    same_rows = (a.rows, a.rows_digest) == (b.rows, b.rows_digest)
    same_quarantine = (a.quarantined, a.quarantined_digest) == (b.quarantined, b.quarantined_digest)
    return same_rows and same_quarantine


@dataclass(frozen=True, slots=True)
class Step:
    """The next step in the search for differing rows: what to fetch from both copies of a shard.

    The field ``ranges`` contains the offset ranges to compare by checksum. The field ``single``
    contains the ranges that are short enough to compare row by row.
    """

    ranges: tuple[Range, ...] = ()
    single: tuple[Range, ...] = ()
    left_over: int = 0
    """The number of differing ranges that are not examined further."""


def next_step(
    asked: Sequence[Range],
    log: Sequence[proof_pb2.RangeDigest],
    serving: Sequence[proof_pb2.RangeDigest],
    deaths: bool,
) -> Step:
    """Compares the checksums of the requested offset ranges, and decides what to fetch next.

    If a range differs and is long, it is split into subranges. If it differs and is short, its rows
    are fetched and compared next.
    """
    pairs = zip(asked, log, serving, strict=True)
    differing = [one for one, a, b in pairs if not same(a, b, deaths)]
    followed = differing[:RANGES_FOLLOWED_MAX]
    long = [one for one in followed if one.offsets > OFFSETS_SINGLE_MAX]
    return Step(
        ranges=tuple(part for one in long for part in cut_up(one, PARTS, OFFSETS_SINGLE_MAX // 2)),
        single=tuple(one for one in followed if one.offsets <= OFFSETS_SINGLE_MAX),
        left_over=len(differing) - len(followed),
    )


def findings_of(
    shard: int,
    log: Sequence[proof_pb2.StoredRow],
    serving: Sequence[proof_pb2.StoredRow],
    unreadable: Sequence[proof_pb2.DamagedRows],
    deaths: bool,
) -> list[Finding]:
    """Compares the rows of a rebuilt shard and of the serving shard, and returns the differences.

    The differences are sorted by source, partition and offset.
    """
    expected, found = _by_place(log), _by_place(serving)
    pairs = ((expected.get(place), found.get(place)) for place in sorted({*expected, *found}))
    return [finding for a, b in pairs if (finding := _finding(shard, a, b, unreadable, deaths))]


_Place = tuple[str, int, int, int, bool]


def _by_place(rows: Sequence[proof_pb2.StoredRow]) -> Mapping[_Place, proof_pb2.StoredRow]:
    return {
        (row.source, row.partition, row.offset, row.ordinal, bool(row.quarantined)): row
        for row in rows
    }


def _finding(
    shard: int,
    log: proof_pb2.StoredRow | None,
    serving: proof_pb2.StoredRow | None,
    unreadable: Sequence[proof_pb2.DamagedRows],
    deaths: bool,
) -> Finding | None:
    some = log or serving
    if some is None:
        return None
    if serving is None and _is_unreadable(some, unreadable):
        return None
    if log is None or serving is None:
        kind, detail = _MISSING[bool(some.quarantined), log is None]
    elif log.digest != serving.digest:
        kind, detail = _OTHER[bool(some.quarantined)]
    elif deaths and list(log.killers) != list(serving.killers):
        kind = Kind.DEATHS
        detail = f"according to the log {_died(log)}, in the serving shard {_died(serving)}"
    else:
        return None
    where = f"{some.source}/{some.partition}/{some.offset}"
    if some.HasField("ordinal"):
        where += f"/{some.ordinal}"
    return Finding(
        kind,
        shard,
        detail,
        where,
        some.key or where,
        None if log is None else _document(log),
        None if serving is None else _document(serving),
    )


_MISSING: Final = {
    (False, False): (Kind.LOST, "the row is in the log but not in the serving shard"),
    (False, True): (Kind.EXTRA, "the row is in the serving shard but not in the log"),
    (True, False): (
        Kind.QUARANTINE,
        "the record should be in quarantine according to the log, but is not",
    ),
    (True, True): (
        Kind.QUARANTINE,
        "the record is in quarantine, but should not be according to the log",
    ),
}
_OTHER: Final = {
    False: (Kind.ALTERED, "the served document differs from the one in the log"),
    True: (Kind.QUARANTINE, "the quarantined record or its reason's code differs from the log"),
}


def _is_unreadable(row: proof_pb2.StoredRow, unreadable: Sequence[proof_pb2.DamagedRows]) -> bool:
    """True if damaged data could explain why a row is missing from the serving shard.

    Damaged rows are reported together in one finding, so such a row needs no finding of its own. If
    the offsets of some damaged rows are unknown, the result is true for every row.
    """
    if any(not damage.births for damage in unreadable):
        return True
    return any(
        (one.source, one.partition) == (row.source, row.partition)
        and one.begin_offset <= row.offset < one.end_offset
        for damage in unreadable
        for one in damage.births
    )


def _died(row: proof_pb2.StoredRow) -> str:
    return (
        f"it was replaced or deleted at {', '.join(row.killers)}" if row.killers else "it is live"
    )


def _document(row: proof_pb2.StoredRow) -> str:
    cut_off = row.document_bytes > len(row.document.encode())
    return f"{row.document}… ({row.document_bytes} bytes)" if cut_off else row.document
