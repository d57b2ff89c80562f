"""Log records in Arrow format: valid ones are decoded intact, and all others are rejected."""

import struct

import pyarrow as pa
import pytest
import volume
from hypothesis import example, given, settings
from hypothesis import strategies as st
from log_records import Record, appended

from alder.conversion import log_records
from alder.conversion.arrow_ipc import to_bytes
from alder.errors import AlderError, Reason

VALUES = pa.array([b"a", b"", b"ccc"], pa.binary())
RECORDS = st.lists(
    st.builds(
        Record,
        value=st.binary(max_size=20),
        key=st.binary(max_size=5),
        original_size_bytes=st.integers(0, 2**62),
        types=st.sampled_from(["", '{"day":"date"}']),
    ),
    max_size=30,
)
SAMPLES = [
    appended(),
    appended(Record(b"one"), Record(b"", key=b"k"), Record(b"cut", original_size_bytes=9)),
    appended(*(Record(b"x" * n) for n in range(200))),
    to_bytes(pa.table({"value": VALUES, "key": VALUES}), "lz4"),
    to_bytes(pa.table({"value": pa.array(["{}", "more than twelve bytes"], pa.string_view())})),
]


def refused(data: bytes) -> str:
    with pytest.raises(AlderError) as caught:
        log_records.decode(data)
    assert caught.value.reason is Reason.INVALID_ARGUMENT
    return caught.value.message


def decoded_or_none(data: bytes) -> pa.Table | None:
    try:
        return log_records.decode(data)
    except AlderError as error:
        if error.reason is Reason.INVALID_ARGUMENT:
            return None
        raise


@given(RECORDS)
def test_round_trip(given_records: list[Record]) -> None:
    table = log_records.decode(appended(*given_records))
    have_types = any(record.types for record in given_records)
    assert table.schema.names == [*log_records.SCHEMA.names, *["types"] * have_types]
    assert [
        Record(
            row["value"],
            row["key"] or b"",
            row["original_size_bytes"] or 0,
            types=row.get("types") or "",
        )
        for row in table.to_pylist()
    ] == given_records
    assert log_records.sizes_bytes(table).tolist() == [
        len(r.value) + len(r.key) for r in given_records
    ]


def test_encoding_leaves_out_what_no_record_needs() -> None:
    values = [b"a", b"", b"\xff"]
    plain = log_records.decode(log_records.encode(values))
    assert plain.column("value").to_pylist() == values
    assert plain.column("original_size_bytes").to_pylist() == [None] * 3
    cut = log_records.decode(log_records.encode(values, [0, 7, 0]))
    assert cut.column("original_size_bytes").to_pylist() == [0, 7, 0]
    typed = log_records.decode(log_records.encode(values, types=[None, '{"a":"date"}', None]))
    assert typed.column("types").to_pylist() == [None, '{"a":"date"}', None]
    assert plain.schema == log_records.decode(log_records.encode(values, types=[None] * 3)).schema


def test_columns_in_another_order_and_several_batches_are_joined() -> None:
    part = pa.table({"original_size_bytes": pa.array([None, 0, 5], pa.int64()), "value": VALUES})
    table = log_records.decode(to_bytes(pa.concat_tables([part, part])))
    assert table.schema == log_records.SCHEMA
    assert [column.num_chunks for column in table.columns] == [1, 1, 1]
    assert table.column("value").to_pylist() == [b"a", b"", b"ccc"] * 2
    assert table.column("original_size_bytes").to_pylist() == [None, 0, 5] * 2


@pytest.mark.parametrize(
    "kind",
    ["binary", "large_binary", "binary_view", "string", "large_string", "string_view"],
)
def test_every_string_and_binary_type_gives_the_same_records(kind: str) -> None:
    texts = {
        "value": ['{"day":"2026-01-02","city":"Łódź"}', "{}", ""],
        "key": [None, "a key of more than twelve bytes", "k"],
        "types": ['{"day":"date"}', None, None],
    }
    sent = pa.table({name: pa.array(one, getattr(pa, kind)()) for name, one in texts.items()})
    table = log_records.decode(to_bytes(pa.concat_tables([sent, sent])))
    assert table.schema == log_records.SCHEMA.append(log_records.TYPES)
    for name, values in texts.items():
        assert table[name].cast(pa.string()).to_pylist() == values * 2


def test_binary_types_that_are_not_utf8_are_refused() -> None:
    assert "UTF8" in refused(to_bytes(pa.table({"value": [b"{}"], "types": [b"\xff"]})))


