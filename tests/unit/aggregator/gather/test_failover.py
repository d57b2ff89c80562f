"""When one replica fails in any way, queries still get a complete result, never an older one."""

import asyncio
import math
from dataclasses import replace
from functools import cache

import duckdb
import pyarrow as pa
import pytest
from replica_model import EVENTS, Replicated

from aggregator.execution import attempts, cut
from aggregator.gather import hedging, routing, survey
from aggregator.planning import join_order
from aggregator.protection.hedge_budget import HedgeSettings
from alder.catalog.policy import Policy
from alder.catalog.positions import PositionVector
from alder.catalog.shards import Replica, ReplicaState
from alder.errors import AlderError, Reason, Silent
from alder.v1 import leaf_pb2, quarantine_pb2, query_pb2
from alder_common.telemetry.metrics import HEDGES, HEDGES_WON

COUNT = "select count(*) from ev"
QUERIES = [
    "select type, count(*), avg(n) from ev group by 1 order by 1",
    "select x, sum(n) s from ev group by x order by s desc limit 2",
    "select count(distinct x) from ev",
    "select n from ev where x < 4 order by n desc limit 9",
    "select a.n, b.n from ev a join ev b on a.n = b.n + 3 order by 1",
]
JOIN_OF = "select count(*) from ev a join ev2 b on a.n = b.n where a.n > {}"
AWAY = {"positions", "execute"}
NEVER = HedgeSettings(share_max=0.0)
ALWAYS = HedgeSettings(share_max=1.0)
FAULTS = {
    "gone": lambda leaf: leaf.dies.update(AWAY),
    "dies": lambda leaf: leaf.dies.add("execute"),
    "black hole": lambda leaf: leaf.hangs.update(AWAY),
    "freezes": lambda leaf: leaf.hangs.add("from execute on"),
    "incomplete": lambda leaf: setattr(leaf, "incomplete", "is being filled"),
    "damaged": lambda leaf: setattr(leaf.model, "damaged_shards", {0}),
    "not owner": lambda leaf: leaf.model.shards.clear(),
    "restarted": lambda leaf: (leaf.stand_at(7), setattr(leaf, "opening", leaf.opening + 1)),
}


@pytest.fixture
def make(monkeypatch, request):
    """Builds clusters without polling or failure history, so that each query hits the fault."""

    async def nothing(self, collections):
        pass

    def make(placed, hedges=NEVER, learns=False):
        if not learns:
            monkeypatch.setattr(survey.Surveyor, "refresh", nothing)
            monkeypatch.setattr(routing, "SHUNNED_S", 0.0)
            monkeypatch.setattr("aggregator.protection.circuits.FAILURES_MAX", math.inf)
        cluster = Replicated(placed, hedges)
        request.addfinalizer(cluster.close)
        return cluster

    monkeypatch.setattr(hedging, "HANGS_S", 0.03)
    monkeypatch.setattr(attempts, "RECONNECT_S", 0.0)
    return make


@cache
def expected(sql):
    with duckdb.connect() as engine:
        engine.register("ev", pa.Table.from_pylist(EVENTS))
        return engine.sql(sql).fetchall()


@pytest.mark.slow
@pytest.mark.parametrize("hedges", [NEVER, ALWAYS], ids=["plain", "hedged"])
@pytest.mark.parametrize("fault", FAULTS)
def test_another_replica_answers(make, fault, hedges):
    placed = "ab bc ca ac"  # No other leaf has both shards that are read on a.
    cluster = make(placed, hedges)
    leaf = cluster.on["a"]
    for number, sql in enumerate(QUERIES):
        leaf.hangs, leaf.dies, leaf.incomplete = set(), set(), ""
        leaf.model.damaged_shards = set()
        cluster.place(placed)
        assert cluster.rows(sql) == expected(sql)
        FAULTS[fault](leaf)
        policy = Policy(coverage_min=0.1 if number % 2 else 1.0).to_proto()
        assert cluster.rows(sql, policy=policy) == expected(sql)


def test_a_shard_is_missing_only_without_all_its_replicas(make):
    cluster = make("ab ab ab ab")
    cluster.on["a"].model.damaged_shards = {0, 3}
    cluster.on["b"].model.damaged_shards = {1, 2}
    assert cluster.rows(COUNT) == [(60,)]
    cluster.on["b"].model.damaged_shards = {0, 1}
    with pytest.raises(AlderError, match=r"shards 0 of ev.*damaged"):
        cluster.ask(COUNT)
    table, trailer = cluster.ask(COUNT, policy=Policy(0.5).to_proto())
    [missing] = trailer.collections[0].shards_missing
    assert (table[0].to_pylist(), missing.shard, missing.leaf) == ([45], 0, "a")
    assert missing.reason == "page 3 is damaged; on b: page 3 is damaged"


