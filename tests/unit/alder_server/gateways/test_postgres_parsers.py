"""The PostgreSQL gateway's parsers return a value or a client error for any input."""

import hashlib
import hmac
import random
from base64 import b64decode
from contextlib import suppress
from datetime import date, datetime

import pyarrow as pa
import pytest

from alder.auth.model import ScramKeys, ScramVerifier
from alder.conversion.arrow_ipc import chunks, to_bytes
from alder.errors import Reason
from alder_server.gateways.pieces import Pieces
from alder_server.gateways.postgres.copying.options import BINARY_HEADER, Options
from alder_server.gateways.postgres.copying.splitting import Splitter
from alder_server.gateways.postgres.errors import STATES, PgError
from alder_server.gateways.postgres.scram import Exchange
from alder_server.gateways.postgres.session import statements as s
from alder_server.gateways.postgres.types import ELEMENTS, Oid
from alder_server.gateways.postgres.values.reading import read

STATEMENTS = {
    "start transaction isolation level serializable , read only": s.Control(
        "BEGIN", modes=(("transaction_isolation", "serializable"), ("transaction_read_only", "on"))
    ),
    'ROLLBACK TO SAVEPOINT "A"': s.Control("ROLLBACK", "A"),
    "RELEASE 'id'": s.Query("RELEASE 'id'", False),
    "SHOW TABLES": s.Query("SHOW TABLES", False),
    "SHOW TRANSACTION ISOLATION LEVEL": s.Show("transaction_isolation"),
    "/* ; */ SET LOCAL my . Path TO a , 'b;' ;": s.Set("my.path", "a, b;", True),
    "DECLARE C NO SCROLL CURSOR WITH HOLD FOR FROM t": s.Declare(
        "c", s.Query("FROM t", False), True
    ),
    "MOVE FORWARD 12 IN c": s.Fetch("MOVE", "c", 12),
    "COPY (SELECT (')')) TO STDOUT": s.CopyOut(s.Query("SELECT (')')", False), Options()),
    "COPY t ( a , B ) FROM STDIN ( FORMAT 'csv' , QUOTE E'\\x01' , HEADER false )": s.CopyIn(
        "t", ("a", "B"), Options("csv", ",", "", False, "\1")
    ),
}


def test_every_reason_has_a_sqlstate():
    assert set(STATES) == set(Reason)


@pytest.mark.parametrize("sql", STATEMENTS)
def test_statements_whole_and_damaged(sql):
    assert s.parse(sql) == (STATEMENTS[sql],)
    rng, others = random.Random(sql), [*" ".join(STATEMENTS).split(), "'", '"', "E'\\", "²", ""]
    for _ in range(200):
        words = sql.split()
        words[rng.randrange(len(words))] = rng.choice(others)
        with suppress(PgError):
            s.parse(" ".join(words[: rng.randrange(2 * len(words))]))


def test_random_values_and_copy_data():
    rng, signs = random.Random(1), b'\0\0\0\1\xff{}",\\x1e-:.\t\r\n'
    for _ in range(300):
        data = bytes(rng.choices(signs, k=rng.choice([0, 1, 2, 4, 8, 12, 16, 24])))
        for oid in [*Oid, *ELEMENTS, 1]:
            with suppress(PgError):
                read(rng.choice([data, b"{%b}" % data]), oid, rng.random() < 0.5)
        for kind, head in (("text", b""), ("csv", b""), ("binary", BINARY_HEADER)):
            with suppress(PgError):
                assert len(Splitter(Options(kind), ["a"]).columns(head + data, True)) <= 1


def test_the_end_of_a_day_is_not_read_as_its_start():
    assert read(b"2026-03-01 24:00:00", Oid.TIMESTAMP, False) == datetime(2026, 3, 2)
    assert read(b"2026-03-01 24:00:00", Oid.DATE, False) == date(2026, 3, 1)
    with pytest.raises(PgError, match="not a valid time"):
        read(b"24:00:00", Oid.TIME, False)


def test_scram_by_the_example_of_rfc_7677():
    salt, nonce = b64decode("W22ZaJ0SNY7soEsUEjb6gQ=="), b"%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    salted = hashlib.pbkdf2_hmac("sha256", b"pencil", salt, 4096)
    client, server = (hmac.digest(salted, key, "sha256") for key in (b"Client Key", b"Server Key"))
    verifier = ScramVerifier(
        salt, 4096, (ScramKeys("id", hashlib.sha256(client).digest(), server),)
    )
    first = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO"
    final = b"c=biws,%b%b,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=" % (first[10:], nonce)
    exchange = Exchange(verifier, first, nonce)
    assert exchange.verify(final) == ("id", b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=")
    assert Exchange(verifier, first, b"another").verify(final) is None
    for place in range(len(final)):
        assert exchange.verify(final[:place] + b"/" + final[place + 1 :]) is None


@pytest.mark.parametrize("size_bytes", [1, 7, 64, 500, 10_000])
def test_an_arrow_stream_may_be_cut_anywhere(size_bytes):
    parts = [pa.array([word] * 20).dictionary_encode() for word in "aabc"]
    table, pieces = pa.table({"e": pa.chunked_array(parts)}), Pieces()
    found = [pieces.add(piece, False) for piece in chunks(to_bytes(table), size_bytes)]
    found.append(pieces.add(b"", True))
    assert [row for one in found if one for row in one.to_pylist()] == table.to_pylist()
