"""PostgreSQL messages, statements, values and COPY data are decoded, or refused with an error."""

from contextlib import suppress
from functools import partial

from pygwire import messages

from alder.errors import AlderError
from alder_server.gateways.postgres.copying.options import Options
from alder_server.gateways.postgres.copying.splitting import BINARY_HEADER, Splitter
from alder_server.gateways.postgres.errors import PgError, translated
from alder_server.gateways.postgres.session import parameters
from alder_server.gateways.postgres.session.statements import CopyIn, parse
from alder_server.gateways.postgres.types import ELEMENTS, Oid
from alder_server.gateways.postgres.values.reading import read
from alder_server.gateways.postgres.wire import decoded

MESSAGES = [
    messages.StartupMessage,
    messages.CancelRequest,
    messages.PasswordMessage,
    messages.SASLInitialResponse,
    messages.Query,
    messages.Parse,
    messages.Bind,
    messages.Describe,
    messages.Execute,
    messages.Close,
]


def message(kind: type, data: bytes) -> None:
    found = decoded(kind, data)
    if kind is messages.Bind:
        parameters.needs_types(found, [0])
        parameters.values_of(found, [0])


def statement(data: bytes) -> None:
    sql = data.decode(errors="ignore")
    parameters.count_in(sql)
    for one in parse(parameters.with_casts(sql, [Oid.UUID, Oid.TIMESTAMPTZ])):
        if isinstance(one, CopyIn):
            copy(one.options, b"a,b\n1,2\n")


def value(data: bytes) -> None:
    for oid in (*Oid, *ELEMENTS):
        for binary in (False, True):
            with suppress(PgError):
                read(data, oid, binary)


def copy(options: Options, data: bytes) -> None:
    splitter = Splitter(options, [] if options.header else ["a", "b"])
    splitter.columns(data[: len(data) // 2], False)
    splitter.columns(data[len(data) // 2 :], True)


EXAMPLES = {
    statement: [
        b"SET LOCAL a.b TO E'\\x41\\u00e9\\101', 2; SHOW ALL; RESET x; SET TIME ZONE 'UTC'",
        b'BEGIN READ ONLY; DECLARE "c" CURSOR WITH HOLD FOR SELECT $1, $$a$$; FETCH 10 FROM c',
        b"COPY public.t (a, b) FROM STDIN (FORMAT csv, DELIMITER E'\\t', QUOTE '\"', HEADER)",
        b"COPY (SELECT 1 /* a */) TO STDOUT WITH NULL AS ''; ROLLBACK TO a; DEALLOCATE ALL",
        b"FETCH " + b"9" * 5_000 + b" c",
    ],
    value: [b'{1.5e3,"\\\\001",NULL}', b"2020-01-02 03:04:05+06", b"\0\1\0\0\0\0\0\2\0\7"],
    partial(copy, Options()): [b"a\\t\\101\\x41\t\\N\n\\.\n"],
    partial(copy, Options("csv", ",", "", True)): [b'a,b\r\n1,"x""\ny"\n'],
    partial(copy, Options("binary")): [BINARY_HEADER + b"\0\2\0\0\0\1a" + b"\xff" * 6],
    **{partial(message, kind): [b"S\0s\0\0\1\0\0\0\1\0\0\0\1a\0\0"] for kind in MESSAGES},
}
PARSERS = list(EXAMPLES)
SEEDS = [bytes([at]) + one for at, seeds in enumerate(EXAMPLES.values()) for one in seeds]


def check(data: bytes) -> None:
    try:
        PARSERS[int.from_bytes(data[:1]) % len(PARSERS)](data[1:])
    except (PgError, AlderError) as error:
        translated(error).to_message().to_wire()
