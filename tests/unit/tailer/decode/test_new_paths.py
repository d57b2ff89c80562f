"""The decoder reports each new path once, with its first row and its order in that row."""

import json

import pyarrow as pa
import volume
from hypothesis import given, settings
from hypothesis import strategies as st

from alder.catalog import paths
from tailer.decode import JsonDecoder, TableDecoder
from tailer.decode.model import NewPath

VALUES = st.sampled_from(
    [None, 1, "x", 2.5, True, [], {}, [1], {"a": None}, {"b": 1, "a": {"c": 2}}]
)
DOCUMENTS = st.lists(st.dictionaries(st.sampled_from("abcdef"), VALUES), min_size=1, max_size=60)


def leaves(parent: str, document: dict[str, object]) -> list[str]:
    found = []
    for key, value in document.items():
        path = paths.child(parent, key)
        found += leaves(path, value) if isinstance(value, dict) and value else [path]
    return found


def told(documents: list[dict[str, object]], known: set[str]) -> list[NewPath]:
    """The new paths that the decoder should report for a batch."""
    found = []
    for row, document in enumerate(documents):
        for place, path in enumerate(leaves("", document)):
            if path not in known:
                found.append(NewPath(path, row, place))
                known.add(path)
    return found


@settings(max_examples=volume.cases(60))
@given(st.lists(DOCUMENTS, min_size=1, max_size=4), st.integers(1, 50), st.booleans())
def test_each_path_is_reported_with_its_first_row(
    batches: list[list[dict[str, object]]], fast_rows_min: int, is_restarted: bool
) -> None:
    before = set("abc") if is_restarted else set()
    decoder = JsonDecoder(known_paths=sorted(before), fast_rows_min=fast_rows_min)
    known: set[str] = set()
    for batch in batches:
        texts = [json.dumps(document).encode() for document in batch]
        decoded = decoder.decode(pa.array(texts, pa.binary()))
        assert sorted(decoded.first_seen) == sorted(told(batch, known))


def test_a_new_path_is_found_among_thousands_of_rows() -> None:
    documents = [{"a": n, "b": f"text {n}"} for n in range(6_000)]
    documents[4_321] = {"b": "x", "late": None, "a": 5}
    documents[5_000] = {"late": 1, "a": 5}
    texts = [json.dumps(document).encode() for document in documents]
    decoded = JsonDecoder().decode(pa.array(texts, pa.binary()))
    assert decoded.first_seen == (NewPath("a", 0, 0), NewPath("b", 0, 1), NewPath("late", 4_321, 1))


def test_a_typed_table_reports_each_column_once_even_if_all_null() -> None:
    table = pa.table({"z": [1], "empty": pa.nulls(1), "a": [{"y": 1, "x": None}]})
    decoder = TableDecoder()
    names = [one.path for one in decoder.decode(table).first_seen]
    assert names == ["z", "empty", "a.y", "a.x"]
    assert [one.path for one in decoder.decode(table.append_column("b", [[2]])).first_seen] == ["b"]
