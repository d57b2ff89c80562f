"""A time in a string is compared exactly, in any format, and needs no plan of its own."""

import operator
import random
from contextlib import closing
from datetime import datetime, timedelta

import pytest
import volume
from aggregator_model import Cluster

from aggregator.planning.shape_plans import ShapePlans
from alder_common.sql.spellings import in_layout, spellings_of_text, utc_layout_of
from alder_common.sql.text_times import key_of

OPERATORS = {
    "=": operator.eq, "<>": operator.ne, "<": operator.lt,
    "<=": operator.le, ">": operator.gt, ">=": operator.ge,
}  # fmt: skip
STORED = [
    "%Y-%m-%d",
    "%Y-%m-%d %H:%M",
    "%Y-%m-%dT%H:%M:%SZ",
    "%Y-%m-%d %H:%M:%S.%f UTC",
    "%Y-%m-%dT%H:%M:%S.%f500+00:00",
    "%Y-%m-%dT%H:%M:%S-0000",
]
WITH_OFFSET = "%Y-%m-%dT%H:%M:%S+02:00"
BOUNDS = [*STORED, WITH_OFFSET, "%Y-%m-%dT%H:%M:%S.%f1Z", "%d %b %Y %H:%M:%S", "%a, %d %b %Y %H:%M"]
WORDS = ["", "-", "Tuesday", "unknown"]


def time_text(rng, layout):
    steps = {unit: rng.choice([0, 0, 1]) for unit in ("minutes", "seconds", "microseconds")}
    moment = datetime(2024, 2, 29) + timedelta(rng.randrange(2), hours=rng.choice([0, 2]), **steps)
    return moment.strftime(layout)


def meets(stored, sign, bound):
    key = key_of(stored)
    return OPERATORS[sign](*((key, key_of(bound)) if key else (stored, bound)))


@pytest.mark.parametrize("stored", STORED)
def test_a_bound_in_the_stored_layout_sorts_as_its_time_does(stored):
    rng = random.Random(stored)
    for _ in range(300):
        text, moment = time_text(rng, stored), key_of(time_text(rng, rng.choice(BOUNDS)))
        bound = in_layout(moment, utc_layout_of(spellings_of_text(text)))
        assert (text < bound, text == bound) == (key_of(text) < moment, key_of(text) == moment)


@pytest.mark.slow
@pytest.mark.parametrize("stored", [*STORED, WITH_OFFSET])
def test_stored_strings_are_compared_as_times_and_words_as_text(stored):
    rng = random.Random(stored)
    texts = [*WORDS, *(time_text(rng, stored) for _ in range(20))]
    with closing(Cluster({"c": [{"t": text} for text in texts]})) as cluster:
        for _ in range(volume.cases(24)):
            sign = rng.choice([*OPERATORS])
            low, high = (time_text(rng, rng.choice(BOUNDS)) for _ in range(2))
            tests = {
                f"t {sign} '{low}'": [meets(one, sign, low) for one in texts],
                f"t IN ('{low}', '{high}')": [
                    meets(one, "=", low) or meets(one, "=", high) for one in texts
                ],
                f"t BETWEEN '{low}' AND '{high}'": [
                    meets(one, ">=", low) and meets(one, "<=", high) for one in texts
                ],
            }
            for test, met in tests.items():
                sql = f"SELECT count(*), count(*) FILTER ({test}) FROM c"
                assert cluster.rows(sql) == [(len(texts), sum(met))], test
                assert cluster.rows(f"SELECT count(*) FROM c WHERE {test}") == [(sum(met),)], test


@pytest.mark.parametrize(
    "bound", ["2024-02-29T00:00:{:02}Z", "2024-02-29 02:00:{:02}.123456789+02:00", "2024-01-{:02}"]
)
def test_one_plan_serves_all_times_of_a_format(bound, monkeypatch):
    builds, build = [], ShapePlans._build
    monkeypatch.setattr(ShapePlans, "_build", lambda *given: builds.append(1) or build(*given))
    texts = [f"2024-02-29T00:00:{second:02}Z" for second in range(10)]
    with closing(Cluster({"c": [{"t": text} for text in texts]})) as cluster:
        for number in range(1, 9):
            text = bound.format(number)
            expected = sum(meets(one, ">=", text) for one in texts)
            sql = f"SELECT count(*) FROM c WHERE t >= '{text}'"
            assert cluster.rows(sql) == [(expected,)]
            assert number < 3 or not builds
            builds.clear()


@pytest.mark.parametrize("sign", OPERATORS)
def test_nanoseconds_can_be_compared_with_timestamps_of_any_year(sign):
    texts = ["0100-01-01", "2024-02-29 10:00:00.123456", "2024-02-29 10:00:00.123457", "9999-12-31"]
    bound = "2024-02-29T10:00:00.123456789Z"
    expected = [(sum(meets(one, sign, bound) for one in texts),)]
    with closing(Cluster({"c": [{"t": text} for text in texts]})) as cluster:
        test = f"t::TIMESTAMP {sign} '{bound}'"
        assert cluster.rows(f"SELECT count(*) FROM c WHERE {test}") == expected
        assert cluster.rows(f"SELECT count(*) FILTER ({test}) FROM c") == expected
