"""The generated service logs are repeatable, and contain an incident."""

from alder_server.serve.demo_events import ERROR_BURST, OUTAGE, demo_events


def test_events_depend_on_the_seed_and_not_on_the_batches() -> None:
    events = list(demo_events(60, range(-3, 3)))
    assert events == [*demo_events(60, range(-3, 1)), *demo_events(60, range(1, 3))]
    assert events != list(demo_events(60, range(-3, 3), seed=1))
    times = [one["time"] for one in events]
    assert times == sorted(times)
    assert "1970-01-01T00:00:57" < times[0] < times[-1] < "1970-01-01T00:01:03"


def test_an_error_burst_and_an_outage_stand_out_from_steady_traffic() -> None:
    burst, outage, next_day = (
        [one["level"] for one in demo_events(0, seconds)]
        for seconds in (ERROR_BURST, OUTAGE, range(86_400, 86_500))
    )
    assert burst.count("error") > len(burst) / 2
    assert outage == []
    assert 1500 < len(next_day) < 2500
    assert 0 < next_day.count("error") < len(next_day) / 20
