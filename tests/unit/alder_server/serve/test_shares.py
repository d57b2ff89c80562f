"""The number of query processes, and their shares of the budgets."""

import os
from dataclasses import replace
from unittest.mock import patch

import pytest
from click.testing import CliRunner

from alder.cli.main import cli
from alder.config import settings_from
from alder.errors import AlderError
from alder_server.nodes import budget
from alder_server.nodes.processes.shares import query_processes_for, starts_on_demand
from alder_server.serve.shares import (
    default_query_processes,
    server_budget,
    share_of,
    tailer_processes_for,
    within_budget,
    writer_share,
)
from alder_server.serve.standalone import StandaloneSettings

GIB = 1 << 30


def derived(size_bytes, given=None, processes=1, leaves=1, cores=2):
    given = given or {}
    whole = replace(server_budget(size_bytes, processes), cores=cores)
    settings = settings_from(StandaloneSettings, given, "file")
    return within_budget(settings, given, whole, processes, leaves)


def caches_bytes(leaf):
    return leaf.cache_bytes + leaf.codes_bytes + leaf.dictionary_bytes + leaf.partials_bytes


def queries_bytes(settings, leaves):
    """What one process may use if all its caches are full and all its threads run large queries."""
    leaf, aggregator = settings.leaf, settings.aggregator
    return (
        leaves * (caches_bytes(leaf) + leaf.query_threads * leaf.query_memory_bytes)
        + aggregator.query_threads * aggregator.engine.memory_bytes_max
        + aggregator.gathered_total_bytes_max
        + aggregator.known_values_bytes
    )


def test_the_default_grows_with_the_cores():
    counts = [query_processes_for(cores) for cores in (0, 1, 2, 4, 6, 8, 10, 64)]
    assert counts == [1, 1, 2, 2, 2, 3, 4, 4]


def test_the_defaults_are_limited_by_the_memory():
    assert [query_processes_for(64, size) for size in (GIB // 2, 2 * GIB, 64 * GIB)] == [1, 2, 4]
    assert [query_processes_for(2, size * GIB) for size in (3, 4, 64)] == [1, 2, 2]
    assert [tailer_processes_for(cores, 64 * GIB) for cores in (2, 12, 16, 64)] == [0, 0, 2, 3]
    assert tailer_processes_for(64, 12 * GIB) == 1


def test_only_a_small_machine_starts_a_process_on_demand():
    found = [cores for cores in range(12) if starts_on_demand(cores, query_processes_for(cores))]
    assert found == [2, 3, 4, 5]


def test_only_linux_has_query_processes_by_default(monkeypatch):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(2), raising=False)
    for platform, count in (("linux", 1), ("darwin", 0)):
        monkeypatch.setattr("sys.platform", platform)
        assert default_query_processes(2 * GIB) == count


def test_budgets_are_divided_and_limits_of_a_query_are_not():
    whole = StandaloneSettings()
    share = share_of(whole, 8)
    assert share_of(whole, 3).leaf.tail_copies == 4
    assert share.leaf.cache_bytes * 8 == whole.leaf.cache_bytes
    assert (share.aggregator.admission.waiting_max, share.aggregator.query_threads) == (8, 1)
    assert share.aggregator.engine == whole.aggregator.engine


@pytest.mark.parametrize("size_bytes", [4 * GIB, 18 * GIB, 200 * GIB])
@pytest.mark.parametrize(
    ("processes", "leaves", "cores"), [(0, 1, 2), (0, 3, 4), (1, 1, 2), (3, 4, 8), (4, 1, 64)]
)
def test_all_limits_of_a_server_add_up_to_its_budget(size_bytes, processes, leaves, cores):
    settings = derived(size_bytes, None, processes, leaves, cores)
    total = server_budget(size_bytes, processes).reserve_bytes
    if processes:
        total += processes * queries_bytes(share_of(settings, processes), 1)
        total += leaves * caches_bytes(writer_share(settings, processes, leaves).leaf)
    else:
        total += queries_bytes(settings, leaves)
    assert 0.98 * size_bytes < total <= size_bytes


def test_the_default_budget_follows_the_machine(monkeypatch):
    monkeypatch.setattr(budget, "usable_memory_bytes", lambda: 23 * GIB)
    leaf = derived(0).leaf
    assert 4 * GIB < leaf.cache_bytes < 5 * GIB
    assert leaf.cache_bytes > 4 * leaf.codes_bytes


def test_threads_follow_the_cores_as_far_as_memory_allows():
    def threads(size_bytes, cores):
        settings = derived(size_bytes, cores=cores)
        leaf = settings.leaf
        return leaf.query_threads, leaf.scan_threads, settings.aggregator.engine.threads

    assert threads(18 * GIB, 2) == (4, 2, 2)
    assert threads(200 * GIB, 16) == (16, 16, 16)
    assert threads(4 * GIB, 16) == (2, 16, 2)


def test_values_in_the_file_win_even_if_they_equal_an_earlier_default():
    given = {
        "leaf": {"cache_bytes": 256 << 20, "query_threads": 1},
        "aggregator": {"gathered_bytes_max": 2 * GIB, "engine": {"threads": 7}},
    }
    plain, own = derived(4 * GIB), derived(4 * GIB, given)
    assert (own.leaf.cache_bytes, own.leaf.codes_bytes) == (256 << 20, plain.leaf.codes_bytes)
    assert own.leaf.query_memory_bytes // 2 == plain.leaf.query_memory_bytes
    assert own.aggregator.engine == replace(plain.aggregator.engine, threads=7)
    gathered = own.aggregator.gathered_bytes_max, own.aggregator.gathered_total_bytes_max
    assert gathered == (2 * GIB, 0)


def test_a_budget_without_a_unit_is_refused():
    with pytest.raises(AlderError, match="budget of 4 bytes is too small"):
        server_budget(4, 1)


def test_the_option_sets_the_budget_of_a_server():
    arguments = ["serve", "--listen", "127.0.0.1:0", "--query-processes", "1"]
    arguments += ["--pg-port", "off", "--http-port", "off", "--memory"]
    with (
        patch("alder_server.commands.serve.server_process"),
        patch("alder_server.commands.serve.THIS_HOST"),
        patch("alder_server.commands.serve.run_separated") as run,
    ):
        assert "is not a size" in CliRunner().invoke(cli, [*arguments, "much"]).output
        for text, size_bytes in (("4GiB", 4 * GIB), ("1.5 GB", 1_500_000_000), (str(GIB), GIB)):
            assert CliRunner().invoke(cli, [*arguments, text]).exit_code == 0
            leaf = run.call_args.args[0].settings.leaf
            assert leaf.cache_bytes == derived(size_bytes).leaf.cache_bytes
