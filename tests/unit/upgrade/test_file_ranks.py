"""Files of earlier releases: their dates, their versions, and the keys that they had won."""

from types import SimpleNamespace

from alder.catalog.file_blocks import ListedFile, appended
from alder.catalog.file_changes import Gone
from alder.catalog.model import Collection, CollectionSettings
from alder.catalog.sources import Source, SourcePartition
from leaf.rows import key_map
from leaf.rows.generations import NEVER_TRUNCATED
from leaf.rows.key_map import Version
from leaf.rows.row_ids import PLACE_BITS
from upgrade.catalog import read_collection
from upgrade.file_ranks import _changed_entries

FUTURE = f"9:{4 * 10**18}"


def migrated(*partitions, **settings):
    source = Source("file1", "file:///d", partitions=partitions)
    old = Collection("c", 1, sources=(source,), settings=CollectionSettings(**settings), rules=9)
    return read_collection(old.to_proto())


def test_a_file_from_the_future_gets_a_rebuild_with_the_present_time():
    files = [ListedFile("/d/a", "9:5000", end=2), ListedFile("/d/b", FUTURE, end=2)]
    shared = SourcePartition(0, "/d/a", "9:5000", blocks=appended((), files))
    collection = migrated(shared, SourcePartition(1, "/d/c", FUTURE), retain_us=10**9)
    assert "as in /d/b" in "".join(collection.baseline.faults)
    first, *others = (file for one in collection.sources[0].partitions for file in one.files())
    assert first.time_us == 5
    assert all(file.time_us < 4 * 10**15 == file.rank for file in others)
    assert not migrated(shared).baseline.faults


def test_the_earlier_version_of_a_file_that_was_read_again_keeps_its_rows():
    (source,) = migrated(*(SourcePartition(n, "/d/a", f"9:{n}") for n in range(2))).sources
    assert [(one.partition, one.state) for one in source.changes.gone] == [(0, Gone.KEPT)]
    assert [one.partition for one in source.current_partitions] == [1]


def test_a_key_forgets_the_dead_versions_that_would_now_beat_its_row():
    view = SimpleNamespace(streams=[("log", 0), ("file1", 0)], generations=NEVER_TRUNCATED)
    appended_row = Version(0, 0, 50)
    earlier, later = (Version(1 << PLACE_BITS, 0, time_us) for time_us in (10, 90))
    entries = {
        name: key_map.encode({0: appended_row, 1: of_file})
        for name, of_file in ((b"lost", earlier), (b"won", later))
    }
    assert _changed_entries(view, entries) == {b"won": key_map.encode({1: later})}