@pytest.mark.parametrize("latest", [False, True])
def test_a_replica_behind_an_earlier_result_is_not_used(make, monkeypatch, latest):
    monkeypatch.setattr(cut, "CATCH_UP_S_MAX", 0.01)
    cluster = make("ab c")
    cluster.on["b"].stand_at(50)
    cluster.on["b"].dies = AWAY
    cluster.on["c"].stand_at(50 if latest else 60)
    cluster.ask(COUNT, consistency=query_pb2.CONSISTENCY_LATEST if latest else None)
    cluster.on["a"].dies, cluster.on["b"].dies = AWAY, set()
    with pytest.raises(AlderError, match=r"offset 50 .* up to 60"):
        cluster.ask(COUNT)
    cluster.place("ab c")
    assert cluster.rows(COUNT) == [(60,)]


@pytest.mark.parametrize("wish", ["min_positions", "policy"])
def test_a_stalled_replica_yields_to_one_that_has_the_writes(make, wish):
    cluster = make("ab")
    cluster.on["a"].stand_at(50)
    written = PositionVector({("log", 0): 60}).to_proto()
    wishes = {
        "min_positions": [query_pb2.MinPositions(collection="ev", positions=written)],
        "policy": Policy(staleness_us_max=1).to_proto(),
    }
    assert cluster.rows(COUNT, **{wish: wishes[wish]}) == [(60,)]


def test_a_recovered_leaf_is_retried_despite_its_open_circuit(make, monkeypatch):
    cluster = make("ab")
    monkeypatch.setattr("aggregator.protection.circuits.FAILURES_MAX", 1)
    cluster.aggregator._queries.scatter.circuits.failed("a", math.inf)
    back, positions = cluster.on["a"], cluster.on["a"].positions

    async def connects_late(request, timeout_s):
        back.dies = AWAY if back.deaths < 5 else set()
        return await positions(request, timeout_s)

    back.positions, cluster.on["b"].dies = connects_late, AWAY
    assert cluster.rows(COUNT) == [(60,)]
    back.positions, back.dies = positions, AWAY
    with pytest.raises(AlderError, match=r"leaf b .*reset; before that, leaf a: .*reset"):
        cluster.ask(COUNT)


def test_polling_finds_the_freshest_replica_and_one_that_has_recovered(make, monkeypatch):
    for name, value in {"EVERY_S": 0.0, "OUTDATED_S": 0.0, "WAIT_S_MAX": 60.0}.items():
        monkeypatch.setattr(survey, name, value)
    monkeypatch.setattr(hedging, "HANGS_S", 60.0)
    cluster = make("ab", learns=True)
    cluster.on["a"].stand_at(50)
    assert cluster.rows(COUNT) == [(60,)]
    cluster.on["a"].stand_at(60)
    assert cluster.rows(COUNT) == [(60,)]
    assert [len(cluster.on[name].model.requests) for name in "ab"] == [1, 1]


def test_a_hedge_wins_is_explained_and_cancels_the_loser(make):
    cluster = make("abc", HedgeSettings(1.0, 0.2))
    cluster.ask(COUNT)
    cluster.on["a"].hangs = cluster.on["b"].hangs = {"execute"}
    before = {metric: metric.totals()[0].value for metric in (HEDGES, HEDGES_WON)}
    plan = "\n".join(line for (line,) in cluster.rows(f"explain analyze {COUNT}"))
    assert "leaf c (hedged: a was late)" in plan
    assert all(metric.totals()[0].value > count for metric, count in before.items())
    for _ in range(20):  # A cancellation needs one loop iteration for each nested task.
        cluster.run(asyncio.sleep(0))
    assert [cluster.on[name].cancelled for name in "ab"] == [1, 1]
    assert not +cluster.aggregator._queries.scatter.router.in_flight


def test_a_fragment_that_needs_a_sole_leaf_is_not_hedged_to_two(make, monkeypatch):
    monkeypatch.setattr(routing, "homes_of", lambda *_: {0: "a", 1: "a"})
    cluster = make("ab ac", ALWAYS)
    sql = "select count(distinct type) from ev"
    assert cluster.rows(sql) == [(3,)]
    cluster.on["a"].hangs = {"from execute on"}
    assert cluster.rows(sql) == [(3,)]


