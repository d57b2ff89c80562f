"""Status and metrics show the alerts and erasures that make no progress."""

from dataclasses import replace

import pytest

from alder.auth.model import Grant, Identity, Right
from alder.catalog.erasures import Erasure
from alder.catalog.model import Collection, Node, Shard, Snapshot
from alder.v1 import catalog_pb2, query_pb2
from alder.v1.alert_pb2 import Alert, AlertState
from alder_server.guard import visible
from controller.alerts.health import problems_of
from controller.collections import erasures

WAITING = Erasure(3, "ana", 0, 1, b"", waits_for="t/0 on a is down")


def erasure_problems(erasure, is_live, age_s):
    collection = Collection("t", 1, shards=(Shard(0, 0, 1, "a"),), erasures=(erasure,))
    node = Node("a", catalog_pb2.NODE_ROLE_LEAF, "", live=is_live)
    snapshot = Snapshot(collections={"t": collection}, nodes={"a": node})
    return list(erasures.problems(snapshot, age_s * 1_000_000))


@pytest.mark.parametrize(
    ("fields", "silent_s", "states"),
    [
        ({}, 1, []),
        ({}, 20, ["stuck"]),
        ({"state": AlertState()}, 20, []),
        ({"state": AlertState()}, 200, ["stuck"]),
        ({"state": AlertState(error="a value")}, 200, ["failed"]),
        ({"state": AlertState(), "delivery_error": "a value"}, 1, ["undeliverable"]),
    ],
)
def test_the_problems_of_an_alert(fields, silent_s, states):
    problems = list(problems_of(Alert(name="a", **fields), silent_s))
    assert [one.state for one in problems] == states
    assert "a value" not in str(problems)


def test_an_erasure_is_reported_if_a_leaf_is_down_or_it_takes_long():
    assert not erasure_problems(WAITING, True, 5)
    assert not erasure_problems(replace(WAITING, finished_us=1), False, 100)
    for is_live, age_s in (False, 5), (True, 100):
        [problem] = erasure_problems(WAITING, is_live, age_s)
        assert (problem.collection, problem.part, problem.state) == ("t", "erasure 3", "waiting")
        assert WAITING.waits_for in problem.message


@pytest.mark.parametrize(
    ("grant", "parts"),
    [
        (Grant(Right.QUERY, "t"), []),
        (Grant(Right.DEFINE, "a"), ["alert a"]),
        (Grant(Right.OPERATE, "t"), ["erasure 3"]),
        (Grant(Right.OPERATE), ["alert a", "erasure 3"]),
    ],
)
def test_who_sees_these_problems(grant, parts):
    problems = *problems_of(Alert(name="a"), 100), *erasure_problems(WAITING, False, 5)
    status = query_pb2.StatusResponse(problems=problems)
    visible.status(status, Identity("ana", frozenset([grant])))
    assert [one.part for one in status.problems] == parts
