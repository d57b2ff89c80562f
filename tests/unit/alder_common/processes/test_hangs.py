"""Which time counts towards a hang."""

import pytest

from alder_common.processes.hangs import Activity, RunState, Silence


def silence_after(seconds, state, cores=0.0, step_s=1, is_starting=False):
    silence = Silence()
    for now_s in range(0, seconds + 1, step_s):
        silence.add(now_s, Activity(state, now_s * cores), is_starting)
    return silence.seconds


@pytest.mark.parametrize(
    ("state", "cores", "expected_s"),
    [
        (RunState.STOPPED, 0, 100),
        (RunState.ASLEEP, 0, 100),
        (RunState.BUSY, 1, 100),
        (RunState.BUSY, 8, 100),
        (RunState.BUSY, 0.02, 2),
        (RunState.BUSY, 0, 0),
    ],
    ids=["stopped", "deadlocked", "spinning", "many threads", "starved", "waiting for the disk"],
)
def test_only_time_in_which_a_process_could_have_responded_counts(state, cores, expected_s):
    assert silence_after(100, state, cores) == pytest.approx(expected_s)


def test_a_pause_of_the_whole_server_hardly_counts():
    assert silence_after(3_600, RunState.STOPPED, step_s=3_600) == 2


def test_a_starting_process_hangs_only_if_it_is_stopped():
    assert silence_after(100, RunState.BUSY, 1, is_starting=True) == 0
    assert silence_after(100, RunState.STOPPED, is_starting=True) == 100
