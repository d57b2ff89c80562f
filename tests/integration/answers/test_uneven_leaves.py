"""One leaf sends the partials of a segment while another hands over the rows of its live tail."""

from contextlib import closing

from deployment import standalone
from waiting import eventually


def test_nested_states_of_both_leaves_are_merged(tmp_path, request):
    deployment = standalone(tmp_path, {"seal_rows": 1_000}, leaves=2)
    request.addfinalizer(deployment.stop)
    deployment.start()
    with closing(deployment.connect()) as connection:
        connection.create_collection("t", shards=2, shard_by_path="who")
        rows = [{"who": min(n, 20), "n": n} for n in range(1_001 + 20)]
        token = connection.append("t", rows)
        eventually(
            lambda: sorted(one.segments for one in connection.status().shards("t")) == [0, 1],
            "a segment in one shard",
        )
        sql = (
            "SELECT median(n), list_sort(list(n)), list_sort(list({'a': n}) FILTER (n < 2)), "
            "list(n) FILTER (n < 0), count(*) FROM t"
        )
        expected = 510, list(range(1_021)), [{"a": 0}, {"a": 1}], None, 1_021
        assert connection.execute(sql, min_positions=token).fetchall() == [expected]
        sql = "SELECT max_by(n, n), approx_top_k(who, 1), avg(n) FROM t"
        assert connection.execute(sql).fetchall() == [(1_020, [20], 510)]
        plan = connection.execute(f"EXPLAIN ANALYZE {sql}").fetchall()
        assert str(plan).count("handed over") == 1
