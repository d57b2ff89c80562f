"""The aggregator fetches, remembers and corrects the spellings that its plans assume."""

from contextlib import closing
from datetime import datetime

import pytest
from aggregator_model import Cluster

from aggregator.gather import spellings as spellings_memory
from aggregator.gather.spellings import SpellingsMemory
from aggregator.statement.scope import Bindings
from alder.common_errors import unsupported
from alder.errors import AlderError
from alder_common.sql.text_times import has_times, merged, spellings_of_text

TIMES = ["2024-05-20T09:00:00Z", "2024-05-20T10:00:00Z", "2024-05-20T11:00:00Z"]
EARLIEST = "2024-05-20T12:00:00+05:00"
ORDERED = "SELECT t FROM c WHERE n >= 0 ORDER BY t, word LIMIT 9"


@pytest.fixture
def cluster():
    documents = [{"t": time, "word": "x", "n": 1} for time in TIMES]
    with closing(Cluster({"c": documents})) as made:
        yield made


def append(cluster, time, word="x"):
    cluster.append("c", {"t": time, "word": word, "n": 1})


def ordered(cluster, plan_class=""):
    return [time for (time,) in cluster.rows(ORDERED, plan_class)]


def test_spellings_are_fetched_once_and_only_if_needed(cluster):
    leaf = cluster.leaves["c-leaf-0"]
    cluster.rows("SELECT t FROM c")
    assert not leaf.spellings_asked
    assert not leaf.requests[-1].fragment.columns[0].HasField("spellings")
    assert ordered(cluster) == ordered(cluster) == ordered(cluster, "e") == TIMES
    assert leaf.spellings_asked == [["t", "word"]]
    fragment = leaf.requests[-2].fragment
    assert fragment.selection.orders, "one layout is ordered by its bytes"
    assert {
        one.path: set(one.spellings.flags) for one in fragment.columns if one.HasField("spellings")
    } == {"t": spellings_of_text(TIMES[0]), "word": set()}


@pytest.mark.slow
@pytest.mark.parametrize("plan_class", ["", "e"])
def test_a_query_is_planned_again_when_spellings_widen(cluster, plan_class):
    assert ordered(cluster, plan_class) == TIMES
    append(cluster, EARLIEST, "7")
    assert ordered(cluster, plan_class) == [EARLIEST, *TIMES]
    append(cluster, "Mon, 20 May 2024 01:00:00 GMT")
    append(cluster, "unknown")
    wanted = ["Mon, 20 May 2024 01:00:00 GMT", EARLIEST, *TIMES, "unknown"]
    assert ordered(cluster, plan_class) == wanted
    leaf = cluster.leaves["c-leaf-0"]
    calls = len(leaf.requests), len(leaf.spellings_asked)
    assert ordered(cluster, plan_class) == wanted
    assert (len(leaf.requests) - 1, len(leaf.spellings_asked)) == calls


def with_lists(*strings):
    return {"tags": list(strings), "items": [{"a": {"b": [one]}} for one in strings]}


@pytest.mark.slow
@pytest.mark.parametrize(
    "sql",
    [
        "SELECT unnest(tags) t FROM c ORDER BY ALL",
        "SELECT t FROM c, unnest(list_filter(tags, lambda x: x <> '')) u(t) ORDER BY t",
        "SELECT i.a.b[1]::VARCHAR FROM (SELECT unnest(items) i FROM c) ORDER BY i.a.b[1]",
    ],
)
def test_strings_in_lists_are_parsed_only_once_some_are_times(sql):
    with closing(Cluster({"c": [with_lists("b", "a")]})) as cluster:
        assert "strftime" not in str(cluster.rows(f"EXPLAIN {sql}"))
        assert cluster.rows(sql) == [("a",), ("b",)]
        cluster.append("c", with_lists(TIMES[0], EARLIEST))
        assert cluster.rows(sql) == [(EARLIEST,), (TIMES[0],), ("a",), ("b",)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "time",
    [
        "list_resize(tags, 2, {})[2]",
        "list_resize(items, 2, {})[2]",
        "(lag(tags, 1, [{}]) OVER ())[1]",
        "coalesce(nullif(tags, tags), '[2024-05-20T07:00:00Z]')[1]",
        "coalesce(items[9], to_json([{}]))[1]",
    ],
)
def test_strings_that_join_a_list_are_not_taken_for_its_own(time):
    with closing(Cluster({"c": [with_lists("a")]})) as cluster:
        assert cluster.rows(f"SELECT hour({time.format(repr(EARLIEST))}) FROM c") == [(7,)]


def test_a_list_of_times_has_a_mean_also_inside_json():
    with closing(Cluster({"c": [with_lists(*TIMES)]})) as cluster:
        assert cluster.rows("SELECT list_avg(tags) FROM c") == [(datetime(2024, 5, 20, 10),)]
        assert cluster.rows("SELECT avg(items[1].a.b[1]) FROM c") == [(datetime(2024, 5, 20, 9),)]


def test_a_member_of_json_is_ordered_as_strings_until_it_has_a_number():
    sql = "SELECT quantile_disc(i.size, 1) FROM c, unnest(items) t(i)"
    with closing(Cluster({"c": [{"items": [{"size": "S", "n": 1}, {"size": "M"}]}]})) as cluster:
        assert cluster.rows(sql) == [("S",)]
        cluster.append("c", {"items": [{"size": 9}, {"size": "10"}]})
        assert cluster.rows(sql) == [(10,)]


def test_a_statement_that_is_not_run_gets_the_current_spellings(cluster):
    assert "strftime" not in str(cluster.rows(f"EXPLAIN {ORDERED}"))
    append(cluster, EARLIEST)
    assert "strftime" in str(cluster.rows(f"EXPLAIN {ORDERED}"))


def test_an_error_of_the_planner_counts_only_with_the_current_spellings(cluster, monkeypatch):
    spellings = Bindings.spellings

    def needs_words_without_numbers_but_with_times(self, collection, path):
        found = spellings(self, collection, path)
        if "number" in found or not has_times(found):
            raise unsupported(f"{path} has no times")
        return found

    monkeypatch.setattr(Bindings, "spellings", needs_words_without_numbers_but_with_times)
    assert len(cluster.rows("SELECT t FROM c ORDER BY t")) == 3
    with pytest.raises(AlderError, match="word has no times"):
        ordered(cluster)
    append(cluster, EARLIEST, EARLIEST)
    assert ordered(cluster) == [EARLIEST, *TIMES]


def test_remembered_spellings_only_grow_and_are_bounded(monkeypatch):
    monkeypatch.setattr(spellings_memory, "PATHS_MAX", 2)
    memory, time, number = SpellingsMemory(), spellings_of_text(EARLIEST), spellings_of_text("1")
    first = memory.learn(1, {"a": time})
    assert memory.learn(1, {"b": time}).version == first.version, "cached plans stay valid"
    assert memory.learn(1, {"a": number}).version != first.version
    memory.expire([1])
    assert not memory.of(1).paths
    assert memory.learn(1, {"a": frozenset()}).paths == {"a": merged(time, number)}
    assert memory.learn(1, {"c": time}).paths == {"c": time}
    memory.keep(set())
    assert not memory.of(1).paths
