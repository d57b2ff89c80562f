"""Parses times from strings: common ISO 8601 forms, mail and HTTP dates, and Unix timestamps.

A time without a zone is in the engine's zone. No result depends on other strings. Dates with an
ambiguous order of day and month (``05/06/2024``) are not parsed, nor are numeric dates with
two-digit years.

Most strings are in the ISO form that DuckDB parses. The others are grouped by *shape*: strings of
one shape have digits, letters and punctuation at the same positions. So one regular expression
match per shape locates the year, month and other fields in all strings of that shape.
"""

import re
from collections.abc import Mapping
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder_common.sql.time_names import MAIL_ZONES, MONTH_NUMBERS
from tailer.decode.engine import Engine
from tailer.rows.epochs import epoch_times

_CAST: Final = "epoch_us(try_cast(v AS TIMESTAMPTZ))"
_LENGTH_MAX: Final = 80
_Bytes = NDArray[np.uint8]
"""A matrix of characters with one row per string; all strings have the same length."""
_DAY: Final = r"(?P<day>\d\d?)"
_MONTH: Final = r"(?P<month>[A-Za-z]{3})"
_CLOCK: Final = r"(?P<hour>\d\d?):(?P<minute>\d\d)(?::(?P<second>\d\d(?:\.\d+)?))?"
_ZONE: Final = r"(?P<zone>[+-]\d\d:?\d\d|[A-Za-z]{1,5})"
_NUMBER: Final = re.compile(r"[+-]?\d+(\.\d*)?([eE][+-]?\d\d?)?", re.ASCII)
_FORMS: Final = tuple(
    map(
        partial(re.compile, flags=re.ASCII),
        (
            # As epoch numbers, these would be in 1970 or after the year 2286.
            r"(?P<year>\d{4})(?P<month>\d\d)(?P<day>\d\d)"
            r"((?P<hour>\d\d)(?P<minute>\d\d)(?P<second>\d\d))?",
            # ISO 8601, with and without separators, and with common suffixes.
            r"(?P<year>\d{4})([-/]?)(?P<month>\d\d)(\2(?P<day>\d\d)"
            r"([T ](?P<hour>\d\d)(:?(?P<minute>\d\d)(:?(?P<second>\d\d)([.,](?P<fraction>\d+))?)?)?"
            r"( ?(?P<zone>Z|[+-]\d\d(:?\d\d)?)( UTC)?(\[[^]]*\])?)?)?)?",
            # RFC 5322 and HTTP: Mon, 20 May 2024 10:11:08 GMT. Logs of web servers have slashes.
            rf"([A-Za-z]+, *)?{_DAY}[ /-]{_MONTH}[ /-](?P<year>\d{{4}}|\d\d)[ :]{_CLOCK}"
            rf"( {_ZONE})?( \([A-Za-z ]*\))?",
            # As C's asctime writes it, also with a zone: Mon May 20 10:11:08 2024.
            rf"[A-Za-z]{{3}} {_MONTH} +{_DAY} {_CLOCK} ({_ZONE} )?(?P<year>\d{{4}})",
        ),
    )
)
_MONTHS: Final = {name: f"{number:02}" for name, number in MONTH_NUMBERS.items()}
_ZONES: Final = dict.fromkeys(("z", "ut", "gmt", "utc"), "+00") | {
    name.lower(): offset for name, offset in MAIL_ZONES.items()
}
"""The UTC offsets of the time zone names that RFC 5322 defines."""
_SHAPE: Final = np.arange(256, dtype=np.uint8)
_SHAPE[ord("1") : ord("9") + 1] = ord("0")
_SHAPE[ord("a") : ord("z") + 1] = ord("a")
_SHAPE[ord("A") : ord("Z") + 1] = ord("a")
# T and Z are also separators in ISO 8601, so they keep their identity.
_SHAPE[[ord("T"), ord("Z")]] = ord("T"), ord("Z")


def times_in_texts(
    texts: pa.Array, engine: Engine, *, with_epochs: bool = True, default_zone: str = "Z"
) -> pa.Array:
    """Parses strings that hold a time or a Unix timestamp, as microseconds since 1970 UTC.

    Any other string becomes null. If the engine has a time zone, ``default_zone`` must be empty.
    """
    # DuckDB is slow to reject a string, so it gets only strings that it is likely to parse.
    data = texts.cast(pa.binary())
    begins_as_date = pc.equal(pc.binary_slice(data, 4, 5), b"-")
    has_comma = pc.equal(pc.binary_slice(data, 19, 20), b",")
    times = engine.map(_CAST, pc.if_else(pc.and_not(begins_as_date, has_comma), texts, None))
    left = pc.and_(pc.is_valid(texts), pc.is_null(times))
    if not left.true_count:
        return times
    found = _of_other_forms(texts.filter(left), engine, with_epochs, default_zone)
    return pc.replace_with_mask(times, left, found)


