"""Converts versions in strings to 64-bit numbers of the same order."""

from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.engine import Engine
from tailer.rows.text_times import times_in_texts

_EXACT_US: Final = 8_800_000_000_000_000
"""Times this close to 1970 (the years 1692 to 2247) count in nanoseconds.

The remaining numbers count microseconds, so that 0001-01-01 and 9999-12-31 are versions too.
"""
_BEYOND_US: Final = (1 << 63) - 1 - 999 * _EXACT_US
_NANOSECONDS: Final = r"[.,]\d{6}(?P<digits>\d{1,3})"
_LSN: Final = r"^[0-9A-Fa-f]{8}:[0-9A-Fa-f]{8}:[0-9A-Fa-f]{4}$"
LSN_MAX: Final = "03ffffff:03ffffff:0fff"
"""The largest value of each part of a log sequence number that can be a version."""
_PARTS_MAX: Final = [int(part, 16) for part in LSN_MAX.split(":")]
_FILE, _BLOCK, _SLOT = (f"('0x' || split_part(v, ':', {part}))::BIGINT" for part in (1, 2, 3))
_FITS: Final = " AND ".join(
    map("{} <= {}".format, (_FILE, _BLOCK, _SLOT), _PARTS_MAX, strict=False)
)
_LSN_NUMBER: Final = f"""IF({_FITS},
    ({_FILE} - (1 << 25)) * (1::BIGINT << 38) + ({_BLOCK} << 12) + {_SLOT}, NULL)"""
"""SQL that packs the 80 bits of a SQL Server log sequence number into 64; null if it doesn't fit.

Its parts are the number of a virtual log file, a block's offset in that file in units of 512 bytes,
and a record's number in the block. So 67 million files of 32 GB fit; a block has at most 60 KB.
"""


def ordered_versions(texts: pa.Array, engine: Engine) -> pa.Array:
    """Parses integers, times and SQL Server log sequence numbers; null for any other string."""
    is_integer = pc.match_substring_regex(texts, r"^-?[0-9]+$")
    is_lsn = pc.match_substring_regex(texts, _LSN)
    numbers = pa.nulls(len(texts), pa.int64())
    for chosen, expression in ((is_integer, "try_cast(v AS BIGINT)"), (is_lsn, _LSN_NUMBER)):
        if chosen.true_count:
            found = engine.map(expression, pc.if_else(chosen, texts, None))
            numbers = pc.coalesce(numbers, found.cast(pa.int64()))
    others = pc.if_else(pc.or_(is_integer, is_lsn), None, texts)
    if others.null_count == len(others):
        return numbers
    return pc.coalesce(numbers, _time_versions(others, engine))


def _time_versions(texts: pa.Array, engine: Engine) -> pa.Array:
    times = times_in_texts(texts, engine, with_epochs=False)
    times_us = pc.fill_null(times, _BEYOND_US).to_numpy()
    digits = pc.struct_field(pc.extract_regex(texts, _NANOSECONDS), 0)
    rest_ns = pc.utf8_rpad(pc.fill_null(digits, ""), 3, "0").cast(pa.int64()).to_numpy()
    near_us = np.clip(times_us, -_EXACT_US, _EXACT_US)
    is_exact = (times_us >= -_EXACT_US) & (times_us < _EXACT_US)
    numbers = near_us * 1_000 + np.where(is_exact, rest_ns, times_us - near_us)
    return pa.array(numbers, mask=np.abs(times_us) >= _BEYOND_US)
