"""Users, roles and tokens in both kinds of catalog."""

import hashlib
import hmac
import sqlite3
from contextlib import closing

import pytest

from alder.auth import tokens
from alder.auth.access_list import AccessList
from alder.catalog.model import Collection, Snapshot
from alder.errors import AlderError
from alder.v1 import access_pb2
from alder_common.catalog.snapshot_messages import SnapshotEncoder
from controller.access import edits
from controller.changes import CatalogState, PutAccess, PutCollection
from controller.election.encoding import decode_state, encode_state
from controller.store import CatalogStore
from upgrade.catalog import open_catalog

TOKEN = tokens.new_token()


@pytest.fixture
def access():
    message = access_pb2.AccessList()
    edits.create_token(message, access_pb2.CreateTokenRequest(user="a", roles=["admin"]), TOKEN, 1)
    return AccessList(message)


def test_a_format_3_file_gains_an_access_table_that_the_checksum_covers(tmp_path, access):
    path = tmp_path / "catalog"
    with closing(CatalogStore(path)) as store:
        before = store.commit(store.load(), [PutCollection(Collection("x", 1))])
    with closing(sqlite3.connect(path)) as raw:
        raw.executescript("DROP TABLE access; PRAGMA user_version = 3")
    with closing(open_catalog(path)) as store:
        assert store.load() == before
        store.commit(store.commit(before, [PutAccess(access)]), [PutCollection(Collection("y", 2))])
        assert store.load().snapshot.access == access
    assert TOKEN[-64:].encode() not in path.read_bytes()
    with closing(sqlite3.connect(path)) as raw:
        raw.executescript("DELETE FROM access")
    with closing(CatalogStore(path)) as store, pytest.raises(AlderError, match="damaged"):
        store.load()


def test_a_shared_catalog_and_a_backup_keep_users_and_roles(tmp_path, access):
    without = CatalogState(Snapshot(1))
    for state in without, without.applied([PutAccess(access)]):
        assert decode_state(encode_state(state, SnapshotEncoder()), "here") == state
    with closing(CatalogStore(tmp_path / "backup")) as store:
        store.fill(state)
        assert store.load().snapshot.access == access


def test_a_verifier_has_the_token_keys_and_hides_whether_a_user_exists(access):
    known, unknown = access.scram_verifier("a"), access.scram_verifier("b")
    salted = hashlib.pbkdf2_hmac("sha256", TOKEN.encode(), known.salt, known.iterations)
    assert [one.server_key for one in known.keys] == [hmac.digest(salted, b"Server Key", "sha256")]
    assert (len(unknown.salt), unknown.keys) == (len(known.salt), ())
    assert known.salt != unknown.salt == access.scram_verifier("b").salt
