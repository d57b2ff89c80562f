"""The number of query processes, and their shares of the budgets."""

import os

from alder_server.serve.shares import (
    default_query_processes,
    query_processes_for,
    share_of,
    usable_cores,
)
from alder_server.serve.standalone import StandaloneSettings


def test_the_default_grows_with_the_cores():
    counts = [query_processes_for(cores) for cores in (0, 1, 3, 4, 6, 8, 10, 64)]
    assert counts == [1, 1, 1, 1, 2, 3, 4, 4]


def test_only_linux_has_query_processes_by_default(monkeypatch):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(2), raising=False)
    for platform, count in (("linux", 1), ("darwin", 0)):
        monkeypatch.setattr("sys.platform", platform)
        assert default_query_processes() == count


def test_the_limit_of_a_container_counts(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(64), raising=False)
    quota = tmp_path / "cpu.max"
    assert usable_cores(quota) == 64
    for text, cores in (("max 100000\n", 64), ("250000 100000\n", 2)):
        quota.write_text(text)
        assert usable_cores(quota) == cores


def test_budgets_are_divided_and_limits_of_a_query_are_not():
    whole = StandaloneSettings()
    share = share_of(whole, 8)
    assert share_of(whole, 3).leaf.tail_bytes_max * 4 == whole.leaf.tail_bytes_max
    assert share.leaf.cache_bytes * 8 == whole.leaf.cache_bytes
    assert (share.aggregator.admission.waiting_max, share.aggregator.query_threads) == (8, 1)
    assert share.aggregator.engine == whole.aggregator.engine