def test_the_estimate_for_a_join_may_be_hedged_before_the_cut_is_known(make, monkeypatch):
    monkeypatch.setattr("aggregator.gather.stages.SMALL_ROWS", 1)
    monkeypatch.setattr(join_order, "NETWORK", join_order.FORCED)
    cluster = make("ab ba", ALWAYS)
    known = cluster.follower.snapshot.collections
    known["ev2"] = replace(known["ev"], name="ev2", collection_id=2)
    for _ in range(3):  # Until the leaves are known to be at the same positions.
        cluster.rows(JOIN_OF.format(1))
    cluster.on["a"].hangs = {"execute"}
    for least in range(2, 5):
        assert cluster.rows(JOIN_OF.format(least)) == [(59 - least,)]


def test_newest_rows_are_not_taken_from_a_replica_that_is_behind(make):
    cluster = make("ab", ALWAYS)
    cluster.on["b"].stand_at(50)
    cluster.on["b"].dies = {"positions"}
    cluster.ask(COUNT)
    cluster.on["a"].model.delay_s = 0.3
    _, trailer = cluster.ask(COUNT, consistency=query_pb2.CONSISTENCY_LATEST)
    assert trailer.collections[0].scans[0].positions.positions[0].next_offset == 60


@pytest.mark.parametrize("consistency", [None, query_pb2.CONSISTENCY_LATEST])
def test_a_fragment_without_latency_history_is_eventually_hedged(make, monkeypatch, consistency):
    monkeypatch.setattr("aggregator.gather.scatter.LATE_SHARE", 0.001)
    cluster = make("ab", ALWAYS)
    cluster.on["a"].stand_at(50)
    cluster.on["a"].hangs = {"execute"}
    count = 60 if consistency else 50
    assert cluster.rows(COUNT, consistency=consistency) == [(count,)]
    cluster.on["a"].hangs = set()
    assert cluster.rows(COUNT) == [(count,)]


def test_positions_are_not_hedged_to_a_replica_that_is_behind(make, monkeypatch):
    monkeypatch.setattr(hedging, "HANGS_S", 60.0)
    cluster = make("ab", ALWAYS)
    cluster.on["b"].stand_at(10)
    cluster.aggregator._queries.scatter.router.record_poll(1, {(0, "b"): routing.Unhealthy.BEHIND})
    positions = cluster.on["a"].positions

    async def slow(request, timeout_s):
        await asyncio.sleep(0.3)
        return await positions(request, timeout_s)

    cluster.on["a"].positions = slow
    assert cluster.rows(COUNT) == [(60,)]


def test_one_closed_shard_does_not_mark_the_others_on_its_leaf_unhealthy(make):
    cluster = make("ab ab ab", learns=True)
    del cluster.on["b"].model.shards[0]
    cluster.ask("check index ev")
    assert sorted(cluster.on["b"].model.checks[-1].shards) == [1, 2]


def test_a_query_that_can_do_without_a_shard_does_not_wait_for_its_leaves(make):
    cluster = make("ab c")
    cluster.on["a"].dies = cluster.on["b"].dies = AWAY
    assert cluster.rows(COUNT, policy=Policy(0.5).to_proto()) == [(30,)]
    assert [cluster.on[name].deaths for name in "ab"] == [2, 2]


def test_the_bytes_of_a_request_that_lost_a_hedge_do_not_count(make):
    cluster = make("ab", ALWAYS)
    cluster.ask(COUNT)

    async def stalls(request, take, timeout_s, unfinished):
        take(cluster.settings.gathered_bytes_max)
        await asyncio.sleep(timeout_s)

    cluster.on["a"].answer = stalls
    assert cluster.rows(COUNT) == [(60,)]


def test_a_query_follows_a_move_and_keeps_its_plan(make, monkeypatch):
    cluster = make("a b")
    cluster.ask(COUNT)
    monkeypatch.setattr("aggregator.planning.planner.Planner.plan", None)
    execute, in_use = cluster.on["a"].execute, []

    def moved_meanwhile(request, timeout_s):
        cluster.place("c b")
        in_use.append(cluster.aggregator.revision_in_use())
        return execute(request, timeout_s)

    cluster.on["a"].execute = moved_meanwhile
    before = cluster.follower.snapshot.revision
    assert cluster.rows(COUNT) == [(60,)]
    assert [*in_use, cluster.aggregator.revision_in_use()] == [before, before + 1]


