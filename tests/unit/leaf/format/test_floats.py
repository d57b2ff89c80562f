"""Every reader of pages restores every bit of a float, whether the page is scaled or not."""

from random import Random

import pyarrow as pa
import pytest
from checked_loops import decode_page, picked
from volume import size

from alder.errors import AlderError, Reason
from leaf.format.frame import framed, payload_bytes, unframed
from leaf.format.page_runs import decode_pages
from leaf.format.pages import encode_page, encode_values

FLOAT = pa.float64()
PRICES = [n * 737 % 9973 / 100 for n in range(200)]


def bits(values):
    return pa.array(values, FLOAT).view(pa.int64())


def check(groups):
    pages = [encode_page(pa.array(values, FLOAT), may_scale=True) for values in groups]
    together = decode_pages(pages, list(map(len, groups)), FLOAT, "pages")
    assert bits(together) == bits([value for values in groups for value in values])
    for page, values in zip(pages, groups, strict=True):
        assert bits(decode_page(page, FLOAT, "page")) == bits(values)
        assert bits(picked(unframed(page, "page"), FLOAT, range(len(values)))) == bits(values)
    return pages


@pytest.mark.parametrize("seed", range(size(3, 30)))
def test_decimals_of_any_size_round_trip(seed):
    random, groups = Random(seed), []
    for _ in range(100):
        places, limit = random.randrange(12), 1 << random.randrange(58)
        digits = [random.randint(-limit, limit) for _ in range(random.choice([1, 3, 19, 60]))]
        values = [float(f"{one}e-{places}") for one in digits]
        groups += [values, sorted(values), [random.choice([None, one]) for one in values]]
    check(groups)


@pytest.mark.parametrize("odd", ["-0.0", "nan", "inf", "-1e308", "5e-324", "0.30000000000000004"])
def test_one_value_that_would_change_keeps_its_page_unscaled(odd):
    pages = check([PRICES, [*PRICES, float(odd)], PRICES])
    assert [payload_bytes(page) // len(PRICES) for page in pages] == [2, 8, 2]


def test_a_scaled_page_is_never_as_long_as_byte_planes():
    # The headers and 19 integers of 7 bytes would take exactly 19 * 8 bytes.
    check([[float(n % 2 << 50) for n in range(19)]])


def test_a_damaged_page_is_refused_or_has_all_its_rows():
    random, whole = Random(0), encode_values(pa.array(PRICES), may_scale=True)
    outcomes = set()
    for _ in range(500):
        payload = bytearray(whole[: random.choice([5, 6, 20, 300, None, None, None])])
        payload[random.randrange(min(len(payload), 26))] = random.randrange(256)
        picked(bytes(payload), FLOAT, [0, 199])
        try:
            outcomes.add(len(decode_pages([framed(bytes(payload))], [200], FLOAT, "page")))
        except AlderError as error:
            outcomes.add(error.reason)
    assert outcomes == {200, Reason.CORRUPT}
