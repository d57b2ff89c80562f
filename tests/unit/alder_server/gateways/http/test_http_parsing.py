"""The HTTP gateway's parsing of bodies and headers, for any split of the input into chunks."""

import json
import random
from contextlib import suppress
from itertools import pairwise

import pytest
import volume
from hypothesis import given, settings
from hypothesis import strategies as st

from aggregator.functions.allowed import OWN
from alder.conversion.documents import DOCUMENT_BYTES_MAX, PREFIX_BYTES, TruncatedDocument
from alder.errors import AlderError
from alder.sql.vocabulary import OWN_FUNCTIONS
from alder_server.gateways.http.layouts import AnyLayout, Lines, json_documents
from alder_server.gateways.http.origins import check_host
from alder_server.gateways.http.query import format_of

SEEDED = settings(derandomize=True, deadline=None, max_examples=volume.cases(60))
OBJECTS = st.lists(st.dictionaries(st.text('a",]\n'), st.text("é[\\") | st.integers(), max_size=3))


def pieces(data: bytes, seed: int) -> list[bytes]:
    cuts = sorted(random.Random(seed).choices(range(len(data) + 1), k=8))
    return [data[begin:end] for begin, end in pairwise([0, *cuts, len(data)])]


@SEEDED
@given(OBJECTS, st.sampled_from([b"\n", b"\r\n", b"\n \n"]), st.integers())
def test_lines_do_not_depend_on_chunk_boundaries(objects, end, seed) -> None:
    texts = [json.dumps(one, ensure_ascii=False).encode() for one in objects]
    lines, data = Lines(), b"\xef\xbb\xbf" + end.join(texts) + b"\n"
    assert [line for piece in pieces(data, seed) for line in lines.feed(piece)] == texts


def test_a_long_line_is_truncated() -> None:
    lines = Lines()
    assert lines.feed(b"x" * DOCUMENT_BYTES_MAX) == lines.feed(b"y") == []
    cut = TruncatedDocument(b"x" * PREFIX_BYTES, DOCUMENT_BYTES_MAX + 2)
    assert lines.feed(b"z\n{}\n") == [cut, b"{}"]


@SEEDED
@given(OBJECTS, st.sampled_from([None, 2]))
def test_documents_in_json_keep_their_text(objects, indent) -> None:
    texts = [json.dumps(one, indent=indent) for one in objects]
    assert json_documents(f" [ {' , '.join(texts)}\n]\n") == texts
    assert json_documents("\n".join(texts)) == texts


@SEEDED
@given(st.text('[]{},:" 1.;q='))
def test_any_text_is_parsed_or_refused(text) -> None:
    assert format_of(None, f"text/csv;{text}") in ("csv", "json")
    for read in (json_documents, check_host):
        with suppress(AlderError):
            read(text)


@pytest.mark.parametrize(
    ("accept", "form"),
    [
        ("*/*", "json"),
        ("text/html, TEXT/CSV", "csv"),
        ("text/csv;q=0", "json"),
        ("text/csv; q=0.5, application/x-ndjson;q=0.9", "jsonl"),
    ],
)
def test_the_best_format_of_accept_is_chosen(accept, form) -> None:
    assert format_of(None, accept) == form


def test_completion_knows_all_functions_of_alder() -> None:
    assert OWN_FUNCTIONS == OWN


def test_a_document_with_nan_is_left_to_the_tailer() -> None:
    assert json_documents('[{"a": NaN}]') == ['{"a": NaN}']


@pytest.mark.parametrize(
    ("body", "documents"),
    [
        (b'\xef\xbb\xbf\n [{"a":1},\n{}]\n', [b'{"a":1}', b"{}"]),
        (b'{\r\n"a": {}\n}\n{\n}', [b'{\r\n"a": {}\n}', b"{\n}"]),
        (b'{"a":"b=c"}', [b'{"a":"b=c"}']),
        (b' {"a": 1.10}\t', [b'{"a": 1.10}']),
        (b'{"a":1} {"a":NaN}', [b'{"a":1}', b'{"a":NaN}']),
        (b'{"cut\n{}', [b'{"cut', b"{}"]),
        (b"[1,2]\n{}", [b"[1,2]", b"{}"]),
        (b"a=1\n{}", [b"a=1", b"{}"]),
        (b"a=1&b=x+%26&a=\n", [b'{"a":["1",""],"b":"x &"}']),
        (b"payload=%7B%22a%22:1%7D", [b'{"a":1}']),
    ],
)
def test_the_layout_is_detected_whatever_the_chunks(body, documents) -> None:
    for seed in range(20):
        layout = AnyLayout(may_be_form=True)
        found = [one for piece in pieces(body, seed) for one in layout.feed(piece)]
        assert found + layout.end() == documents


def test_only_whole_allowed_host_names_pass() -> None:
    check_host("Alder:8080", "other, alder:80")
    for host in ("alder.example", "lder", "", "a@alder"):
        with pytest.raises(AlderError, match="--allowed-hosts"):
            check_host(host, "other,alder,")
