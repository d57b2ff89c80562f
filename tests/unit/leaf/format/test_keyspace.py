"""A shard's metadata records and live tail blocks round-trip, and damaged ones are rejected."""

from collections.abc import Callable
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
import volume
from hypothesis import given, settings
from hypothesis import strategies as st

from alder.catalog.positions import PositionVector
from alder.errors import AlderError, Reason
from alder.v1.common_pb2 import QuarantineCode
from leaf.format import keyspace
from leaf.format.frame import unframed
from leaf.format.keyspace import Counters, Manifest, SegmentEntry, StreamRecord
from leaf.format.meta_block import encode_meta
from leaf.format.segment_meta import SegmentMeta, column_meta
from leaf.format.zonemap import Zone
from leaf.rows import key_map
from leaf.rows.key_map import Version
from leaf.rows.retention import StepStart
from leaf.rows.tombstones import TombstoneBlock
from leaf.snapshot.memtable import TailBlock

INT64 = st.integers(-(1 << 63), (1 << 63) - 1)
U64 = st.integers(0, (1 << 64) - 1)
COUNTS = st.integers(0, 1 << 50)
NAMES = st.text(st.characters(codec="utf-8"), max_size=12)
STREAMS = st.builds(
    StreamRecord,
    NAMES,
    st.integers(0, 1 << 31),
    NAMES,
    COUNTS,
    INT64,
    st.lists(st.builds(StepStart, INT64, COUNTS), max_size=3).map(tuple),
)
COUNTERS = st.builds(Counters, U64, U64, U64, U64, st.integers(0, (1 << 128) - 1), U64)
MANIFESTS = st.builds(
    Manifest,
    COUNTS,
    COUNTS,
    st.lists(st.builds(SegmentEntry, COUNTS, COUNTS, COUNTS), max_size=3).map(tuple),
    COUNTS,
)
POSITIONS = st.dictionaries(st.tuples(NAMES, st.integers(0, 99)), COUNTS, max_size=4)
VERSIONS = st.lists(
    st.builds(Version, *[st.integers(0, 1 << 31)] * len(Version._fields)), max_size=4
)


@given(STREAMS, COUNTERS, MANIFESTS, POSITIONS)
def test_records_round_trip(
    stream: StreamRecord,
    counters: Counters,
    manifest: Manifest,
    positions: dict[tuple[str, int], int],
) -> None:
    assert keyspace.decode_stream(keyspace.encode_stream(stream)) == stream
    assert keyspace.decode_counters(keyspace.encode_counters(counters)) == counters
    assert keyspace.decode_manifest(keyspace.encode_manifest(manifest)) == manifest
    vector = PositionVector(positions)
    assert keyspace.decode_positions(keyspace.encode_positions(vector)) == vector


@given(st.lists(st.tuples(INT64, INT64, INT64, INT64), max_size=9), VERSIONS)
def test_tombstones_and_key_map_entries_round_trip(
    deaths: list[tuple[int, int, int, int]], versions: list[Version]
) -> None:
    columns = np.asarray(sorted(deaths), dtype=np.int64).reshape(-1, 4).T
    found = keyspace.decode_tombstones(keyspace.encode_tombstones(TombstoneBlock(*columns)))
    assert np.array_equal([found.deleted, found.deleted_by, found.times, found.numbers], columns)
    by_stream = {version.stream: version for version in versions}
    assert key_map.decode(key_map.encode(by_stream)) == by_stream


@pytest.mark.parametrize("code", QuarantineCode.values())
@given(
    NAMES,
    st.binary(max_size=20),
    st.integers(0, (1 << 56) - 1),
    st.integers(0, (1 << 64) - 1).map(lambda n: n >> 1),
)
def test_quarantined_records_round_trip(
    code: int, reason: str, value: bytes, size_bytes: int, offset: int
) -> None:
    data = keyspace.encode_quarantined(reason, value, size_bytes, code)
    key = keyspace.quarantine_key(3, offset)
    found = keyspace.decode_quarantined(StreamRecord("log", 1, "t"), key, data)
    assert (found.source, found.partition, found.offset) == ("log", 1, offset)
    assert found.code == code
    assert (found.reason, found.value, found.size_bytes) == (reason, value, size_bytes)


