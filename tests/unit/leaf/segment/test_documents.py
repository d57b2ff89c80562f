"""Documents round-trip byte for byte, although segments rarely store their text."""

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from decimal import Decimal
from pathlib import Path
from random import Random
from unittest import mock

import numpy as np
import orjson
import pyarrow as pa
import pytest
import volume
from asked_shard import calls_of
from github_events import github_events
from hypothesis import given, settings
from hypothesis import strategies as st

from alder.conversion.tables import batches_of, documents_of
from alder.errors import AlderError, Reason
from alder_common.store.rocksdb import Store
from bench.generators.jsonbench import chunk
from leaf.format import dictionary, keyspace
from leaf.format.document_templates import Slot, Style, Template, template_of
from leaf.format.segment_meta import TEMPLATES, TERMS, suffix
from leaf.segment import documents as document_text
from leaf.segment import template_search
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.builder import seal
from leaf.segment.files import SegmentFiles
from leaf.segment.merge_job import MergePlan, merge_stored
from leaf.segment.page_cache import PageCache
from leaf.segment.reader import Segment
from leaf.segment.template_search import templated
from tailer.decode import JsonDecoder, TableDecoder

CACHE_BYTES = 1 << 22

KEYS = st.sampled_from(["a", "b", "c.d", "", 'q"', "ü", "\\", "_id", "e\n"])
SCALARS = (
    st.none()
    | st.booleans()
    | st.integers(-(1 << 70), 1 << 70)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(st.characters(codec="utf-8"), max_size=6)
)
VALUES = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(KEYS, inner, max_size=3),
    max_leaves=6,
)
ODD = st.sampled_from(
    [
        "{}",
        ' { "a" : 1 } ',
        '{"a":1.0e5}',
        '{"a":1,"a":2}',
        '{"a":"\\u0041","b":[1, 2]}',
        '{"a":[],"b":{},"c.d":[null]}',
        '{"a":123456789012345678901234567890}',
        '{"a":-0.0,"b":1e400}',
        '{"a":"\\/","b":"\\u00e9"}',
        '{"a" :[ 1,2 ],"b":"x"}',
    ]
)
Spelling = Callable[[object], str]
SPELLINGS: tuple[Spelling, ...] = (
    lambda value: orjson.dumps(value).decode(),
    lambda value: json.dumps(value),
    lambda value: json.dumps(value, ensure_ascii=False, separators=(",", ":")),
    lambda value: json.dumps(value, indent=1),
)


@st.composite
def batches(draw: st.DrawFn) -> list[str]:
    """Documents of a few shapes, most of them several times with other values."""
    found: list[str] = []
    for _ in range(draw(st.integers(1, 3))):
        model = draw(st.dictionaries(KEYS, VALUES, max_size=4))
        spelled = draw(st.sampled_from(SPELLINGS))
        for _ in range(draw(st.integers(1, 9))):
            found.append(_spelled(spelled, _varied(draw, model)))
    return draw(st.permutations([*found, *draw(st.lists(ODD, max_size=8))]))


def _varied(draw: st.DrawFn, value: object) -> object:
    """The same structure with other values."""
    if isinstance(value, dict):
        return {key: _varied(draw, inner) for key, inner in value.items()}
    if isinstance(value, str):
        return draw(st.text(st.characters(codec="utf-8"), max_size=4))
    if isinstance(value, int) and not isinstance(value, bool):
        return draw(st.integers(-(1 << 63), 1 << 63))
    return draw(st.floats(-1e6, 1e6)) if isinstance(value, float) else value


def _spelled(spelled: Spelling, value: object) -> str:
    try:
        return spelled(value)
    except TypeError:
        return json.dumps(value)


def table_of(documents: Sequence[str], first: int = 0) -> pa.Table:
    """A table of rows in a shard's format, with row ids starting at ``first``."""
    decoded = JsonDecoder().decode(pa.array([text.encode() for text in documents], pa.binary()))
    kept = decoded.kept
    times = pa.array(kept + first, pa.timestamp("us"))
    system = {
        "_birth": pa.array(kept + first),
        "_time": times,
        "_log_time": times,
        "_doc": pa.array(documents, pa.string()).take(pa.array(kept)),
    }
    fields = dict(zip(decoded.batch.column_names, decoded.batch.columns, strict=True))
    return pa.table({**system, **fields})


@contextmanager
def files_in(path: Path) -> Iterator[tuple[SegmentFiles, Store]]:
    store = Store(path, keyspace.FAMILIES)
    try:
        yield SegmentFiles(store, "s", PageCache(CACHE_BYTES), 0), store
    finally:
        store.close()


