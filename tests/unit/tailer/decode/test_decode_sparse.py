"""Documents with many rare fields are packed, with the same values as ever."""

import json
from dataclasses import replace
from random import Random

import pyarrow as pa
import pytest
import volume
from decode_model import check
from hypothesis import given, settings
from hypothesis import strategies as st
from json_documents import documents, spoilt

from alder_common.records.sparse_columns import packed_names, unpack
from tailer.decode import DecodeLimits, JsonDecoder
from tailer.decode.json.strict_parser import StrictParser

VALUES = [None, 1, -0.0, "x\n", 2.5, True, [], {}, [1, None], ["a"], [{"a": 1}], 10**30]
ODD = [
    b'{"p":{"f1":1,"f1":2}}',
    b'{"p":{"f1":{ }}}',
    b"{ }",
    b'{"p":{"f2":NaN}}',
    b'{"p":{"f2":[nan]}}',
    b'{"p":{"\\u00662":1,"f2":1}}',
    b'{"p" : { "f3" : [ 1.50 , {"a" : "\\u00e9"} ] } }',
    b'{"p":{"f4":1,}}',
    b'{"p":{"f4":"\\ud800"}}',
    b'{"p":{"f5":tru}}',
    b'{"p":{"f5":01}}',
    b'{"p":{}} x',
    b'{"":{"":1e400}}',
]


def sparse_documents(seed, count):
    random = Random(seed)

    def members():
        return {f"f{random.randrange(300)}": random.choice(VALUES) for _ in range(2)}

    made = (
        {"n": n, "p": members() | {f"o{n % 50}": members()} if n % 9 else None}
        for n in range(count)
    )
    return [json.dumps(one).encode() for one in made]


def decoded(decoder, batch):
    found = decoder.decode(pa.array(batch, pa.binary()), packs=True)
    return replace(found, batch=unpack(found.batch))


@pytest.mark.parametrize("fields_max", [4000, 500])
def test_the_loops_agree_with_the_reference(fields_max):
    batch = sparse_documents(1, 1500)
    for number, text in enumerate(ODD):
        batch.insert(700 + 20 * number, text)
    limits = DecodeLimits(collection_fields_max=fields_max)
    found, parsed = (decoded(JsonDecoder(limits, (), rows), batch) for rows in (1, 1 << 30))
    assert (found.first_seen, found.overflow) == (parsed.first_seen, fields_max == 500)
    assert found.rejected.reasons == parsed.rejected.reasons
    assert found.batch.select(parsed.batch.column_names).to_pylist() == parsed.batch.to_pylist()
    assert found.batch.num_columns == parsed.batch.num_columns
    if not found.overflow:
        check(found, batch)


_SPARSE = JsonDecoder(DecodeLimits(collection_fields_max=1 << 20), fast_rows_min=1)


@settings(max_examples=volume.cases(120))
@given(st.lists(st.one_of(documents(), spoilt()), min_size=1, max_size=12))
def test_documents_beside_rare_fields_agree_with_the_model(batch):
    batch = [*batch, *batch]  # The first row with a new path is parsed.
    batch += sparse_documents(1, 40)
    check(decoded(_SPARSE, batch), batch)


def test_known_rare_fields_need_no_parser_and_no_columns(monkeypatch):
    decoder, batch = JsonDecoder(), pa.array(sparse_documents(2, 1000))
    decoder.decode(batch)
    monkeypatch.delattr(StrictParser, "parse")
    table = decoder.decode(batch, packs=True).batch
    assert set(table.column_names) - set(packed_names(table)) == {"int:n"}
