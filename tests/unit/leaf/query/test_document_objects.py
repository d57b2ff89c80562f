"""Objects that a point lookup cuts out of documents are those that a fragment's SQL gives."""

import json
import random
from contextlib import closing, suppress
from pathlib import Path

import pyarrow as pa
import pytest
import volume
from asked_shard import asked_shard, calls_of

from alder.catalog.paths import child
from alder.v1 import leaf_pb2
from alder_common.engine.duckdb_pool import Pool
from leaf.engine.duckdb_pool import Cancellation, Engine, NeedsThread
from leaf.engine.projection import projection
from leaf.format.json_objects import UnsureError, object_text
from leaf.scan.document_objects import objects_at

DOCUMENTS = [
    '{"a": {"b": [1.50, "\\u00e9"], "c": null}, "it\'s": {}}',
    '{"a": null, "*": {"x": 1e3}, "x/y": {"z": 123456789012345678901234567890}}',
    '{"a": "null", "a": 2, "": {"q": 1}}',
    None,
]


def test_objects_are_spelt_as_the_projection_spells_them() -> None:
    paths = ["a", "a.b", "a.c", *(child("", key) for key in ("it's", "*", "x/y", ""))]
    bindings = [
        leaf_pb2.ColumnBinding(name=f"c{n}", path=path, sql_type="JSON")
        for n, path in enumerate(paths)
    ]
    with closing(Engine(1 << 28)) as engine:
        for texts in (DOCUMENTS, []):
            table = pa.table({"p0": pa.array(texts, pa.string())})
            sql = projection(bindings, {}, False).sql
            expected = engine.run(table, sql, "SELECT * FROM rows", Cancellation())
            assert objects_at(table["p0"], paths, engine, Cancellation()) == expected.columns


def test_a_query_that_leaves_the_event_loop_for_duckdb_closes_no_database(monkeypatch) -> None:
    documents = pa.array(DOCUMENTS)
    with closing(Engine(1 << 28)) as engine:
        objects_at(documents, ["a"], engine, Cancellation())
        connects = calls_of(monkeypatch, Pool, "_connect")
        with pytest.raises(NeedsThread):
            objects_at(documents, ["a"], engine, Cancellation(brief=True))
        objects_at(documents, ["a"], engine, Cancellation())
        assert not connects


def random_json(rng, depth=0):
    kind = rng.randrange(8 if depth < 3 else 5) if depth else 7
    if kind == 0:
        return rng.choice(["null", "true", "-0", "-0.0", "1.50", "1E2", str(rng.getrandbits(66))])
    if kind <= 2:
        return repr(rng.choice([round(rng.random(), 2), rng.random()]) * 10 ** rng.randint(-9, 22))
    if kind <= 4:
        text = "".join(rng.choices('ab "\\/\n\x1f\x7fé\u2028😀', k=rng.randrange(3)))
        return json.dumps(text, ensure_ascii=rng.random() < 0.5)
    values = [random_json(rng, depth + 1) for _ in range(rng.randrange(4))]
    if kind == 5:
        return f"[{', '.join(values)}]"
    keys = rng.choices(['"a"', '"b"', '"0"', '"\\u0061"', '"\\u0022"'], [9, 9, 3, 1, 1], k=4)
    return f"{{{' ,'.join(f'{key}: {one}' for key, one in zip(keys, values, strict=False))}}}"


def test_parsing_gives_the_text_of_duckdb_or_gives_up() -> None:
    rng, paths, known = random.Random(1), ["a", "b", "a.b", "a.0", "b.a.a"], 0
    documents = [random_json(rng) for _ in range(volume.cases(8_000))]
    with closing(Engine(1 << 28)) as engine:
        columns = objects_at(pa.array(documents), paths, engine, Cancellation())
    for path, column in zip(paths, columns, strict=True):
        for document, expected in zip(documents, column.to_pylist(), strict=True):
            with suppress(UnsureError):
                found = object_text(document.encode(), path.split("."))
                assert (found and found.decode()) == expected, (document, path)
                known += expected is not None
    assert known > len(documents) // 4


def test_a_lookup_puts_them_among_its_columns(tmp_path: Path) -> None:
    fragment = leaf_pb2.Fragment(
        columns=[
            leaf_pb2.ColumnBinding(name="n", path="n", sql_type="BIGINT", types=["int"]),
            leaf_pb2.ColumnBinding(name="o", path="o", sql_type="JSON"),
        ],
        terms=[leaf_pb2.Term(path="n", operator=">", values_json=["0"])],
        terms_exact=True,
        selection={"columns": ["o", "n"], "orders": [{"column": "n", "descending": True}]},
    )
    with asked_shard(tmp_path) as shard:
        shard.push([{"n": 0, "o": [0]}, {"n": 1, "o": [1]}], seal=True)
        shard.push([{"n": 2, "o": None}])
        assert shard.ask(fragment) == [(None, 2), ("[1]", 1)]
