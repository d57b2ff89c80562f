"""Admission control: limits, fairness between clients, and refusals that say when to retry."""

import asyncio
from collections import deque
from contextlib import suppress

import pytest
from aggregator_model import Cluster
from hypothesis import given
from hypothesis import strategies as st
from running_queries import ENDLESS, asker, numbered_cluster
from waiting import WAIT_S_MAX, until

from aggregator.protection.admission import (
    CALLS_AHEAD_MAX,
    QUIET_TURNS,
    URGENT_S,
    Admission,
    AdmissionSettings,
    Gate,
)
from alder.errors import AlderError, Reason

LATER_S = 1e6
"""A deadline so distant that no query reaches it."""
SOON_S = URGENT_S / 2


def quiet(admission: Admission, now_s: float) -> list[int]:
    """Runs loop iterations until no more queries are admitted. Returns their tickets in order."""
    admitted = []
    while admission.awaits_quiet:
        turns = [admission.turn(now_s) for _ in range(QUIET_TURNS)]
        assert turns.count(None) == QUIET_TURNS - 1
        admitted += [ticket for ticket in turns if ticket is not None]
    return admitted


def test_clients_take_turns_and_each_is_served_in_order() -> None:
    admission = Admission(AdmissionSettings(running_max=1, waiting_max=10))
    assert admission.ask(0, "greedy", LATER_S, 0.0)
    for ticket in (1, 2, 3):
        assert not admission.ask(ticket, "greedy", LATER_S, 0.0)
    assert not admission.ask(4, "modest", LATER_S, 0.0)
    order, running = [], deque([0])
    while running:
        admission.leave(running.popleft(), 0.0)
        admitted = quiet(admission, 0.0)
        order += admitted
        running += admitted
    assert order == [1, 4, 2, 3]


def test_calls_close_to_their_deadline_have_priority_over_queued_queries() -> None:
    admission = Admission(AdmissionSettings(running_max=1, waiting_max=2))
    assert admission.ask(0, "a", LATER_S, 0.0)
    assert not admission.ask(1, "a", LATER_S, 0.0)
    assert not admission.awaits_quiet, "there is no place"
    admission.leave(0, 1.0)
    assert admission.awaits_quiet
    for _ in range(3):
        assert [admission.turn(1.0) for _ in range(QUIET_TURNS - 1)] == [None] * (QUIET_TURNS - 1)
        with suppress(AlderError):
            assert not admission.ask(2, "a", SOON_S, 1.0), "who comes now is behind them"
    assert quiet(admission, 1.0) == [1]
    assert admission.turn(1.0) is None


def test_constant_new_calls_delay_queued_queries_only_briefly() -> None:
    admission = Admission(AdmissionSettings(running_max=1, waiting_max=1))
    assert admission.ask(0, "a", LATER_S, 0.0)
    assert not admission.ask(1, "a", LATER_S, 0.0)
    admission.leave(0, 7.0)
    admitted = []
    for ticket in range(2, 2 + CALLS_AHEAD_MAX):
        with suppress(AlderError):
            admission.ask(ticket, "b", SOON_S, 7.0)
        admitted.append(admission.turn(7.0))
    assert admitted == [None] * (CALLS_AHEAD_MAX - 1) + [1]


def test_beside_running_queries_an_urgent_one_lets_pending_calls_go_first() -> None:
    admission = Admission(AdmissionSettings(running_max=4, waiting_max=0))
    asked = [admission.ask(ticket, "a", SOON_S, 0.0) for ticket in range(4)]
    assert asked == [True, True, False, False]
    assert quiet(admission, 0.0) == [2, 3]


def completed_share(cost_s: float, load: float) -> float:
    """Simulates a minute of queries that share one core and have a deadline of 1 s.

    Returns the share of the core's time that went to queries which ended in time.
    """
    admission, step_s = Admission(AdmissionSettings()), cost_s / 8
    deadlines_s, work_s, completed = {}, {}, 0

    def leave(ticket):
        admission.leave(ticket, now_s)
        work_s.pop(ticket, None)
        del deadlines_s[ticket]

    for step in range(round(60 / step_s)):
        now_s = step * step_s
        if step % (8 / load) == 0:
            with suppress(AlderError):
                if admission.ask(step, f"client {step % 15}", 1.0, now_s):
                    work_s[step] = cost_s
                deadlines_s[step] = now_s + 1.0
        for ticket in quiet(admission, now_s):
            try:
                admission.begin(ticket, now_s)
                work_s[ticket] = cost_s
            except AlderError:
                leave(ticket)
        work_s = {ticket: left_s - step_s / len(work_s) for ticket, left_s in work_s.items()}
        for ticket, deadline_s in list(deadlines_s.items()):
            done = work_s.get(ticket, 1) <= 0
            completed += done
            if done or now_s >= deadline_s:
                leave(ticket)
    return completed * cost_s / 60


