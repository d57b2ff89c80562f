"""Rare fields read the same whether they are packed, sparse or ordinary, and cost no blocks."""

import json
from datetime import date, datetime
from decimal import Decimal
from random import Random

import numpy as np
import pyarrow as pa
import pytest
from stored_segments import StoredSegments
from volume import size

from alder import IndexSetting
from alder.catalog.field_types import arrow_type, split_column_name
from alder.errors import AlderError, Reason
from alder_common.records import sparse_columns
from alder_common.records.sparse_columns import concat_rows, pack, packed_names, unpack
from leaf.format import keyspace
from leaf.format.meta_block import decode_meta
from leaf.format.pages import PAGE_ROWS, encode_page
from leaf.format.segment_meta import (
    META_SUFFIX,
    PAGE,
    Index,
    sparse_names,
    suffix,
)
from leaf.format.zonemap import zone_of
from leaf.segment import builder
from leaf.segment.read_counts import ReadCounts
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk, TailBlock, appended

VALUES = {
    "string": lambda n: f"é{n % 70}" * (n % 3),
    "int": lambda n: (n - 50) * 10 ** (n % 17),
    "float": lambda n: n / 4,
    "bool": lambda n: n % 2 == 0,
    "json": lambda n: f'[{{"k":{n}}}]',
    "list<string>": lambda n: ["a", None, f"w{n}"][: n % 4],
    "timestamp": lambda n: datetime(2026, 1, 1 + n % 28),
    "date": lambda n: date(2026, 1, 1 + n % 28),
    "decimal(9,2)": lambda n: Decimal(n) / 4,
}
NAMES = [f"{tag}:p.f{n}" for n in range(12) for tag in VALUES]


def rows_of(random, first, count, frequent=()):
    rows = []
    for row_id in range(first, first + count):
        chosen = random.sample(NAMES, random.choice([0, 1, 1, 2]))
        names = {split_column_name(one)[1]: one for one in [*chosen, *frequent]}.values()
        row = {name: VALUES[split_column_name(name)[0]](random.randrange(99)) for name in names}
        text = json.dumps({"k": row_id % 7, "p": {n[-3:]: str(v) for n, v in row.items()}})
        rows.append({"_birth": row_id, "_doc": text, "int:k": row_id % 7, **row})
    return rows


def table_of(rows):
    kinds = {"_birth": pa.int64(), "_doc": pa.string()}
    names = dict.fromkeys(name for row in rows for name in row)
    fields = [(one, kinds.get(one) or arrow_type(split_column_name(one)[0])) for one in names]
    return pa.Table.from_pylist(rows, pa.schema(fields))


@pytest.fixture
def segments(tmp_path):
    with StoredSegments.at(tmp_path) as found:
        yield found


def check(part, rows, random):
    by_id = {row["_birth"]: row for row in rows}
    rows = [by_id[one] for one in part.row_ids().tolist()]
    assert len(rows) == len(by_id)
    for name in ["_doc", *NAMES]:
        expected = [row.get(name) for row in rows]
        assert part.has(name) == any(one is not None for one in expected), name
        if part.has(name):
            some = np.unique(random.choices(range(len(rows)), k=random.choice([1, 5, 300])))
            assert part.column(name, None).to_pylist() == expected
            assert part.column(name, some).to_pylist() == [expected[row] for row in some]
    if isinstance(part, Segment):
        whole = pa.concat_tables(part.tables(), promote_options="default").to_pylist()
        assert [{k: v for k, v in row.items() if v is not None} for row in whole] == rows


