"""Finds the rows of segments and of the live tail that pass some checks.

It returns all of them or the first ones, counts them, or aggregates them
(:mod:`leaf.compiled.group_source`).

In each part, the most selective index gives the candidates. Other indexes, zone maps, hidden rows
and at last the values themselves narrow them. See :mod:`leaf.compiled.value_source` for runs,
cursors and misses. A part counts only once it has been searched without a miss, so the next call
resumes there. Meanwhile some later parts are tried too, only to list the blocks that they lack.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

import numpy as np

from alder_common.compiled.interpreter import bytes_at, words_at
from leaf.compiled.group_source import add_to_groups, expects_many_strings
from leaf.compiled.hidden_source import drop_hidden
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
    BATCH_ROWS,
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
    first_from,
    is_ascending,
    list_of,
    note_miss,
    number_of,
    open_column,
    part_word,
    read_numbers,
    sort_key,
    text_of,
)

FIRST_CHECK: Final = RUN_WORDS + 26
_WORDS: Final = range(RUN_WORDS, FIRST_CHECK)
CHECKS, ORDER, DESCENDING, IS_ONLY_ORDER, LIMIT, COUNTS_ONLY, ROOM, BUFFERS = _WORDS[:8]
NEXT, END, WAVE, TRIED, HIDDEN_ROWS, ROWS_LEFT, WORK, FOUND, _SORTED, WORST = _WORDS[8:18]
HAS_TIES, COUNTED, CANDIDATES, SCANNED, PARTS_WITH_ROWS, ESTIMATE, GROUPING, ESTIMATES = _WORDS[18:]
"""What to search for, where the search is, and what it has found.

``ORDER`` names a column, or is 0. ``BUFFERS`` is the address of BUFFERS_COUNT arrays of ``ROOM``
words. The parts from ``NEXT`` to ``END`` are left, of which up to ``WAVE`` are tried after a miss.
``HIDDEN_ROWS`` is a dict with serialized Roaring bitmaps for each part that hides rows. Sort keys
ascend, also for ``DESCENDING``, and none after ``WORST`` can be among the first. ``GROUPING`` is
where the run has its grouping, or 0. While it ``ESTIMATES``, candidates are only ``COUNTED``.
"""
HIDDEN_LAYERS: Final = 2
BUFFERS_COUNT: Final = 5
POSITIONS, _KEYS, _ROWS, _OTHER, _VALUES = range(BUFFERS_COUNT)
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
_BY_ZONES: Final = -1
_LISTED_ROWS_FEW: Final = 1 << 12
"""For more candidates, an aggregation checks if zone maps leave fewer rows than the index."""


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


def _visible(run: Pointer, part: Number, rows: Pointer, count: Number) -> Number:
    """Drops the rows that any of a part's bitmaps hides."""
    is_chunk, number = part_word(run, part, PART_COLUMNS) != 0, part_word(run, part, PART_NUMBER)
    spare = run[BUFFERS] + 8 * _VALUES * run[ROOM]
    for layer in range(HIDDEN_LAYERS):
        high = np.int64(-1 - layer)
        address, size = entry(run, run[HIDDEN_ROWS], high, number << 1 | is_chunk)
        if size < 0:
            note_miss(run, part, np.int64(0), np.int64(HIDDEN))
            return np.int64(0)
        count = drop_hidden(address, size, rows, count, spare)
    return count


def _compared(
    run: Pointer, check: Number, rows_address: Number, at: Number, end: Number, kept: Number
) -> Number:
    """Moves those of ``rows[at:end]`` that pass a check to ``kept``. Returns their end."""
    rows, sought, before = words_at(rows_address), words_at(run[check + SOUGHT]), run[MISSED]
    if sought[0] >= 0 or run[check + IN_LIST]:
        for place in range(at, end):
            rows[kept] = rows[place]
            kept += _accepts(run, check, rows[place]) or run[MISSED] > before
        return kept
    form, wanted = run[check + FORM], run[check + SIGNS]
    address = run[BUFFERS] + 8 * _VALUES * run[ROOM]
    values, valid = words_at(address), words_at(address + 8 * BATCH_ROWS)
    signs = words_at(address + 16 * BATCH_ROWS)
    for first in range(at, end, BATCH_ROWS):
        size = min(BATCH_ROWS, end - first)
        read_numbers(run, check, words_at(rows_address + 8 * first), size, values, valid)
        for place in range(size):
            values[place], signs[place] = sort_key(form, values[place]), 0
        for number in range(run[check + SOUGHT_COUNT]):
            other = sought[number + 1]
            for place in range(size):
                signs[place] |= _sign(values[place], other)
        # After a miss the rows stay, so that later checks list their blocks in the same round.
        has_missed = run[MISSED] > before
        for place in range(size):
            rows[kept] = rows[first + place]
            kept += ((signs[place] if valid[place] else NULL) & wanted != 0) | has_missed
    return kept


