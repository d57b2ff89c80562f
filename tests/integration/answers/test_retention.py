"""Retention follows the wall clock, and ALTER TABLE changes the periods and indexes in place."""

from datetime import UTC, datetime, timedelta

import pytest
from deployment import standalone
from waiting import eventually

from alder.errors import AlderError, Reason

pytestmark = pytest.mark.slow
NEARLY_A_MINUTE = 52 / 86_400


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    settings = {"seal_rows": 500, "seal_age_s": 1.0, "merge_rest_s": 0.2}
    deployment = standalone(tmp_path_factory.mktemp("retention"), settings, leaves=2)
    with deployment.running():
        yield deployment


@pytest.fixture
def connection(server):
    with server.connect() as connection:
        yield connection


def append_ages(connection, name, days):
    """Appends a row of each age, and returns the position of a query that has read them."""
    now = datetime.now(UTC)
    token = connection.append(name, [{"age": age, "ts": now - timedelta(age)} for age in days])
    return position_of(connection, name, min_positions=token)


def position_of(connection, name, **options):
    cursor = connection.execute(f"SELECT count(*) FROM {name}", **options)
    cursor.fetchall()
    return cursor.positions


def ages(connection, name, **options):
    rows = connection.execute(f"SELECT age FROM {name} ORDER BY age", **options).fetchall()
    return [age for (age,) in rows]


def stored_rows(connection, name):
    return sum(shard.rows_stored for shard in connection.status().shards(name))


@pytest.mark.parametrize("history", ["", ", history = '400 days'", ", history = '7 years'"])
def test_no_older_row_is_visible_whatever_the_history(connection, history):
    connection.execute(
        f"CREATE OR REPLACE TABLE edge WITH (time = 'ts', shards = 2, retain = '30 days'{history})"
    )
    append_ages(connection, "edge", [29.99, 30.0, 30.01, 54.0])
    assert ages(connection, "edge") == [29.99]


def test_rows_expire_without_events_and_a_cut_keeps_its_result(server, connection):
    connection.execute(
        "CREATE TABLE quiet WITH (time = 'ts', shards = 2, retain = '1 minute', history = '1 day')"
    )
    position = append_ages(connection, "quiet", [NEARLY_A_MINUTE] * 20)
    before = ages(connection, "quiet", as_of=position)
    eventually(lambda: not ages(connection, "quiet"), "the expiry")
    server.restart("serve")
    with server.connect() as again:
        assert ages(again, "quiet", as_of=position) == before == [NEARLY_A_MINUTE] * 20
        assert ages(again, "quiet") == []
    verified = server.alder("verify", "quiet")
    assert verified.returncode == 0, verified.stdout + verified.stderr


def test_a_quiet_collection_frees_its_disk(connection):
    connection.execute("CREATE TABLE freed WITH (time = 'ts', shards = 1, retain = '1 minute')")
    append_ages(connection, "freed", [NEARLY_A_MINUTE] * 2_000)
    append_ages(connection, "freed", [NEARLY_A_MINUTE])
    eventually(lambda: stored_rows(connection, "freed") == 0, "the removal")


def test_the_retention_changes_in_place_and_brings_nothing_back(connection):
    connection.execute("CREATE TABLE changed WITH (time = 'ts', shards = 2)")
    position = append_ages(connection, "changed", [1, 10, 100])
    connection.execute("ALTER TABLE changed SET (retain = '30 days')")
    assert ages(connection, "changed") == [1, 10]
    assert ages(connection, "changed", as_of=position) == [1, 10, 100]
    connection.execute("ALTER TABLE changed SET (retain = '5 days', history = '1 year')")
    assert ages(connection, "changed") == [1]
    connection.execute("ALTER TABLE changed SET (retain = '7 years')")
    assert ages(connection, "changed") == [1]
    connection.execute("ALTER TABLE changed RESET (retain, history)")
    append_ages(connection, "changed", [2, 20])
    assert ages(connection, "changed") == [1, 2, 20]  # A backfill stays, unlike the row of 10 days.


def test_a_rebuild_keeps_the_retention_unless_it_is_given_another(server, connection):
    connection.execute("CREATE TABLE rebuilt WITH (time = 'ts')")
    append_ages(connection, "rebuilt", [1, 10, 100])
    connection.execute("ALTER TABLE rebuilt SET (retain = '5 days')")
    connection.execute("ALTER TABLE rebuilt SET (retain = '50 days')")
    for options, expected in ([], [1]), (["--retain", "20 days"], [1, 10]):
        done = server.alder("rebuild", "rebuilt", *options)
        assert done.returncode == 0, done.stderr
        eventually(lambda: ages(connection, "rebuilt") == expected, "the new copy")  # noqa: B023


def test_an_index_is_added_to_existing_segments_and_removed(connection):
    connection.execute("CREATE TABLE notes WITH (shards = 1, index = 'body=none')")
    rows = [{"body": f"note {number} of {number % 700}x"} for number in range(3_000)]
    sql = "SELECT count(*) FROM notes WHERE body LIKE '%of 699x%'"
    assert connection.execute(sql, min_positions=connection.append("notes", rows)).fetchone() == (
        4,
    )

    def uses_ngrams():
        return "ngram" in str(connection.execute(f"EXPLAIN ANALYZE {sql}").fetchall())

    eventually(lambda: connection.status().shards("notes")[0].segments, "a segment")
    assert not uses_ngrams()
    connection.execute("SET memoise_partials = false")
    connection.execute("ALTER TABLE notes SET (index = 'body=ngram')")
    eventually(uses_ngrams, "the new index")
    assert connection.execute(sql).fetchone() == (4,)
    connection.execute("ALTER TABLE notes SET (index = 'body=auto')")
    eventually(lambda: not uses_ngrams(), "the removal of the index")


def test_clock_records_are_no_conflict(server, connection):
    connection.execute("CREATE TABLE busy WITH (retain = '1 minute')")
    connection.execute("INSERT INTO busy (n) VALUES (1)")
    with connection.transaction():
        connection.execute("CREATE OR REPLACE TABLE busy AS SELECT n + 1 AS n FROM busy")
        with server.connect() as reader:
            first = position_of(reader, "busy")
            eventually(lambda: position_of(reader, "busy") != first, "a clock record")
    assert connection.execute("SELECT n FROM busy").fetchall() == [(2,)]


@pytest.mark.parametrize(
    ("sql", "reason", "advice"),
    [
        ("SET (key = 'id')", Reason.UNSUPPORTED, "can't be changed in place"),
        ("SET (retain = 'long')", Reason.INVALID_ARGUMENT, "not a period"),
        ("SET (retain = '0 days')", Reason.INVALID_ARGUMENT, "RESET"),
        ("SET (retain = '1 day', retain = '2 days')", Reason.INVALID_ARGUMENT, "twice"),
        ("SET (retain = '1 day', index = 'a=fast')", Reason.INVALID_ARGUMENT, "no index kind"),
        ("RESET (index)", Reason.INVALID_ARGUMENT, "PATH=auto"),
        ("SET (speed = 'high')", Reason.SYNTAX, "RETAIN"),
    ],
)
def test_a_mistake_changes_nothing(connection, sql, reason, advice):
    connection.execute("CREATE OR REPLACE TABLE kept WITH (time = 'ts')")
    append_ages(connection, "kept", [9])
    with pytest.raises(AlderError, match=advice) as refusal:
        connection.execute(f"ALTER TABLE kept {sql}")
    assert refusal.value.reason is reason
    assert ages(connection, "kept") == [9]