def check_documents(segment: Segment, expected: list[str | None]) -> None:
    """Checks the documents of all rows and of subsets, read one by one and as arrays."""
    assert segment.column("_doc", None).to_pylist() == expected
    rows = np.arange(len(expected))
    for few_rows_max in (0, len(rows)):
        with mock.patch("leaf.segment.reader.JSON_ROWS_MAX", few_rows_max):
            for chosen in (rows, rows[:1], rows[-1:], rows[::3], rows[1::2], rows[:0]):
                found = segment.column("_doc", chosen).to_pylist()
                assert found == [expected[row] for row in chosen.tolist()]


def merged(files: SegmentFiles, store: Store, numbers: Sequence[int]) -> Segment:
    target = files.new_number()
    merge_stored(
        store,
        "s",
        MergePlan(target, tuple(numbers)),
        files.writer(target),
        lambda function, *args, **kwargs: function(*args, **kwargs),
    )
    return opened(store, target)


def opened(store: Store, number: int) -> Segment:
    return Segment(SegmentBlocks(store, "s", number, PageCache(CACHE_BYTES)))


@pytest.mark.slow
def test_any_document_survives_seal_merge_and_reopening(tmp_path: Path) -> None:
    with files_in(tmp_path / "s") as (files, store):

        @settings(max_examples=volume.cases(40))
        @given(st.lists(batches(), min_size=1, max_size=3))
        def check(parts: list[list[str]]) -> None:
            numbers, whole = [], []
            for documents in parts:
                table = table_of(documents, len(whole))
                if not table.num_rows:
                    continue
                expected = table.column("_doc").to_pylist()
                number = files.new_number()
                files.write(number, seal([table]).blocks)
                check_documents(opened(store, number), expected)
                numbers.append(number)
                whole.extend([*expected, *[None] * (len(documents) - len(expected))])
            if len(numbers) > 1:
                found = merged(files, store, numbers)
                check_documents(found, [text for text in whole if text is not None])
                check_documents(
                    merged(files, store, [found.number]),
                    [text for text in whole if text is not None],
                )

        check()


def kept_share(documents: Sequence[str]) -> float:
    """The share of documents that are kept as text."""
    table = table_of(documents).combine_chunks()
    arrays = {name: table.column(name) for name in table.column_names}
    fields = {name: array for name, array in arrays.items() if not name.startswith("_")}
    found = templated(arrays["_doc"], fields)
    if found.texts is None:
        return 0.0
    return (len(found.texts) - found.texts.null_count) / len(documents)


@pytest.mark.slow
def test_firehose_documents_are_stored_without_text() -> None:
    documents = chunk(6_000, 1, 0, 6_000).decode().splitlines()
    assert kept_share(documents) < 0.01


@pytest.mark.slow
def test_events_of_a_hundred_shapes_need_little_stored_text() -> None:
    assert kept_share(github_events(800) * 3) < 0.1


@pytest.mark.parametrize(
    ("spelled", "without"),
    [
        (SPELLINGS[0], ()),
        (SPELLINGS[1], ("things",)),
        (SPELLINGS[2], ()),
        (SPELLINGS[3], ("things", "tags", "sizes")),
    ],
)
def test_documents_of_many_types_are_rebuilt_from_their_columns(
    spelled: Spelling, without: tuple[str, ...]
) -> None:
    """Lists of objects are stored as compact text, so a multi-line list can't use a template."""
    documents = []
    for n in range(200):
        document = {
            "id": n,
            "price": n / 8,
            "whole": float(n),
            "ok": n % 3 == 0,
            "none": None,
            "tags": [f"t{n % 5}", "x"],
            "sizes": [n, 1],
            "who": {"name": f"n{n}", "said": 'a "quoted"\tword' if n % 4 == 0 else "hm"},
            "empty": [],
            "things": [{"a": 1}],
        }
        documents.append(spelled({key: document[key] for key in document if key not in without}))
    assert kept_share(documents) == 0.0