@pytest.mark.parametrize("load", [2, 4])
@pytest.mark.parametrize(("cost_s", "least"), [(0.05, 0.95), (0.2, 0.8)])
def test_admitted_queries_complete_under_overload(cost_s, least, load) -> None:
    assert completed_share(cost_s, load) >= least


def test_a_query_that_has_waited_too_long_gives_its_turn_to_the_next() -> None:
    admission = Admission(AdmissionSettings(running_max=1))
    for ticket in range(3):
        admission.ask(ticket, "a", 1.0, 0.0)
    admission.leave(0, 0.8)
    assert quiet(admission, 0.8) == [1]
    with pytest.raises(AlderError, match="too long for the deadline"):
        admission.begin(1, 0.8)
    admission.leave(1, 0.8)
    assert quiet(admission, 0.8) == [2]
    admission.begin(2, 0.8)  # Nobody else could use the slot.


def test_a_refusal_says_when_to_retry() -> None:
    admission = Admission(AdmissionSettings(running_max=2, waiting_max=2))
    now_s = 0.0
    for ticket in range(50):
        assert admission.ask(ticket, "a", LATER_S, now_s)
        now_s += 3.0
        admission.leave(ticket, now_s)
    asked = [admission.ask(100 + n, "a", LATER_S, now_s) for n in range(4)]
    assert asked == [True, True, False, False]
    with pytest.raises(AlderError, match=r"query queue full \(2 running, 2 queued\)") as caught:
        admission.ask(104, "a", LATER_S, now_s)
    assert caught.value.reason is Reason.OVERLOADED
    assert caught.value.retry_s == pytest.approx(3.0 * 3 / 2)
    with pytest.raises(AlderError) as caught:
        admission.ask(104, "a", LATER_S, now_s + 10.0)
    assert caught.value.retry_s == pytest.approx(10.0 * 3 / 2), "those that run take longer"
    admission.leave(103, now_s)
    assert not admission.ask(105, "a", LATER_S, now_s), "who gave up makes room for another"


def test_the_retry_time_follows_how_fast_the_queue_advances() -> None:
    admission = Admission(AdmissionSettings(running_max=4, waiting_max=2))
    asked = [admission.ask(ticket, "a", LATER_S, 0.0) for ticket in range(6)]
    assert asked == [True] * 4 + [False] * 2
    for ticket in range(4):
        admission.leave(ticket, 0.0)
    for ticket in range(4, 50):
        now_s = ticket - 4.0
        assert ticket in [admission.turn(now_s) for _ in range(QUIET_TURNS)]
        assert not admission.ask(ticket + 2, "a", LATER_S, now_s)
        admission.leave(ticket, now_s + 1.0)
    assert admission.retry_s(46.0) == pytest.approx(3.0, rel=0.1), "one ran at a time"


def test_a_query_that_would_wait_beyond_its_deadline_is_refused_at_once() -> None:
    admission = Admission(AdmissionSettings(running_max=1, waiting_max=64))
    assert admission.ask(0, "a", LATER_S, 0.0)
    admission.leave(0, 2.0)
    assert admission.ask(1, "greedy", LATER_S, 2.0)
    for ticket in range(2, 12):
        assert not admission.ask(ticket, "greedy", LATER_S, 2.0)
    with pytest.raises(AlderError, match="query queue too long for the deadline") as caught:
        admission.ask(12, "greedy", 21.0, 2.0)  # It would start in time, but not finish.
    assert caught.value.reason is Reason.OVERLOADED
    assert not admission.ask(13, "greedy", 27.0, 2.0)
    assert not admission.ask(14, "modest", 6.0, 2.0), "one of another client goes before"


@given(st.lists(st.tuples(st.sampled_from("asl"), st.integers(0, 30)), max_size=120))
def test_the_running_limit_holds_and_no_query_is_lost(steps: list[tuple[str, int]]) -> None:
    settings = AdmissionSettings(running_max=3, waiting_max=4)
    admission = Admission(settings)
    running: set[int] = set()
    waiting: set[int] = set()
    for number, (step, which) in enumerate(steps):
        there = sorted(running | waiting)
        if step == "a":
            try:
                runs = admission.ask(number, f"client {which % 3}", LATER_S, 0.0)
                (running if runs else waiting).add(number)
            except AlderError:
                assert len(running) + len(waiting) == 7
        elif step == "s":
            admitted = set(quiet(admission, 0.0))
            assert admitted <= waiting
            waiting -= admitted
            running |= admitted
        elif there:
            leaver = there[which % len(there)]
            running.discard(leaver)
            waiting.discard(leaver)
            admission.leave(leaver, 0.0)
        assert len(running) <= settings.running_max
        assert admission.awaits_quiet == (bool(waiting) and len(running) < settings.running_max)
    running |= set(quiet(admission, 0.0))
    assert not waiting - running or len(running) == settings.running_max