@pytest.mark.parametrize("seed", range(size(4, 60)))
def test_seals_and_merges_keep_every_value(segments, seed):
    random, parts, everything = Random(seed), [], []
    cluster_by = [(), ("k",), ("p.f1",)][seed % 3]
    for count in random.sample([3, 40, 900, 1500, 2500], 3):
        rows = rows_of(random, len(everything), count, random.sample(NAMES, count % 3))
        halves = [table_of(rows[: count // 2]), table_of(rows[count // 2 :])]
        parts.append(segments.sealed([pack(halves[0]), halves[1]], cluster_by))
        check(parts[-1], rows, random)
        everything += rows
    dropped = tuple(np.flatnonzero(one.row_ids() % 5 < seed % 5) for one in parts)
    merged = segments.merged(parts, cluster_by=cluster_by, dropped=dropped)
    assert merged.sparse is not None
    check(merged, [row for row in everything if row["_birth"] % 5 >= seed % 5], random)


def test_documents_of_an_earlier_release_keep_their_templates_in_a_merge(segments, monkeypatch):
    rows = []
    for n in range(2000):
        name, value = f"f{n % 100}", [n, f"v{n}"][n % 2]
        column = f"{['int', 'string'][n % 2]}:{name}"
        rows.append({"_birth": n, "_doc": json.dumps({name: value}), column: value})
    with monkeypatch.context() as patch:
        patch.setattr(sparse_columns, "RARE_SHARE", 1 << 30)
        old = segments.sealed([table_of(rows)])
    merged = segments.merged([old])
    assert old.sparse is None
    assert merged.sparse.is_sparse("int:f0")
    assert "_doc" not in merged.ordinary
    for some in (np.arange(0, 2000, 7), np.arange(2000)):
        assert merged.column("_doc", some).to_pylist() == [rows[n]["_doc"] for n in some]


def test_a_sparse_column_has_the_zone_map_of_an_ordinary_one(segments):
    table = table_of(rows_of(Random(1), 0, 2 * PAGE_ROWS + 10))
    segment = segments.sealed([table])
    for name in (one for one in NAMES[:9] if not one.startswith("json")):
        pages = (table[name].slice(at, PAGE_ROWS) for at in range(0, len(table), PAGE_ROWS))
        assert list(segment.zones(name)) == [zone_of(one.combine_chunks()) for one in pages]
        found = segment.indexes(name)[0].find("not null", [])
        assert found.rows().rows().tolist() == np.flatnonzero(table[name].is_valid()).tolist()


def test_an_index_setting_keeps_a_column_ordinary(segments):
    table, indexes = table_of(rows_of(Random(1), 0, 900)), (IndexSetting("p.f2", "text"),)
    plain = segments.sealed([table])
    assert plain.sparse.is_sparse("string:p.f2")
    for segment in segments.sealed([table], (), indexes), segments.merged([plain], indexes=indexes):
        assert segment.has_index("string:p.f2", Index.TEXT)


def test_blocks_and_reads_do_not_grow_with_the_number_of_fields(segments):
    costs = []
    for fields in (100, 2000):
        rows = [{"_birth": n, "_doc": f'{{"f{n % fields}":{n}}}'} for n in range(4000)]
        table = table_of([row | {f"int:f{n % fields}": n} for n, row in enumerate(rows)])
        segment = segments.sealed([table])
        with ReadCounts() as counts:
            segment.column("_doc", np.arange(3800, 4000))
            segment.column("int:f7", None)
        costs.append((len(builder.seal([table]).blocks), counts.read[segment.scope]))
    assert costs[1] <= costs[0]
    assert costs[1][0] < 20


def test_an_entry_with_a_row_outside_the_segment_is_damage(segments):
    segment = segments.sealed([table_of(rows_of(Random(1), 0, 900))])
    prefix = keyspace.number_key(segment.number)
    meta = decode_meta(segments.store.get(keyspace.COLUMNS, prefix + META_SUFFIX), "")
    column, batch = meta.columns[sparse_names("int")[1]], segments.store.batch()
    page = encode_page(pa.array([900] * column.rows))
    batch.put(keyspace.COLUMNS, prefix + suffix(column.number, PAGE), page)
    segments.store.write(batch)
    with pytest.raises(AlderError) as caught:
        segments.opened(segment.number).column("int:p.f0", None)
    assert caught.value.reason is Reason.CORRUPT


def test_the_live_tail_packs_small_pushes_and_stores_them():
    random, tail, everything = Random(1), (), []
    for number in range(200):
        everything += (rows := rows_of(random, len(everything), 1 + number % 9))
        tail = appended(tail, MemtableChunk(number, table_of(rows)), 0)
    table = concat_rows(chunk.table for chunk in tail)
    assert tail[0].table.num_columns < 30
    assert TailBlock(0, 0, 1, table).encode()[0] == 3
    check(
        MemtableChunk(0, TailBlock.decode(TailBlock(0, 0, 1, table).encode()).table),
        everything,
        random,
    )
    check(MemtableChunk(0, table.slice(400)), everything[400:], random)
    assert not packed_names(unpack(table))
    check(MemtableChunk(0, unpack(table)), everything, random)
