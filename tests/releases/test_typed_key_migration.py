"""Keys that an earlier release compared as text get their declared types."""

import subprocess
import sys
from pathlib import Path

from deployment import standalone
from release_folder import unpack_keys
from typed_key_data import KEYS, TABLES, documents
from waiting import WAIT_S_MAX, eventually

from alder.client import Error
from alder.states.jobs import JobState


def rows(connection, sql, tokens=()):
    def fetch():
        return [sorted(connection.execute(sql, min_positions=tokens).fetchall())]

    return eventually(fetch, "shards that serve", Error)[0]


def send_again(connection, round_number, spelling):
    for name in TABLES:
        token = connection.append(name, documents(name, round_number, spelling), 0)
        found = rows(connection, f"SELECT n, round FROM {name}", [token])
        assert found == [(n, round_number) for n in range(KEYS)], name


def check_migrated_rows(connection):
    latest = [(n, 1 - n % 2) for n in range(KEYS)]
    expected = {"integers": [(0, 0), *latest[1:]], "flags": latest[1::2]}
    expected["patches"] = [(n, 0) for n in range(KEYS)]
    for name in TABLES:
        assert rows(connection, f"SELECT n, round FROM {name}") == expected.get(name, latest), name


def test_each_key_has_one_row_in_any_spelling(tmp_path):
    unpack_keys("typed-1df43e0", tmp_path)
    command = [sys.executable, Path(__file__).parent / "killed_upgrade.py", tmp_path / "data"]
    assert int(subprocess.check_output(command, timeout=WAIT_S_MAX)) >= len(TABLES)
    deployment = standalone(tmp_path, {}, leaves=2)
    try:
        deployment.start()
        with deployment.connect() as connection:

            def baselines():
                return {one.name for one in connection.collections() if one.baseline}

            # Only the dates on several shards need a rebuild.
            eventually(lambda: baselines() == TABLES.keys() - {"spread_days"}, "the rebuild")
            check_migrated_rows(connection)
            for name in ("days", "pairs", "uuids"):
                job = connection.cluster.submit(connection.cluster.plan_split(name, 0))
                assert connection.cluster.wait(job).state is JobState.DONE
            check_migrated_rows(connection)
            connection.execute("ERASE FROM uuids WHERE n = 2")
            sql = "SELECT count(*) FROM uuids AS OF POSITION 'log/0:40, log/1:0' WHERE n = 2"
            assert rows(connection, sql) == [(0,)]
            for spelling in range(3):
                send_again(connection, 2 + spelling, spelling)
            assert rows(connection, "SELECT count(only0) FROM patches") == [(KEYS,)]
    finally:
        deployment.stop()
