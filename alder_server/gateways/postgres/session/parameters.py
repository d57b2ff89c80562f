"""The parameters of a prepared statement: how many it has, their types, and their values."""

import datetime
import re
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from functools import partial
from itertools import pairwise
from typing import Final

from pygwire import messages

from alder.conversion.parameters import Value
from alder.sql.tokens import tokens
from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.session.portals import Prepared
from alder_server.gateways.postgres.session.settings import Settings
from alder_server.gateways.postgres.types import ARRAYS, ELEMENTS, Oid
from alder_server.gateways.postgres.values.reading import HAS_OFFSET, Reader, read, reader_of
from alder_server.gateways.postgres.values.rows import each_format

PARAMETERS_MAX: Final = 65_535
UNTYPED: Final = 0
_UNKNOWN: Final = 705
"""The OID of the type `unknown`, which some clients send to let the server infer the type."""
_UNLIKE_SQL: Final = re.compile(rb"\{|(\d{4}-\d\d-\d\d |\d\d:\d\d:[\d.]+)[+-]\d\d")
"""Matches values that may be an array, or a date or time with a zone, as JDBC sends them."""
_CASTS: Final[Mapping[int, str]] = {
    Oid.INTERVAL: "INTERVAL",
    Oid.TIMESTAMPTZ: "TIMESTAMPTZ",
    Oid.UUID: "UUID",
    Oid.JSON: "JSON",
    Oid.JSONB: "JSON",
}
"""Casts for the types whose values reach the aggregator as text or as a time without a zone."""
_POSTGRES_CASTS: Final[Mapping[int, str]] = {
    **_CASTS,
    Oid.TIMESTAMP: "TIMESTAMP",
    Oid.NUMERIC: "NUMERIC",
}
_AT_ZONE: Final = re.compile(r"\s+AT\s+TIME\b", re.IGNORECASE)
"""Matches AT TIME ZONE, the only place where a timestamptz parameter gets a cast.

In a filter condition, the cast would prevent the use of indexes.
"""
_EXAMPLES: Final[Mapping[int, Value]] = {
    **dict.fromkeys((Oid.INT2, Oid.INT4), 1),
    **dict.fromkeys((Oid.INT8, Oid.OID), 1 << 31),
    **dict.fromkeys((Oid.FLOAT4, Oid.FLOAT8), 1.0),
    **dict.fromkeys((Oid.TIMESTAMP, Oid.TIMESTAMPTZ), datetime.datetime(2000, 1, 1)),
    Oid.BOOL: True,
    Oid.NUMERIC: Decimal("1.0"),
    Oid.BYTEA: b"",
    Oid.DATE: datetime.date(2000, 1, 1),
    Oid.TIME: datetime.time(),
}


def count_in(sql: str) -> int:
    """Returns the highest parameter number in a statement, or 0 if it has no parameters."""
    return max((number for number, _ in _places(sql)), default=0)


def types_of(count: int, declared: Sequence[int]) -> list[int]:
    """Returns each parameter's type OID, or :data:`UNTYPED` if the client declared no type."""
    if count > PARAMETERS_MAX:
        raise PgError(State.LIMIT, f"a statement may have at most {PARAMETERS_MAX} parameters")
    oids = [UNTYPED if oid == _UNKNOWN else oid for oid in declared]
    return oids + [UNTYPED] * (count - len(oids))


def with_casts(sql: str, oids: Sequence[int], is_postgres: bool = False) -> str:
    """Adds casts to the SQL text for parameters of types such as UUID, JSON and INTERVAL.

    Values of these types reach the aggregator as plain text or without their time zone, so the
    declared type would otherwise be lost.
    """
    known = _POSTGRES_CASTS if is_postgres else _CASTS
    casts = {number: known[oid] for number, oid in enumerate(oids, 1) if oid in known}
    parts, done = [], 0
    for number, end in _places(sql) if casts else ():
        if number in casts and (
            is_postgres or casts[number] != "TIMESTAMPTZ" or _AT_ZONE.match(sql, end)
        ):
            parts.append(f"{sql[done:end]}::{casts[number]} ")
            done = end
    return "".join(parts) + sql[done:]


