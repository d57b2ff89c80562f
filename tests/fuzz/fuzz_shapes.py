"""The shape matcher accepts only what orjson accepts, and finds the reference decoder's values."""

import numpy as np
import orjson
import pyarrow as pa
from decode_model import Refused, decode_model, decoded_rows

from tailer.decode import Decoded
from tailer.decode.engine import Engine
from tailer.decode.json.key_tree import Structure
from tailer.decode.json.shape_matcher import Shapes
from tailer.decode.model import rejected_rows

DOCUMENTS = [
    b'{"a":1}',
    b'{"a": "x", "t": [1.5, -2]}',
    b'{"a":"x","b":{"c":-0.25},"t":["u","v"],"o":[{"k":"w","n":[true,7,null]}],"e":true}',
]
SEEDS = [mode + one + b"|" + one for one in DOCUMENTS for mode in (b"0", b"1")]
ENGINE = Engine()


def check(data: bytes) -> None:
    """The first byte selects the matcher. The first document gives the shape for the others."""
    batch = data[1:].decode(errors="ignore").encode().split(b"|")
    try:
        paths = [name.partition(":")[2] for name in decode_model(batch[0])]
    except Refused:
        return
    documents = pa.array(batch, pa.binary())
    shapes = Shapes(Structure(4_000, paths), ENGINE, 1 if data[0] % 2 else 10_000)
    for _ in range(2):
        shapes.learn(documents, np.arange(1))
    part = shapes.decode(documents)
    found = decoded_rows(Decoded(pa.table(part.columns), part.rows, rejected_rows({}), False))
    for row, cells in found.items():
        assert isinstance(orjson.loads(batch[row]), dict)
        assert cells == decode_model(batch[row])