@pytest.mark.parametrize("way", ["read from a file", "appended"])
def test_documents_of_typed_rows_are_rebuilt_from_their_columns(tmp_path: Path, way: str) -> None:
    """Tests both text formats. Older releases reject these templates but can read all others."""
    times = pa.array([n * 1_000_000 + n % 3 * 500_000 for n in range(200)], pa.int64())
    rows = pa.table(
        {
            "day": pa.array(range(200), pa.date32()),
            "at": times.cast(pa.timestamp("us")),
            "utc": times.cast(pa.timestamp("us", "UTC")),
            "fine": times.cast(pa.timestamp("ns")),
            "clock": times.cast(pa.time64("us")),
            "price": pa.array([Decimal(n * 5).scaleb(-2) for n in range(200)]).cast(
                pa.decimal128(15, 2)
            ),
            "whole": pa.array(range(200)).cast(pa.decimal128(19, 0)).cast(pa.decimal128(9, 0)),
            "long": times.cast(pa.decimal128(21, 2)),
        }
    ).combine_chunks()
    texts = TableDecoder().documents(rows).combine_chunks()
    if way == "appended":
        texts = pa.concat_arrays([part for part, _ in documents_of(batches_of(rows))])
    system = table_of(texts.cast(pa.string()).to_pylist()).select(["_birth", "_time", "_log_time"])
    fields = TableDecoder().decode(rows).batch
    table = pa.table(
        [*system.columns, texts.cast(pa.string()), *fields.columns],
        names=[*system.column_names, "_doc", *fields.column_names],
    )
    with files_in(tmp_path / "s") as (files, store):
        numbers = []
        for part in (table.slice(0, 100), table.slice(100)):
            numbers.append(files.new_number())
            files.write(numbers[-1], seal([part]).blocks)
            check_documents(opened(store, numbers[-1]), part.column("_doc").to_pylist())
        whole = merged(files, store, numbers)
        check_documents(whole, table.column("_doc").to_pylist())
        assert "_doc" not in whole._opened.columns, "no text is kept"


def test_a_template_can_be_made_for_any_json_layout() -> None:
    text = ' {"a" : "x\\n", "b":{ "c":[1, 2],"d":{}} }'
    columns = {"a": ["string:a"], "b.c": ["list<int>:b.c"], "b.d": ["json:b.d"]}
    template = template_of(text, columns)
    assert template is not None
    assert template == Template.decode(template.encode(), "it")
    values = {
        "string:a": pa.array(["x\n"]),
        "list<int>:b.c": pa.array([[1, 2]]),
        "json:b.d": pa.array(["{}"]),
    }
    assert template.render(values, 1).to_pylist() == [text]


@pytest.mark.parametrize("text", ["", "[1]", '{"a":', '{"a" 1}', "{", '{"a":}', "nul", '{"a":[}'])
def test_only_json_objects_have_a_template(text: str) -> None:
    assert template_of(text, {"a": ["int:a"]}) is None


@pytest.mark.slow
def test_templates_are_given_up_if_the_order_of_keys_varies() -> None:
    chance = Random(1)
    keys = ([*chance.sample("abcdefghijkl", 12), f"x{n % 60}"] for n in range(600))
    documents = [json.dumps(dict.fromkeys(some, 1)) for some in keys]
    with mock.patch.object(template_search, "template_of", wraps=template_of) as tried:
        assert kept_share(documents) == 1
    assert tried.call_count == template_search.FAILURES_MAX


def test_a_damaged_template_is_reported(tmp_path: Path) -> None:
    documents = [f'{{"a":{n},"s":"x{n}"}}' for n in range(50)]
    sealed = seal([table_of(documents)])
    other = Template(('{"a":', Slot("string:s", Style.NUMBERS), "}"))
    for text in ("no JSON", Template((Slot("int:gone", Style.NUMBER),)).encode(), other.encode()):
        with files_in(tmp_path / str(len(text))) as (files, store):
            number = files.new_number()
            files.write(number, sealed.blocks)
            meta = opened(store, number)._opened.columns[TEMPLATES]
            batch = store.batch()
            terms = dictionary.encode_terms(pa.array([text]))
            batch.put(
                keyspace.COLUMNS, keyspace.number_key(number) + suffix(meta.number, TERMS), terms
            )
            store.write(batch)
            for rows in (None, np.asarray([3])):
                with pytest.raises(AlderError) as raised:
                    opened(store, number).column("_doc", rows)
                assert raised.value.reason is Reason.CORRUPT


def test_templates_do_not_depend_on_how_the_rows_are_chunked() -> None:
    table = table_of([json.dumps({"n": n} if n % 7 else {f"k{n}": "x"}) for n in range(100)])
    pieces = pa.concat_tables(table.slice(*one) for one in [(0, 7), (7, 0), (7, 1), (8, 92)])
    whole, chunked = (
        templated(one["_doc"], {name: one[name] for name in one.column_names if name[0] != "_"})
        for one in (table, pieces)
    )
    assert chunked == whole
    assert chunked.texts.drop_null().to_pylist() == table["_doc"].to_pylist()[::7]


def test_documents_of_many_templates_read_each_column_once(tmp_path, monkeypatch):
    chance = Random(1)
    texts = [
        json.dumps({f"c{at}": chance.choice([n, f"s{n}", None]) for at in range(4)})
        for n in range(2_000)
    ]
    with files_in(tmp_path) as (files, store):
        files.write(number := files.new_number(), seal([table_of(texts)]).blocks)
        segment = opened(store, number)
        reads = calls_of(monkeypatch, document_text.DocumentReader, "_column")
        assert segment.column("_doc", None).to_pylist() == texts
        assert 8 <= len(reads) <= 9
        check_documents(segment, texts)
