"""A query calls only the shards that can match, and usually calls each of them once."""

import time
from contextlib import closing
from dataclasses import replace

import pytest

from aggregator.execution import early_plans
from alder.catalog.baseline import KeyForm
from alder.catalog.positions import PositionVector
from alder.conversion.parameters import to_proto
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2
from tests.models.aggregator.aggregator_model import Cluster

EVENTS = [{"tenant": f"t{n % 40}", "kind": "abc"[n % 3], "n": n} for n in range(240)]
PLANS = [{"name": f"t{n}", "plan": n % 2} for n in range(40)]
OF_TENANT = "select count(*), sum(n) from ev where tenant = '{}'"
NEWEST = "select tenant, n from ev qualify row_number() over (partition by {} order by n desc) = 1"
TWO_WINDOWS = f"{NEWEST.format('tenant')} and rank() over (order by n) > 220"
DISTINCT_ON = "select distinct on ({}) tenant, n from ev order by n desc"
GROUPED = "select kind, count(*) from ev group by kind order by kind"


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(early_plans, "SURVEY_EVERY_S", 1e3)
    monkeypatch.setattr(early_plans, "SURVEY_AGE_S_MAX", 2e3)
    shard_by = {"ev": "tenant", "plans": "name"}
    made = Cluster({"ev": EVENTS, "plans": PLANS}, 8, None, shard_by, 8, KeyForm.NORMAL)
    yield made
    made.close()


def calls_of(cluster, sql, **request):
    """The rows of a query, and its numbers of positions requests and of fragment requests."""
    for leaf in cluster.leaves.values():
        leaf.requests, leaf.positions_asked = [], 0
    rows, leaves = cluster.rows(sql, **request), cluster.leaves.values()
    return (
        rows,
        sum(one.positions_asked for one in leaves),
        sum(len(one.requests) for one in leaves),
    )


def shard_of(cluster, tenant):
    return next(
        (name, shard)
        for name, leaf in cluster.leaves.items()
        for shard in leaf.shards.values()
        if any(row.get("tenant") == tenant for _, row in shard.rows)
    )


def at_least(offset):
    positions = PositionVector({("log", 0): offset}).to_proto()
    return [query_pb2.MinPositions(collection="ev", positions=positions)]


def test_a_query_for_one_tenant_is_one_call(cluster):
    assert calls_of(cluster, OF_TENANT.format("t1")) == ([(6, 606)], 8, 1)
    assert calls_of(cluster, OF_TENANT.format("t4")) == ([(6, 624)], 0, 1)
    sql, values = "select count(*) from ev where tenant = ?", to_proto(["t3"])
    assert calls_of(cluster, sql, parameters=values) == ([(6,)], 0, 1)
    [read] = cluster.ask(OF_TENANT.format("t4"))[1].collections
    assert read.shards_asked == read.shards_answered == [shard_of(cluster, "t4")[1].number]
    assert (read.coverage, str(PositionVector.from_proto(read.positions))) == (1, "log/0:240")


@pytest.mark.parametrize(
    ("sql", "rows", "calls_max"),
    [
        ("select count(*) from ev where tenant in ('t1', 't4')", [(12,)], 4),
        ("select count(*) from ev where (tenant = 't1' or tenant = 't4') and n > 4", [(10,)], 4),
        ("select count(*) from ev where tenant = 't1' and tenant = 't4'", [(0,)], 1),
        ("select count(*) from ev where tenant = 'nobody'", [(0,)], 1),
        ("with own as (from ev where tenant = 't1') select max(n) from own", [(201,)], 1),
        ("select count(distinct kind) from ev where tenant = 't1'", [(3,)], 1),
        ("select count(*) from ev join plans on name = tenant where name = 't1'", [(6,)], 4),
        ("select count(*) from ev a join ev b using (tenant) where a.tenant = 't1'", [(36,)], 3),
        ("select count(*) from ev as of position 'log/0:100' where tenant = 't1'", [(3,)], 2),
        (f"select n from ({NEWEST.format('tenant')}) where tenant = 't1'", [(201,)], 1),
        (f"select n from ({DISTINCT_ON.format('tenant')}) where tenant = 't1'", [(201,)], 1),
        (
            "select count(*) from (select distinct tenant from ev) where tenant = 't1'",
            [(1,)],
            1,
        ),
    ],
)
def test_shards_are_skipped_through_any_form_of_equality(cluster, sql, rows, calls_max):
    cluster.rows(sql)
    found, *calls = calls_of(cluster, sql)
    assert found == rows
    assert sum(calls) <= calls_max


