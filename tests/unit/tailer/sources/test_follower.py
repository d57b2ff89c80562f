"""Following real files with a simulated clock and log, while they are rotated at any moment."""

import gzip
import json
import os
import random
import socket
from contextlib import closing
from pathlib import Path

import pyarrow as pa
import pytest
import volume

from alder.catalog.read_options import ReadOptions
from tailer.sources.files.origin import origin_of
from tailer.sources.followed import batches
from tailer.sources.followed.follower import PAUSE_S, REOPEN_S, Follower
from tailer.sources.model import ReadLimits


class Followed:
    """A follower of ``app.log*``, and what it has appended."""

    def __init__(self, folder: Path, **options: str) -> None:
        self.folder, self.now_s, self.state, self.records = folder, 0.0, b"", []
        self._batches = batches.Batches(ReadOptions.parse(options), ReadLimits(1, 1, 5000, 10))
        self.follower = None
        self.restart()

    def restart(self) -> None:
        self.close()
        url = f"file://{self.folder}/app.log*?follow=true"
        self.follower = Follower(url, self._batches, self.state, lambda: self.now_s)

    def close(self) -> None:
        if self.follower:
            self.follower.close()

    def write(self, text: bytes, name: str = "app.log") -> None:
        with (self.folder / name).open("ab") as file:
            file.write(text)

    def poll(self, after_s: float = 0.25, crashes=bool) -> list[str]:
        self.now_s += after_s
        for table, state in self.follower.poll():
            if crashes():
                self.restart()
                break
            self.records += table.to_pylist() if table else []
            self.state = state
        whole = (one for one in self.records if not one.get("original_size_bytes"))
        return [json.loads(one["value"])["message"] for one in whole]

    def settled(self) -> list[str]:
        return [self.poll(REOPEN_S) for _ in range(4)][-1]


@pytest.fixture
def log(tmp_path: Path):
    with closing(Followed(tmp_path)) as made:
        yield made


def _rotations(log: Followed, rng: random.Random, written: list[str], prefix: str):
    """Writes and rotates, and yields between any two system calls."""
    live = log.folder / "app.log"

    def write(name):
        for _ in range(rng.randrange(4)):
            written.append(f"line {len(written)} " + "x" * rng.choice([1, 30, 2000]))
            yield from in_parts(f"{prefix}{written[-1]}\n".encode(), name)

    def in_parts(data, name):
        cut = rng.choice([0, rng.randrange(len(data) + 1)])
        for part in (data[:cut], data[cut:]):
            log.write(part, name)
            yield

    for number in range(5):
        live.touch()
        yield from write("app.log")
        for old in range(number, 0, -1):
            (path,) = log.folder.glob(f"app.log.{old}*")
            yield path.rename(path.with_name(path.name.replace(str(old), str(old + 1))))
        if rng.random() < 0.5:
            yield live.rename(f"{live}.1")
            yield from write("app.log.1")
        else:
            yield from in_parts(live.read_bytes(), "app.log.1")
            yield os.truncate(live, 0)
        yield from write("app.log")
        for path in sorted(log.folder.glob("app.log.?")):
            if rng.random() < 0.6:
                codec, suffix = rng.choice([("gzip", ".gz"), ("zstd", ".zst")])
                yield from in_parts(pa.compress(path.read_bytes(), codec, True), path.name + suffix)
                yield path.unlink()
    written.append("end")
    log.write(f"{prefix}end\n".encode())


@pytest.mark.slow
@pytest.mark.parametrize(("form", "prefix"), [("text", ""), ("application", "INFO: ")])
def test_each_line_is_appended_once_whenever_rotations_and_crashes_happen(
    tmp_path, monkeypatch, form, prefix
):
    def check(seed: int, log: Followed) -> None:
        rng, written = random.Random(seed), []
        steps, rate = _rotations(log, rng, written, prefix), rng.choice([0.01, 0.05, 0.2])

        def advance() -> None:
            for _ in range(rng.choice([1, 1, 2, 6]) * (not steps.gi_running)):
                next(steps, None)

        def interrupted(call):
            return lambda *args, **more: (rng.random() < rate and advance(), call(*args, **more))[1]

        with monkeypatch.context() as patched:
            for name in ("pread", "stat", "fstat", "open"):
                patched.setattr(os, name, interrupted(getattr(os, name)))
            while written[-1:] != ["end"]:
                advance()
                log.poll(0.25, crashes=lambda: rng.random() < 0.2)
        assert sorted(log.settled()) == sorted(written), seed
        log.restart()
        assert len(log.settled()) == len(written), seed
        assert not log.follower.problems

    for seed in range(volume.size(25, 2000)):
        (folder := tmp_path / str(seed)).mkdir()
        with closing(Followed(folder, format=form)) as log:
            check(seed, log)


