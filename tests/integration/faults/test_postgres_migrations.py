"""Generated changes and migrations of a mirrored database, while both sides are killed."""

import random
from collections import Counter
from contextlib import suppress
from datetime import UTC, datetime

import psycopg
import pytest
import shop_schema as shop
import volume
from deployment import cluster, free_port, standalone
from postgres_client import connected
from source_database import source_database

from alder_server.verify.table import TableComparison


@pytest.mark.parametrize(
    ("version", "make"),
    [
        ("", standalone),
        pytest.param("18", standalone, marks=pytest.mark.long),
        pytest.param("", cluster, marks=pytest.mark.long),
    ],
)
def test_a_mirror_equals_its_database(version, make, tmp_path):
    rng, server, port = random.Random(version + make.__name__), make(tmp_path, {}), free_port()
    if make is standalone:
        server.processes["serve"].arguments += ["--pg-port", str(port)]
    else:
        config = tmp_path / "aggregator.toml"
        config.write_text(f"pg_port = {port}\n{config.read_text()}")
    with source_database(version, is_usual=True) as pg:
        pg.sql(shop.SCHEMA)
        pg.sql(";".join(shop.insert(rng, table, 20) for table in shop.TABLES))
        server.start()
        try:
            assert server.alder("mirror", pg.url()).stdout.count(" new") == len(shop.TABLES) == 20
            for number in range(volume.size(2, 12)):
                write(pg, rng, number)
                if number % 2:
                    pg.kill()
                    pg.start()
                else:
                    server.restart(rng.choice(list(server.processes)))
                write(pg, rng, number + 100)
                if number % 3 == 2:
                    check_queries(pg, port, rng, 20)
            check_queries(pg, port, rng, volume.size(200, 1_000))
            with server.connect() as db:
                comparison = TableComparison(db, tmp_path, 1 << 30, 60, lambda _: None)
                for table in shop.TABLES:
                    assert not comparison.run(shop.collection_of(table)).ranges, table
            assert pg.sql("SELECT count(*) FROM pg_replication_slots") == [(1,)]
            assert pg.sql("SELECT count(*) FROM pg_publication") == [(1,)]
            assert pg.base_backup(tmp_path / "backup") == 0
        finally:
            server.stop()
    assert all("Traceback" not in one.log_path.read_text() for one in server.processes.values())


def write(pg, rng, number):
    with pg.connect() as connection:
        for step in range(60):
            several = ";".join(shop.change(rng) for _ in range(rng.choice([1, 1, 4])))
            statement = several if step % 20 else shop.migration(rng, 3 * number + step // 20)
            with suppress(psycopg.IntegrityError, psycopg.ProgrammingError):
                connection.execute(statement)


def check_queries(pg, port, rng, count):
    with pg.connect() as theirs, connected(port, dbname="alder_pg") as ours:
        ours.execute(f"SET min_lsn = '{pg.lsn()}'")
        for _ in range(count):
            zone = rng.choice(["UTC", "America/New_York", "Europe/Berlin"])
            for one in (ours, theirs):
                one.execute(f"SET timezone = '{zone}'")
            original, query = shop.query(rng)
            form = list if "ORDER BY state " in f"{query} " else Counter
            assert form(ours.execute(query)) == form(theirs.execute(original)), query
            if zone != "UTC":
                bound = datetime(2026, 3, 1, 6, tzinfo=rng.choice([None, UTC]))
                query = "SELECT count(*) FROM parent WHERE wall < %s OR seen = %s"
                assert (
                    len({one.execute(query, [bound] * 2).fetchone() for one in (ours, theirs)}) == 1
                )