@pytest.mark.parametrize(
    ("sql", "count"),
    [
        ("select count(*) from ev where tenant = 't1' or n = 2", 7),
        ("select count(*) from ev where tenant <> 't1'", 234),
        ("select count(*) from ev where upper(tenant) = 'T1'", 6),
        ("select count(*) from ev left join plans on name = tenant and name = 't1'", 240),
        ("select count(*) from (from ev where tenant = 't1' union all from ev)", 246),
        (f"select count(*) from ({NEWEST.format('kind')}) where tenant = 't1'", 0),
        (f"select count(*) from ({NEWEST.format('1')}) where tenant = 't1'", 0),
        (f"select count(*) from ({DISTINCT_ON.format('kind')}) where tenant = 't1'", 0),
        (f"select count(*) from ({NEWEST.format('tenant')}) where n = 1", 0),
        (f"select count(*) from ({TWO_WINDOWS}) where tenant = 't39'", 1),
    ],
)
def test_other_conditions_read_all_shards(cluster, sql, count):
    assert cluster.rows(sql) == cluster.rows(sql) == [(count,)]


def test_a_score_counts_the_words_of_skipped_shards(cluster):
    sql = "select score() from ev where match(kind, 'b') and {} and n = 1"
    assert cluster.rows(sql.format("tenant = 't1'")) == cluster.rows(sql.format("true"))


@pytest.mark.parametrize("is_first", [True, False])
def test_a_query_for_one_key_needs_no_other_leaf(cluster, is_first):
    own, _ = shard_of(cluster, "t1")
    if not is_first:
        cluster.rows(GROUPED)
    for name in {*cluster.leaves} - {own}:
        del cluster.directory.leaves[name]
    assert cluster.rows(OF_TENANT.format("t1")) == [(6, 606)]
    assert cluster.rows("select n from ev where tenant = 't1' order by kind, n limit 1") == [(81,)]
    for sql in (GROUPED, OF_TENANT.format("t4")):
        with pytest.raises(AlderError) as caught:
            cluster.rows(sql)
        assert caught.value.reason is Reason.UNAVAILABLE


def test_a_query_over_all_shards_is_one_round_and_sees_new_rows(cluster):
    cluster.rows(GROUPED)
    cluster.append("ev", {"tenant": "t1", "kind": "a", "n": 0})
    assert calls_of(cluster, GROUPED) == ([("a", 81), ("b", 80), ("c", 80)], 0, 8)


def test_a_leaf_that_is_ahead_is_asked_again_at_the_cut(cluster):
    cluster.rows(GROUPED)
    _, shard = shard_of(cluster, "t1")
    shard.rows.append((240, {"tenant": "t1", "kind": "a", "n": 0}))
    shard.next_offset = 241
    assert calls_of(cluster, GROUPED) == ([("a", 80), ("b", 80), ("c", 80)], 0, 9)
    [read] = cluster.ask(GROUPED)[1].collections
    assert str(PositionVector.from_proto(read.positions)) == "log/0:240"


def test_no_result_is_older_than_that_for_one_tenant(cluster):
    cluster.rows(GROUPED)
    _, shard = shard_of(cluster, "t1")
    shard.rows.append((240, {"tenant": "t1", "kind": "a", "n": 0}))
    shard.next_offset = 241
    assert cluster.rows(OF_TENANT.format("t1")) == [(7, 606)]
    assert cluster.rows(OF_TENANT.format("t4")) == [(6, 624)]
    with pytest.raises(AlderError, match="other shards have served results up to 241"):
        cluster.rows(GROUPED)
    assert cluster.rows(GROUPED, consistency=query_pb2.CONSISTENCY_LATEST)[0] == ("a", 81)
    for leaf in cluster.leaves.values():
        for one in leaf.shards.values():
            one.next_offset = max(one.next_offset, 241) if leaf.collection == "ev" else 40
    assert cluster.rows(GROUPED)[0] == ("a", 81)


