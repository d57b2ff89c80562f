"""Finds the rows of segments and of the live tail that pass some checks, or the first of them.

In each part, the most selective index gives the candidates. Other indexes, hidden rows, zone maps
and at last the values themselves narrow them. See :mod:`leaf.compiled.value_source` for runs,
cursors and misses. A part counts only once it has been searched without a miss, so the next call
resumes there. Meanwhile some later parts are tried too, only to list the blocks that they lack.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

import numpy as np

from alder_common.compiled.interpreter import bytes_at, words_at
from leaf.compiled.index_source import (
    FINGERPRINTS,
    NO_INDEX,
    SORTED,
    TERM_BITS,
    TERMS,
    find_term,
    probe,
)
from leaf.compiled.page_source import ABSENT, PAGE_BITS, ROW_BITS, Number, Pointer
from leaf.compiled.value_source import (
    CURSOR,
    CURSOR_WORDS,
    FORM,
    HIDDEN,
    INDEX,
    KEY_MAX,
    MISSED,
    PAGE_ROWS,
    PART_BEST,
    PART_COLUMNS,
    PART_HIDES,
    PART_NUMBER,
    PART_ROWS,
    ROWS,
    RUN_WORDS,
    ZONE_ROWS,
    block_of,
    entry,
    fail,
    is_ascending,
    list_of,
    little_endian,
    note_miss,
    number_of,
    open_column,
    part_word,
    sort_key,
    text_of,
)

FIRST_CHECK: Final = RUN_WORDS + 24
_WORDS: Final = range(RUN_WORDS, FIRST_CHECK)
CHECKS, ORDER, DESCENDING, IS_ONLY_ORDER, LIMIT, COUNTS_ONLY, ROOM, BUFFERS = _WORDS[:8]
NEXT, END, WAVE, TRIED, HIDDEN_ROWS, ROWS_LEFT, WORK, FOUND, _SORTED, WORST = _WORDS[8:18]
HAS_TIES, COUNTED, CANDIDATES, SCANNED, PARTS_WITH_ROWS, ESTIMATE = _WORDS[18:]
"""What to search for, where the search is, and what it has found.

``ORDER`` names a column, or is 0. ``BUFFERS`` is the address of BUFFERS_COUNT arrays of ``ROOM``
words. The parts from ``NEXT`` to ``END`` are left, of which up to ``WAVE`` are tried after a miss.
``HIDDEN_ROWS`` is a dict with a serialized Roaring bitmap for each part that hides rows. Sort keys
ascend, also for ``DESCENDING``, and none after ``WORST`` can be among the first.
"""
BUFFERS_COUNT: Final = 4
POSITIONS, _KEYS, _ROWS, _OTHER = range(BUFFERS_COUNT)
CHECK_WORDS: Final = CURSOR_WORDS + 11
_OWN: Final = range(CURSOR_WORDS, CHECK_WORDS)
CHECKED, SIGNS, IS_EQUALITY, IS_PREFIX, IN_LIST, SOUGHT, SOUGHT_TEXT, SOUGHT_COUNT = _OWN[:8]
PATHS, _ENTRIES, _IS_DONE = _OWN[8:]
"""A check begins with a cursor. It accepts a row whose sign against any value is among ``SIGNS``.

``PATHS`` gets a bit for each kind of index that has served it, and bit 0 for zone maps.
"""
LESS, EQUAL, GREATER, NULL = 1, 2, 4, 8
TOO_MANY: Final = -1
WORK_MAX: Final = 1 << 15
"""The loop returns after about so many rows, so that other threads can run."""
SCANNED_ROWS_MAX: Final = 1 << 15
"""No more rows of a segment are read if it has no index."""
_EXACT: Final = 1 << NO_INDEX | 1 << TERMS | 1 << SORTED
"""A bit for each way to list an equality's rows that gives no others."""
_PART_WORK: Final = 128
_ENTRIES_PER_ROW: Final = 64
"""Reading this many entries of an index costs as much as checking one row."""
_CHECKED_ROWS_MAX: Final = 1 << 11
"""More rows are not read to check a range that has an index."""
_ZONES: Final = 13 << PAGE_BITS
_ZONE_WORDS: Final = 5
_RUNS_COOKIE: Final = 12347
_ARRAY_ROWS_MAX: Final = 4096