def test_views_that_repeat_the_same_bytes_are_refused_before_they_are_copied() -> None:
    text, count = b"x" * (1 << 20), 100_000
    views = struct.pack("<I4sII", len(text), text[:4], 0, 0) * count
    buffers = [None, pa.py_buffer(views), pa.py_buffer(text)]
    column = pa.Array.from_buffers(pa.string_view(), count, buffers)
    assert f"expand to {count << 20} bytes" in refused(to_bytes(pa.table({"value": column})))


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ({"key": VALUES}, "lack the column value"),
        ({"value": VALUES, "more": VALUES}, "column 'more' of type binary"),
        ({"value": pa.array([1])}, "column 'value' of type int64"),
        ({"value": VALUES, "original_size_bytes": VALUES}, "column 'original_size_bytes'"),
        ({"value": VALUES.dictionary_encode()}, "column 'value' of type dictionary"),
        ({"value": VALUES, "original_size_bytes": pa.array([1, 2, 3], pa.int32())}, "type int32"),
        ({"value": VALUES, "timestamp_us": pa.array([1, 2, 3])}, "column 'timestamp_us'"),
        ({"value": pa.array([b"a", None], pa.binary())}, "value is null"),
        ({"value": VALUES, "original_size_bytes": pa.array([1, -1, 3])}, "is negative"),
    ],
)
def test_other_columns_are_refused(columns: dict[str, pa.Array], message: str) -> None:
    assert message in refused(to_bytes(pa.table(columns)))


@pytest.mark.parametrize(
    ("types", "message"),
    [
        ("", "it is not JSON"),
        ("date", "it is not JSON"),
        ('["date"]', "it is not a JSON object"),
        ('{"a": 1}', "1 at 'a' is not a type that can be declared"),
        ('{"a": {"b": "date"}}', "{'b': 'date'} at 'a'"),
        ('{"day": "DATE"}', "'DATE' at 'day'"),
        ('{"a": "string"}', "'string' at 'a'"),
        ('{"a": "list<list<date>>"}', "at 'a'"),
        ('{"a": "decimal(39,0)"}', "at 'a'"),
        ('{"a": "decimal(3,4)"}', "at 'a'"),
        ('{"a": "decimal(0,0)"}', "at 'a'"),
        (f'{{"{"x" * (256 << 10)}": "date"}}', "it is longer than 262144 bytes"),
    ],
)
def test_invalid_type_declarations_are_rejected(types: str, message: str) -> None:
    told = refused(appended(Record(b"{}"), Record(b"{}", types=types or " ")))
    assert "the types of a record can't be used: " in told
    assert message in told
    assert 'such as {"day":"date","price":"decimal(15,2)"}' in told


def test_a_column_that_is_there_twice_is_refused() -> None:
    twice = pa.Table.from_arrays([VALUES, VALUES], names=["value", "value"])
    assert "duplicate column" in refused(to_bytes(twice))


@pytest.mark.parametrize("codec", ["lz4", "zstd"])
def test_compression_is_refused_before_it_takes_memory(codec: str) -> None:
    table = pa.table({"value": pa.array([b"\0" * (32 << 20)], pa.binary())})
    data = to_bytes(table, codec)
    assert len(data) < 1 << 20
    before = pa.default_memory_pool().bytes_allocated()
    peak = pa.default_memory_pool().max_memory()
    assert "compressed" in refused(data)
    assert pa.default_memory_pool().max_memory() <= max(peak, before + (8 << 20))


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\0",
        b"{}",
        b"\xff" * 100,
        struct.pack("<Ii", 2**32 - 1, 9),
        SAMPLES[2].replace(b"value", b"\xff\xfe\xffue"),
        SAMPLES[2][:300],
    ],
)
def test_data_that_is_not_an_arrow_stream_is_rejected(data: bytes) -> None:
    assert "send one uncompressed Arrow IPC stream" in refused(data)


@settings(max_examples=volume.cases(400))
@given(
    st.sampled_from(SAMPLES),
    st.lists(st.tuples(st.floats(0, 1), st.binary(min_size=1, max_size=8))),
)
@example(SAMPLES[1], [(0.0, b"")])
def test_mutated_bytes_are_rejected_or_safe_to_use(
    data: bytes, changes: list[tuple[float, bytes]]
) -> None:
    """Accepted data is read in full, so that unsafe data would crash this test."""
    changed = bytearray(data)
    for place, piece in changes:
        begin = int(place * (len(changed) - len(piece)))
        changed[begin : begin + len(piece)] = piece
    table = decoded_or_none(bytes(changed))
    if table is None:
        return
    assert len(log_records.sizes_bytes(table)) == len(table.to_pylist()) == table.num_rows
    assert log_records.sizes_bytes(table).sum() <= 2 * len(changed)
