"""What the S3 client sends to a store: checksums, and the credentials of a profile."""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from aws_profile import KEY_ID, SESSION_TOKEN, aws_profile
from s3_mock import s3_mock

from alder.errors import AlderError
from alder_common.backup import swapping
from alder_common.backup.objects import S3Objects


@pytest.fixture
def store(tmp_path):
    with s3_mock() as mock, aws_profile(tmp_path, endpoint_url=mock.url, region="eu-north-1"):
        os.environ["AWS_ALLOW_HTTP"] = "true"
        yield mock


def upload() -> None:
    S3Objects("bucket", "", retries=0).put("key", b"data")


@pytest.mark.parametrize("has_object_lock", [False, True])
def test_uploads_have_a_checksum_if_the_bucket_demands_one(store, has_object_lock):
    del os.environ["AWS_PROFILE"]
    os.environ.update(AWS_ACCESS_KEY_ID="a", AWS_SECRET_ACCESS_KEY="b", AWS_ENDPOINT_URL=store.url)
    store.has_object_lock = has_object_lock
    objects = S3Objects("bucket", "", retries=0)
    for key in "abc":
        objects.put(key, b"data")
    assert store.objects == {f"/bucket/{key}": b"data" for key in "abc"}
    assert len(store.requests) == 3 + has_object_lock


def test_a_profile_gives_the_endpoint_the_region_and_the_credentials(store):
    upload()
    [request] = store.requests
    assert f"Credential={KEY_ID}/" in request["Authorization"]
    assert "/eu-north-1/s3/" in request["Authorization"]
    assert request["x-amz-security-token"] == SESSION_TOKEN


def test_variables_override_the_profile(store):
    os.environ.update(AWS_ACCESS_KEY_ID="OTHER", AWS_SECRET_ACCESS_KEY="b", AWS_REGION="us-west-2")
    with s3_mock() as other:
        os.environ["AWS_ENDPOINT_URL"] = other.url
        upload()
    [request] = other.requests
    assert "Credential=OTHER/" in request["Authorization"]
    assert "/us-west-2/s3/" in request["Authorization"]


def test_public_objects_are_read_without_the_credentials_of_the_profile(store):
    os.environ.update(AWS_SKIP_SIGNATURE="true", AWS_ENDPOINT_URL=store.url)
    store.objects["/bucket/key"] = b"data"
    assert S3Objects("bucket", "", retries=0).get("key") == b"data"
    assert [request["Authorization"] for request in store.requests] == [None]


@pytest.mark.parametrize(
    ("name", "why"), [("wrok", r"\(wrok\) could not be found"), ("empty", "no AWS credentials")]
)
def test_an_unusable_profile_is_reported(store, name, why):
    os.environ.update(AWS_PROFILE=name, AWS_ENDPOINT_URL=store.url)
    with pytest.raises(AlderError, match=why):
        upload()
    assert store.requests == []


def test_renewed_keys_of_a_profile_are_used_at_once(store, tmp_path):
    objects = S3Objects("bucket", "", retries=0)
    objects.put("key", b"data")
    file = tmp_path / "credentials"
    file.write_text(file.read_text().replace(KEY_ID, "RENEWED"))
    objects.get("key")
    assert "Credential=RENEWED/" in store.requests[-1]["Authorization"]


@pytest.mark.parametrize("version", ["", "null", "3HL4"], ids=["never", "suspended", "enabled"])
def test_a_bucket_with_earlier_versions_is_noticed(store, version):
    store.version, objects = version, S3Objects("bucket", "", retries=0)
    objects.put("key", b"data")
    assert objects.keeps_versions == bool(version)


CONDITIONS = ["obeyed", "unquoted", "ignored", "rejected", "never met"]


@pytest.mark.parametrize("conditions", CONDITIONS)
def test_a_swap_fails_if_another_came_first(store, conditions):
    store.conditions = conditions
    objects = S3Objects("bucket", "", retries=0)
    assert objects.swap("key", objects.versioned("key"), b"first")
    first = objects.versioned("key")
    assert not objects.swap("key", None, b"late")
    assert objects.swap("key", first, b"second")
    assert not objects.swap("key", first, b"late")
    assert objects.get("key") == b"second"
    assert list(store.objects) == ["/bucket/key"]


@pytest.mark.parametrize("conditions", ["unquoted", "ignored"])
def test_of_simultaneous_swaps_at_most_one_succeeds(store, conditions, monkeypatch):
    def swap(number):
        with suppress(AlderError):
            return writers[number].swap("key", before, b"%d of %d" % (number, turn))

    monkeypatch.setattr(swapping, "_BACKOFF_S", 0.03)
    store.conditions, winners = conditions, []
    writers = [S3Objects("bucket", "", retries=0) for _ in range(3)]
    with ThreadPoolExecutor(3) as threads:
        for turn in range(4):  # noqa: B007 - `swap` reads it
            before = writers[0].versioned("key")
            winners.append(list(threads.map(swap, range(3))).count(True))
    assert max(winners) == 1


def test_the_lock_of_a_killed_process_expires(store, monkeypatch):
    monkeypatch.setattr(swapping, "_BACKOFF_S", 0)
    store.conditions, objects = "ignored", S3Objects("bucket", "", retries=0)
    objects.put("locks/key/dead", b"lock")
    with pytest.raises(AlderError, match="try again in 60 s"):
        objects.swap("key", None, b"data")
    store.modified_s["/bucket/locks/key/dead"] -= swapping.LOCK_S + 1
    assert objects.swap("key", None, b"data")
    assert list(store.objects) == ["/bucket/key"]


def test_a_store_that_limits_the_writes_of_a_key_can_be_probed(store, monkeypatch):
    monkeypatch.setattr("alder_common.backup.objects.WRITE_INTERVAL_S", 0.05)
    store.write_interval_s = 0.05
    assert S3Objects("bucket", "", retries=0).swap("key", None, b"data")
    assert list(store.objects) == ["/bucket/key"]