def buffer_of(run: Pointer, number: Number) -> Pointer:
    """One of the arrays of a run."""
    return words_at(run[BUFFERS] + 8 * number * run[ROOM])


def _sort(keys: Pointer, payload: Pointer, count: Number) -> None:
    """Heapsort by key and then by payload. Both may be the same array."""
    start, end = count >> 1, count
    while end > 1:
        if start:
            start -= 1
            key, load = keys[start], payload[start]
        else:
            end -= 1
            key, load = keys[end], payload[end]
            keys[end], payload[end] = keys[0], payload[0]
        root, child = start, 2 * start + 1
        while child < end:
            if child + 1 < end and (keys[child], payload[child]) < (
                keys[child + 1],
                payload[child + 1],
            ):
                child += 1
            if (key, load) >= (keys[child], payload[child]):
                break
            keys[root], payload[root] = keys[child], payload[child]
            root, child = child, 2 * child + 1
        keys[root], payload[root] = key, load


def _listed(run: Pointer, check: Number, rows: Pointer, room: Number) -> Number:
    """The number of a check's rows in its index. They are listed in order if there is room."""
    sought, found, before = words_at(run[check + SOUGHT]), np.int64(0), run[MISSED]
    for value in range(run[check + SOUGHT_COUNT]):
        found += probe(run, check, sought, run[check + SOUGHT_TEXT], value, rows, found, room)
    if found > room or run[MISSED] > before or run[check + SOUGHT_COUNT] == 1:
        return found
    _sort(rows, rows, found)
    kept = np.int64(0)
    for at in range(found):  # Values with the same hash have the same rows.
        rows[kept] = rows[at]
        kept += at + 1 == found or rows[at] != rows[at + 1]
    return kept


def _sign(value: Number, other: Number) -> Number:
    return np.int64(LESS if value < other else GREATER if value > other else EQUAL)


def _accepts_value(run: Pointer, check: Number, place: Number) -> Any:
    sought, in_list, signs = words_at(run[check + SOUGHT]), run[check + IN_LIST] != 0, np.int64(0)
    if sought[0] < 0:
        is_valid, bits = number_of(run, check, place, in_list)
        for value in range(run[check + SOUGHT_COUNT]):
            signs |= _sign(sort_key(run[check + FORM], bits), sought[value + 1])
        return (signs if is_valid else NULL) & run[check + SIGNS] != 0
    spare, text = sought[0], bytes_at(run[check + SOUGHT_TEXT], 2 * sought[0])
    length, begin = text_of(run, check, place, in_list, run[check + SOUGHT_TEXT] + spare, spare), 0
    for value in range(run[check + SOUGHT_COUNT]):
        own = sought[value + 1] - begin
        sign = _sign(min(length, own) if run[check + IS_PREFIX] else length, own)
        for byte in range(min(length, own)):
            if text[spare + byte] != text[begin + byte]:
                sign = _sign(np.int64(text[spare + byte]), np.int64(text[begin + byte]))
                break
        signs, begin = signs | sign, begin + own
    return (signs if length >= 0 else NULL) & run[check + SIGNS] != 0


def _accepts(run: Pointer, check: Number, row: Number) -> Any:
    first, length = list_of(run, check, row) if run[check + IN_LIST] else (row, np.int64(1))
    for place in range(first, first + length):  # noqa: SIM110  # Numba has no any().
        if _accepts_value(run, check, place):
            return True
    return False


def _zone(run: Pointer, cursor: Number, row: Number) -> tuple[Number, Number, Number]:
    """NULL if a row's zone may have NULL, plus EQUAL if it may have values; and their bounds."""
    signs, low, high = np.int64(NULL | EQUAL), np.int64(-KEY_MAX - 1), np.int64(KEY_MAX)
    if run[cursor + ZONE_ROWS]:
        address, size = block_of(run, cursor, np.int64(_ZONES))
        at, zone = row // run[cursor + ZONE_ROWS] * _ZONE_WORDS, words_at(address)
        if size >= 8 * (at + _ZONE_WORDS):
            signs = NULL * np.int64(zone[at + 1] > 0) | EQUAL * np.int64(zone[at + 1] < zone[at])
            if zone[at + 2]:
                low = sort_key(run[cursor + FORM], zone[at + 3])
                high = sort_key(run[cursor + FORM], zone[at + 4])
    return signs, low, high