def _of_other_forms(texts: pa.Array, engine: Engine, with_epochs: bool, zone: str) -> pa.Array:
    texts = pc.utf8_trim_whitespace(texts)
    texts = pc.if_else(pc.less_equal(pc.binary_length(texts), _LENGTH_MAX), texts, "")
    times, is_time = np.zeros(len(texts), np.int64), np.zeros(len(texts), np.bool_)
    dates: list[pa.Array] = []
    dated: list[NDArray[np.int64]] = []
    for rows in _rows_by_shape(texts):
        alike = texts.take(pa.array(rows))
        sample: str = alike[0].as_py()
        forms = (form.fullmatch(sample) for form in _FORMS)
        found = next((match for match in forms if match is not None), None)
        if found is not None:
            dates.append(_iso(alike, found, zone))
            dated.append(rows)
        elif with_epochs and _NUMBER.fullmatch(sample):
            times[rows], is_time[rows] = _epochs(alike)
    if dates:
        rows = np.concatenate(dated)
        read = engine.map(_CAST, pa.concat_arrays(dates))
        times[rows] = pc.fill_null(read, 0).to_numpy()
        is_time[rows] = read.is_valid().to_numpy(zero_copy_only=False)
    return pa.array(times, mask=~is_time)


def _rows_by_shape(texts: pa.Array) -> list[NDArray[np.int64]]:
    """Groups the rows whose strings have digits, letters and punctuation at the same positions.

    ``texts`` must have no nulls.
    """
    _, offsets, data = texts.buffers()
    shapes = _SHAPE[np.frombuffer(data, np.uint8)] if data else np.zeros(0, np.uint8)
    buffers = [None, offsets, pa.py_buffer(shapes)]
    alike = pa.Array.from_buffers(pa.binary(), len(texts), buffers, offset=texts.offset)
    codes = alike.dictionary_encode().indices.to_numpy()
    order = np.argsort(codes, kind="stable")
    return np.split(order, np.flatnonzero(np.diff(codes[order])) + 1)


def _iso(texts: pa.Array, found: re.Match[str], default_zone: str) -> pa.Array:
    """Rewrites time strings as ISO 8601.

    All strings must have their fields at the same positions. ``found`` is the regular expression
    match of the first string, which gives those positions.
    """
    length = len(found.string.encode())  # Only a zone name at the end can be non-ASCII.
    data = np.frombuffer(texts.buffers()[2], np.uint8)[: length * len(texts)]
    table = data.reshape(-1, length)
    groups = found.groupdict()

    def part(name: str, default: str) -> _Bytes:
        if not groups.get(name):
            return _repeated(default, len(table))
        begin, end = found.span(name)
        values = table[:, begin:end]
        if groups[name].isalpha():
            return _named(values, _MONTHS if name == "month" else _ZONES)
        return values if end > begin + 1 else np.hstack([_repeated("0", len(table)), values])

    year = part("year", "")
    if year.shape[1] == 2:
        # RFC 5322, section 4.3.
        is_new = year[:, :1] < ord("5")
        century = np.where(is_new, _repeated("20", len(table)), _repeated("19", len(table)))
        year = np.hstack([century, year])
    parts = [year, part("month", "01"), part("day", "01")]
    parts += [part("hour", "00"), part("minute", "00"), part("second", "00")]
    signs = (_repeated(sign, len(table)) for sign in ("", "-", "-", "T", ":", ":"))
    pieces = [piece for pair in zip(signs, parts, strict=True) for piece in pair]
    if groups.get("fraction"):
        begin, end = found.span("fraction")
        pieces += [_repeated(".", len(table)), table[:, begin:end]]
    return _texts(np.hstack([*pieces, part("zone", default_zone)]))


def _repeated(text: str, count: int) -> _Bytes:
    return np.broadcast_to(np.frombuffer(text.encode(), np.uint8), (count, len(text)))


def _named(names: _Bytes, meanings: Mapping[str, str]) -> _Bytes:
    """Replaces month or zone names by ISO 8601 text, using the lookup table ``meanings``.

    Case is ignored. An unknown name becomes question marks, so that parsing the time fails later.
    """
    known = sorted((_code(name), text) for name, text in meanings.items())
    codes = np.array([code for code, _ in known])
    table = np.array([list(text.encode()) for _, text in known], np.uint8)
    # Letters differ from their capitals in this one bit.
    wanted = sum((names[:, at].astype(np.int64) | 0x20) << 8 * at for at in range(names.shape[1]))
    places = np.minimum(np.searchsorted(codes, wanted), len(codes) - 1)
    result: _Bytes = table[places]
    result[codes[places] != wanted] = ord("?")
    return result


def _code(name: str) -> int:
    return int.from_bytes(name.encode(), "little")


def _texts(table: _Bytes) -> pa.Array:
    """Converts a character matrix to a string array with one string per row."""
    count, width = table.shape
    offsets = np.arange(count + 1, dtype=np.int32) * width
    return pa.StringArray.from_buffers(count, pa.py_buffer(offsets), pa.py_buffer(table))


def _epochs(texts: pa.Array) -> tuple[NDArray[np.int64], NDArray[np.bool_]]:
    """Parses Unix timestamps that all have the same notation. 64-bit integers lose no digits."""
    sample: str = texts[0].as_py()
    is_integer = sample.lstrip("+-").isdigit() and len(sample) <= 19
    plain = pc.ascii_ltrim(texts, "+")
    return epoch_times(plain.cast(pa.int64() if is_integer else pa.float64()))