@pytest.mark.parametrize("leaf", "ab")
def test_equal_schema_versions_on_other_replicas_do_not_imply_equal_schemas(make, leaf):
    cluster = make("a")
    cluster.ask("select * from ev")
    cluster.place(leaf)
    shard = cluster.on[leaf].model.shards[0]
    shard.rows = [*shard.rows[:-1], (59, {"new": 1})]
    cluster.on[leaf].opening += 1
    assert "new" in cluster.ask("select * from ev")[0].column_names


def test_only_a_statement_that_crashes_a_second_replica_is_refused(make, monkeypatch):
    monkeypatch.setattr(hedging, "HANGS_S", 60.0)
    cluster = make("abc")
    for _ in range(4):
        for cluster.on["a"].dies in ({"execute"}, set()):
            assert cluster.rows(COUNT) == [(60,)]
    assert cluster.on["a"].deaths == 4
    for leaf in cluster.on.values():
        leaf.dies, leaf.deaths = {"execute"}, 0
    for _ in range(3):
        with pytest.raises(AlderError) as caught:
            cluster.ask(COUNT)
        assert caught.value.reason is Reason.QUARANTINED
    assert [leaf.deaths for leaf in cluster.on.values()] == [1, 1, 0]


def test_an_unreachable_leaf_does_not_count_as_a_crash(make):
    cluster = make("a")
    for _ in range(3):
        cluster.on["a"].model.failures = [Silent(Reason.UNAVAILABLE, "it is silent")]
        with pytest.raises(AlderError, match="it is silent"):
            cluster.ask(COUNT)
    assert cluster.rows(COUNT) == [(60,)]


def quarantined(cluster):
    async def offsets():
        request = quarantine_pb2.QuarantineRequest(collection="ev")
        return [one.offset async for one in cluster.aggregator.list_quarantine(request)]

    return cluster.run(offsets())


@pytest.mark.parametrize("away", [set(), AWAY])
def test_commands_count_each_shard_once(make, away):
    cluster = make("ab bc ca")
    cluster.on["a"].dies = away
    assert [row[0] for row in cluster.rows("describe ev")][:3] == ["n", "type", "x"]
    assert [(row[0], row[3]) for row in cluster.rows("check index ev")] == [
        (0, 40),
        (1, 40),
        (2, 40),
    ]
    assert quarantined(cluster) == [0, 1, 2]
    cluster.ask("create view v as select count(*) c from ev")
    cluster.ask("alter view v set (accelerate = true)")
    assert [bool(leaf.model.kept) for leaf in cluster.on.values()] == [not away, True, True]
    assert cluster.ask("show views")[0]["segments_total"].to_pylist() == [3]


def test_check_index_finds_the_replica_that_queries_do_not_read(make):
    cluster = make("abc")

    async def damaged(request):
        verdict = leaf_pb2.INDEX_VERDICT_DAMAGED
        check = leaf_pb2.IndexCheck(path="postings", verdict=verdict, detail="page 3")
        return leaf_pb2.CheckIndexResponse(checks=[check])

    cluster.on["b"].model.check_index = damaged
    assert [row[4:] for row in cluster.rows("check index ev")] == [("damaged", "on b: page 3")]


def test_records_are_dropped_from_all_replicas_or_from_none(make, monkeypatch):
    monkeypatch.setattr("aggregator.quarantine.READY_S_MAX", 0.01)
    cluster = make("ab ab")

    def drop():
        request = quarantine_pb2.QuarantineRequest(collection="ev")
        answer = cluster.run(cluster.aggregator.drop_quarantined(request))
        return [one.offset for one in answer.records]

    cluster.change(in_transit=(Replica(0, 0, 2048, "c", ReplicaState.JOINING),))
    with pytest.raises(AlderError, match=r"leaf c is not ready .shard 0 is being built"):
        drop()
    cluster.change(in_transit=())
    cluster.on["b"].stand_at(1)
    with pytest.raises(AlderError, match="has not read these records yet"):
        drop()
    cluster.on["b"].stand_at(60)
    cluster.on["b"].dies = AWAY
    with pytest.raises(AlderError, match="leaf b is not ready"):
        drop()
    assert not cluster.on["a"].dropped
    cluster.on["b"].dies = {"drop"}
    with pytest.raises(AlderError, match="connection reset"):
        drop()
    cluster.on["b"].dies = set()
    assert drop() == [0, 1]
    assert cluster.on["a"].dropped == cluster.on["b"].dropped == {0, 1}
