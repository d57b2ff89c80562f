"""The election in an S3 store that lacks bulk deletes, needs checksums, or limits its writes."""

import asyncio
import os
import time

import pytest
from aws_profile import aws_profile
from s3_mock import s3_mock
from s3_server import environment_for

from alder.errors import AlderError
from alder.v1.election_pb2 import LeaderRecord
from controller.election import s3
from controller.election.s3 import S3SharedStore
from controller.election.shared_store import check_conditions
from controller.election.term import Term, read_record, succeeding

INTERVAL_S = 0.05


@pytest.fixture
def mock(tmp_path, monkeypatch):
    monkeypatch.setattr(s3, "WRITE_INTERVAL_S", INTERVAL_S)
    monkeypatch.setattr(s3, "_PACED_URLS", set())
    monkeypatch.setattr(s3, "_UNQUOTES", {})
    with s3_mock() as mock, aws_profile(tmp_path):
        os.environ.update(environment_for(mock.url.removeprefix("http://")))
        yield mock


def opened() -> S3SharedStore:
    return S3SharedStore("bucket", "catalog", timeout_s=60)


@pytest.mark.parametrize("has_object_lock", [False, True])
def test_a_store_without_a_rate_limit_is_checked_without_pauses(mock, monkeypatch, has_object_lock):
    mock.has_object_lock = has_object_lock
    monkeypatch.setattr(s3, "WRITE_INTERVAL_S", 3600)
    asyncio.run(asyncio.wait_for(check_conditions(opened()), 60))
    assert mock.objects == {}


def test_after_the_first_rejection_no_write_exceeds_the_rate_limit(mock):
    async def scenario():
        await check_conditions(opened())
        during_check, store = mock.throttled, opened()
        term = Term(store, succeeding(LeaderRecord(), "a", 600), None, time.monotonic)
        await asyncio.gather(term.renew(), term.publish(["a"]), term.renew(), term.publish(["b"]))
        await term.resign()
        record, _ = await read_record(store)
        assert (record.sequence, record.parts, record.lease_ms) == (4, ["b"], 0)
        # On a very busy machine, the check may be too slow to reach the limit.
        assert mock.throttled == during_check or (during_check, mock.throttled) == (0, 1)

    mock.write_interval_s = INTERVAL_S
    asyncio.run(scenario())
    assert list(mock.objects) == ["/bucket/catalog/leader"]


def test_waiting_for_the_rate_limit_does_not_shorten_the_new_lease(mock):
    class Slow(S3SharedStore):
        now_s = 0.0

        async def wait_until_writable(self, key):
            self.now_s = 2.0

    store = Slow("bucket", "catalog", timeout_s=60)
    term = Term(store, succeeding(LeaderRecord(), "a", 3), None, lambda: store.now_s)
    asyncio.run(term.renew())
    store.now_s = 4.0
    assert term.holds()


def test_a_store_that_needs_etags_without_quotes_elects_a_leader(mock):
    async def scenario():
        await check_conditions(opened())
        term = Term(opened(), succeeding(LeaderRecord(), "a", 600), None, time.monotonic)
        await term.renew()
        await term.publish(["a"])
        assert (await read_record(opened()))[0].parts == ["a"]

    mock.conditions = "unquoted"
    asyncio.run(scenario())


@pytest.mark.parametrize("conditions", ["ignored", "never met"])
def test_a_store_without_conditional_writes_is_refused(mock, conditions):
    mock.conditions = conditions
    with pytest.raises(AlderError, match="does not obey conditional writes"):
        asyncio.run(check_conditions(opened()))