def _checked(run: Pointer, check: Number, count: Number, reads: Any) -> Number:
    """Narrows the candidates by a check's zone map and, if it ``reads``, by their values."""
    address = run[BUFFERS] + 8 * _ROWS * run[ROOM]
    rows, kept, unsure, at = words_at(address), np.int64(0), np.int64(0), np.int64(0)
    before = run[MISSED]
    while at < count:
        verdict, end = np.int64(1), count
        if not run[check + IS_EQUALITY]:
            verdict = _verdict(run, check, rows[at])
            end = first_from(rows, at + 1, count, _zone_end(run, check, rows[at]))
        unsure += end - at if verdict == 1 else 0
        if reads and verdict == 1:
            kept = _compared(run, check, address, at, end, kept)
        elif verdict or run[MISSED] > before:
            for place in range(at, end if kept < at else at):
                rows[kept + place - at] = rows[place]
            kept += end - at
        at = end
    run[check + PATHS] |= kept < count and not reads
    run[check + _IS_DONE] = not unsure
    is_range = run[check + INDEX] and not run[check + IS_EQUALITY] and not run[GROUPING]
    return np.int64(TOO_MANY) if reads == 0 and is_range and unsure > _CHECKED_ROWS_MAX else kept


def _zone_rows(run: Pointer, part: Number, rows: Pointer, room: Number) -> Number:
    """The number of rows that no check's zone map excludes. They are listed if there is room."""
    row, size, found = np.int64(0), part_word(run, part, PART_ROWS), np.int64(0)
    while row < size:
        end, is_possible = size, True
        for check in range(FIRST_CHECK, FIRST_CHECK + run[CHECKS] * CHECK_WORDS, CHECK_WORDS):
            end = min(end, _zone_end(run, check, row))
            if not run[check + IS_EQUALITY] and not _verdict(run, check, row):
                is_possible, run[check + PATHS] = False, run[check + PATHS] | 1
        if is_possible:
            for own in range(row, end if found + end - row <= room else row):
                rows[found + own - row] = own
            found += end - row
        row = end
    return found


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
    """The equality whose index has the fewest rows, or one without an index.

    Returns 0 if no row can match, and _BY_ZONES if there is no equality.
    """
    chosen, least, before = np.int64(_BY_ZONES), np.int64(KEY_MAX), run[MISSED]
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
        if run[check + IS_EQUALITY] and (chosen < 0 or run[check + _ENTRIES] < least):
            chosen, least = np.int64(check), run[check + _ENTRIES]
    return chosen if least and run[MISSED] == before else np.int64(0)


def _narrow(run: Pointer, part: Number, chosen: Number, count: Number) -> tuple[Number, Number]:
    """Checks the candidates. Returns how many the indexes leave, and how many match or TOO_MANY."""
    before, rows = run[MISSED], buffer_of(run, np.int64(_ROWS))
    last = FIRST_CHECK + run[CHECKS] * CHECK_WORDS
    if chosen > 0 and run[chosen + INDEX] == FINGERPRINTS:
        count = _checked(run, chosen, count, np.int64(1))  # Most of them have other values.
        run[chosen + _IS_DONE] = 1
    for check in range(FIRST_CHECK, last, CHECK_WORDS):
        is_indexed = run[check + IS_EQUALITY] and run[check + INDEX] and check != chosen
        if is_indexed and count and run[MISSED] == before:
            count = _intersect(run, check, rows, count)
    candidates = count
    for reads in range(2):
        if reads and count > 0 and part_word(run, part, PART_HIDES) and run[MISSED] == before:
            count = _visible(run, part, rows, count)
        for check in range(FIRST_CHECK, last if run[MISSED] == before else 0, CHECK_WORDS):
            if count > 0 and not run[check + _IS_DONE]:
                count = _checked(run, check, count, reads)
    return candidates, count


def _search_part(run: Pointer, part: Number) -> Number:
    """Returns the number of candidates, or TOO_MANY. Keeps its rows unless the run has a miss."""
    before, rows = run[MISSED], buffer_of(run, np.int64(_ROWS))
    chosen = _choose(run, part)
    if not chosen:
        return np.int64(0)
    is_segment, hides = not part_word(run, part, PART_COLUMNS), part_word(run, part, PART_HIDES)
    count = run[chosen + _ENTRIES] if chosen > 0 else np.int64(KEY_MAX)
    if chosen < 0 or (run[GROUPING] and count > _LISTED_ROWS_FEW):
        in_zones = _zone_rows(run, part, rows, np.int64(0))
        if in_zones < count:
            chosen, count = np.int64(_BY_ZONES), in_zones
    if run[ESTIMATES] and expects_many_strings(run, run[GROUPING], part, run[COUNTED] + count):
        return np.int64(TOO_MANY)
    if run[ESTIMATES] or run[MISSED] > before:
        run[COUNTED] += 0 if run[MISSED] else count
        return np.int64(0)
    if chosen > 0:
        kind = run[chosen + INDEX]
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
    if chosen < 0:
        _zone_rows(run, part, rows, run[ROOM])
    elif run[chosen + INDEX]:
        count = _listed(run, chosen, rows, run[ROOM])
    run[WORK] += least
    candidates, count = _narrow(run, part, chosen, count if run[MISSED] == before else np.int64(0))
    if count > 0 and run[MISSED] == before and not run[COUNTS_ONLY]:
        address = run[BUFFERS] + 8 * _ROWS * run[ROOM]
        if not run[GROUPING]:
            count = _collect(run, part, rows, count)
        else:
            count = 0 if add_to_groups(run, run[GROUPING], part, address, count) else TOO_MANY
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
    *(_scan, _intersect, _visible, _compared, _checked, _zone_rows),
    *(_key_bounds, _worst_needed, _narrow),
    *(_collect, _keep_first, _choose, _search_part),
)
"""The functions that loops call."""
POINTER_TYPES: Final[Mapping[Callable[..., int], tuple[str, ...]]] = {search: ("int64",)}
