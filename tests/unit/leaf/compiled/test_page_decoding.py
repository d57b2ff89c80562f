"""The compiled decoder of numbers restores every bit, and stays inside its pages."""

from random import Random

import pyarrow as pa
import pytest
import volume
from checked_loops import in_python, plainly_decoded

from alder.errors import AlderError
from leaf.format import page_runs
from leaf.format.frame import framed
from leaf.format.pages import encode_page, encode_values

KINDS = [pa.int8(), pa.int16(), pa.int32(), pa.int64(), pa.timestamp("us"), pa.float64()]


def page_values(rng, kind, rows):
    limit = 1 << rng.randrange(kind.bit_width)
    values = [rng.randrange(-limit, limit) for _ in range(rows)]
    values = rng.choice([values, sorted(values), values[:1] * rows])
    if kind == pa.float64():
        places = rng.randrange(20)
        odd = rng.choice([[], [], [-0.0], [float("nan")], [5e-324]])
        values = [*odd, *(float(f"{one}e-{places}") for one in values)][:rows]
    share = rng.choice([0, 0, 0.1, 0.9, 1])
    return pa.array([None if rng.random() < share else one for one in values], kind)


def bits(values):
    return values.view(pa.int64()) if values.type == pa.float64() else values


@pytest.mark.parametrize("kind", KINDS, ids=str)
def test_numbers_are_decoded_without_numpy(kind, monkeypatch):
    monkeypatch.delattr(page_runs, "_decoded")
    rng = Random(1)
    for _ in range(volume.cases(60)):
        rows = [rng.choice([3, 8, 21, 64, 256])] * rng.choice([0, 1, 20]) + [rng.randint(1, 70)]
        arrays = [page_values(rng, kind, count) for count in rows]
        pages = [
            None
            if one.null_count == len(one) and rng.random() < 0.5
            else encode_page(one, may_scale=True)
            for one in arrays
        ]
        found = page_runs.decode_pages(pages, rows, kind, "pages")
        found.validate(full=True)
        assert bits(found) == bits(pa.concat_arrays(arrays))


@pytest.mark.parametrize("kind", [pa.int16(), pa.int64(), pa.float64()], ids=str)
def test_a_malformed_page_has_the_same_outcome_as_in_the_plain_decoder(kind, monkeypatch):
    monkeypatch.setattr(page_runs, "run", in_python)
    rng, refused = Random(2), 0

    def outcome(decode):
        try:
            return bits(decode(framed(bytes(payload))))
        except AlderError as error:
            return error.reason

    for _ in range(volume.cases(1200)):
        whole = encode_values(page_values(rng, kind, 21), may_scale=True)
        payload = bytearray(whole[: rng.choice([5, 6, 20, None, None, None])])
        payload[rng.randrange(min(len(payload), 27))] = rng.choice([0, 1, 2, 9, 30, 255])
        found = outcome(lambda page: page_runs.decode_pages([page], [21], kind, "page"))
        assert found == outcome(lambda page: plainly_decoded(page, kind, 21)), payload
        refused += not isinstance(found, pa.Array)
    assert refused > volume.cases(300)
