"""With the decoder's hashes, a seal compares few documents, and still returns each exactly."""

from random import Random
from unittest import mock

import json_fuzzing
import numpy as np
import pyarrow as pa
import pytest
import volume

from alder.catalog.model import Collection, CollectionSettings
from alder_common.records.template_hashes import TEMPLATE_HASHES
from alder_common.store.rocksdb import Store
from bench.generators import json_kinds
from leaf.format import keyspace
from leaf.format.document_templates import Slot, Template
from leaf.segment import template_search
from leaf.segment.builder import seal
from leaf.segment.files import SegmentFiles
from leaf.segment.page_cache import PageCache
from leaf.snapshot.mapped_rows import MappedRows, mapped_tables
from tailer.rows.factory import builder_of
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch


def table_of(documents, types=None, **collection):
    offsets = np.arange(len(documents))
    raw = RawBatch(0, len(offsets), pa.array(documents, pa.binary()), offsets, offsets, types=types)
    made = Collection("c", 1, **collection)
    (rows,) = builder_of(made, "log", 0, TailerSettings(), ()).build(raw)
    return rows.table.rename_columns({"_offset": "_birth"})


def stored_documents(tmp_path, table, cluster_by=()):
    store = Store(tmp_path, keyspace.FAMILIES)
    try:
        files = SegmentFiles(store, "s", PageCache(0), 0)
        files.write(number := files.new_number(), seal([table], cluster_by).blocks)
        segment = files.open(number)
        order = np.argsort(np.asarray(segment.column("_birth", None)))
        return segment.column("_doc", None).take(order).to_pylist()
    finally:
        store.close()


def test_only_a_sample_of_the_documents_is_compared():
    table = table_of(json_kinds.documents("regular", 5_000))
    with mock.patch.object(Template, "filled", autospec=True, side_effect=Template.filled) as built:
        sealed = seal([table])
    assert sum(call.args[2] for call in built.call_args_list) <= 2 * template_search.SAMPLE_ROWS
    assert sealed.size_bytes <= 1.01 * seal([table.drop_columns(TEMPLATE_HASHES)]).size_bytes


def test_a_column_is_formatted_once_for_the_samples_of_all_templates():
    table = table_of([b'{"n":%d%s}' % (n, b" " * (n % 50)) for n in range(1_000, 3_000)])
    table = table.filter(table[TEMPLATE_HASHES].to_numpy() != 0)
    with mock.patch.object(Slot, "texts", autospec=True, side_effect=Slot.texts) as formatted:
        documents = template_search.templated(
            table["_doc"], {"int:n": table["int:n"]}, hashes=table[TEMPLATE_HASHES].to_numpy()
        )
    assert (len(documents.templates.terms), documents.texts) == (50, None)
    assert formatted.call_count == 1


@pytest.mark.parametrize("kind", json_kinds.KINDS)
def test_each_kind_of_events_is_returned_exactly(kind, tmp_path):
    table = table_of(json_kinds.documents(kind, 600))
    assert stored_documents(tmp_path, table, ["kind"]) == table["_doc"].to_pylist()


@pytest.mark.parametrize(
    ("usual", "others"),
    [
        ("1.5", "1.50|15e-1|0.10000000000000001|10000000000.5|0.0000001|-0.0|1e400|15"),
        ("7", "-0|07| 7|7 |18446744073709551616"),
        ('"a"', r'"\u0061"|"\/"|"\n"|"\u000a"|"\""'),
        (r'"\n"', r'"\u000A"|"\u001f"|"\\u0061"|"\/"|"é"|"\u00e9"'),
        ('["a","b"]', r'["a", "b"]|["a","b" ]|["a",null]|["\n","b"]|["a"]|["a","b", "c"]|[]'),
        ("[1, 2]", "[1,2]|[1 ,2]|[1,\t2]|[ 1, 2]|[-0, 2]|[1, 2.5]|[1, 2,3]"),
        ('[{"a":1}]', r'[{"a": 1}]|[{"a":1.50}]|[{"\u0061":1}]|[{"a":-0}]|{}|{ }'),
        ("[1.5]", "[2.5]|null"),
    ],
)
def test_a_few_documents_in_another_format_are_returned_exactly(usual, others, tmp_path):
    values = [usual] * 3_000
    for at, other in enumerate(others.split("|")):
        values[1_001 + at] = other  # The sample has none of these rows.
    table = table_of([f'{{"n":{n},"v":{one}}}'.encode() for n, one in enumerate(values)])
    assert stored_documents(tmp_path, table) == table["_doc"].to_pylist()


def test_seeded_documents_are_returned_exactly(tmp_path):
    for seed in range(volume.cases(40)):
        table = table_of(json_fuzzing.similar_documents(Random(seed)))
        assert stored_documents(tmp_path / str(seed), table) == table["_doc"].to_pylist(), seed


def test_only_rows_that_reach_a_seal_unchanged_have_hashes():
    documents = [b'{"id":1,"day":"2024-02-29"}'] * 300
    assert TEMPLATE_HASHES in table_of(documents).column_names
    assert TEMPLATE_HASHES in table_of(documents, key_path="id").column_names
    types = pa.repeat('{"day":"date"}', 300)
    patches = {"key_path": "id", "settings": CollectionSettings(merge=True)}
    for changes in patches, {"types": types}:
        assert TEMPLATE_HASHES not in table_of(documents, **changes).column_names


def test_only_a_seal_reads_the_hashes_in_a_mapped_file(tmp_path):
    table = table_of([b'{"a":1}'] * 300)
    file = MappedRows(tmp_path, [table])
    assert mapped_tables(file.path, for_seal=True) == [table]
    assert mapped_tables(file.path) == [table.drop_columns(TEMPLATE_HASHES)]
