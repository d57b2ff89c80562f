"""Settings are changed and sources are removed, and all replicas still match their sources."""

import json
import shutil
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from deployment import Deployment, cluster
from waiting import eventually

from alder.catalog.model import CollectionSettings
from alder.client import Error, Token


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("redefinition")


@pytest.fixture(scope="module")
def deployment(root: Path) -> Iterator[Deployment]:
    settings = {"seal_rows": 20, "seal_rows_min": 1, "seal_age_s": 0.2}
    made = cluster(root, settings, leaves=2, tailers=1)
    made.start()
    try:
        yield made
    finally:
        made.stop()


def run(deployment: Deployment, *arguments: str) -> str:
    done = deployment.alder(*arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def rows(deployment: Deployment, sql: str, **options: object) -> list[tuple]:
    with deployment.connect() as connection:
        return connection.execute(sql, **options).fetchall()


def test_retention_history_and_indexes_change(deployment: Deployment) -> None:
    now = datetime.now(UTC)
    documents = [
        {"t": (now - timedelta(days=age, hours=12)).isoformat(), "words": f"age {age}"}
        for age in range(30)
    ]
    with deployment.connect() as connection:
        settings = CollectionSettings(retain_us=20 * 86_400_000_000)
        connection.create_collection(
            "aging", time_path="t", shards=1, replicas=2, log_partitions=1, settings=settings
        )
        token = connection.append("aging", documents)
    count = "SELECT count(*) FROM aging"
    assert rows(deployment, count, min_positions=token) == [(20,)]
    run(deployment, "rebuild", "aging", "--retain", "5 days", "--history", "1h")
    assert rows(deployment, count) == [(5,)]
    run(deployment, "verify", "aging")
    run(deployment, "rebuild", "aging", "--retain", "none", "--index", "words=text")
    assert rows(deployment, count) == [(30,)]
    run(deployment, "verify", "aging")
    shown = " ".join(run(deployment, "collection", "show", "aging").split())
    assert "indexes words=text retain history 1 hour" in shown


def test_a_removed_source_leaves_no_rows_and_is_never_needed_again(
    deployment: Deployment, root: Path, tmp_path: Path
) -> None:
    for name, keys in (("a", range(50)), ("b", range(50, 80))):
        (tmp_path / name).mkdir()
        (tmp_path / name / "1.jsonl").write_text("\n".join(json.dumps({"k": k}) for k in keys))
    urls = [f"file://{tmp_path}/{name}/*" for name in ("a", "b", "misspelt")]
    with deployment.connect() as connection:
        made = connection.create_collection("fed", shards=2, replicas=2, source_urls=urls)
        connection.append("fed", [{"k": 100}])
    sql = "SELECT _source, count(*) FROM fed GROUP BY 1 ORDER BY 1"
    kept = [("file2", 30), ("log", 1)]
    eventually(lambda: rows(deployment, sql) == [("file1", 50), *kept], "reading all sources")

    run(deployment, "source", "fed", "remove", "file3")
    with deployment.connect() as connection:
        assert connection.describe("fed").collection.collection_id == made.collection_id
    shutil.rmtree(tmp_path / "a")
    assert "alder source fed remove" in deployment.alder("rebuild", "fed").stderr
    run(deployment, "source", "fed", "remove", "file1", "--yes")

    assert rows(deployment, sql) == kept
    assert rows(deployment, sql, min_positions=Token.from_text("fed=file1/0:50")) == kept
    with pytest.raises(Error, match="no partition file1/0"):
        rows(deployment, "FROM fed AS OF POSITION 'file1/0:50'")
    run(deployment, "verify", "fed")
    run(deployment, "rebuild", "fed")
    deployment.processes["leaf-0"].stop()
    deployment.processes["leaf-1"].stop()
    shards = list(root.glob("leaf-*/*-fed"))
    assert len(shards) == 2
    for directory in shards:
        shutil.rmtree(directory)
    deployment.processes["leaf-0"].start()
    deployment.processes["leaf-1"].start()
    eventually(lambda: rows(deployment, sql) == kept, "refilling the shards", Error)
    assert "added file4" in run(deployment, "source", "fed", "add", urls[0])
