"""The Extended JSON of mongoexport."""

import json
from decimal import Decimal
from random import Random

import pytest
from text_files import LIMITS, reader

from alder.catalog.baseline import KeyForm
from alder.catalog.file_blocks import ListedFile
from alder.catalog.model import Collection, CollectionSettings
from alder_server.ingest.document_input import DocumentInput
from alder_server.ingest.local_file import MemoryFile
from tailer.decode.engine import Engine
from tailer.sources.files.json.mongodb_exports import keeps_wrappers, without_wrappers
from tailer.sources.files.reader import FileReader
from tailer.sources.files.storage import LocalFile

OID = "65f000000000000000000001"
VALUES = [
    ({"$oid": OID}, OID),
    ({"$date": "2026-03-01T11:00:00.5+01:00"}, "2026-03-01T10:00:00.500Z"),
    ({"$date": {"$numberLong": "-1"}}, "1969-12-31T23:59:59.999Z"),
    ({"$numberLong": "9223372036854775807"}, (1 << 63) - 1),
    ({"$numberDouble": "-Infinity"}, "-Infinity"),
    ({"$numberDecimal": "12345678901234567890.10"}, Decimal("12345678901234567890.10")),
    ({"$binary": {"base64": "AQI=", "subType": "00"}}, "AQI="),
    *((one, one) for one in ('{"$oid":"a"}', "$5", {"$ref": "a"}, {"$date": "a", "b": 1}, None)),
]


def generated(random, depth):
    """A value with wrappers, and its plain form."""
    if not depth or random.random() < 0.4:
        return random.choice(VALUES)
    pairs = [generated(random, depth - 1) for _ in range(3)]
    as_list = random.random() < 0.5
    return tuple(
        list(side) if as_list else dict(zip("abc", side, strict=True))
        for side in zip(*pairs, strict=True)
    )


def converted(text):
    batches = [
        without_wrappers(batch, Engine()) for batch in reader(text, name="a.json").batches(0)
    ]
    return [record for batch in batches for record in batch.records.to_pylist()]


@pytest.mark.parametrize("is_array", [False, True])
def test_wrappers_are_removed_at_any_depth(is_array):
    random = Random(is_array)
    written, plain = zip(*(generated(random, 3) for _ in range(200)), strict=True)
    documents = [{"v": one} for one in written]
    lines = "".join(f"{json.dumps(one)}\n" for one in documents)
    records = converted(json.dumps(documents, indent=1) if is_array else lines)
    assert tuple(json.loads(one, parse_float=Decimal)["v"] for one in records) == plain


def test_invalid_records_and_the_servers_log_stay_as_they_are():
    lines = [b'{"t":{"$date":"2026-03-01T10:00:00Z"}}', b'{"a":{"$oid":"1"},', b'{"$oid":"1"}']
    lines += ['{"é":1}'.encode()] * 9 + [b'{"a":{"$oid":"1"},"b":"\xff"}']
    assert converted(b"\n".join([*lines, b""])) == lines


def test_ingest_declares_decimals_and_dates():
    data = bytearray(b'{"a":{"$numberDecimal":"1.50"}}\n{"a":{"$numberInt":"1"}}\n')
    data += b'{"a":[{"$date":{"$numberLong":"0"}}]}\n'
    documents = DocumentInput(MemoryFile("a.json", data, 0)).first_documents()
    dates = '{"a":["1970-01-01T00:00:00.000Z"]}', '{"a":"list<timestamp>"}'
    assert documents == [('{"a":1.50}', '{"a":"decimal(38,9)"}'), b'{"a":1}', dates]


def test_sources_convert_their_files(tmp_path):
    (path := tmp_path / "a.json").write_text('{"a":{"$numberDecimal":"1.5"}}\n' * 2)
    file = ListedFile(str(path), LocalFile(str(path)).identity())
    (batch,) = FileReader(LIMITS).batches(file, 1)
    assert [json.loads(one) for one in batch.records.to_pylist()] == [{"a": 1.5}]
    assert batch.types is not None


def test_collections_that_depend_on_wrappers_keep_them():
    def keeps(**fields):
        return keeps_wrappers(Collection("c", 1, **fields))

    assert not keeps(key_path="\\_id")
    assert keeps(key_path="\\_id", key_form=KeyForm.TEXT)
    assert not keeps(key_form=KeyForm.TEXT)
    assert keeps(key_path="\\_id.$oid")
    assert keeps(time_path="at.$date")
    assert keeps(settings=CollectionSettings(transform_sql="SELECT _doc->'$.a.$date' FROM _input"))