def _verdict(run: Pointer, check: Number, row: Number) -> Number:
    """What a zone map says about the rows of a zone: 0 for none, 1 for some, 2 for all."""
    if not run[check + ZONE_ROWS]:
        return np.int64(1)
    (kinds, low, high), sought = _zone(run, check, row), words_at(run[check + SOUGHT])
    signs = kinds & NULL
    for at in range(run[check + SOUGHT_COUNT] if kinds & EQUAL else 0):
        value = sought[at + 1]
        signs |= LESS * (low < value) | EQUAL * (low <= value <= high) | GREATER * (high > value)
    return np.int64(signs & run[check + SIGNS] != 0) + np.int64(signs & ~run[check + SIGNS] == 0)


def _zone_end(run: Pointer, cursor: Number, row: Number) -> Number:
    size = run[cursor + ZONE_ROWS]
    return (row // size + 1) * size if size else np.int64(KEY_MAX)


def _scan(run: Pointer, check: Number, size: Number, rows: Pointer) -> Number:
    """Lists the rows that pass an equality, in a part that has no index for it."""
    step, before = run[check + PAGE_ROWS] if run[check + PAGE_ROWS] else size, run[MISSED]
    found, possible, sought = np.int64(0), np.int64(0), words_at(run[check + SOUGHT])
    pages = (size + step - 1) // step
    for page in range(pages):
        possible += min(step, size - page * step) if _verdict(run, check, page * step) else 0
    if run[MISSED] > before or (run[check + PAGE_ROWS] and possible > SCANNED_ROWS_MAX):
        return np.int64(0 if run[MISSED] > before else TOO_MANY)
    run[check + PATHS] |= possible < size
    for page in range(pages):
        row, end = page * step, min(page * step + step, size)
        if not _verdict(run, check, row):
            continue
        _accepts(run, check, row)  # It lists the page, also after an earlier miss.
        is_single = run[check + SOUGHT_COUNT] == 1 and sought[0] < 0 < run[check + PAGE_ROWS]
        ascends, high = is_single and is_ascending(run, check, row, end), end
        while ascends and row < high:
            middle = row + high >> 1
            if number_of(run, check, middle, np.bool_(False))[1] < sought[1]:
                row = middle + 1
            else:
                high = middle
        while row < end and run[MISSED] == before:
            if _accepts(run, check, row):
                if found == run[ROOM]:
                    return np.int64(TOO_MANY)
                rows[found] = row
                found += 1
            elif ascends:
                break
            row, run[WORK] = row + 1, run[WORK] + 1
    return found


def _intersect(run: Pointer, check: Number, rows: Pointer, count: Number) -> Number:
    """Narrows the rows by the index of a second equality, if that is cheaper than their values."""
    kind, kept, bitmap, before = run[check + INDEX], np.int64(0), np.int64(-1), run[MISSED]
    if kind == TERMS and run[check + SOUGHT_COUNT] == 1:
        sought, text = words_at(run[check + SOUGHT]), run[check + SOUGHT_TEXT]
        bitmap = find_term(run, check, sought, text, np.int64(0))[2]
    if bitmap >= 0:
        address, size = block_of(run, check, TERM_BITS | bitmap)
        if 0 <= size < run[check + ROWS] + 7 >> 3:
            fail(run, check)
        bits = bytes_at(address, max(size, 0))
        for at in range(count if run[MISSED] == before else 0):
            rows[kept] = rows[at]
            kept += bits[rows[at] >> 3] >> (rows[at] & 7) & 1
    elif run[check + _ENTRIES] < min(count * _ENTRIES_PER_ROW, run[ROOM]):
        other, place = buffer_of(run, np.int64(_OTHER)), np.int64(0)
        entries = _listed(run, check, other, run[ROOM])
        for at in range(count if run[MISSED] == before else 0):
            while place < entries and other[place] < rows[at]:
                place += 1
            rows[kept] = rows[at]
            kept += place < entries and other[place] == rows[at]
    else:
        return count
    run[check + _IS_DONE] = _EXACT >> kind & 1
    return kept


def _u16(address: Number, index: Number) -> Number:
    return little_endian(address, index, np.int64(2))


def _has_row(container: Number, cardinality: Number, has_runs: Any, low: Number) -> Any:
    """True if a container of a Roaring bitmap has the low bits of a row."""
    if not has_runs and cardinality > _ARRAY_ROWS_MAX:
        return _u16(container, low >> 4) >> (low & 15) & 1 != 0
    first, stride = (container + 2, 2) if has_runs else (container, 1)
    begin, end = np.int64(0), _u16(container, np.int64(0)) if has_runs else cardinality
    while begin < end:
        middle = begin + end >> 1
        if _u16(first, middle * stride) <= low:
            begin = middle + 1
        else:
            end = middle
    extent = _u16(first, 2 * begin - 1) if begin and has_runs else 0
    return begin > 0 and low <= _u16(first, (begin - 1) * stride) + extent


def _visible(run: Pointer, part: Number, rows: Pointer, count: Number) -> Number:
    """Drops the hidden rows. Their bitmap is in Roaring's portable format, and never stored."""
    is_chunk, number = part_word(run, part, PART_COLUMNS) != 0, part_word(run, part, PART_NUMBER)
    address, size = entry(run, run[HIDDEN_ROWS], np.int64(-1), number << 1 | is_chunk)
    if size < 0:
        note_miss(run, part, np.int64(0), np.int64(HIDDEN))
        return np.int64(0)
    with_runs = _u16(address, np.int64(0)) == _RUNS_COOKIE
    containers = _u16(address, np.int64(1)) + 1
    if not with_runs:
        containers = little_endian(address, np.int64(1), np.int64(4))
    heads = address + (4 + (containers + 7 >> 3) if with_runs else 8)
    container = heads + 4 * containers * (2 if containers >= 4 or not with_runs else 1)
    kept, at = np.int64(0), np.int64(0)
    for own in range(containers):
        high, cardinality = _u16(heads, 2 * own), _u16(heads, 2 * own + 1) + 1
        has_runs = with_runs and bytes_at(address, size)[4 + (own >> 3)] >> (own & 7) & 1 != 0
        while at < count and rows[at] >> 16 <= high:
            row = rows[kept] = rows[at]
            kept += row >> 16 < high or not _has_row(container, cardinality, has_runs, row & 0xFFFF)
            at += 1
        if has_runs:
            container += 2 + 4 * _u16(container, np.int64(0))
        else:
            container += 2 * min(cardinality, _ARRAY_ROWS_MAX)
    for rest in range(at, count):
        rows[kept + rest - at] = rows[rest]
    return kept + count - at


def _checked(run: Pointer, check: Number, rows: Pointer, count: Number, reads: Any) -> Number:
    """Narrows the rows by a check's zone map and, if it ``reads``, by their values."""
    kept, unsure, end, verdict = np.int64(0), np.int64(0), np.int64(0), np.int64(1)
    before = run[MISSED]
    for at in range(count):
        row = rows[kept] = rows[at]
        if row >= end and not run[check + IS_EQUALITY]:
            verdict, end = _verdict(run, check, row), _zone_end(run, check, row)
        unsure += verdict == 1
        is_met = _accepts(run, check, row) if reads and verdict == 1 else verdict > 0
        # After a miss the rows stay, so that later checks list their blocks in the same round.
        kept += is_met or run[MISSED] > before
    run[check + PATHS] |= kept < count and not reads
    run[check + _IS_DONE] = not unsure
    is_range = run[check + INDEX] and not run[check + IS_EQUALITY]
    return np.int64(TOO_MANY) if reads == 0 and is_range and unsure > _CHECKED_ROWS_MAX else kept


def _key_bounds(run: Pointer, row: Number) -> tuple[Number, Number]:
    """The best and the worst sort key in the zone of a row."""
    kinds, low, high = _zone(run, np.int64(CURSOR), row)
    best, worst = (~high, ~low) if run[DESCENDING] else (low, high)
    return best, np.int64(KEY_MAX) if kinds & NULL else worst


def _worst_needed(run: Pointer, rows: Pointer, count: Number) -> Number:
    """A sort key that enough of the rows reach, according to their zones."""
    keys, zones, end = buffer_of(run, np.int64(_OTHER)), np.int64(0), np.int64(0)
    sizes = words_at(run[BUFFERS] + 8 * _OTHER * run[ROOM] + 8 * (run[ROOM] >> 1))
    for at in range(count):
        if rows[at] >= end:
            if zones == run[ROOM] >> 1:
                break
            keys[zones], sizes[zones] = _key_bounds(run, rows[at])[1], 0
            zones, end = zones + 1, _zone_end(run, np.int64(CURSOR), rows[at])
        sizes[zones - 1] += 1
    _sort(keys, sizes, zones)
    missing = run[LIMIT]
    for zone in range(zones):
        missing -= sizes[zone]
        if missing <= 0:
            return keys[zone]
    return np.int64(KEY_MAX)


def _collect(run: Pointer, part: Number, rows: Pointer, count: Number) -> Number:
    """Writes the rows that may be among the first behind the found ones. Returns their number."""
    positions, keys = buffer_of(run, np.int64(POSITIONS)), buffer_of(run, np.int64(_KEYS))
    found, cursor, worst, before = run[FOUND], np.int64(CURSOR), run[WORST], run[MISSED]
    has_many, best, end = count >> 1 > run[LIMIT], np.int64(-KEY_MAX - 1), np.int64(0)
    if run[ORDER]:
        open_column(run, cursor, part, run[ORDER])
        worst = min(worst, _worst_needed(run, rows, count)) if has_many else worst
    else:
        count = min(count, run[LIMIT] - found)
    for at in range(count if run[MISSED] == before else 0):
        key = np.int64(0)
        if run[ORDER]:
            if has_many and rows[at] >= end:
                best, end = _key_bounds(run, rows[at])[0], _zone_end(run, cursor, rows[at])
            if best > worst:
                continue
            is_valid, bits = number_of(run, cursor, rows[at], np.bool_(False))
            key = sort_key(run[cursor + FORM], bits) ^ -run[DESCENDING]
            if is_valid and key == KEY_MAX:
                run[IS_ONLY_ORDER] = 0  # It ties with NULL, so the caller must sort.
            key = key if is_valid else np.int64(KEY_MAX)
        if key <= worst:
            if found == run[ROOM]:
                return np.int64(TOO_MANY)
            positions[found], keys[found] = part << ROW_BITS | rows[at], key
            found += 1
    return found - run[FOUND]


def _keep_first(run: Pointer) -> None:
    """Sorts the found rows, and keeps the first, with those that tie with the last of them."""
    keys, kept = buffer_of(run, np.int64(_KEYS)), min(run[FOUND], run[LIMIT])
    _sort(keys, buffer_of(run, np.int64(POSITIONS)), run[FOUND])
    if kept == run[LIMIT]:
        run[WORST] = keys[kept - 1]
    keeps_ties = not run[IS_ONLY_ORDER]
    while keeps_ties and kept < run[FOUND] and keys[kept] == run[WORST]:
        kept += 1
    run[FOUND], run[_SORTED], run[HAS_TIES] = kept, kept, 0
    for at in range(1, kept if keeps_ties else 0):
        run[HAS_TIES] |= keys[at] == keys[at - 1]


def _choose(run: Pointer, part: Number) -> Number:
    """The equality whose index has the fewest rows, or one without an index; 0 for no rows."""
    chosen, least, before = np.int64(0), np.int64(KEY_MAX), run[MISSED]
    last = FIRST_CHECK + run[CHECKS] * CHECK_WORDS
    for check in range(FIRST_CHECK, last, CHECK_WORDS):
        open_column(run, check, part, run[check + CHECKED])
        run[check + _IS_DONE], run[check + _ENTRIES] = 0, KEY_MAX
    for check in range(FIRST_CHECK, last, CHECK_WORDS):
        if run[check + FORM] == ABSENT and not run[check + SIGNS] & NULL:
            return np.int64(0)
    for check in range(FIRST_CHECK, last, CHECK_WORDS):
        if run[check + IS_EQUALITY] and run[check + INDEX]:
            run[check + PATHS] |= 1 << run[check + INDEX]
            run[check + _ENTRIES] = _listed(run, check, run, np.int64(0))
        if run[check + IS_EQUALITY] and (not chosen or run[check + _ENTRIES] < least):
            chosen, least = np.int64(check), run[check + _ENTRIES]
    return chosen if least and run[MISSED] == before else np.int64(0)


def _search_part(run: Pointer, part: Number) -> Number:
    """Returns the number of candidates, or TOO_MANY. Keeps its rows unless the run has a miss."""
    before, rows = run[MISSED], buffer_of(run, np.int64(_ROWS))
    chosen, last = _choose(run, part), FIRST_CHECK + run[CHECKS] * CHECK_WORDS
    if not chosen:
        return np.int64(0)
    is_segment, hides = not part_word(run, part, PART_COLUMNS), part_word(run, part, PART_HIDES)
    count, kind = run[chosen + _ENTRIES], run[chosen + INDEX]
    run[chosen + _IS_DONE] = _EXACT >> kind & 1
    if kind and run[COUNTS_ONLY] and run[CHECKS] == 1 and run[chosen + _IS_DONE] and not hides:
        if not before:
            run[COUNTED] += count
            run[CANDIDATES] += count
            run[PARTS_WITH_ROWS] += 1
        return count
    if not kind:
        count = _scan(run, chosen, part_word(run, part, PART_ROWS), rows)
    least = count
    if is_segment and not before:
        run[ESTIMATE] = max(run[ESTIMATE], run[CANDIDATES] + least)
    if not 0 <= least <= (min(run[ROWS_LEFT], run[ROOM]) if is_segment else run[ROOM]):
        return np.int64(TOO_MANY)
    if kind:
        count = _listed(run, chosen, rows, run[ROOM])
    if kind == FINGERPRINTS:  # Most of their rows have other values, and are no candidates.
        count = _checked(run, chosen, rows, count, np.int64(1))
        run[chosen + _IS_DONE] = 1
    for check in range(FIRST_CHECK, last, CHECK_WORDS):
        is_indexed = run[check + IS_EQUALITY] and run[check + INDEX] and check != chosen
        if is_indexed and count and run[MISSED] == before:
            count = _intersect(run, check, rows, count)
    candidates, run[WORK] = count, run[WORK] + least
    if hides and count and run[MISSED] == before:
        count = _visible(run, part, rows, count)
    for reads in range(2):
        for check in range(FIRST_CHECK, last if run[MISSED] == before else 0, CHECK_WORDS):
            if count > 0 and not run[check + _IS_DONE]:
                count = _checked(run, check, rows, count, reads)
    if count > 0 and run[MISSED] == before and not run[COUNTS_ONLY]:
        count = _collect(run, part, rows, count)
    if count < 0 and run[MISSED] == before:
        return count
    if not run[MISSED]:
        run[COUNTED if run[COUNTS_ONLY] else FOUND] += count
        run[SCANNED] += candidates
        run[CANDIDATES] += candidates * is_segment
        run[ROWS_LEFT] -= least * is_segment
        run[PARTS_WITH_ROWS] += is_segment and least > 0
    return least


def search(run: Pointer) -> int:
    """Searches parts until all are done, a block is missing or the work is large.

    Returns TOO_MANY if a part has more candidates than are allowed, and otherwise 0.
    """
    part, wave, expected = run[NEXT], run[WAVE], run[FOUND]
    run[MISSED] = run[WORK] = 0
    while part < run[END] and wave and run[WORK] < WORK_MAX:
        best, is_full = part_word(run, part, PART_BEST), run[_SORTED] >= run[LIMIT]
        is_beaten = best > run[WORST] or (best == run[WORST] < KEY_MAX and run[IS_ONLY_ORDER])
        if not ((is_full and is_beaten) if run[ORDER] else run[FOUND] >= run[LIMIT]):
            count = _search_part(run, part)
            if count < 0:
                return 0 if run[MISSED] else TOO_MANY
            expected += count
            run[WORK] += _PART_WORK
        part += 1
        if run[MISSED]:
            wave, run[TRIED] = wave - 1 if expected < run[LIMIT] else 0, max(run[TRIED], part)
            continue
        run[NEXT], expected = part, run[FOUND] if run[FOUND] < run[LIMIT] else 0
        is_due = run[FOUND] >= run[LIMIT] and run[FOUND] - run[_SORTED] > run[LIMIT] >> 2
        if run[ORDER] and (is_due or (part == run[END] and run[FOUND] > run[_SORTED])):
            _keep_first(run)
    return 0


HELPERS: Final = (
    *(buffer_of, _sort, _listed, _sign, _accepts_value, _accepts, _zone, _verdict, _zone_end),
    *(_scan, _intersect, _u16, _has_row, _visible, _checked, _key_bounds, _worst_needed),
    *(_collect, _keep_first, _choose, _search_part),
)
"""The functions that loops call."""
POINTER_TYPES: Final[Mapping[Callable[..., int], tuple[str, ...]]] = {search: ("int64",)}
