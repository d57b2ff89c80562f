"""The compiled loops open frames, and decode and search strings, as plain references do."""

from random import Random

import duckdb
import numpy as np
import pyarrow as pa
import pytest
import volume
from checked_loops import in_python, plainly_decoded

from alder.errors import AlderError
from leaf.compiled import frame_source, page_loops
from leaf.compiled.page_loops import Malformed
from leaf.format import dictionary, frame, page_runs, string_runs
from leaf.format.frame import Frames, framed, framed_plain
from leaf.format.pages import encode_page, encode_values
from leaf.format.string_runs import Strings
from leaf.scan import patterns
from leaf.scan.patterns import Pattern

LETTERS = "aabAkKiI%_\\ \n@`[{\0ßü€😀\N{KELVIN SIGN}İ"


@pytest.fixture(params=["machine code", "Python"])
def cases(request, monkeypatch):
    """The number of cases. As Python, a loop raises an error for an index outside its arrays."""
    if request.param == "machine code":
        return volume.cases(150)
    for module in frame, string_runs, page_loops:
        monkeypatch.setattr(module, "run", in_python)
    return volume.cases(25)


def text(rng, lengths, letters=LETTERS):
    return "".join(rng.choices(letters, k=rng.choice(lengths)))


def page_values(rng, rows):
    lengths = rng.choice([[0], [3], range(6), range(6), [0, 1, 300], [2] * 400 + [70_000]])
    letters, prefix = rng.choice([LETTERS, "abc"]), rng.choice(["", "", "id-"])
    share = rng.choice([0, 0, 0.1, 0.9, 1])
    values = (prefix + text(rng, lengths, letters) for _ in range(rows))
    return pa.array([None if rng.random() < share else one for one in values], pa.string())


def test_frames_are_opened_together_unless_any_bit_is_wrong(cases):
    rng = Random(1)
    for _ in range(cases):
        sizes = rng.choices([1, 9, 255, 256, 5000, 70_000], k=rng.randint(1, 5))
        payloads = [rng.choice([rng.randbytes(n), b"ab" * n, b""]) for n in sizes] + [b"last"]
        blocks = [
            rng.choice([framed, framed, framed_plain])(one) if one else None for one in payloads
        ]
        if max(map(len, filter(None, blocks))) > frame_source.RAW_BYTES_MAX:
            continue
        frames = Frames(blocks)
        assert frames.contents().tobytes() == b"".join(payloads)
        assert list(frames.ends) == np.cumsum([*map(len, payloads)]).tolist()
        at = rng.choice([at for at, one in enumerate(blocks) if one])
        damaged = bytearray(blocks[at])
        damaged[rng.randrange(rng.choice([10, len(damaged)]))] ^= 1 << rng.randrange(8)
        blocks[at] = rng.choice([bytes(damaged)] * 3 + [blocks[at][: rng.randrange(10)]])
        with pytest.raises(Malformed):
            Frames(blocks).contents()


def test_a_large_uncompressed_block_is_read_by_itself():
    payloads = [Random(1).randbytes(frame_source.RAW_BYTES_MAX + more) for more in (0, 0, 0, 1)]
    assert Frames([framed(payloads[0])]).contents().tobytes() == payloads[0]
    assert [*map(bytes, frame.all_unframed([*map(framed, payloads)], "blocks"))] == payloads


def test_strings_are_decoded_and_picked(cases, monkeypatch):
    monkeypatch.setattr(page_runs, "_PAGES_AT_ONCE", 2)
    rng = Random(2)
    for _ in range(cases):
        rows = [rng.choice([3, 16])] * rng.choice([0, 1, 4]) + [rng.randint(1, 20)]
        arrays = [page_values(rng, count) for count in rows]
        pages = [
            None if one.null_count == len(one) and rng.random() < 0.5 else encode_page(one)
            for one in arrays
        ]
        expected = pa.concat_arrays(arrays)
        found = page_runs.decode_pages(pages, rows, pa.string(), "pages")
        found.validate(full=True)
        assert found == expected
        picked = np.sort(rng.sample(range(sum(rows)), rng.randint(1, sum(rows))))
        strings = page_runs.locate_pages(pages, rows, "pages")
        assert strings.taken(picked).array() == expected.take(picked)