def test_stored_field_names_do_not_change() -> None:
    stream = StreamRecord("log", 0, "t", 5, 6, (StepStart(1, 2),), 3)
    begin = b'{"source":"log","partition":0,"identity":"t","next_offset":5,"log_time_us":6,'
    assert keyspace.encode_stream(stream) == begin + b'"steps":[[1,2]],"leader_epoch":3}'
    counted = begin + b'"marks":[{"place":1,"step":2}],"leader_epoch":3}'
    assert keyspace.decode_stream(counted).steps(1_000) == (StepStart(1, 2_000),)
    assert keyspace.encode_stream(keyspace.decode_stream(counted)) == counted
    columns = {"int:a": column_meta(2, 16, [Zone(4, 1, 5, 6)])}
    meta = SegmentMeta(4, (3, 9), columns, ("a",), first_row_ids=(1, 8))
    described = unframed(encode_meta(meta), "it")
    assert described == (
        b'{"rows":4,"first_births":[1,8],"last_births":[3,9],"cluster_by":["a"],"lists":{},'
        b'"sparse":{},"kinds":[]}\n"int:a"\t[2,16,8192,false,[],4,1,5,6,"0",[5,6],null]\n'
    )
    manifest = Manifest(1, 2, (SegmentEntry(1, 5, 6),), 3)
    first_fields = (
        b'{"sealed_to_block":1,"segment_next":2,'
        b'"segments":[{"segment":1,"rows":5,"size_bytes":6}],"tombstone_from":3'
    )
    assert keyspace.encode_manifest(manifest) == first_fields + b',"runs":[],"dead_rows":0}'
    assert keyspace.decode_manifest(first_fields + b"}") == manifest


DECODERS: dict[str, tuple[Callable[[bytes], object], bytes]] = {
    "stream": (
        keyspace.decode_stream,
        keyspace.encode_stream(StreamRecord("log", 0, "t", 5, 6, (StepStart(1, 2),))),
    ),
    "counters": (keyspace.decode_counters, keyspace.encode_counters(Counters(1, 2, 3))),
    "manifest": (
        keyspace.decode_manifest,
        keyspace.encode_manifest(Manifest(1, 2, (SegmentEntry(1, 2, 3),))),
    ),
    "positions": (
        keyspace.decode_positions,
        keyspace.encode_positions(PositionVector({("log", 0): 7})),
    ),
    "deaths": (keyspace.decode_tombstones, bytes(range(64))),
    "keys": (
        lambda data: key_map.parsed([data], 0),
        key_map.encode({1: Version(*range(len(Version._fields)))}),
    ),
    "quarantined": (
        lambda data: keyspace.decode_quarantined(
            StreamRecord("log", 0, "t"), keyspace.quarantine_key(0, 1), data
        ),
        keyspace.encode_quarantined("no JSON", b"{", 1, 0),
    ),
    "tail block": (TailBlock.decode, TailBlock(1, 2, 3, pa.table({"a": [1, 2]})).encode()),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", DECODERS)
@settings(max_examples=volume.cases(150))
@given(data=st.data())
def test_malformed_records_are_rejected_or_decode(name: str, data: st.DataObject) -> None:
    decode, stored = DECODERS[name]
    decode(stored)
    changed = bytearray(stored)
    for _ in range(data.draw(st.integers(0, 3))):
        changed[data.draw(st.integers(0, len(changed) - 1))] = data.draw(st.integers(0, 255))
    hostile = bytes(changed[: data.draw(st.integers(0, len(changed)))])
    for one in (hostile, data.draw(st.sampled_from([b"[]", b"null", b"5", b'{"marks":[5]}']))):
        assert refusal_of(decode, one) in {None, Reason.CORRUPT, Reason.UNSUPPORTED}


def refusal_of(decode: Callable[[bytes], object], data: bytes) -> Reason | None:
    try:
        decode(data)
    except AlderError as error:
        return error.reason
    return None


@given(st.lists(st.none() | INT64, max_size=20), COUNTS, COUNTS)
def test_a_tail_block_round_trips_or_is_rejected(
    values: list[int | None], begin: int, end: int
) -> None:
    block = TailBlock(7, begin, end, pa.table({"int:a": pa.array(values, pa.int64())}))
    stored = block.encode()
    found = TailBlock.decode(stored)
    assert (found.stream, found.from_offset, found.to_offset) == (7, begin, end)
    assert found.table.equals(block.table)
    changed = bytearray(stored)
    changed[len(stored) // 2] ^= 1
    assert refusal_of(TailBlock.decode, bytes(changed)) is Reason.CORRUPT
    other = replace(block, stream=8).encode()
    assert refusal_of(TailBlock.decode, stored[:20] + other[20:]) is not None
