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
from tailer.sources.files.differences import Entry, folder_of, inherited_ranks, new_ranks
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


def ranked(new, *searches, missing=()):
    """The names from the lowest rank to the highest, after earlier searches that found files."""
    ranks, folders = {}, {}
    for number, names in enumerate([*searches, new]):
        entries = [Entry(0, ListedFile(n, "1:1", stored_rank=r), None) for n, r in ranks.items()]
        files = [ListedFile(name, "1:1") for name in names]
        inherited = inherited_ranks(entries, files, missing if number == len(searches) else ())
        ranks |= new_ranks(names, 10**15, max(ranks.values(), default=0), inherited | folders)
        folders = {folder_of(name): ranks[name] for name in sorted(ranks, key=ranks.get)}
    return sorted(ranks.keys() - set(missing), key=ranks.get)


def test_files_rank_by_arrival_and_then_by_name():
    assert ranked(["/d/10", "/d/9"], ["/d/z"]) == ["/d/z", "/d/9", "/d/10"]
    assert ranked(["/d/3"], ["/d/1", "/d/2"], missing=["/d/1"]) == ["/d/2", "/d/3"]
    assert ranked(["/d/b"], ["/d/x"], ["/d/c"], missing=["/d/x"]) == ["/d/c", "/d/b"]


def test_many_replacements_stay_below_the_next_file_of_the_newest_folder():
    searches = ["/c/1"], ["/d/1"], ["/d/2"], *[["/d/1"]] * 1_000
    assert ranked(["/a/1", "/d/3"], *searches) == ["/c/1", "/d/1", "/d/2", "/d/3", "/a/1"]


def test_a_file_keeps_the_rank_of_what_it_replaces():
    assert ranked(["/d/1"], ["/d/1", "/d/2"]) == ["/d/1", "/d/2"]
    assert ranked(["/d/1"], ["/d/1"], ["/d/2"], ["/d/1"], ["/d/1"]) == ["/d/1", "/d/2"]
    assert ranked(["/d/x.csv.gz"], ["/d/x.csv"], ["/d/c"], missing=["/d/x.csv"])[1] == "/d/c"
    assert ranked(["/d/all"], ["/d/p1", "/d/p2", "/d/p3"], missing=["/d/p1", "/d/p2"])[1] == "/d/p3"
    assert ranked(["/day=1/merged"], ["/day=1/a", "/day=2/a"])[1:] == ["/day=1/merged", "/day=2/a"]
