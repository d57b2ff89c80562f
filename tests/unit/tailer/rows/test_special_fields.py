"""The key, slot, event time and deletion that the tailer derives from a record."""

import json

import numpy as np
import pyarrow as pa
import pytest

from alder.catalog.baseline import KeyForm
from alder.catalog.model import Collection, CollectionSettings
from alder_common.catalog.slots import slot_of_key
from alder_common.records.template_hashes import TEMPLATE_HASHES
from leaf.rows.merge_patches import document_text
from tailer.rows.factory import builder_of
from tailer.rows.patched_documents import merged_documents
from tailer.rows.row_builder import Rows
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch


def built(collection: Collection, *records: object, keys: list[bytes | None] | None = None) -> Rows:
    """The rows of records; text is sent as it is."""
    values = [one if isinstance(one, bytes) else json.dumps(one).encode() for one in records]
    offsets = np.arange(len(values), dtype=np.int64)
    raw = RawBatch(
        0,
        len(values),
        pa.array(values, pa.binary()),
        offsets,
        offsets + 5,
        pa.array(keys or [None] * len(values), pa.binary()),
    )
    (rows,) = builder_of(collection, "log", 0, TailerSettings(), ()).build(raw)
    return rows


def column(rows: Rows, name: str) -> list[object]:
    return rows.table.column(name).to_pylist()


@pytest.mark.parametrize("form", KeyForm)
def test_keys_in_each_form(form: KeyForm) -> None:
    records = [
        b'{"k":{"b":2,"a":1}}', b'{"k":{"a":1.0,"b":2}}', b'{"k":1}', b'{"k":1.0}', b'{"k":"1.0"}',
    ]  # fmt: skip
    keys = [None] * len(records) + [b'{"b":2,"a":1}']
    rows = built(Collection("c", 1, "k", key_form=form), *records, b"", keys=keys)
    expected = ['{"a":1,"b":2}', '{"a":1,"b":2}', "1", "1", "1.0", '{"a":1,"b":2}']
    if form is KeyForm.VERBATIM:
        expected = ['{"b":2,"a":1}', '{"a":1.0,"b":2}', "1", "1.0", "1.0", '{"b":2,"a":1}']
    assert column(rows, "_key") == expected
    hashed = [key.removesuffix(".0") for key in expected] if form is KeyForm.NORMAL else expected
    assert rows.slots.tolist() == [slot_of_key(key.encode()) for key in hashed]


@pytest.mark.parametrize("form", KeyForm)
def test_values_that_decide_the_shard(form: KeyForm) -> None:
    collection = Collection("c", 1, shard_by_path="k", key_form=form)
    slots = built(collection, b'{"k":1}', b'{"k":1.0}', b'{"k":"1"}').slots.tolist()
    texts = {
        KeyForm.NORMAL: ["1", "1", "1"],
        KeyForm.TEXT: ["1", "1", '"1"'],
        KeyForm.VERBATIM: ["1", "1.0", '"1"'],
    }[form]
    assert slots == [slot_of_key(text.encode()) for text in texts]


def test_event_times_also_of_merged_documents() -> None:
    collection = Collection("c", 1, time_path="t")
    rows = built(collection, {"t": "1970-01-01T00:00:09Z"}, {"t": "9"})
    expected = [9_000_000, 9_000_000]
    assert rows.table.column("_time").cast(pa.int64()).to_pylist() == expected
    leaf = merged_documents(TailerSettings().decode)(collection, ())
    merged, _ = leaf.columns(rows.table.column("_doc").combine_chunks(), np.array([5, 6]))
    assert merged.column("_time").cast(pa.int64()).to_pylist() == expected


def test_deletions() -> None:
    flags = [True, "true", "True", 1, 1.0, "1", False, "false", 0, "0", 2, "yes", None, [True]]
    collection = Collection("c", 1, "k", settings=CollectionSettings(deleted_path="gone"))
    rows = built(collection, *({"k": 1, "gone": flag} for flag in flags), {"k": 1})
    deleted = sum(document is None for document in column(rows, "_doc"))
    assert deleted == 6
    assert column(rows, "_doc")[:deleted] == [None] * deleted


def test_document_versions() -> None:
    collection = Collection("c", 1, "k", settings=CollectionSettings(version_path="v"))
    versions = [7, "12345678", "1970-01-01", "1.5"]
    rows = built(collection, *({"k": 1, "v": version} for version in versions))
    assert column(rows, "_version") == [7, 12_345_678, 0]


def versions_of(*values: object) -> list[object]:
    collection = Collection("c", 1, "k", settings=CollectionSettings(version_path="v"))
    return column(built(collection, *({"k": 1, "v": value} for value in values)), "_version")


