"""Random small tables of the types that can be sent as plain rows, with awkward values."""

import random
import struct
import uuid

import pyarrow as pa

from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.conversion.plain_rows import PlainRows, whole_response

_DAY_US = 86_400_000_000
_DAYS = -719_162, 2_932_896
_FLOATS = [0.0, -0.0, 1.0, 1e-4, 1e-5, 1e10, 1e16, float("inf"), -float("inf"), float("nan")]
_JSON = ['{"a":\r\n[1.50]}', "[]", '"ä"', "null", "true", "7", "0.1234567890123456789", "[NaN]"]


def _integer(bits, is_signed):
    low = -(1 << bits - 1) if is_signed else 0
    return lambda rng: rng.choice([low, low + (1 << bits) - 1, 0, low + rng.getrandbits(bits)])


def _float(rng):
    if rng.randrange(8):
        return round(rng.uniform(-1, 1), rng.randrange(1, 18)) * 10.0 ** rng.randint(-3, 10)
    return rng.choice([*_FLOATS, -float("nan"), rng.uniform(0, 1) * 10.0 ** rng.randint(-30, 30)])


def _text(rng):
    characters = 'aä😀 "\\\n\t\x7f\u2028' if rng.randrange(9) else "\0\v\x1f"
    return "".join(rng.choices(characters, k=rng.randrange(5)))


def _timestamp(rng):
    within_day = rng.randrange(_DAY_US)
    return _date(rng) * _DAY_US + within_day - within_day % 10 ** rng.randrange(9)


def _date(rng):
    return rng.choice([*_DAYS, 0, rng.randint(*_DAYS), rng.randrange(30_000)])


TYPES = {
    "BOOLEAN": (pa.bool_(), lambda rng: rng.random() < 0.5),
    "TINYINT": (pa.int8(), _integer(8, True)),
    "SMALLINT": (pa.int16(), _integer(16, True)),
    "INTEGER": (pa.int32(), _integer(32, True)),
    "BIGINT": (pa.int64(), _integer(64, True)),
    "UTINYINT": (pa.uint8(), _integer(8, False)),
    "USMALLINT": (pa.uint16(), _integer(16, False)),
    "UINTEGER": (pa.uint32(), _integer(32, False)),
    "UBIGINT": (pa.uint64(), _integer(64, False)),
    "HUGEINT": (pa.decimal128(38, 0), _integer(64, True)),
    "FLOAT": (pa.float32(), lambda rng: struct.unpack("f", struct.pack("f", _float(rng)))[0]),
    "DOUBLE": (pa.float64(), _float),
    "VARCHAR": (pa.string(), _text),
    "JSON": (pa.string(), lambda rng: rng.choice(_JSON)),
    "UUID": (pa.string(), lambda rng: str(uuid.UUID(int=rng.getrandbits(128)))),
    "DATE": (pa.date32(), _date),
    "TIMESTAMP": (pa.timestamp("us"), _timestamp),
    '"NULL"': (pa.null(), lambda rng: None),
}


def random_tables(count):
    """Their columns are slices, and may have several chunks."""
    for seed in range(count):
        rng = random.Random(seed)
        rows, fields, columns = rng.choice([0, 1, 2, 3, 11]), [], []
        for sql_type in rng.choices(list(TYPES), k=rng.randint(1, 3)):
            kind, make = TYPES[sql_type]
            null_share, skipped = rng.choice([0, 0, 0.3, 1]), rng.randrange(10)
            values = [
                None if rng.random() < null_share else make(rng) for _ in range(rows + skipped)
            ]
            column, split = pa.array(values, kind)[skipped:], rng.randint(0, rows)
            columns.append(pa.chunked_array([column[:split], column[split:]]))
            name = rng.choice("aä'") if rng.randrange(50) else "a\0b"
            fields.append(pa.field(name, kind, metadata={SQL_TYPE_KEY: sql_type}))
        yield pa.Table.from_arrays(columns, schema=pa.schema(fields))


def both_responses(table):
    """The response with plain rows, and that with Arrow."""
    plain, arrow = whole_response(table, True), whole_response(table, False)
    assert plain.plain_columns
    assert not arrow.plain_columns
    plain.trailer.rows = arrow.trailer.rows = table.num_rows
    return plain, arrow


def plain_rows(table):
    return PlainRows.from_response(both_responses(table)[0])