def test_strings_of_varying_length_are_decoded_without_numpy(monkeypatch):
    monkeypatch.delattr(page_runs, "_decoded")
    values = pa.array(["a", None, "", "ü" * 200])
    assert page_runs.decode_pages([encode_page(values)], [4], pa.string(), "page") == values


@pytest.mark.parametrize("form", ["{}", "{:04}", "ü{}"])
def test_the_pages_of_a_dictionary_are_decoded(form, monkeypatch):
    monkeypatch.setattr(string_runs, "run", in_python)
    monkeypatch.setattr(dictionary, "TERMS_PER_PAGE", 16)
    terms = pa.array(sorted(form.format(7 * n) for n in range(200)))
    blocks = dictionary.encode_dictionary(terms)
    stored = dictionary.BlocksInMemory(blocks.__getitem__, "terms")
    assert dictionary.StoredDictionary(stored).whole() == terms
    blocks[3] = dictionary.encode_terms(pa.array(range(16)))
    with pytest.raises(AlderError, match="does not belong"):
        dictionary.StoredDictionary(stored).whole()


def test_a_malformed_page_has_the_same_outcome_as_in_the_plain_decoder(monkeypatch):
    monkeypatch.setattr(string_runs, "run", in_python)
    rng, refused = Random(3), 0

    def outcome(decode):
        try:
            return decode(framed(bytes(payload)))
        except AlderError as error:
            return error.reason

    for _ in range(volume.cases(600)):
        whole = encode_values(page_values(rng, 9))
        payload = bytearray(whole[: rng.choice([5, 6, 8, 20, None, None, None])])
        payload[rng.randrange(min(len(payload), 27))] = rng.choice([0, 1, 2, 3, 4, 9, 200, 255])
        found = outcome(lambda page: page_runs.decode_pages([page], [9], pa.string(), "page"))
        assert found == outcome(lambda page: plainly_decoded(page, pa.string(), 9)), payload
        refused += not isinstance(found, pa.Array)
    assert refused > volume.cases(150)


def test_patterns_match_what_they_match_in_duckdb(cases):
    rng, matched = Random(4), 0
    with duckdb.connect() as engine:
        for _ in range(cases):
            ignores_case, letters = rng.random() < 0.5, rng.choice([LETTERS, "abK\N{KELVIN SIGN}ü"])
            values = [rng.choice([None, *[text(rng, range(12), letters)] * 9]) for _ in range(150)]
            values[rng.randrange(150)] = "ü" * 1020 + text(rng, range(12), letters)
            array = pa.array(["sliced off", *values])[1:]
            literals = [one for one in letters if one.isascii() or not ignores_case]
            tokens = [f"\\{one}" if one in "%_\\" else one for one in rng.choices(literals, k=3)]
            tokens = [rng.choice(["", "", "%", "%", "_", "%_"]) + one for one in tokens]
            written = "".join(tokens[: rng.randint(1, 3)]) + rng.choice(["", "%", "%", "_"])
            function = "ilike_escape" if ignores_case else "like_escape"
            sql = f"SELECT coalesce({function}(unnest(?::VARCHAR[]), ?, '\\'), false)"
            expected = [one for (one,) in engine.execute(sql, [values, written]).fetchall()]
            pattern = Pattern(written, ignores_case)
            in_pages = page_runs.locate_pages([encode_page(array)], [150], "page")
            assert pattern.in_array(array).tolist() == expected, written
            assert pattern.in_strings(in_pages).tolist() == expected, written
            assert pattern.in_strings(Strings.of_array(array)).tolist() == expected, written
            matched += any(expected)
    assert matched > cases // 3


def test_all_characters_that_duckdb_lowers_to_ascii_are_known():
    every = "SELECT try(chr(i::INT)) AS c FROM range(128, 1114112) t(i)"
    sql = f"SELECT c, lower(c) FROM ({every}) WHERE unicode(lower(c)) < 128 OR length(lower(c)) > 1"
    assert dict(duckdb.sql(sql).fetchall()) == patterns._LOWERED_TO_ASCII
