"""The compiled loops give the reference decoder's results, and leave it only rare documents."""

from random import Random
from unittest import mock

import json_fuzzing
import pyarrow as pa
import pytest
import volume
from decode_model import check

from bench.generators import json_kinds
from tailer.decode import DecodeLimits, JsonDecoder
from tailer.decode.json import scanner
from tailer.decode.json.strict_parser import StrictParser

CHECK = StrictParser.check


def binary(batch):
    return pa.array(batch, pa.binary())


def parsed_by_reference(decoder, batch):
    with mock.patch.object(StrictParser, "check", autospec=True, side_effect=CHECK) as checked:
        decoded = decoder.decode(binary(batch))
    return decoded, [call.args[1] for call in checked.call_args_list]


def test_seeded_batches_equal_the_reference():
    for seed in range(volume.cases(160)):
        json_fuzzing.check(seed)


@pytest.mark.slow
def test_no_loop_leaves_its_arrays(monkeypatch):
    monkeypatch.setattr(scanner, "run", json_fuzzing.run_with_bounds_checks)
    for seed in range(volume.cases(400)):
        json_fuzzing.check(1_000 + seed)


@pytest.mark.parametrize("kind", json_kinds.KINDS)
def test_no_kind_of_events_needs_the_reference(kind):
    decoder, batch = JsonDecoder(), json_kinds.documents(kind, 150)
    decoder.decode(binary(batch))
    decoded, parsed = parsed_by_reference(decoder, batch)
    assert not parsed
    check(decoded, batch)


def test_floats_are_rounded_as_python_rounds_them():
    chance = Random(1)
    texts = [json_fuzzing.number(chance) for _ in range(volume.cases(80_000))]
    batch = [b'{"a":%b}' % text.encode() for text in texts]
    decoded, parsed = parsed_by_reference(JsonDecoder(), batch)
    assert len(parsed) < len(batch) / 25
    for row, value in zip(decoded.kept, decoded.batch["float:a"].to_pylist(), strict=True):
        assert value is None or repr(value) == repr(float(texts[row]))


def test_every_prefix_of_a_document_is_rejected_and_its_neighbours_are_kept():
    whole = '{"a":[1.5e3,{"b":"\\ud83d\\ude00é東"}], "long key name":{"c":true,"d":null}}'.encode()
    batch = [one for size in range(len(whole)) for one in (whole, whole[:size], whole[size:])]
    check(JsonDecoder().decode(binary(batch)), batch)


@pytest.mark.parametrize("opening", [b"[", b'{"a":'])
def test_documents_beyond_the_limits_are_refused_before_they_are_parsed(opening, monkeypatch):
    decoder = JsonDecoder(DecodeLimits(document_size_bytes_max=1 << 20))
    decoder.decode(binary([b'{"a":0}']))
    monkeypatch.delattr(StrictParser, "parse")
    batch = [b'{"a":1}', b'{"a":' + opening * 200_000, b'{"a":"%b"}' % (b"x" * 2**20), b'{"a":2}']
    decoded = decoder.decode(binary(batch))
    assert decoded.batch["int:a"].to_pylist() == [1, 2]
    assert [reason.split()[0] for reason in decoded.rejected.reasons] == ["nested", "document"]


@pytest.mark.parametrize(("paths", "pieces"), [(10, 4), (3_000, 1)])
def test_documents_with_many_paths_are_decoded_in_larger_pieces(paths, pieces):
    document = b"{%b}" % b",".join(b'"k%d":"some value"' % n for n in range(paths))
    decoder = JsonDecoder()
    decoder.decode(binary([document]))
    decoded = decoder.decode(binary([document] * ((7 << 20) // len(document))))
    assert decoded.batch["string:k0"].num_chunks == pieces


def test_paths_beyond_the_limit_need_no_reference():
    decoder = JsonDecoder(DecodeLimits(collection_fields_max=1))
    decoder.decode(binary([b'{"a":0}']))
    batch = [b'{"a":1,"b":{"c":[1]}}', b'{"b":1,"b":2}']
    decoded, parsed = parsed_by_reference(decoder, batch)
    assert (decoded.overflow, parsed) == (True, batch[1:])
    assert decoded.batch.to_pylist() == [{"int:a": 1}]
