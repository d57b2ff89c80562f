"""A very long key, as a member's name or as the value of a collection's key, is not multiplied."""

import json
import tracemalloc

import awkward
import pyarrow as pa
from allocations import arrow_peak_below

from alder.catalog.baseline import KeyForm
from tailer.decode.json.decoder import JsonDecoder
from tailer.decode.json.strict_parser import StrictParser, text_of
from tailer.decode.key_forms import key_reader
from tailer.decode.model import DecodeLimits
from tailer.rows.path_values import key_texts


def texts_of(documents):
    return pa.array(map(json.dumps, documents))


def test_long_paths_share_a_budget_that_short_ones_do_not_need():
    documents = [*awkward.skewed("name_of_object", 3, size=200_000), {"later": 1}]
    decoded = JsonDecoder().decode(texts_of(documents))
    assert (len(decoded.kept), decoded.overflow) == (4, True)
    assert 3 << 20 < sum(map(len, decoded.batch.column_names)) < 5 << 20
    assert "int:later" in decoded.batch.column_names


def test_a_long_path_keeps_the_column_that_it_has():
    name = "x" * (5 << 20)
    decoded = JsonDecoder(known_paths=[name]).decode(texts_of([{name: 1, "new": 2}]))
    assert (decoded.batch.num_columns, decoded.overflow) == (2, False)


def test_a_key_that_is_read_from_its_document_is_not_copied_for_other_rows():
    texts = texts_of([{"key": ["x" * 100_000]}, *({"key": n} for n in range(2_000))])
    decoder = JsonDecoder()
    columns = decoder.decode(texts).batch
    with arrow_peak_below(4 << 20):
        keys = key_texts("key", columns, texts, key_reader(KeyForm.NORMAL), decoder.engine)
    assert keys.to_pylist() == [json.dumps(["x" * 100_000]), *map(str, range(2_000))]


def test_a_long_list_of_numbers_takes_a_few_words_for_each():
    text = '{"v":[' + ",".join(["7"] * 50_000) + "]}"
    tracemalloc.start()
    try:
        assert text_of(StrictParser(DecodeLimits()).parse(text)) == text
        assert tracemalloc.get_traced_memory()[1] < 50_000 * 32
    finally:
        tracemalloc.stop()