def test_a_compressed_copy_may_reuse_the_inode_of_the_first_file(log: Followed) -> None:
    log.write(b"one\n")
    log.poll()
    log.restart()
    log.write(b"one\n", "app.log.1")
    (log.folder / "app.log").rename(log.folder / "app.log.2.gz").write_bytes(
        gzip.compress(b"one\n")
    )
    assert log.settled() == ["one"]


def test_a_copy_may_lack_lines_that_were_read(log: Followed) -> None:
    log.write(b"one\ntwo\n")
    log.write(b"one\ntw", "app.log.1")
    log.poll()
    (log.folder / "app.log").write_bytes(b"three\n")
    assert log.settled() == ["one", "two", "three"]


@pytest.mark.parametrize("earlier", [0, 3, 9_000])
@pytest.mark.parametrize("prefix", ["", "web-1  | "])
@pytest.mark.parametrize("copied", [None, "whole", "shorter", "compressed"])
def test_lines_that_wait_for_their_end_survive_a_truncation(log, earlier, prefix, copied):
    def write(*lines):
        log.write("".join(f"{prefix}{one}\n" for one in lines).encode())

    write(*(f"INFO: old {n}" for n in range(earlier)))
    old = log.settled()
    write("ERROR: failed", "  at a.B")
    text = (log.folder / "app.log").read_bytes()
    assert log.poll() == old
    if copied == "compressed":
        log.write(gzip.compress(text), "app.log.1.gz")
    elif copied:
        log.write(text[:-4] if copied == "shorter" else text, "app.log.1")
    os.truncate(log.folder / "app.log", 0)
    write("INFO: new")
    assert sorted(log.settled()) == sorted([*old, "failed\n  at a.B", "new"])
    log.restart()
    assert len(log.settled()) == earlier + 2


def test_a_file_may_be_truncated_while_its_lines_are_appended(log: Followed) -> None:
    log.write(b"INFO: one\nINFO: two\n")
    assert log.poll(crashes=lambda: os.truncate(log.folder / "app.log", 0)) == ["one"]
    assert log.settled() == ["one", "two"]


def test_a_record_continues_in_the_copy_of_its_file(log: Followed) -> None:
    log.write(b"ERROR: failed\n")
    log.poll()
    log.write(b"ERROR: failed\n  at a.B\n", "app.log.1")
    os.truncate(log.folder / "app.log", 0)
    assert log.settled() == ["failed\n  at a.B"]


def test_files_with_the_same_start_are_told_apart(log: Followed) -> None:
    for number, rest in enumerate([b"", b"", b"a\n", b"b\n"]):
        log.write(b"banner\n" * 700 + rest)
        log.poll()
        (log.folder / "app.log").rename(log.folder / f"app.log.{number}")
        log.restart()
    assert sorted(log.settled()) == ["a", "b", *["banner"] * 2800]


def test_a_writer_that_does_not_append_leaves_zeros(log: Followed) -> None:
    lines = [letter * 4999 for letter in "abc"]
    with (log.folder / "app.log").open("wb", buffering=0) as file:
        for number, line in enumerate(lines):
            file.write(f"{line[:2500]}\n{line[2500:]}\n".encode())
            log.poll()
            log.write(gzip.compress(Path(file.name).read_bytes()), f"app.log.{number}.gz")
            os.truncate(file.name, 0)
    assert "".join(log.settled()) == "".join(lines)


def test_a_deleted_file_is_read_to_its_end(log: Followed) -> None:
    with (log.folder / "app.log").open("wb", buffering=0) as file:
        file.write(b"one\ntw")
        assert log.settled() == ["one"]
        os.unlink(file.name)
        log.poll()
        file.write(b"o\nunfinished")
    assert log.settled() == ["one", "two", "unfinished"]


def test_a_stack_trace_stays_one_record_through_a_restart(log: Followed) -> None:
    log.write(b"Starting\r\n")
    log.poll()
    log.write(b"2026-03-01 08:00:00,123 ERROR failed\r\nTraceback:\r\n")
    assert log.poll() == ["Starting"]
    log.restart()
    log.write(b"  here\r\n")
    log.poll()
    assert log.poll(PAUSE_S) == ["Starting", "failed\nTraceback:\n  here"]


def test_lines_longer_than_a_batch(log: Followed, monkeypatch) -> None:
    monkeypatch.setattr(batches, "BATCH_BYTES", 1000)
    log.write(b"a" * 3000 + b"\n" + b"b" * 6000)
    log.poll()
    log.write(b"\nc\n")
    assert log.poll() == ["a" * 3000, "c"]
    assert log.records[1] == {"value": b"b" * 10, "original_size_bytes": 6001}


