"""Which files of a data lake's folders are read, and with which partition values."""

import glob
import json
import os
import random
from datetime import date, datetime

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from file_reading import LIMITS, rows_of

from alder.catalog.conventions import Conventions
from alder.catalog.file_blocks import ListedFile
from alder.catalog.file_changes import FileChanges
from alder.catalog.model import Collection
from alder.catalog.read_options import ReadOptions
from alder.catalog.sources import Source, SourcePartition
from alder_common.file_identity import identity_of
from tailer.settings import TailerSettings
from tailer.sources.files import listing
from tailer.sources.files.discovery import Discovery
from tailer.sources.files.hive import partition_values
from tailer.sources.files.listing import Lister, list_files
from tailer.sources.files.reader import FileReader


def touch(root, *names, text="{}"):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def names(root, pattern, **options):
    found = list_files(f"file://{root}/{pattern}", 1_000, **options).files
    return [os.path.relpath(name, root) for name in found]


def search(url, *registered):
    files = (SourcePartition(n, str(p), identity_of(p.stat())) for n, p in enumerate(registered))
    source = Source("file1", url, partitions=tuple(files))
    return Discovery(None, Collection("c", 1), source, TailerSettings())._search(source)


def test_patterns_match_what_glob_matches(tmp_path):
    rng, words = random.Random(3), ["a", "b.x", ".h", "ab", "c d"]
    folders = ("/".join(rng.choices(words, k=rng.randrange(4))) or "." for _ in range(60))
    touch(tmp_path, *(f"{folder}/{rng.choice(words)}.f" for folder in folders))
    parts = ["*", "**", "a", "a*", "?", "[ab]*", ".*", ".h", "*.x", "*.f"]
    for _ in range(200):
        pattern = "/".join(
            [*rng.choices(parts, k=rng.randrange(4)), rng.choice(parts[-6:] + parts[:2])]
        )
        if glob.has_magic(pattern):
            found = glob.glob(pattern, root_dir=tmp_path, recursive=True)
            assert names(tmp_path, pattern) == sorted({n for n in found if n.endswith(".f")})


def test_a_root_means_its_partitions_without_unfinished_and_hidden_files(tmp_path):
    finished = ["_events.json", "_p=1/a", "day=1/hour=2/part-0.parquet", "part-1.parquet"]
    touch(tmp_path, *finished, "other/b", "_SUCCESS", "_metadata", "_committed_77", ".part-1.crc")
    touch(tmp_path, "_temporary/0/day=1/part-0.parquet", ".spark-staging-1/day=1/part-0.parquet")
    touch(tmp_path, "day=1/_copy.parquet", "day=1/a.parquet._COPYING_", "day=1/events.17.tmp")
    assert names(tmp_path, "") == finished
    assert names(tmp_path, "**") == sorted([*finished, "other/b"])
    assert names(tmp_path, "day=1/*.tmp") == ["day=1/events.17.tmp"]
    assert names(tmp_path, "_temporary/**") == ["_temporary/0/day=1/part-0.parquet"]
    assert names(tmp_path, "day=1/*.17*", is_growing=True) == ["day=1/events.17.tmp"]


def test_a_root_means_odd_partition_values_and_the_subfolders_of_unions(tmp_path):
    files = ["HIVE_UNION_SUBDIR_1/0_0", "day=1/1/0_0", "kind=order.pending/a", "kind=x.tmp/a"]
    touch(tmp_path, *files, "day=1/_temporary/0_0", "day=1/a=b.tmp", "day=1/job.tmp/a")
    assert names(tmp_path, "") == names(tmp_path, "**") == files


