"""Strings are escaped for JSON as Python's own encoder does it."""

import json
import random

import pyarrow as pa

from alder_common.arrays.json_tokens import escaped

CHARACTERS = [*map(chr, range(0x21)), *'"\\/un0\x7fé日\U0001f600']


def test_any_slice_is_escaped_like_the_standard_encoder_does():
    rng = random.Random(1)
    for _ in range(200):
        some = rng.sample(CHARACTERS, rng.randint(1, 6))
        texts = [
            None if rng.random() < 0.2 else "".join(rng.choices(some, k=rng.randrange(6)))
            for _ in range(8)
        ]
        begin, end = sorted(rng.choices(range(9), k=2))
        expected = [one and json.dumps(one, ensure_ascii=False)[1:-1] for one in texts[begin:end]]
        assert escaped(pa.array(texts, pa.string())[begin:end]).to_pylist() == expected


def test_the_caller_chooses_the_format_of_control_characters():
    assert escaped(pa.array(["\x1f\n"]), "\\u{:04X}").to_pylist() == ["\\u001F\\n"]