def test_bad_files_are_reported_and_do_not_stop_the_others(log: Followed) -> None:
    log.write(gzip.compress(b"cut\n")[:-9], "app.log.1.gz")
    log.write(b"\xfd7zXZ\0\n", "app.log.2.xz")
    log.write("wide\n".encode("utf-16"), "app.log.3")
    log.write(b'{"message": "json"}\npanic\n')
    assert log.settled() == ["json", "panic"]
    assert len(log.follower.problems) == 3


def test_a_compressed_file_takes_two_passes_and_none_after_a_restart(log, monkeypatch) -> None:
    passes, stream = [], pa.CompressedInputStream
    monkeypatch.setattr(pa, "CompressedInputStream", lambda *a: passes.append(1) or stream(*a))
    monkeypatch.setattr(batches, "BATCH_BYTES", 70_000)
    lines = [f"line {n} {'x' * 500}" for n in range(1000)]
    log.write(gzip.compress("\n".join(lines).encode()), "app.log.1.gz")
    assert log.settled() == lines
    log.restart()
    assert log.settled() == lines
    assert len(passes) == 2


def test_an_unfinished_line_counts_as_unread(log: Followed) -> None:
    log.write(b"first\n")
    log.settled()
    log.write(b"sec")
    assert (log.poll(), log.follower.unread_bytes()) == (["first"], 3)
    log.write(b"ond\n")
    assert (log.settled(), log.follower.unread_bytes()) == (["first", "second"], 0)


def test_followed_lines_name_their_file_and_host(log: Followed):
    log.write(b'{"message": "a", "b": {"_origin": 1}, "_origin": 2}\nb\n')
    assert log.settled() == ["a", "b"]
    origin = {"file": str(log.folder / "app.log"), "host": socket.gethostname()}
    assert [json.loads(one["value"])["_origin"] for one in log.records] == [origin] * 2
    assert log.records[0]["value"].startswith(
        b'{"message": "a", "b": {"_origin": 1}, "_own_origin": 2'
    )


def test_a_guessed_order_of_dates_is_reported_until_a_date_settles_it(log: Followed):
    for day, is_guess in (("01/01", True), ("13/01", False), ("01/02", False)):
        log.write(f"{day}/2025 08:00:00 INFO a\n".encode())
        log.settled()
        assert ("option dates" in log.follower.warning) == is_guess
    assert b"2025-02-01" in log.records[-1]["value"]


@pytest.mark.parametrize(
    "path",
    [
        "/var/log/pods/shop_web-7d_0f3a-11/side-car/2.log.20260301-080000.gz",
        f"/var/log/containers/web-7d_shop_side-car-{'0f' * 32}.log",
    ],
)
def test_the_paths_of_kubernetes_name_the_pod(path: str):
    expected = {"file": path, "namespace": "shop", "pod": "web-7d", "container": "side-car"}
    assert origin_of(path) == expected


def test_what_the_start_of_a_file_has_shown_is_kept_across_a_restart(tmp_path: Path):
    with closing(Followed(tmp_path, origin="no")) as log:
        log.write(b"#fields\tmessage\n#types\tstring\na\n")
        log.write(b"13/02/2025 08:00:00 INFO b\n", "app.log2")
        log.settled()
        log.restart()
        log.write(b"#fields\tmessage\tn\n#types\tstring\tcount\n")
        log.settled()
        log.write(b"c\t1\n")
        log.write(b"01/03/2025 08:00:00 INFO d\n", "app.log2")
        log.settled()
        found = {(row := json.loads(one["value"])).pop("message"): row for one in log.records}
    assert found["c"] == {"n": 1}
    assert found["d"] == {"timestamp": "2025-03-01T08:00:00", "level": "INFO"}


def test_a_busy_stream_does_not_wait_long_for_the_record_of_a_quiet_one(log):
    log.write(b"db-1  | ERROR: down\ndb-1  |   because\n")
    for number in range(12):
        log.write(f"web-1  | line {number}\n".encode())
        found = log.poll()
    assert found == ["down\n  because", *(f"line {number}" for number in range(12))]


def test_streams_keep_their_formats_and_their_records_through_restarts(log):
    log.write(b"a-1  | starting\nb-1  | #Fields: n message\nb-1  | 1 first\n")
    assert log.settled() == ["starting", "first"]
    for text in ("a-1  | INFO: up", "b-1  | 2 second", "a-1  | and running", "a-1  | INFO: done"):
        log.restart()
        log.write(f"{text}\n".encode())
        log.poll()
    assert log.settled()[2:] == ["up\nand running", "second", "done"]


def test_a_quiet_stream_cuts_no_record_of_a_long_backlog(log, monkeypatch):
    monkeypatch.setattr(batches, "BATCH_BYTES", 2_000)
    record = b"web-1  | ERROR: no\n" + b"web-1  |   at a.B\n" * 6
    log.write((b"db-1  | INFO: up\n" + record * 40) * 3)
    assert log.settled() == ["up", *["no" + "\n  at a.B" * 6] * 40] * 3
