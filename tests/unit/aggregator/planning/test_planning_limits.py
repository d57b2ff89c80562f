"""Planning is bounded in size, ends with its query, and does not block other queries.

The limits are lowered, so that each statement here is small even if a limit fails.
"""

import threading
import time

import pytest
from running_queries import asker, numbered_cluster
from waiting import WAIT_S_MAX, until

from aggregator.planning.planner import Planner
from alder.errors import AlderError, Reason
from alder.v1.query_pb2 import Parameter
from alder_common.syntax import printing, tree


def chain(template, count):
    return ", ".join(template.format(old=n, new=n + 1) for n in range(count))


GROWING = {
    "size guard": "select " + "repeat(" * 8 + "'x'" + ", 1)" * 8,
    "aliases": f"select n a0, {chain('a{old} + a{old} a{new}', 8)} from ev",
    "string": f"select n || '{'x' * 50_000}' a0, {chain('a{old} || a{old} a{new}', 4)} from ev",
    "pivot": f"pivot ev on n in ({chain('{old}', 40)}) using {chain('sum(n + {old})', 4)}",
}


@pytest.fixture(scope="module")
def cluster():
    cluster = numbered_cluster()
    yield cluster
    cluster.close()


@pytest.mark.slow
@pytest.mark.parametrize("name", GROWING)
@pytest.mark.parametrize(
    ("limit", "value"), [("budget.STEPS_MAX", 20_000), ("printing.WRITTEN_BYTES_MAX", 100_000)]
)
def test_a_statement_that_grows_too_large_is_refused(cluster, monkeypatch, name, limit, value):
    monkeypatch.setattr(f"alder_common.syntax.{limit}", value)
    with pytest.raises(AlderError, match="too large once") as caught:
        cluster.ask(GROWING[name])
    assert caught.value.reason is Reason.LIMIT
    assert cluster.rows("select repeat(repeat('x', 2), 2)") == [("xxxx",)]


def test_a_repeated_parameter_counts_each_time(cluster, monkeypatch):
    monkeypatch.setattr(printing, "WRITTEN_BYTES_MAX", 1 << 20)
    sql = f"select n from ev where n::varchar in ({chain('$1', 40)})"
    with pytest.raises(AlderError, match="too large once"):
        cluster.ask(sql, parameters=[Parameter(string_value="x" * 50_000)])


@pytest.mark.usefixtures("no_trials")
@pytest.mark.parametrize("reason", [Reason.CANCELLED, Reason.DEADLINE])
def test_a_slow_plan_is_listed_blocks_nobody_and_ends_with_its_query(cluster, monkeypatch, reason):
    ask, plan = asker(cluster), Planner.plan
    begun, stopped = threading.Event(), threading.Event()

    def slow_plan(planner, bound, *others):
        end_s = time.monotonic() + WAIT_S_MAX
        try:
            while bound.node.items[0].alias == "slow" and time.monotonic() < end_s:
                begun.set()
                tree.walk(bound.node)
                time.sleep(0.001)
        except BaseException:
            stopped.set()
            raise
        return plan(planner, bound, *others)

    async def play():
        slow = ask("select n as slow from ev")
        await until(begun.is_set)
        assert (await ask(f"select n as {reason.name} from ev")).rows == 20
        query_id, stage, *_ = (await cluster.aggregate("show queries"))[0]
        assert stage == "planning"
        if reason is Reason.CANCELLED:
            await ask(f"cancel '{query_id}'")
        else:
            cluster.aggregator._running.all()[0]._deadline.reschedule(0)
        with pytest.raises(AlderError) as caught:
            await slow
        assert caught.value.reason is reason
        assert stopped.is_set()

    monkeypatch.setattr(Planner, "plan", slow_plan)
    cluster.run(play())


def test_large_statements_take_more_of_the_cache(cluster, monkeypatch):
    monkeypatch.setattr("aggregator.planning.statement_cache._ENTRY_BYTES", 100)
    queries = cluster.aggregator._queries
    texts = [f"select '{letter * 10_000}'" for letter in "abc"]
    for sql in texts:
        cluster.run(queries.statement(sql))
    assert list(map(queries.knows, texts)) == [False, True, True]


@pytest.mark.parametrize(
    "sql",
    [
        "from ev@{}",
        "describe ev@{}",
        "from ev order by {}",
        "from ev limit {}",
        "from ev where n = {}",
        'select $"{}"',
    ],
)
def test_a_number_with_thousands_of_digits_is_the_users_error(cluster, sql):
    with pytest.raises(AlderError) as caught:
        cluster.ask(sql.format("9" * 5_000))
    assert caught.value.reason in {Reason.SYNTAX, Reason.LIMIT, Reason.INVALID_ARGUMENT}


def test_the_size_guard_is_not_part_of_column_names(cluster):
    table, _ = cluster.ask("from (select repeat('x', 2), lpad('a', 2, 'b'), range(3))")
    assert table.column_names == ["repeat('x', 2)", "lpad('a', 2, 'b')", '"range"(3)']
