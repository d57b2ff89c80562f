"""A paced scan sleeps only while its process has other work."""

from types import SimpleNamespace

import pytest

from leaf.verify.pacing import REST_FACTOR, Pacer


def test_a_scan_sleeps_only_while_other_threads_work(monkeypatch: pytest.MonkeyPatch) -> None:
    own_s = others_s = 0.0
    rests: list[float] = []
    clocks = SimpleNamespace(
        thread_time=lambda: own_s,
        process_time=lambda: own_s + others_s,
        monotonic=lambda: own_s + sum(rests),
        sleep=rests.append,
    )
    monkeypatch.setattr("leaf.verify.pacing.time", clocks)
    pacer = Pacer(lambda: None)
    for step in range(100):
        own_s += 0.004
        others_s += 0.001 * (step == 50)
        pacer()
        assert bool(rests) == (step >= 50)
    assert rests == pytest.approx([0.004 * REST_FACTOR] * 3)
