"""Parses times from strings that may have AM or PM, a zone's abbreviation, or no zone at all.

Words after the time of day are rewritten as a 24-hour time with a UTC offset, which
:mod:`tailer.rows.text_times` then parses.
"""

from functools import cache
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder_common.sql.time_names import AMBIGUOUS_ZONES, ZONE_OFFSETS
from tailer.decode.engine import Engine
from tailer.decode.time_grammar import hours_of_day, unambiguous_times
from tailer.rows.text_times import times_in_texts

_OTHER_MEANINGS: Final = (
    ("AST", "+03:00", "Asia/Aden Asia/Baghdad Asia/Bahrain Asia/Kuwait Asia/Qatar Asia/Riyadh"),
    ("BST", "+06:00", "Asia/Dacca Asia/Dhaka"),
    ("CDT", "-04:00", "America/Havana Cuba"),
    ("CST", "-05:00", "America/Havana Cuba"),
    ("CST", "+08:00", "Asia/Chongqing Asia/Chungking Asia/Harbin Asia/Shanghai PRC"),
    ("CST", "+08:00", "Asia/Macao Asia/Macau Asia/Taipei ROC"),
    ("IST", "+01:00", "Eire Europe/Dublin"),
    ("IST", "+02:00", "Asia/Jerusalem Asia/Tel_Aviv Israel"),
    ("PST", "+08:00", "Asia/Manila"),
)
"""The zones in which an abbreviation has another offset than its most common one.

The machine's zone database would also tell, but replicas must not depend on their machines.
"""
_HAS_WORD: Final = r":\d\d([.,]\d+)?( [+-]\d{4})? ?[A-Za-z]{2}"
_LEAP: Final = r"(\d:(?:29|44|59):|[T ]\d\d(?:29|44|59))60(?:[.,]\d+)?(\D|$)"
"""Second 60 of a minute that is the last one of an hour in UTC, in a zone of any usual offset."""
_PARTS: Final = (
    r"^(?P<date>.*?[ T:])(?P<hour>\d\d?)(?P<minutes>:\d\d(?::\d\d(?:[.,]\d+)?)?)"
    r"(?: ?(?P<half>[AaPp])[Mm])?(?P<offset> ?[+-]\d\d(?::?\d\d)?)?(?: ?(?P<name>[A-Za-z]+))?"
    r"(?P<rest>(?: .*)?)$"
)


def times_in_zone(texts: pa.Array, engine: Engine, zone: str = "") -> pa.Array:
    """Parses strings as microseconds since 1970 UTC; null for a string that is not a time.

    A time without a zone of its own is in ``zone``, or in UTC if that is empty.
    """
    has_word = pc.fill_null(pc.match_substring_regex(texts, _HAS_WORD), False)
    if has_word.true_count:
        texts = pc.replace_with_mask(texts, has_word, _replace_words(texts.filter(has_word), zone))
    with engine.in_zone(zone):
        return times_in_texts(texts, engine, default_zone="" if zone else "Z")


def times_in_any_format(texts: pa.Array, engine: Engine, zone: str = "") -> pa.Array:
    """Like :func:`times_in_zone`, but also for every format that is found in the lines of logs.

    A leap second is the last microsecond of its minute, which keeps its date and its order.
    """
    times = _times_without_leaps(texts, engine, zone)
    if times.null_count == texts.null_count:
        return times
    is_leap = pc.and_(times.is_null(), pc.match_substring_regex(texts, _LEAP).fill_null(False))
    if not is_leap.true_count:
        return times
    earlier = pc.replace_substring_regex(texts.filter(is_leap), _LEAP, r"\159\2")
    found = pc.add(_times_without_leaps(earlier, engine, zone), 999_999)
    return pc.replace_with_mask(times, is_leap, found)


def _times_without_leaps(texts: pa.Array, engine: Engine, zone: str) -> pa.Array:
    times = times_in_zone(texts, engine, zone)
    if times.null_count == texts.null_count:
        return times
    # The grammar takes milliseconds to compile, which strings without a time of day don't need.
    has_clock = pc.match_substring_regex(texts, r"\d[:.]\d\d?[:.]\d|\d:\d\d").fill_null(False)
    is_left = pc.and_(pc.is_null(times), has_clock)
    if not is_left.true_count:
        return times
    found = times_in_zone(unambiguous_times(texts.filter(is_left)), engine, zone)
    return pc.replace_with_mask(times, is_left, found)


def _replace_words(texts: pa.Array, zone: str) -> pa.Array:
    """Rewrites AM, PM and known abbreviations. A string with any other word stays as it is."""
    date, hour, minutes, half, offset, name, rest = pc.extract_regex(texts, _PARTS).flatten()
    hour = hours_of_day(hour, half)
    names, offsets = _offsets_in(zone)
    named_offset = offsets.take(pc.index_in(pc.ascii_upper(name), names))
    offset = pc.if_else(pc.equal(offset, ""), named_offset, offset)
    return pc.coalesce(pc.binary_join_element_wise(date, hour, minutes, offset, rest, ""), texts)


@cache
def _offsets_in(zone: str) -> tuple[pa.Array, pa.Array]:
    """The abbreviations, and the text that replaces each of them in a collection with this zone."""
    own = {name: offset for name, offset, zones in _OTHER_MEANINGS if zone in zones.split()}
    offsets = ZONE_OFFSETS | AMBIGUOUS_ZONES | own
    texts = (" +00:00" if offset == "Z" else f" {offset}" for offset in offsets.values())
    return pa.array(["", *offsets]), pa.array(["", *texts])
