"""Taking many rows from few values gives Arrow's result, and needs memory only for that result."""

import pyarrow as pa
import pytest
from allocations import arrow_peak_below

from alder.arrow_take import take_rows, take_table_rows
from alder.catalog.arrow_types import plain

LONG = "x" * 100_000
FORMS = {
    pa.string(): str,
    pa.large_string(): str,
    pa.binary(): str.encode,
    pa.json_(): lambda text: f'"{text}"',
    pa.list_(pa.string()): lambda text: [text, None],
    pa.large_list(pa.list_(pa.string())): lambda text: [[text], []],
    pa.map_(pa.string(), pa.int64()): lambda text: [(text, 1)],
    pa.struct({"text": pa.string(), "n": pa.int64()}): lambda text: {"text": text, "n": 1},
}


@pytest.mark.parametrize("kind", FORMS, ids=str)
@pytest.mark.parametrize("others", [[None], [1, 2, None]])
def test_one_long_value_is_not_reserved_for_every_row(kind, others):
    form = FORMS[kind]
    values = pa.array([form("skipped"), form(LONG), None, form("a"), form("unused")], kind)[1:4]
    indexes = pa.array([*others * 1_000, 0, 2])
    with arrow_peak_below(10 * len(LONG)):
        results = [
            take_rows(values, indexes),
            take_table_rows(pa.table({"v": values}), indexes)["v"].chunk(0),
        ]
    for result in results:
        result.validate(full=True)
        assert result.equals(values.take(indexes))


def test_a_dictionary_with_one_long_term_is_decoded_in_its_own_size():
    texts = pa.array([LONG, None, *["a"] * 2_000])
    encoded = texts.dictionary_encode()
    with arrow_peak_below(10 * len(LONG)):
        assert plain(encoded).equals(texts)


def test_an_index_beyond_the_values_is_an_error():
    with pytest.raises(IndexError):
        take_rows(pa.array([LONG, "a"]), pa.array([2, *[1] * 2_000]))
