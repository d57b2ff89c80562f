"""A server that starts without its catalog deletes nothing, and recovers when it is restored."""

from pathlib import Path

import pytest
from deployment import standalone
from waiting import eventually

from alder.client import Connection, Error

ROWS = 500
COUNT = "SELECT count(*) FROM events"


def is_whole(connection: Connection) -> bool:
    return connection.execute(COUNT).fetchall() == [(ROWS,)]


def test_a_server_without_its_catalog_keeps_the_shards(tmp_path: Path) -> None:
    deployment = standalone(tmp_path, {})
    catalog, kept = tmp_path / "data" / "catalog.sqlite", tmp_path / "kept.sqlite"
    shard = tmp_path / "data" / "leaf-0" / "1-events" / "0"
    try:
        deployment.start()
        with deployment.connect() as connection:
            connection.create_collection("events", shards=1)
            token = connection.append("events", [{"n": n} for n in range(ROWS)])
            connection.execute(COUNT, min_positions=token)
        deployment.stop()
        catalog.rename(kept)
        with pytest.raises(AssertionError, match=r"catalog\.sqlite is missing.* put the file back"):
            deployment.start()
        assert not catalog.exists()

        catalog.touch()
        deployment.start()
        with deployment.connect() as connection:
            assert connection.collections() == []
            connection.create_collection("events", shards=1, key_path="n")
            with pytest.raises(Error, match="has the rows of a collection of another catalog"):
                connection.execute(COUNT)
        deployment.stop()
        kept.replace(catalog)
        deployment.start()
        with deployment.connect() as connection:
            assert is_whole(connection)
            connection.drop_collection("events")
            eventually(lambda: not shard.exists(), "the deletion of a shard that was dropped")
    finally:
        deployment.stop()


def test_a_collection_recreated_after_the_loss_reuses_the_log(tmp_path: Path) -> None:
    deployment = standalone(tmp_path, {})
    data = tmp_path / "data"
    try:
        deployment.start()
        with deployment.connect() as connection:
            connection.create_collection("events")
            connection.append("events", [{"n": n} for n in range(ROWS)])
        deployment.stop()
        (data / "catalog.sqlite").unlink()
        (data / "catalog.sqlite").touch()
        (data / "leaf-0").rename(tmp_path / "away")
        deployment.start()
        with deployment.connect() as connection:
            connection.create_collection("events")
            eventually(lambda: is_whole(connection), "the rows of the log")
    finally:
        deployment.stop()
