"""Which sources a caller without authentication may add, and the proof of the server's user."""

import os

import pytest

from alder.auth import owner_proof
from alder.auth.owner_proof import is_proven, proving
from alder.errors import AlderError, Reason
from alder_server.guard.allowed_sources import AllowedSources

ALLOWED = AllowedSources.parse(
    "/srv/public/, s3://lake/open, kafka://broker:9092, kafka://other:9092/orders, "
    "https://registry:8081, postgres://db, postgresql://[::1]:6432/shop, iceberg://glue"
)


@pytest.mark.parametrize(
    "url",
    [
        "file:///srv/public",
        "file:///srv/public/**/*.csv?delimiter=;&links=/srv/public/more",
        "file:///srv/public/table?format=delta",
        "s3://lake/open/*.parquet",
        "s3://lake/open/table?format=iceberg&links=s3://lake/open/files",
        "kafka://broker:9092/any-*?format=avro&registry=https://registry:8081",
        "kafka://broker:9092,other:9092/orders",
        "postgres://app@db/shop",
        "postgres://app@db:5432/any?table=t&passfile=/srv/public/pgpass",
        "postgres://app@[::1]:6432/shop?table=t",
        "iceberg://glue/sales.orders",
    ],
)
def test_sources_below_an_entry_are_allowed(url):
    ALLOWED.check(url)
    with pytest.raises(AlderError, match="--allowed-sources"):
        AllowedSources().check(url)


@pytest.mark.parametrize(
    "url",
    [
        "file:///srv/public-not/a.csv",
        "file:///srv/public*/a.csv",
        "file:///srv/public/../private/a.csv",
        "file:///srv/public/%2E%2E/private/a.csv",
        "file:///srv/public/*.log?follow=true&links=/srv",
        "file:///srv/public/table?format=delta&links=s3://lake/closed",
        "file:///*",
        "s3://lake/open-not/a.csv",
        "s3://lake/open/../closed/a.csv",
        "s3://lake/open/%2E%2E/closed?format=delta",
        "kafka://broker:9092,stray:9092/orders",
        "kafka://other:9092/orders*",
        "kafka://broker:9092/t?format=avro&registry=https://registry:8081.example.com",
        "postgres://app@db.example.com/shop",
        "postgres://app@db:5433/shop",
        "postgres://app@db%2Cstray/shop?table=t",
        "postgres://app@db%3A5432%2F%2Cstray/shop?table=t",
        "postgres://app@db/shop?passfile=/srv/private/pgpass",
        "postgres://app@db/shop?sslkey=private.key",
        "postgres://app@[::1]:6432/other",
        "iceberg://rest/sales.orders",
    ],
)
def test_all_other_sources_are_refused(url):
    with pytest.raises(AlderError) as refusal:
        ALLOWED.check(url)
    assert refusal.value.reason is Reason.FORBIDDEN


def test_links_count_where_they_lead(tmp_path):
    (tmp_path / "public").mkdir()
    (tmp_path / "public/out").symlink_to(tmp_path)
    (tmp_path / "alias").symlink_to(tmp_path / "public")
    allowed = AllowedSources.parse(f"file://{tmp_path}/alias")
    allowed.check(f"file://{tmp_path}/public/*.csv")
    with pytest.raises(AlderError):
        allowed.check(f"file://{tmp_path}/public/out/*.csv")


@pytest.mark.parametrize(
    "entry", ["data", "/data/*", "s3://", "postgres://app:made-up@db", "postgres://db:x", "ftp://a"]
)
def test_an_invalid_entry_is_refused_without_its_password(entry):
    with pytest.raises(AlderError, match="invalid entry") as refusal:
        AllowedSources.parse(entry)
    assert "made-up" not in str(refusal.value)


@pytest.fixture
def shared(tmp_path, monkeypatch):
    tmp_path.chmod(0o1777)
    monkeypatch.setattr(owner_proof, "FOLDER", tmp_path)
    return tmp_path


def test_a_proof_holds_only_for_its_urls_while_the_call_runs(shared):
    with proving(["file:///a", "file:///b"]) as proof:
        assert is_proven(proof, "file:///a")
        assert is_proven(proof, "file:///b")
        assert not is_proven(proof, "file:///c")
        assert not is_proven("", "file:///a")
    assert not is_proven(proof, "file:///a")
    assert list(shared.iterdir()) == []


def test_what_another_user_can_create_or_move_proves_nothing(shared, monkeypatch):
    with proving(["file:///a"]) as proof:
        [path] = shared.iterdir()
        path.chmod(0o777)
        assert not is_proven(proof, "file:///a")
        path.chmod(0o700)
        shared.chmod(0o777)
        assert not is_proven(proof, "file:///a")
        shared.chmod(0o1777)
        if os.geteuid() == 0:
            os.chown(path, 1, 1)
        else:
            monkeypatch.setattr(os, "geteuid", lambda: 0)
        assert not is_proven(proof, "file:///a")
        monkeypatch.undo()
        monkeypatch.setattr(owner_proof, "FOLDER", shared)
        path.rmdir()
        (shared / "own").mkdir(0o700)
        path.symlink_to(shared / "own")
        assert not is_proven(proof, "file:///a")
