"""The hashes that the receipts of erasures store."""

import hashlib

import duckdb
import pytest

from alder_common.sql.document_hash import stable_document_hash_sql


@pytest.mark.parametrize(
    ("document", "hashed"),
    [
        ('{"b": 1.0, "A": "t", "c": null}', "a\0t\1b\0001"),
        ('{"at": "1970-01-01T01:00:01+01:00"}', "at\0001000000"),
        ('{"at": "1970-01-01 00:00:01"}', "at\0001000000"),
        ('{"day": "1970-01-01"}', "day\0000"),
        ('{"o": {"y": 2, "x": [1]}}', 'o\0{"x":[1],"y":2}'),
        ("[1]", "[1]"),
    ],
)
def test_a_stored_hash_never_changes(document, hashed):
    with duckdb.connect() as connection:
        connection.execute("SET TimeZone = 'Asia/Tokyo'")
        sql = f"SELECT {stable_document_hash_sql('v')} FROM (SELECT ? AS v)"
        [(actual,)] = connection.execute(sql, [document]).fetchall()
    assert actual == int.from_bytes(hashlib.md5(hashed.encode()).digest()[8:], "little")
