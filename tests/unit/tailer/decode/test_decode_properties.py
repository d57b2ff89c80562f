"""The decoder against the model, on documents of every legal and illegal shape."""

import pyarrow as pa
import pytest
import volume
from decode_model import check, comparable, decode_model
from hypothesis import given, settings
from hypothesis import strategies as st
from json_documents import documents, spoilt

from tailer.decode import Decoded, JsonDecoder

ANY = st.one_of(documents(), documents(), documents(), spoilt())


def binary(batch: list[bytes]) -> pa.Array:
    return pa.array(batch, pa.binary())


@pytest.mark.slow
@settings(max_examples=volume.cases(50))
@given(st.lists(ANY, min_size=1, max_size=12))
def test_cold_and_warm_decoders_agree_with_the_model(batch: list[bytes]) -> None:
    decoder = JsonDecoder(fast_rows_min=1)
    check(decoder.decode(binary(batch)), batch)
    check(decoder.decode(binary(batch)), batch)


def test_a_rejected_document_whose_duckdb_error_splits_a_character() -> None:
    batch = [
        b'{"a":{}}',
        b'\n\t{\n\t"a"\n\t:\n\t{\n\t\n\t}\n\t,\n\t"a.b"\n\t:\n\t{\n\t\n\t}\n\t,\n\t"\xc3\xa9"'
        b'\n\t:\n\tnull\n\t,\n\t"b",\n\t:\n\t{\n\t\n\t}\n\t}\n\t',
    ]
    decoder = JsonDecoder(fast_rows_min=1)
    check(decoder.decode(binary(batch)), batch)
    check(decoder.decode(binary(batch)), batch)


_SHARED = JsonDecoder(fast_rows_min=1)


@pytest.mark.slow
@settings(max_examples=volume.cases(50))
@given(st.lists(ANY, min_size=1, max_size=12))
def test_a_decoder_that_saw_other_documents_agrees_with_the_model(batch: list[bytes]) -> None:
    check(_SHARED.decode(binary(batch)), batch)
    check(_SHARED.decode(binary(batch)), batch)


@pytest.mark.slow
@settings(max_examples=volume.cases(20))
@given(st.lists(ANY, min_size=2, max_size=12), st.data())
def test_batch_boundaries_change_nothing(batch: list[bytes], data: st.DataObject) -> None:
    whole = JsonDecoder(fast_rows_min=1)
    whole.decode(binary(batch))
    expected = _texts(whole.decode(binary(batch)))
    at = data.draw(st.integers(1, len(batch) - 1))
    parts = JsonDecoder(fast_rows_min=1)
    first = _texts(parts.decode(binary(batch[:at])))
    second = _texts(parts.decode(binary(batch).slice(at)))
    assert first | {row + at: cells for row, cells in second.items()} == expected


def _texts(decoded: Decoded) -> dict[int, dict[str, str] | str]:
    """The complete result for each row, with exact texts."""
    rows: dict[int, dict[str, str] | str] = dict(
        zip(decoded.rejected.rows.tolist(), decoded.rejected.reasons, strict=True)
    )
    for place, row in enumerate(decoded.kept.tolist()):
        values = ((name, decoded.batch[name][place].as_py()) for name in decoded.batch.column_names)
        rows[row] = {name: repr(value) for name, value in values if value is not None}
    return rows


def test_the_comparison_distinguishes_types() -> None:
    assert comparable("float:a", 0.0) != comparable("float:a", -0.0)
    assert decode_model(b'{"a":"5"}') != decode_model(b'{"a":5}') != decode_model(b'{"a":5.0}')
