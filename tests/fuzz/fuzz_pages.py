"""Pages and blocks decode to valid arrays or are refused, even if their checksum is right."""

from contextlib import suppress
from functools import partial

import pyarrow as pa
from checked_loops import decode_page, picked

from alder.conversion import log_records
from alder.errors import AlderError
from alder_log import block
from leaf.format import dictionary, postings
from leaf.format.frame import framed, framed_plain, unframed
from leaf.format.page_runs import decode_pages
from leaf.format.pages import encode_values

ROWS = 40
COLUMNS = [
    pa.array(range(ROWS)),
    pa.array([None, -(1 << 60), 7, 7] * 10),
    pa.array([1.5, None, 0.1, 1e300] * 10),
    pa.array([True, None] * 20),
    pa.array(["é", None, "", "longer"] * 10),
    pa.array([f"{n * 7919:08x}" for n in range(ROWS)]),
    pa.array([["a", None], [], None, ["b"]] * 10),
    pa.array(range(ROWS), pa.decimal128(38, 0)),
]
KEY = block.block_key(bytes(16), 0, 0)


def page(kind: pa.DataType, data: bytes) -> None:
    with suppress(AlderError):
        decode_page(framed_plain(data), kind, "page").validate(full=True)
    with suppress(AlderError):
        decode_pages([framed_plain(data), None], [ROWS, 1], kind, "page").validate(full=True)
    picked(data, kind, [0, ROWS - 1])


def index(data: bytes) -> None:
    for decode in (dictionary.decode_terms, postings.term_offsets, postings.hash_entries):
        with suppress(AlderError):
            decode(framed_plain(data), "block")


EXAMPLES = {
    **{partial(page, one.type): encode_values(one) for one in COLUMNS},
    index: unframed(dictionary.encode_terms(COLUMNS[5]), "block"),
    partial(unframed, what="block"): framed(b"a" * 100),
    partial(block.decode, "topic", KEY): block.encode(KEY, block.Block(0, 1, 0, b"a")),
    log_records.decode: log_records.encode([b"{}"], [2], ['{"a":"decimal(15,2)"}']),
}
DECODERS = list(EXAMPLES)
SEEDS = [bytes([at]) + one for at, one in enumerate(EXAMPLES.values())]


def check(data: bytes) -> None:
    with suppress(AlderError):
        DECODERS[int.from_bytes(data[:1]) % len(DECODERS)](data[1:])