@pytest.mark.parametrize("pattern", ["", "**/*.json"])
def test_a_link_to_a_missing_folder_is_a_failure_and_no_removal(tmp_path, pattern):
    touch(tmp_path, "disk/a.json", "t/day=1/a.json")
    (tmp_path / "t/day=2").symlink_to(tmp_path / "disk")
    lister = Lister(f"file://{tmp_path}/t/{pattern}?links={tmp_path}/disk", 100)
    for target, count in (("unmounted", 2), ("disk", 1), ("unmounted", 2)):
        found = lister.list()
        assert (len(found.files), "day=2" in found.failure) == (count, count == 1)
        (tmp_path / ("disk" if count == 2 else "unmounted")).rename(tmp_path / target)


def test_a_quiet_folder_is_scanned_again_only_when_it_changes(tmp_path, monkeypatch):
    touch(tmp_path, *(f"day={n}/a" for n in range(5)))
    for path in [tmp_path, *tmp_path.rglob("*")]:
        os.utime(path, (1, 1))
    monkeypatch.setattr(listing, "_RESCAN_S_PER_FILE", 1e6)
    lister, scanned, scandir = Lister(f"file://{tmp_path}", 99), [], os.scandir
    assert len(lister.list().files) == 5
    touch(tmp_path, "day=3/b")
    monkeypatch.setattr(os, "scandir", lambda name: scanned.append(name) or scandir(name))
    assert len(lister.list().files) == 6
    assert scanned == [f"{tmp_path}/day=3/"]


@pytest.mark.parametrize(
    ("text", "declared", "value"),
    [
        ("03", "", "03"),
        ("007", "", "007"),
        ("007", "number", 7),
        ("1.0", "", "1.0"),
        ("-12", "", -12),
        ("08001", "", "08001"),
        ("08001", "number", 8001),
        ("10001", "text", "10001"),
        ("1.5", "", 1.5),
        ("1.10", "", "1.10"),
        ("1" * 25, "", "1" * 25),
        ("true", "", True),
        ("2026-03-01", "", date(2026, 3, 1)),
        ("20260301", "date", date(2026, 3, 1)),
        ("2026-02-30", "", "2026-02-30"),
        ("2026-03-01 10%3A00%3A00.5", "", datetime(2026, 3, 1, 10, 0, 0, 500_000)),
        ("2026-03-01 24%3A00%3A00", "", "2026-03-01 24:00:00"),
        ("a%2Fb+c%3D%C3%A9=", "", "a/b+c=é="),
        ("٣", "", "٣"),
        ("__HIVE_DEFAULT_PARTITION__", "", None),
    ],
)
def test_the_type_of_a_partition_value(text, declared, value):
    options = ReadOptions(types={"k": declared} if declared else {})
    found = partition_values(f"/t/k={text}/f", "/t/", options).get("k")
    assert (type(found), found) == (type(value), value)


def test_months_and_hours_are_numbers_with_any_padding():
    found = partition_values("/t/month=03/event_hour=07/agent=07/f", "/t/", ReadOptions())
    assert found == {"month": 3, "event_hour": 7, "agent": "07"}


def test_the_fields_of_a_definition_are_found_in_another_letter_case(tmp_path):
    def rows(name):
        reader = FileReader(LIMITS, conventions=Conventions.of(Collection("c", 1, "userId")))
        file = ListedFile(str(tmp_path / name), identity_of((tmp_path / name).stat()))
        return [row for batch in reader.batches(file, 0) for _, row in rows_of(batch)]

    touch(tmp_path, "a.jsonl", text='{"userid":1}\n{"userid":2,"userId":3}\n')
    assert rows("a.jsonl") == ['{"userId":1}', '{"userid":2,"userId":3}']
    touch(tmp_path, "a.csv", text="USERID,n\n1,2\n")
    assert rows("a.csv") == [{"userId": 1, "n": 2}]


def test_partitions_begin_at_the_root_of_the_table():
    name = "/mnt/disk=1/t/a=1/b=2/c=3.json"
    for root in ("/mnt/disk=1/t", "/mnt/disk=1/t/a=1/", name):
        assert partition_values(name, root, ReadOptions()) == {"a": 1, "b": 2}
    assert partition_values(name, "/mnt/", ReadOptions(partitions=False)) == {}


