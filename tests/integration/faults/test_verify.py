"""``alder verify`` passes during ingest, and reports every kind of tampering with a store."""

import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pyarrow as pa
from deployment import Deployment, cluster, standalone
from documents import generated
from proofs import STILL, check_equal, settled, verified
from tampering import (
    bytes_of_blobs,
    flip_a_byte,
    offset_of,
    rewrite_segment,
    with_document,
    without_row,
)
from waiting import eventually

from alder.catalog.model import CollectionSettings
from alder.catalog.retention import clock_interval_us
from alder.client import Connection
from alder_server.verify.coverage import Wanted
from alder_server.verify.model import EXIT_DIFFERS, Kind

ROWS = 2_500
FILE_ROWS = 1_500
KEYS = 300
BUSY = {"seal_rows": 400, "merge_factor": 3}


def keyed(begin: int, end: int) -> list[str]:
    """Documents whose keys repeat many times."""
    return [json.dumps({"k": f"k{n % KEYS}", "n": n, "s": f"t{n % 17}"}) for n in range(begin, end)]


@contextmanager
def appending(deployment: Deployment, names: list[str]) -> Iterator[None]:
    """Appends to the collections continuously during the context."""
    over = threading.Event()

    def run() -> None:
        with deployment.connect() as connection:
            number = 1_000_000
            while not over.wait(0.1):
                for name in names:
                    connection.append(name, keyed(number, number + 10))
                number += 10

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


def files_in(directory: Path) -> str:
    """Writes three JSON Lines files, the last of them broken. Returns a URL that matches all."""
    directory.mkdir()
    for part in range(3):
        lines = keyed(part * 500, part * 500 + 500)
        (directory / f"{part}.jsonl").write_text("\n".join([*lines, '{"broken']) + "\n")
    return f"file://{directory}/*.jsonl"


def filled(connection: Connection, url: str) -> None:
    """Fills ``plain`` from files and the log, and ``keyed`` with many versions of each key.

    Returns when all rows are visible. A position vector omits files that were not read yet, so only
    the row count shows that the files were read.
    """
    connection.create_collection("plain", shards=4, log_partitions=2, source_urls=[url])
    connection.create_collection("keyed", shards=4, log_partitions=3, key_path="k")
    token = connection.append("plain", [*generated(ROWS), "{bad"])
    for begin in range(0, ROWS, 500):
        token |= connection.append("keyed", keyed(begin, begin + 500))
    token |= connection.append("keyed", ['{"without": "a key"}'])
    for name in ("plain", "keyed"):
        connection.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
    counted, everything = "SELECT count(*) FROM plain", (ROWS + FILE_ROWS,)
    eventually(lambda: connection.execute(counted).fetchone() == everything, "reading the files")


def test_serving_replicas_match_the_log_during_ingest(tmp_path: Path) -> None:
    deployment = standalone(tmp_path, BUSY, leaves=2)
    try:
        deployment.start()
        with deployment.connect() as connection:
            filled(connection, files_in(tmp_path / "files"))
            kept, created_s = CollectionSettings(retain_us=3_600_000_000), time.monotonic()
            connection.create_collection(
                "short", shards=2, key_path="k", time_path="t", settings=kept
            )
            old = [{"k": f"old{n}", "t": "2001-01-01T00:00:00Z"} for n in range(50)]
            connection.append("short", old)
        with appending(deployment, ["plain", "keyed", "short"]):
            plain = verified(deployment.target, "plain")
            by_key = verified(deployment.target, "keyed", conditions=6)
            short = verified(deployment.target, "short")
            part = verified(deployment.target, "plain", Wanted(fraction=0.01, seed=1))
            some = verified(deployment.target, "keyed", Wanted(shards=(1, 3)))
        check_equal(plain, ROWS + FILE_ROWS, quarantined=4)
        check_equal(by_key, ROWS, quarantined=1)
        # Clock records are no rows, and no cut has ever shown the old ones.
        ticks = 1 + int((time.monotonic() - created_s) * 1e6 / clock_interval_us(kept.retain_us))
        check_equal(short, short.coverage.offsets - len(old) - ticks, quarantined=0)
        check_equal(part, 1)
        check_equal(some, 1)
        assert sum(shard.deaths for shard in by_key.shards) > ROWS / 2
        assert all(shard.conditions for shard in by_key.shards)
        assert by_key.index_checks
        assert not part.coverage.whole
        assert [shard.shard for shard in some.shards] == [1, 3]
    finally:
        deployment.stop()


