"""A block that can't be decoded for lack of memory is not reported as damaged."""

from unittest.mock import Mock

import pyarrow as pa
import pytest

from alder.conversion.arrow_ipc import from_bytes, to_bytes
from leaf.format import dictionary

REFUSE = Mock(side_effect=pa.ArrowMemoryError("malloc failed"))


def test_rows_that_lack_memory_are_not_corrupt(monkeypatch):
    data = to_bytes(pa.table({"n": [1]}))
    monkeypatch.setattr(pa.ipc, "open_stream", REFUSE)
    with pytest.raises(MemoryError):
        from_bytes(data)


def test_a_dictionary_that_lacks_memory_is_not_corrupt(monkeypatch):
    blocks = dictionary.encode_dictionary(pa.array(["a", "b"]))
    monkeypatch.setattr(dictionary, "decode_values", REFUSE)
    with pytest.raises(MemoryError):
        dictionary.StoredDictionary(dictionary.BlocksInMemory(blocks.__getitem__, "terms")).whole()