def examples(oids: Sequence[int]) -> dict[str, Value]:
    """Returns a placeholder value for each parameter whose type the client has declared.

    The placeholders are used to describe a statement before the client has sent real values.
    """
    found: dict[str, Value] = {}
    for number, oid in enumerate(oids, 1):
        if (value := _EXAMPLES.get(ELEMENTS.get(oid, oid))) is not None:
            found[str(number)] = [value] if oid in ELEMENTS else value
    return found


def needs_types(bind: messages.Bind, oids: Sequence[int]) -> bool:
    """True if parameter types must be inferred before a Bind message can be decoded.

    A parameter without a declared type is normally passed on as text. That is not possible for a
    binary value, an array, or a date or time with a time zone.
    """
    formats = each_format(bind.param_formats, len(bind.param_values))
    return any(
        oid == UNTYPED and data is not None and (code or _UNLIKE_SQL.match(data))
        for data, oid, code in zip(bind.param_values, oids, formats, strict=False)
    )


def values_of(bind: messages.Bind, prepared: Prepared, settings: Settings) -> list[Value]:
    """Decodes the values of a Bind message. Untyped values stay text and are coerced later."""
    if len(bind.param_values) != len(prepared.oids):
        raise PgError(
            State.PROTOCOL_VIOLATION,
            f"the statement has {len(prepared.oids)} parameters, but {len(bind.param_values)} "
            "values were sent",
        )
    sent = zip(bind.param_values, each_format(bind.param_formats, len(prepared.oids)), strict=True)
    return [
        None if data is None else _read(prepared, at, bool(code), settings, data)
        for at, (data, code) in enumerate(sent)
    ]


def readers_of(bind: messages.Bind, prepared: Prepared, settings: Settings) -> list[Reader]:
    """For each parameter, what :func:`values_of` does with a value in this message's format.

    A reader also fails for a value that :func:`needs_types`.
    """
    readers: list[Reader] = []
    formats = each_format(bind.param_formats, len(prepared.oids))
    for at, (oid, code) in enumerate(zip(prepared.oids, formats, strict=True)):
        if oid == UNTYPED:
            readers.append(_refuse if code else _read_untyped)
        elif ELEMENTS.get(oid, oid) in (Oid.TIMESTAMP, Oid.TIMESTAMPTZ):
            readers.append(partial(_read, prepared, at, bool(code), settings))
        else:
            readers.append(reader_of(oid, bool(code)))
    return readers


def _read(prepared: Prepared, at: int, is_binary: bool, settings: Settings, data: bytes) -> Value:
    declared = oid = prepared.oids[at] or Oid.TEXT
    element = ELEMENTS.get(oid, oid)
    # A time without an offset stays text, so that it gets the session's zone. A declared
    # `timestamp` keeps its type, because its meaning depends on the dialect.
    is_time = element == Oid.TIMESTAMPTZ or (element == Oid.TIMESTAMP and at in prepared.inferred)
    if settings.zone and is_time and data and not is_binary:
        texts = data.decode(errors="replace").split(",")
        if not all(HAS_OFFSET.search(one) or "NULL" in one for one in texts):
            oid = ARRAYS[Oid.TEXT] if oid in ELEMENTS else Oid.TEXT
    value = read(data, oid, is_binary)
    # As a time, the aggregator would take a `timestamp` for UTC.
    return str(value) if settings.is_postgres and declared == Oid.TIMESTAMP else value


def _read_untyped(data: bytes) -> Value:
    return _refuse(data) if _UNLIKE_SQL.match(data) else data.decode()


def _refuse(data: bytes) -> Value:
    raise ValueError("the parameter's type must be inferred first")


def _places(sql: str) -> Iterator[tuple[int, int]]:
    """Yields the number and end offset of each parameter ``$1``, ``$2``, ... in the SQL text."""
    for sign, digits in pairwise(tokens(sql) if "$" in sql else ()):
        if sign.text == "$" and sign.end == digits.begin and digits.text.isdecimal():
            yield int(digits.text[:9]), digits.end
