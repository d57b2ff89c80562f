"""Keys and headers of Kafka records, in tombstones and transformations."""

import numpy as np
import pyarrow as pa
import pytest

from alder.catalog.model import Collection, CollectionSettings
from tailer.rows.factory import builder_of
from tailer.rows.row_builder import Rows
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch


def built(collection: Collection, value: bytes, keys: list[str]) -> Rows:
    count = len(keys)
    columns = pa.table({"string:_key": keys, "json:_headers": ['{"h":"x"}'] * count})
    values, offsets = pa.array([value] * count), np.arange(count)
    raw = RawBatch(0, count, values, offsets, offsets, pa.array(keys, pa.binary()), columns)
    (rows,) = builder_of(collection, "kafka1", 0, TailerSettings(), ()).build(raw)
    return rows


def test_a_tombstone_names_a_key_or_goes_to_quarantine() -> None:
    wrapped = [f'{{"schema":{{}},"payload":{one}}}' for one in ("1", '"é"', '{"id":3}')]
    keys = [*wrapped, "a\1b", "\0\0\0\1", '{"other":1}']
    rows = built(Collection("c", 1, "id"), b"", keys)
    assert rows.table["_key"].to_pylist() == ["1", "é", "3", "a\1b"]
    assert rows.quarantine["offset"].to_pylist() == [4, 5]
    assert "the tombstone deletes nothing" in rows.quarantine["reason"][0].as_py()


@pytest.mark.parametrize(
    ("select", "document"),
    [
        ("upper(_key) AS _key, _headers AS h", '{"_key":"K","h":{"h":"x"}}'),
        ("'own' AS _key, _key AS again", '{"_key":"own","again":"own"}'),
    ],
)
def test_transformations_can_read_key_and_headers_unless_they_reuse_the_names(
    select: str, document: str
) -> None:
    settings = CollectionSettings(transform_sql=f"SELECT {select} FROM _input")
    rows = built(Collection("c", 1, settings=settings), b"{}", ["k"])
    assert rows.table["_doc"].to_pylist() == [document]