def test_a_cluster_is_verified_through_its_aggregator(tmp_path: Path) -> None:
    deployment = cluster(tmp_path, BUSY, leaves=2, tailers=1)
    try:
        deployment.start()
        with deployment.connect() as connection:
            filled(connection, files_in(tmp_path / "files"))
        check_equal(verified(deployment.target, "plain"), ROWS + FILE_ROWS, quarantined=4)
        check_equal(verified(deployment.target, "keyed"), ROWS, quarantined=1)
    finally:
        deployment.stop()


def test_every_kind_of_tampering_with_a_store_is_reported(tmp_path: Path) -> None:
    deployment = standalone(tmp_path, STILL)
    try:
        deployment.start()
        with deployment.connect() as connection:
            connection.create_collection("plain", shards=2, log_partitions=2)
            connection.create_collection("keyed", shards=4, key_path="k")
            token = connection.append("plain", generated(ROWS))
            token |= connection.append("keyed", keyed(0, ROWS))
            for name in ("plain", "keyed"):
                count = f"SELECT count(*) FROM {name}"
                connection.execute(count, min_positions=token).fetchall()
            settled(connection)
        deployment.stop()
        leaf = tmp_path / "data" / "leaf-0"
        named: dict[str, tuple[int, str]] = {}

        def lose(table: pa.Table) -> pa.Table:
            named["lost"] = offset_of(table, 11), table.column("_doc")[11].as_py()
            return without_row(table, 11)

        def alter(table: pa.Table) -> pa.Table:
            before = table.column("int:n")[5].as_py()
            changed = with_document(table, 5, "int:n", before, before + 1_000_000)
            named["altered"] = offset_of(table, 5), table.column("_doc")[5].as_py()
            return changed

        (plain,) = leaf.glob("*-plain")
        (by_key,) = leaf.glob("*-keyed")
        flip_a_byte(max(plain.iterdir(), key=bytes_of_blobs))
        rewrite_segment(by_key / "0", lose)
        rewrite_segment(by_key / "2", alter)
        deployment.start()
        done = deployment.alder("verify", "keyed", "--conditions", "0", "--format", "json")
        assert done.returncode == EXIT_DIFFERS, done.stderr
        found = {
            finding["kind"]: finding
            for shard in json.loads(done.stdout)["shards"]
            for finding in shard["findings"]
        }
        assert found.keys() == {"lost", "altered"}
        for kind, (offset, document) in named.items():
            assert found[kind]["row"].endswith(f"/{offset}")
            assert found[kind]["row_id"] == json.loads(document)["k"]
            assert found[kind]["log"] == document
        assert found["lost"]["serving"] is None
        altered = json.loads(found["altered"]["serving"])["n"]
        assert altered == json.loads(named["altered"][1])["n"] + 1_000_000
        report = verified(deployment.target, "plain", conditions=8)
        assert report.exit_code == EXIT_DIFFERS
        kinds = {finding.kind for finding in report.all_findings}
        assert kinds == {Kind.DAMAGED, Kind.UNREADABLE}
        (unreadable, *_) = [one for one in report.all_findings if one.kind is Kind.UNREADABLE]
        assert " rows can't be read (between log/" in unreadable.detail
        (damaged,) = [one for one in report.all_findings if one.kind is Kind.DAMAGED]
        assert damaged.detail.startswith("page ")
        assert "of column '" in damaged.detail
        assert "in segment " in damaged.detail
    finally:
        deployment.stop()
