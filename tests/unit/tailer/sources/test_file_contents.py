"""Only the complete records of a file are registered, and they stay readable while it grows."""

import os
import random
import time

import pytest
from file_reading import LIMITS, rows_of

from alder.catalog.file_blocks import ListedFile
from alder.errors import AlderError
from alder_common.file_identity import identity_of
from tailer.sources.files import contents
from tailer.sources.files.contents import Content, Intake
from tailer.sources.files.differences import Entry, inherited_ranks, new_ranks
from tailer.sources.files.links import ANY_LINKS
from tailer.sources.files.reader import FileReader


def take(path, earlier="", is_settled=True):
    return Intake(ANY_LINKS).take(str(path), identity_of(path.stat()), is_settled, earlier)


def taken_bytes(path, **arguments):
    taken = take(path, **arguments)
    return taken and path.read_bytes()[: Content.parse(taken.content).size_bytes]


@pytest.mark.parametrize("seed", range(20))
def test_an_open_file_is_cut_after_its_last_complete_record(tmp_path, seed, monkeypatch):
    rng = random.Random(seed)
    monkeypatch.setattr(contents, "_BLOCK_BYTES", rng.choice([3, 7, 1 << 20]))
    fields = [b"200", b'"a\nb"', b'"say ""hi""\n"', b""]
    records = [b"id,total\n", *(b"%d,%s\n" % (n, rng.choice(fields)) for n in range(8))]
    text = b"".join(records)
    written = text[: rng.randrange(len(records[0]), len(text))]
    with (path := tmp_path / "a.csv").open("wb", buffering=0) as file:
        file.write(written)
        complete = (b"".join(records[:count]) for count in range(len(records)))
        assert taken_bytes(path) == max(filter(written.startswith, complete))


def test_a_last_line_without_a_line_feed_is_read_once_the_file_is_quiet(tmp_path):
    (path := tmp_path / "a.csv").write_bytes(b"id\n1")
    os.utime(path, (time.time() + 1_000,) * 2)
    assert take(path) is None
    listed_long_ago = Intake(ANY_LINKS, {str(path): time.monotonic() - 60})
    assert listed_long_ago.take(str(path), identity_of(path.stat()), True)
    os.utime(path, (time.time() - 60,) * 2)
    assert taken_bytes(path) == b"id\n1"


def test_a_complete_json_object_needs_no_line_feed(tmp_path):
    with (path := tmp_path / "a").open("wb", buffering=0) as file:
        file.write(b'{"a":1}\n{"a":{"b":2}')
        assert taken_bytes(path) == b'{"a":1}\n'
        file.write(b"}")
        assert taken_bytes(path) == path.read_bytes()


def test_a_binary_or_overwritten_file_waits_until_it_is_closed(tmp_path):
    (text := tmp_path / "a").write_bytes(b"id\n1\n")
    earlier = take(text).content
    with (binary := tmp_path / "b").open("wb", 0) as one, text.open("wb", 0) as other:
        one.write(b"PAR1\0\n"), other.write(b"id\n2\n3\n")
        assert (take(binary), take(text, earlier)) == (None, None)
    assert taken_bytes(binary) == b"PAR1\0\n"
    assert not take(text, earlier).has_grown


def test_a_version_is_read_while_the_file_begins_with_it(tmp_path):
    (path := tmp_path / "a.jsonl").write_bytes(b'{"n":1}\n')
    file = ListedFile(str(path), identity_of(path.stat()), content=take(path).content)

    def read():
        return [row for one in FileReader(LIMITS).batches(file, 0) for row in rows_of(one)]

    first = read()
    path.write_bytes(b'{"n":1}\n{"n":2}\n')
    assert read() == first
    assert take(path, file.content).has_grown
    path.write_bytes(b'{"n":7}\n{"n":2}\n')
    with pytest.raises(AlderError, match="has changed"):
        read()


def ranked(new, known=(), changed=(), missing=()):
    """The names from the lowest rank to the highest."""
    ranks = new_ranks(known, 10**15, 0, {})
    entries = [Entry(0, ListedFile(name, "1:1", stored_rank=ranks[name]), None) for name in known]
    inherited = inherited_ranks(entries, changed, missing)
    ranks |= new_ranks(new, 10**15, max(ranks.values(), default=0), inherited)
    return sorted(ranks.keys() - set(missing), key=ranks.get)


def test_files_rank_by_arrival_then_by_name_and_keep_the_rank_of_what_they_replace():
    assert ranked(["/d/10", "/d/9"], ["/d/z"]) == ["/d/z", "/d/9", "/d/10"]
    assert ranked(["/d/1"], ["/d/1", "/d/2"], changed=["/d/1"]) == ["/d/1", "/d/2"]
    assert ranked(["/d/3"], ["/d/1", "/d/2"], missing=["/d/1"]) == ["/d/2", "/d/3"]
    days = ["/day=1/a", "/day=2/a"]
    assert ranked(["/day=1/merged"], days, missing=days[:1]) == ["/day=1/merged", "/day=2/a"]
    assert ranked(["/day=1/late"], days) == [*days, "/day=1/late"]