@pytest.mark.parametrize(
    "ascending",
    [
        [
            "0001-01-01", "0001-01-01T00:00:00.000001Z", "1677-01-01", "1700-01-01",
            "1969-12-31T23:59:59.9999998Z", "1969-12-31T23:59:59.999999999Z", "-0", 1,
            "2026-03-01T08:00:00.000000100Z", 1_772_352_000_000_000_101, "1772352000000000102",
            "2026-03-01 09:00:00,0000009+01:00", "20260301T080000.000000999Z",
            "2026-03-01T08:00:00.000001Z", "Sun, 1 Mar 2026 08:00:01 GMT", "2247-01-01",
            "2262-05-01", "9999-12-31T23:59:59.999998Z", "9999-12-31T23:59:59.9999999Z",
        ],
        [
            "00000001:00000000:0000", "00000027:00000758:0005", "00000027:00000758:000a",
            "00000027:00000758:0FFF", "00000027:00000759:0000", "00000027:03ffffff:0001",
            "00000028:00000010:0001", "02000000:00000010:0001", "03ffffff:03ffffff:0fff",
        ],
    ],
    ids=["times", "SQL Server"],
)  # fmt: skip
def test_versions_keep_their_order(ascending: list[object]) -> None:
    numbers = versions_of(*ascending)
    assert len(set(numbers)) == len(ascending)
    assert numbers == sorted(numbers)


def test_versions_that_64_bits_cannot_order_are_quarantined() -> None:
    too_large = ["04000000:00000000:0001", "00000001:04000000:0001", "00000001:00000001:1000"]
    assert versions_of(*too_large, "200000-01-01", "infinity", "9" * 19, 1) == [1]


def test_typed_timestamps_are_versions_with_nanoseconds() -> None:
    kept = CollectionSettings(version_path="v")
    collection = Collection("c", 1, "k", settings=kept)
    times = [1_772_352_000_000_000_900, 1_772_352_000_000_000_001]
    table = pa.table({"k": [1, 1], "v": pa.array(times, pa.timestamp("ns", "UTC"))})
    raw = RawBatch(0, 2, table, np.arange(2), np.arange(2))
    (rows,) = builder_of(collection, "log", 0, TailerSettings(), ()).build(raw)
    assert column(rows, "_version") == times


POINTS = {"points": [{"x": n, "y": n} for n in range(2_001)]}
DISTINCT_KEYS = {"points": [{f"x{n}": n} for n in range(4_000)]}


@pytest.mark.parametrize("transform_sql", ["", "SELECT _doc -> 'points' AS points FROM _input"])
def test_repeated_keys_count_once(transform_sql: str) -> None:
    settings = CollectionSettings(transform_sql=transform_sql)
    collection = Collection("c", 1, settings=settings)
    rows = built(collection, {"points": [{"x": 0}]}, POINTS, DISTINCT_KEYS)
    assert [len(json.loads(one)) for one in column(rows, "json:points")] == [1, 2_001]


def test_patched_documents_have_the_same_limit_on_keys() -> None:
    leaf = merged_documents(TailerSettings().decode)(Collection("c", 1), ())
    texts = pa.array([document_text(POINTS, leaf)], pa.string())
    assert "json:points" in leaf.columns(texts, np.zeros(1, np.int64))[0].column_names
    with pytest.raises(ValueError, match="4001 fields"):
        document_text(DISTINCT_KEYS, leaf)


ALMOST_JSON = {
    b'{"k": 0, "x": 1.50, "k": 1}': '{"k":1,"x":1.50}',
    b'{"k": 2, "x": NaN, "s": "NaN"}': '{"k":2,"x":null,"s":"NaN"}',
    b'{"k": 3, "l": [NaN, {"m": -Infinity}]}': '{"k":3,"l":[null,{"m":"-Infinity"}]}',
    b'{"k": 4, "o": {"a": 1}, "o": {"b": 1, "\\u0062": 2}}': '{"k":4,"o":{"b":2}}',
}


@pytest.mark.parametrize("copies", [1, 250])
def test_a_repaired_document_gives_the_row_of_its_valid_form(copies: int) -> None:
    collection = Collection("c", 1, "k")
    others = [b'{"k": 5, "x": 2, "s": "a"}', b'{"k": NaN,}', b'{"k": NaN}']
    rows = built(collection, *[*others, *ALMOST_JSON] * copies)
    expected = built(collection, *[*others, *map(str.encode, ALMOST_JSON.values())] * copies)
    stored = [name for name in expected.table.column_names if name != TEMPLATE_HASHES]
    assert rows.table.column_names == expected.table.column_names
    assert rows.table.select(stored).equals(expected.table.select(stored))
    assert rows.first_seen == expected.first_seen
    assert column(rows, "_key") == ["5", "1", "2", "3", "4"] * copies
    assert len(rows.quarantine) == 2 * copies


@pytest.mark.slow
def test_a_transformation_sees_the_repaired_document() -> None:
    settings = CollectionSettings(transform_sql="SELECT (_doc ->> 'k')::INT AS k FROM _input")
    rows = built(Collection("c", 1, settings=settings), *ALMOST_JSON)
    assert column(rows, "int:k") == [1, 2, 3, 4]


def test_a_time_path_that_the_events_lack_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    for path in ("at", "ta", "ta"):
        built(Collection("misspelled", 1, time_path=path), {"at": 1})
    [message] = caplog.messages
    assert "misspelled have no field 'ta'" in message