def test_rows_get_partition_values_and_spellings_but_keep_their_own_fields(tmp_path):
    def rows(name):
        path, source = tmp_path / name, Source("file1", f"file://{tmp_path}?spelling=userId")
        file = ListedFile(str(path), identity_of(path.stat()))
        found = FileReader.of(source, LIMITS).batches(file, 0)
        return [row for batch in found for _, row in rows_of(batch)]

    lines = '{"userid":1,"in":{"é":0,"userid":0}}\n{"s":"\\"é\\":","é" : 5}\n[]\n{}\n'
    touch(tmp_path, "é=7/a.jsonl", text=lines)
    assert list(map(json.loads, rows("é=7/a.jsonl"))) == [
        {"userId": 1, "in": {"é": 0, "userid": 0}, "é": 7},
        {"s": '"é":', "é": 5},
        [],
        {"é": 7},
    ]
    (tmp_path / "é=7/Day=1").mkdir()
    pq.write_table(pa.table({"userid": [1], "day": [2]}), tmp_path / "é=7/Day=1/b")
    assert rows("é=7/Day=1/b") == [{"userId": 1, "day": 2, "é": 7}]


@pytest.mark.parametrize(
    ("marker", "table_format"),
    [
        ("_delta_log/0.json", "Delta"),
        ("metadata/v1.metadata.json", "Iceberg"),
        (".hoodie/hoodie.properties", "Hudi"),
    ],
)
def test_the_files_of_a_table_are_not_read_one_by_one(tmp_path, marker, table_format):
    touch(tmp_path, f"t/{marker}", "t/data/d=1/a.parquet", "plain/b.parquet", "plain/metadata/c")
    for pattern, new in [("**/*.parquet", 1), ("t/data/d=1/", 0), ("t/data/*/a*", 0)]:
        found = search(f"file://{tmp_path}/{pattern}")
        assert (len(found.differing), found.table) == (new, None)
        assert f"{table_format} table file://{tmp_path}/t are not" in found.error
    for pattern in ("t", "t/**/*.parquet", "t/data/**"):
        found = search(f"file://{tmp_path}/{pattern}")
        assert not found.differing
        assert (found.table is None) == (table_format == "Hudi")
    for pattern in ("t/data/d=1/a.parquet", "t/data?tables=ignore", f"t/{marker.split('/')[0]}"):
        assert len(search(f"file://{tmp_path}/{pattern}").differing) == 1
    loaded = search(f"file://{tmp_path}/t/data", tmp_path / "t/data/d=1/a.parquet")
    assert "were loaded one by one" in "".join(loaded.warnings)


def test_a_transactional_hive_table_is_refused(tmp_path):
    touch(tmp_path, "t/d=1/delete_delta_0000002_0000002_0000/bucket_00000")
    found = search(f"file://{tmp_path}/**")
    assert not found.differing
    assert "transactional Hive table" in found.error


def test_files_that_are_hidden_or_removed_are_missing(tmp_path):
    touch(tmp_path, "a", "_temporary/b")
    assert search(f"file://{tmp_path}", hidden := tmp_path / "_temporary/b").missing == {
        str(hidden)
    }
    for options in ("", "?removed=keep"):
        source = Source("s", f"file://{tmp_path}{options}", "", (SourcePartition(0, "/no", "1:1"),))
        found = Discovery(None, Collection("c", 1), source, TailerSettings())._search(source)
        assert found.missing == {"/no"}


def test_no_row_is_deleted_while_the_folder_is_missing(tmp_path):
    known, chosen = (SourcePartition(0, "/no", "1:1"),), FileChanges(removed="delete")
    source = Source("s", f"file://{tmp_path}/unmounted/*", "", known, changes=chosen)
    found = Discovery(None, Collection("c", 1), source, TailerSettings())._search(source)
    assert not found.missing
    assert "no row is deleted" in found.error
