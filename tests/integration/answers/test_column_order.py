"""``*`` lists columns in the order first seen, across shards, partitions, seals and restarts."""

import json
from pathlib import Path

from deployment import standalone
from waiting import eventually

from alder.client import Connection

BATCHES = [
    [{"name": "ann", "note": None, "city": "Bern", "age": 30}],
    [{"zip": 3000, "age": 31, "name": "bob"}] * 20,
    [{"name": "cy"}, {"late": None, "age": 1}, {"alpha": True}, {"late": "x"}] * 5,
    [{"never": None}, {"o": {"z": 1, "a": None}, "beta": 1.5}],
]
COLUMNS = ["name", "note", "city", "age", "zip", "late", "alpha", "never", "o", "beta"]


def columns(connection: Connection, name: str) -> list[str]:
    return [one[0] for one in connection.execute(f"SELECT * FROM {name}").description or ()]


def filled(connection: Connection, name: str, shards: int) -> None:
    connection.create_collection(name, shards=shards, log_partitions=3)
    for batch in BATCHES:
        # Wait for each batch, so that the next one has later log times in every partition.
        token = connection.append(name, [json.dumps(one) for one in batch])
        connection.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()


def test_columns_are_in_the_order_first_seen(tmp_path: Path) -> None:
    deployment = standalone(tmp_path, {"seal_rows": 1})
    deployment.start()
    try:
        with deployment.connect() as connection:
            for shards in (1, 4):
                filled(connection, f"c{shards}", shards)
                assert columns(connection, f"c{shards}") == COLUMNS
            eventually(
                lambda: not any(shard.tail_rows for shard in connection.status().shards("c4")),
                "sealing everything",
            )
            sql = "SELECT coalesce(never, 'none'), count(*) FROM c4 WHERE never IS NULL GROUP BY 1"
            assert connection.execute(sql).fetchall() == [("none", 43)]
            assert {row[4] for row in connection.execute("CHECK INDEX c4").fetchall()} == {"equal"}
            types = {row[0]: row[1] for row in connection.execute("DESCRIBE c4").fetchall()}
            assert (types["never"], types["note"], types["late"]) == ("NULL", "NULL", "VARCHAR")
        deployment.stop()
        deployment.start()
        with deployment.connect() as connection:
            assert columns(connection, "c4") == columns(connection, "c1") == COLUMNS
            token = connection.append("c4", ['{"newest":1,"age":2,"never":"now"}'])
            found = connection.execute("SELECT never FROM c4 WHERE newest = 1", min_positions=token)
            assert found.fetchall() == [("now",)]
            assert columns(connection, "c4") == [*COLUMNS, "newest"]
    finally:
        deployment.stop()
