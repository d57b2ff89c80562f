"""Compressed files, in Hadoop's framing and in the standard formats."""

import bz2
import json
import lzma
import zlib
from functools import partial
from random import Random

import cramjam
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from text_files import File, reader, rows

from alder.catalog.read_options import ReadOptions
from tailer.sources.files.compressions import compressed_file
from tailer.sources.files.formats import streamed_format
from tailer.sources.files.streams import ByteStream

DOCUMENTS = [{"n": n, "text": f"{Random(n).getrandbits(40):x}"} for n in range(200)]
TEXT = "".join(f"{json.dumps(one)}\n" for one in DOCUMENTS).encode()


def hadoop(compress, data):
    """Blocks of 1,500 bytes in chunks of 600, and the empty block that may end a file."""
    written = b""
    for block in (data[at : at + 1500] for at in range(0, len(data), 1500)):
        written += len(block).to_bytes(4)
        for at in range(0, len(block), 600):
            chunk = bytes(compress(block[at : at + 600]))
            written += len(chunk).to_bytes(4) + chunk
    return written + bytes(4)


CODECS = {
    "bzip2.bz2": bz2.compress,
    "xz.xz": partial(lzma.compress, preset=0),
    "zlib.deflate": zlib.compress,
    "fast-zlib.deflate": partial(zlib.compress, level=3),
    "frames.lz4": lambda data: bytes(cramjam.lz4.compress(data)),
    "frames.sz": lambda data: bytes(cramjam.snappy.compress(data)),
    "hadoop.snappy": partial(hadoop, cramjam.snappy.compress_raw),
    "hadoop.lz4": partial(hadoop, partial(cramjam.lz4.compress_block, store_size=False)),
}
each_codec = pytest.mark.parametrize("name", CODECS)


def two_streams(name):
    return CODECS[name](TEXT[:3000]) + CODECS[name](TEXT[3000:])


def read_in_steps(name, data, steps):
    file = File(name, data)
    with ByteStream(compressed_file(file) or file) as stream:
        return b"".join(iter(lambda: stream.read_some(steps()), b"")), bool(stream.broken)


@each_codec
def test_concatenated_streams_are_read_whatever_the_name(name):
    data = two_streams(name)
    assert rows(data, name=name) == rows(data, name="stdin", format="jsonl") == DOCUMENTS
    assert streamed_format(data[:10], ReadOptions(), 0) == ""
    assert rows(CODECS[name](b""), name=name) == []


@each_codec
def test_the_suffix_before_the_compression_chooses_the_format(name):
    suffix = name.partition(".")[2]
    opened = reader(CODECS[name](b"a,b\n1,2\n"), name=f"one-column.tsv.{suffix}")
    assert [batch.records.to_pylist() for batch in opened.batches(0)] == [
        batch.records.to_pylist() for batch in reader(b"a,b\n1,2\n", name="a.tsv").batches(0)
    ]


@each_codec
def test_a_truncated_file_keeps_its_beginning_and_reports_the_rest(name):
    *kept, rest = rows(two_streams(name)[:-30], name=name)
    assert kept == DOCUMENTS[: max(len(kept), 80)]
    assert "can't be read from here on" in rest.reason


@each_codec
def test_damage_gives_the_same_bytes_for_all_read_sizes(name):
    random, reported = Random(name), 0
    for _ in range(25):
        data = bytearray(two_streams(name))
        at = random.randrange(len(data))
        data[at : at + random.choice([1, 4, len(data)])] = random.randbytes(random.randrange(5))
        whole = read_in_steps(name, bytes(data), lambda: 1 << 20)
        assert read_in_steps(name, bytes(data), partial(random.randint, 1, 900)) == whole
        reported += whole[1]
    assert reported > 10


@pytest.mark.parametrize("name", ["a.snappy", "a.lz4"])
def test_a_damaged_length_is_not_allocated(name):
    for lengths in (b"\x08\xff\xff\xff\x03\xff\xff\xff", b"\x08\xff\xff\xff\0\0\0\x05"):
        (entry,) = rows(lengths + b"\xff\xff\xff\xff\x0f", name=name)
        assert "can't be read from here on" in entry.reason


@pytest.mark.parametrize("name", ["hadoop.snappy", "hadoop.lz4"])
def test_zeros_in_place_of_later_blocks_are_damage(name):
    assert read_in_steps(name, CODECS[name](TEXT) + bytes(40), lambda: 999) == (TEXT, False)
    assert read_in_steps(name, CODECS[name](TEXT) + bytes(8_000), lambda: 999) == (TEXT, True)


def test_bzip2_gives_no_byte_of_a_damaged_block():
    whole, random = two_streams("bzip2.bz2"), Random(1)
    for _ in range(60):
        data = bytearray(whole)
        data[random.randrange(10, len(data))] ^= 1
        read, is_broken = read_in_steps("a.bz2", bytes(data), lambda: 999)
        assert TEXT.startswith(read) if is_broken else read == TEXT
    large = TEXT * 300
    assert read_in_steps("a.bz2", bz2.compress(large, 1), lambda: 1 << 19) == (large, False)


def test_other_files_are_not_taken_for_compressed_ones():
    assert rows(TEXT, name="a.json.snappy") == rows(TEXT.decode().encode("utf-16-be")) == DOCUMENTS
    assert compressed_file(File("a", b"x^2,y\n4,2\n")) is None
    sink = pa.BufferOutputStream()
    pq.write_table(pa.table({"a": [1]}), sink)
    (batch,) = reader(sink.getvalue().to_pybytes(), name="a.snappy").batches(0)
    assert batch.records.to_pylist() == [{"a": 1}]