def test_while_long_queries_hold_all_slots_another_client_is_not_refused() -> None:
    admission = Admission(AdmissionSettings(running_max=1, waiting_max=2))
    for ticket in range(3):
        admission.ask(ticket, "greedy", LATER_S, 0.0)
    for client, now_s in (("modest", 0.1), ("greedy", 30.0)):
        with pytest.raises(AlderError):
            admission.ask(3, client, LATER_S, now_s)
    assert not admission.ask(3, "modest", 5.0, 30.0)
    assert not admission.ask(4, "third", 5.0, 30.0)
    with pytest.raises(AlderError, match="4 queued"):
        admission.ask(5, "fourth", 5.0, 30.0)


@pytest.mark.slow
@pytest.mark.parametrize("long", [4, 10], ids=["all threads", "all places"])
def test_runaway_cross_joins_do_not_block_a_small_query(long: int) -> None:
    cluster = numbered_cluster()
    ask, running = asker(cluster), cluster.aggregator._running

    async def play() -> None:
        endless = [ask(ENDLESS, LATER_S) for _ in range(long)]
        try:
            await until(lambda: sum(one.progress.stage == "finishing" for one in running.all()) > 3)
            assert (await ask("select n, rank() over (order by n) from ev")).rows == 20
            assert not any(one.done() for one in endless)
        finally:
            for one in endless:
                one.cancel()
            await asyncio.wait(endless)

    cluster.run(play())
    cluster.close()


def busy_cluster() -> Cluster:
    """Builds a cluster that allows one running and one queued query."""
    return numbered_cluster(AdmissionSettings(running_max=1, waiting_max=1))


@pytest.mark.usefixtures("no_trials")
def test_a_busy_server_refuses_queries_but_still_runs_trivial_statements() -> None:
    cluster = busy_cluster()
    ask, running = asker(cluster), cluster.aggregator._running
    cluster.ask("select 1")

    async def play() -> None:
        endless = ask(ENDLESS)
        await until(lambda: any(one.progress.stage == "finishing" for one in running.all()))
        waits = ask("select n from ev")
        await until(lambda: len(running.all()) == 2)
        with pytest.raises(AlderError) as caught:
            await ask("select n from ev")
        assert caught.value.reason is Reason.OVERLOADED
        assert (await ask("select 1")).rows == 1
        assert (await ask("show tables")).rows == 1
        assert (await ask("show queries")).rows == 3
        endless.cancel()
        assert (await waits).rows == 20
        with pytest.raises(asyncio.CancelledError):
            await endless

    cluster.run(play())
    assert running.all() == []
    cluster.close()


@pytest.mark.parametrize("cancelled", ["before its turn", "after its turn"])
def test_a_query_cancelled_at_its_turn_passes_the_slot_on(cancelled: str) -> None:
    async def play() -> None:
        gate = Gate(AdmissionSettings(running_max=1, waiting_max=2), lambda: 0.0)
        ran = []

        async def run(name: str) -> None:
            with gate.place(name, LATER_S) as place:
                await place.turn()
                ran.append(name)

        with gate.place("first", LATER_S):
            second, third = (asyncio.create_task(run(name)) for name in ("second", "third"))
            await asyncio.sleep(0)
        if cancelled == "before its turn":
            second.cancel()
        for _ in range(QUIET_TURNS):
            gate._turn()
        second.cancel()
        with pytest.raises(asyncio.CancelledError):
            await second
        await asyncio.wait_for(third, WAIT_S_MAX)
        with gate.place("last", LATER_S) as place:
            await place.turn()
            assert ran == ["third"]

    asyncio.run(play())


@pytest.mark.usefixtures("no_trials")
def test_a_queued_query_that_times_out_frees_its_queue_position() -> None:
    cluster = busy_cluster()
    ask, running = asker(cluster), cluster.aggregator._running

    async def play() -> None:
        endless = ask(ENDLESS)
        await until(lambda: any(one.progress.stage == "finishing" for one in running.all()))
        with pytest.raises(AlderError) as caught:
            await ask("select n from ev", 0.05)
        assert caught.value.reason is Reason.DEADLINE
        waits = ask("select n from ev")
        await until(lambda: len(running.all()) == 2)
        endless.cancel()
        assert (await waits).rows == 20

    cluster.run(play())
    cluster.close()