def test_positions_that_a_shard_lacks_fail_as_in_two_rounds(cluster):
    sql = OF_TENANT.format("t1")
    cluster.rows(sql)
    assert calls_of(cluster, sql, min_positions=at_least(240))[1:] == (0, 1)
    with pytest.raises(AlderError, match="did not reach the requested positions"):
        cluster.rows(sql, min_positions=at_least(241))


def test_a_new_field_or_type_is_seen_by_the_next_query(cluster):
    sql = "select * from ev where tenant = 't1' order by n desc limit 1"
    cluster.rows(sql)
    cluster.append("ev", {"tenant": "t1", "n": 300.5, "own": 1})
    assert cluster.rows(sql) == [("t1", None, 300.5, 1)]
    cluster.append("ev", {"tenant": "t4", "other": 1})
    assert cluster.rows("select count(other) from ev where tenant = 't1'") == [(0,)]


def test_star_lists_the_fields_of_skipped_shards_after_the_next_survey(cluster):
    sql = "select * from ev where tenant = 't1'"
    cluster.rows(sql)
    cluster.append("ev", {"tenant": "t4", "other": 1})
    cluster.aggregator._queries.scatter.last_seen[1].surveyed_s = time.monotonic() - 3e3
    assert "other" in cluster.ask(sql)[0].column_names


def test_leaves_that_rarely_agree_are_read_at_their_recent_cut(cluster, monkeypatch):
    monkeypatch.setattr(early_plans, "RECENT_S", 1e3)
    shards = [one for leaf in cluster.leaves.values() for one in leaf.shards.values()][:8]
    for number, one in enumerate(shards):
        one.next_offset = 200 + number
    count = "select count(*) from ev"
    assert cluster.rows(count) == [(200,)]
    for one in shards:
        one.next_offset += 10
    assert calls_of(cluster, count) == ([(200,)], 0, 8)
    assert calls_of(cluster, count) == ([(210,)], 0, 8)
    for one in shards:
        one.next_offset += 10
    monkeypatch.setattr(early_plans, "RECENT_S", 0)
    assert calls_of(cluster, count) == ([(220,)], 8, 8)


def test_a_split_changes_the_shards_that_a_key_needs(cluster):
    sql, (name, shard) = OF_TENANT.format("t1"), shard_of(cluster, "t1")
    cluster.rows(sql)
    snapshot = cluster.follower.snapshot
    events = snapshot.collections["ev"]
    renumbered = [replace(one, shard=9) if one.leaf == name else one for one in events.shards]
    cluster.leaves[name].shards, shard.number = {9: shard}, 9
    changed = {**snapshot.collections, "ev": replace(events, shards=tuple(renumbered), epoch=2)}
    cluster.follower.snapshot = replace(snapshot, revision=2, collections=changed)
    assert calls_of(cluster, sql) == ([(6, 606)], 1, 1)
    assert calls_of(cluster, sql) == ([(6, 606)], 0, 1)


@pytest.mark.parametrize(("form", "calls"), [(KeyForm.TEXT, (8, 1)), (KeyForm.NORMAL, (0, 1))])
def test_a_number_finds_the_first_string_that_equals_it(monkeypatch, form, calls):
    monkeypatch.setattr(early_plans, "SURVEY_EVERY_S", 1e3)
    monkeypatch.setattr(early_plans, "SURVEY_AGE_S_MAX", 2e3)
    with closing(Cluster({"ev": EVENTS}, 8, None, {"ev": "n"}, 8, form)) as cluster:
        sql = "select count(*) from ev where n = 42"
        cluster.rows(sql)
        assert calls_of(cluster, sql) == ([(1,)], *calls)
        for text in ("042", "42.0", "4.2e1"):
            cluster.append("ev", {"n": text})
        assert cluster.rows(sql) == [(4,)]
        assert cluster.rows("select count(*) from ev where n = '42'") == [(1,)]
