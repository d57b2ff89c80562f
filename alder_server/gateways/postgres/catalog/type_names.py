"""The rows of the emulated `pg_type` table.

They describe the PostgreSQL types that the gateway sends, and other types that client tools expect.
"""

from typing import Final, NamedTuple

from alder_server.gateways.postgres.types import ARRAYS, SIZES, Oid


class Type(NamedTuple):
    """A row of `pg_type`, which describes one PostgreSQL type.

    ``size`` is in bytes, or -1 for variable length. For an array type, ``element`` is the OID of
    its element type. For any other type, ``array_oid`` is the OID of the matching array type.
    """

    oid: int
    name: str
    sql_name: str
    size: int
    category: str
    element: int
    array_oid: int


_SQL_NAMES: Final = {
    Oid.BOOL: "boolean",
    Oid.CHAR: '"char"',
    Oid.INT2: "smallint",
    Oid.INT4: "integer",
    Oid.INT8: "bigint",
    Oid.FLOAT4: "real",
    Oid.FLOAT8: "double precision",
    Oid.BPCHAR: "character",
    Oid.VARCHAR: "character varying",
    Oid.TIME: "time without time zone",
    Oid.TIMESTAMP: "timestamp without time zone",
    Oid.TIMESTAMPTZ: "timestamp with time zone",
}
_CATEGORIES: Final = {
    "B": {Oid.BOOL},
    "D": {Oid.DATE, Oid.TIME, Oid.TIMESTAMP, Oid.TIMESTAMPTZ},
    "N": {Oid.INT2, Oid.INT4, Oid.INT8, Oid.OID, Oid.FLOAT4, Oid.FLOAT8, Oid.NUMERIC},
    "S": {Oid.NAME, Oid.TEXT, Oid.BPCHAR, Oid.VARCHAR},
    "T": {Oid.INTERVAL},
}
_NAME_BYTES: Final = 64
"""The size of the type `name`, from which JDBC derives the maximum identifier length."""


def _scalar(oid: Oid) -> Type:
    name = oid.name.lower()
    size = _NAME_BYTES if oid is Oid.NAME else SIZES.get(oid, -1)
    category = next((letter for letter, oids in _CATEGORIES.items() if oid in oids), "U")
    return Type(oid.value, name, _SQL_NAMES.get(oid, name), size, category, 0, ARRAYS[oid])


_SCALARS: Final = [_scalar(oid) for oid in Oid]
TYPES: Final = {one.oid: one for one in _SCALARS} | {
    one.array_oid: Type(one.array_oid, f"_{one.name}", f"{one.sql_name}[]", -1, "A", one.oid, 0)
    for one in _SCALARS
}
TYPE_OIDS: Final = {
    **{f"{one.name}[]": one.array_oid for one in _SCALARS},
    **{name: one.oid for one in TYPES.values() for name in (one.name, one.sql_name)},
}


def format_type(oid: int, modifier: int = -1) -> str:
    """Returns the SQL name of a type, like PostgreSQL's ``format_type``."""
    if oid not in TYPES:
        return "???" if oid else "-"
    if modifier < 4:
        return TYPES[oid].sql_name
    precision, scale = divmod(modifier - 4, 1 << 16)
    return TYPES[oid].sql_name.replace("numeric", f"numeric({precision},{scale})")
