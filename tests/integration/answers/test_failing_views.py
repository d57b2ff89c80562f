"""The status reports the views and saved queries that have begun to fail."""

import asyncio
from unittest.mock import patch

import pytest
from deployment import standalone
from listening_server import listening
from waiting import eventually

from aggregator.commands import failing_views
from alder.client import Connection, Error


def problems(connection: Connection) -> dict[str, str]:
    return {one.collection: one.message for one in connection.status().problems}


def append(connection: Connection, name: str, *documents: dict[str, object]) -> None:
    token = connection.append(name, documents)
    connection.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()


def fails(connection: Connection, sql: str) -> None:
    with pytest.raises(Error):
        connection.execute(sql).fetchall()


@pytest.fixture
def server(tmp_path, monkeypatch):
    for name in "FIRST_WAIT_S", "WAIT_S":
        monkeypatch.setattr(failing_views, name, 60.0)
    with listening(tmp_path, auth=True, postgres=False, http=False) as server:
        yield server


@pytest.fixture
def admin(server):
    with server.connect() as admin:
        admin.create_collection("t", shards=1)
        append(admin, "t", {"n": 1, "amount": "30.00"})
        yield admin


def test_a_definition_that_can_no_longer_be_planned_is_reported_until_it_can(server, admin):
    admin.execute("CREATE VIEW doubled AS SELECT n * 2 AS d FROM t")
    admin.execute("CREATE VIEW outer_view AS SELECT d FROM doubled")
    admin.execute("CREATE QUERY saved(least := 0) AS SELECT d FROM doubled WHERE d > $least")
    assert problems(admin) == {}
    admin.execute("CREATE OR REPLACE VIEW doubled AS SELECT n AS secret FROM t")
    found = problems(admin)
    assert found.keys() == {"outer_view", "saved"}
    assert "can't be run any more" in found["saved"]
    admin.access.grant("tenants", "query", on="saved")
    admin.access.grant("operators", "operate", on="*")
    seen = {}
    for role in "tenants", "operators":
        with server.connect(token=admin.access.create_token(role, roles=[role]).secret) as user:
            seen[role] = problems(user)
    assert seen["tenants"] == {}
    assert seen["operators"]["saved"] == "it can't be run any more: run it to see the error"
    admin.execute("CREATE OR REPLACE VIEW doubled AS SELECT n + n AS d FROM t")
    assert problems(admin) == {}


def test_a_view_is_blamed_only_for_its_own_failures(admin):
    admin.execute("CREATE VIEW plain AS SELECT amount FROM t")
    admin.execute("CREATE VIEW total AS SELECT sum(amount) AS total FROM t")
    append(admin, "t", {"n": 2, "amount": "1,200.50"})
    assert problems(admin) == {}, "the status reads no rows before a query has failed"
    fails(admin, "SELECT sum(amount) FROM plain")
    fails(admin, "FROM total")
    found = problems(admin)
    assert found == {"total": "it fails on a value in a row; select all its rows to see the error"}
    admin.execute("DELETE FROM t WHERE n = 2").fetchall()
    assert problems(admin) == {}


def test_a_saved_query_is_reported_while_its_last_run_has_failed(admin):
    admin.execute("CREATE QUERY total(most) AS SELECT sum(amount) FROM t WHERE n <= $most")
    append(admin, "t", {"n": 2, "amount": "1,200.50"})
    fails(admin, "EXECUTE total(2)")
    assert problems(admin) == {"total": "its last run failed on a value; run it to see the error"}
    assert admin.execute("EXECUTE total(1)").fetchall() == [(30,)]
    assert problems(admin) == {}
    fails(admin, "EXECUTE total(2)")
    admin.execute("DROP QUERY total")
    admin.execute("CREATE QUERY total AS SELECT count(*) FROM t")
    assert problems(admin) == {}


def test_the_status_does_not_wait_for_slow_checks_and_spaces_them_out(admin, monkeypatch):
    for number in range(5):
        admin.execute(f"CREATE VIEW v{number} AS SELECT n + {number} AS n FROM t")
    for name in "FIRST_WAIT_S", "WAIT_S":
        monkeypatch.setattr(failing_views, name, 0.0)
    monkeypatch.setattr(failing_views, "PAUSE_FACTOR", 10**9)
    advice_for, checked, is_held = failing_views.advice_for, [], [True]

    async def held(run, server, version, is_view):
        while is_held:  # noqa: ASYNC110 - another thread ends the wait
            await asyncio.sleep(0.01)
        checked.append(version.sql)
        return await advice_for(run, server, version, is_view)

    with patch.object(failing_views, "advice_for", held):
        warnings = admin.status().warnings
        assert any(text.startswith("5 of the views and saved queries") for text in warnings)
        is_held.clear()
        eventually(lambda: len(admin.status().warnings) < len(warnings), "the checks")
        assert problems(admin) == problems(admin) == {}
    assert len(checked) == 5


def test_a_failure_in_one_query_process_is_reported_by_all(tmp_path):
    deployment = standalone(tmp_path, {}, query_processes=2)
    deployment.start()
    try:
        with deployment.connect() as connection:
            connection.create_collection("t", shards=1)
            append(connection, "t", {"amount": "1"})
            connection.execute("CREATE QUERY total AS SELECT sum(amount) FROM t")
            append(connection, "t", {"amount": "1,200.50"})
            fails(connection, "EXECUTE total")
        for _ in range(8):
            with deployment.connect() as connection:
                assert problems(connection).keys() == {"total"}
    finally:
        deployment.stop()
