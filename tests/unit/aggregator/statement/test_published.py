"""An appended document does not change what the names in a view or saved query mean."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from unittest.mock import AsyncMock, patch

import pytest
from aggregator_model import Cluster, Document

from alder.errors import AlderError, Reason

EVENTS: list[Document] = [
    {"n": 1, "deletedAt": None, "Email": "a@x", "who": {"Id": 1, "Secret": "s"}, "meta": None},
    {"n": 2, "deletedAt": "mon", "Email": "b@x", "who": {"Id": 2, "Secret": "t"}},
    {"n": 3, "Email": "c@x", "who": {"Id": 3, "Secret": "u"}},
]
BLOCKED: list[Document] = [{"uid": 2, "why": "spam"}]
PEOPLE: list[Document] = [{"n": 1, "name": "ana"}, {"n": 2, "name": "bo"}]
COLLECTIONS = {"ev": EVENTS, "bl": BLOCKED, "pe": PEOPLE, "later": [], "never": []}
INNER = {
    "every": "SELECT * FROM ev",
    "opaque": "SELECT * EXCLUDE (meta) FROM (SELECT * FROM ev)",
    "blocks": "SELECT * FROM bl",
    "tagged": "SELECT *, 'tag' AS tag FROM pe",
}
NOT_BLOCKED = "SELECT n FROM ev e WHERE NOT EXISTS (SELECT 1 FROM {} WHERE uid = {})"
CAPTURES: list[tuple[str, dict[str, Document]]] = [
    ("SELECT n FROM ev WHERE deletedat IS NULL", {"ev": {"deletedat": "x"}}),
    ("SELECT n FROM ev WHERE deletedat IS NULL", {"ev": {"DELETEDAT": "x"}}),
    ("SELECT n FROM ev WHERE main.ev.deletedat IS NULL", {"ev": {"deletedat": "x"}}),
    ("SELECT n FROM ev WHERE _doc.deletedat IS NULL", {"ev": {"deletedat": "x"}}),
    ("SELECT n FROM ev WHERE deletedat.upper() IS NULL", {"ev": {"deletedat": "x"}}),
    ("SELECT * EXCLUDE (email, who) FROM ev", {"ev": {"email": "x"}}),
    ("SELECT * REPLACE ('?' AS email) FROM ev", {"ev": {"email": "x"}}),
    ("SELECT hidden FROM (SELECT * RENAME (email AS hidden) FROM ev)", {"ev": {"email": "x"}}),
    ("SELECT * RENAME (n AS hidden) FROM pe", {"pe": {"hidden": 5}}),
    ("SELECT who.* EXCLUDE (secret) FROM ev", {"ev": {"who": {"secret": "x"}}}),
    ("SELECT n FROM ev WHERE who.id IS NULL OR n = 1", {"ev": {"who": {"id": 5}}}),
    ("SELECT n FROM ev WHERE WHO['id'] < 3", {"ev": {"WHO": {"id": 5}}}),
    ('SELECT n FROM ev WHERE "who.Id" < 3', {"ev": {"who.Id": 5}}),
    ("SELECT n, n > 1 AS hide FROM ev WHERE hide IS NOT TRUE", {"ev": {"hide": True}}),
    ("SELECT n, n > 1 AS hide FROM (FROM ev) WHERE hide IS NOT TRUE", {"ev": {"hide": True}}),
    ("SELECT n + 1 AS m, m * 2 AS o FROM ev", {"ev": {"m": 5}}),
    ("SELECT count(*) AS c, n % 2 AS k FROM ev GROUP BY k", {"ev": {"k": 5}}),
    ("SELECT n, -n AS k FROM ev ORDER BY k + 0, n LIMIT 1", {"ev": {"k": 5}}),
    ("SELECT n, -n AS k FROM ev QUALIFY rank() OVER (ORDER BY k) = 1", {"ev": {"k": 5}}),
    ("SELECT *, n + 1 AS k FROM pe", {"pe": {"k": 5}}),
    ("SELECT *, _offset FROM pe", {"pe": {"_offset": 5}}),
    ("SELECT n FROM ev WHERE current_date IS NOT NULL", {"ev": {"current_date": "x"}}),
    ("SELECT n FROM ev e WHERE e::VARCHAR NOT LIKE '%mon%'", {"ev": {"e": "x"}}),
    (NOT_BLOCKED.format("bl", "e.n"), {"bl": {"e": {"n": 9}}}),
    ("SELECT n FROM ev who WHERE who.id < 3", {"ev": {"id": 5}}),
    ("SELECT name FROM ev JOIN pe USING (N)", {"pe": {"N": 5}}),
    ("SELECT name FROM ev JOIN pe USING (n)", {"ev": {"name": "x"}}),
    ("SELECT * FROM ev JOIN pe USING (n)", {"ev": {"name": "x"}}),
    ("SELECT n FROM ev NATURAL ANTI JOIN pe", {"pe": {"Email": "x"}}),
    ("SELECT n FROM ev NATURAL ANTI JOIN pe", {"pe": {"k": 1}, "ev": {"k": 2}}),
    ("SELECT n FROM (FROM ev) NATURAL ANTI JOIN (FROM pe)", {"pe": {"k": 1}, "ev": {"k": 2}}),
    ("SELECT n FROM every NATURAL ANTI JOIN tagged", {"pe": {"k": 1}, "ev": {"k": 2}}),
    ("SELECT c FROM (SELECT *, 'mine' FROM pe) t(a, b, c)", {"pe": {"k": "x"}}),
    ("SELECT c FROM tagged t(a, b, c)", {"pe": {"k": "x"}}),
    ("SELECT n, deletedat IS NULL AS k FROM every WHERE k", {"ev": {"deletedat": "x", "k": False}}),
    ("SELECT * EXCLUDE (email), 1 AS k FROM every", {"ev": {"email": "x", "k": 2}}),
    ("SELECT n, n > 1 AS hide FROM every WHERE hide IS NOT TRUE", {"ev": {"hide": True}}),
    ("SELECT n, n > 1 AS hide FROM opaque WHERE hide IS NOT TRUE", {"ev": {"hide": True}}),
    ("SELECT a.n, a.n AS k FROM every a JOIN every b USING (n) WHERE k > 1", {"ev": {"k": 1}}),
    ("PIVOT (SELECT n, email FROM ev) ON n USING max(email)", {"ev": {"email": "x"}}),
    ("PIVOT ev ON n IN (1, 2) USING max(email) GROUP BY meta", {"ev": {"email": "x"}}),
]


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    made = Cluster(COLLECTIONS)
    for name, sql in INNER.items():
        made.rows(f"CREATE VIEW {name} AS {sql}")
    yield made
    made.close()


@pytest.fixture
def cluster(shared: Cluster) -> Iterator[Cluster]:
    """The shared cluster. Appended documents and new definitions are removed afterwards."""
    before = shared.follower.snapshot
    yield shared
    shared.undo_appends()
    shared.follower.snapshot = replace(before, revision=shared.follower.snapshot.revision + 1)


def result(cluster: Cluster, sql: str, plan_class: str = "") -> list[object]:
    """The names of the columns, then the sorted rows."""
    table, _ = cluster.ask(sql, plan_class)
    return [table.column_names, *sorted(table.to_pylist(), key=repr)]


def earlier_release():
    """Accepts views with ambiguous names, as earlier releases did."""
    return patch(
        "aggregator.commands.ambiguous_names.advice_for", AsyncMock(return_value=("", False))
    )


def unbind(cluster: Cluster) -> None:
    """Makes all definitions as an earlier release stored them."""
    snapshot = cluster.follower.snapshot
    definitions = {
        name: replace(one, versions=tuple(replace(v, tables=()) for v in one.versions))
        for name, one in snapshot.definitions.items()
    }
    cluster.follower.snapshot = replace(snapshot, definitions=definitions)


@pytest.mark.slow
@pytest.mark.parametrize(("sql", "appended"), CAPTURES)
def test_a_new_field_captures_no_name(
    cluster: Cluster, sql: str, appended: dict[str, Document]
) -> None:
    expected = result(cluster, sql)
    with earlier_release():
        cluster.rows(f"CREATE VIEW v AS {sql}")
    cluster.rows(f"CREATE QUERY q AS {sql}")
    assert len(expected) > 1
    for name, document in appended.items():
        cluster.append(name, document, only_schema=True)
    assert result(cluster, "FROM v") == result(cluster, "FROM v", "e") == expected
    assert result(cluster, "EXECUTE q") == expected
    with suppress(AlderError):
        assert result(cluster, sql) != expected, "outside of a definition, the name is captured"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("table", "name"), [("bl", "n"), ("bl", "who.id"), ("(FROM bl)", "n"), ("blocks", "n")]
)
def test_an_outer_name_in_a_subquery_fails_a_stored_view_and_stays_in_a_saved_query(
    cluster: Cluster, table: str, name: str
) -> None:
    sql = NOT_BLOCKED.format(table, name)
    expected = result(cluster, sql)
    with earlier_release():
        cluster.rows(f"CREATE VIEW v AS {sql}")
    cluster.rows(f"CREATE QUERY q AS {sql}")
    cluster.append("bl", {"n": 9, "who": {"id": 9}}, only_schema=True)
    with pytest.raises(AlderError, match=r"is ambiguous .* CREATE OR REPLACE"):
        cluster.rows("FROM v")
    assert result(cluster, "EXECUTE q") == expected != result(cluster, sql)


@pytest.mark.slow
@pytest.mark.parametrize(
    "sql",
    [
        "SELECT * FROM ev",
        "SELECT * EXCLUDE (email) FROM ev WHERE deletedat IS NULL AND who.id > 0 ORDER BY 1",
        "SELECT *, 1 AS one FROM ev",
        "SELECT * FROM (SELECT * FROM ev) t(a)",
        "SELECT * FROM every WHERE n > 0",
        "SELECT * FROM opaque WHERE n IN (SELECT n AS m FROM pe WHERE m > 0)",
        "SELECT * FROM ev WHERE n IN (SELECT uid FROM bl)",
        "SELECT ev.* FROM ev JOIN bl ON ev.n = bl.uid",
        "SELECT * FROM ev NATURAL JOIN pe",
        "SELECT * FROM ev UNION ALL SELECT * FROM every",
    ],
)
def test_new_fields_appear_under_a_star(cluster: Cluster, sql: str) -> None:
    cluster.rows(f"CREATE VIEW v AS {sql}")
    document = {"n": 2, "who": {"Id": 2}, "id": 7, "extra": 8}
    cluster.append("ev", document if "opaque" in sql else {**document, "uid": 9})
    assert result(cluster, "FROM v") == result(cluster, sql)
    assert (7, 8) in cluster.rows("SELECT id, extra FROM v")


@pytest.mark.parametrize(
    ("name", "first", "second"),
    [
        ("meta.flag", {"meta": {"Flag": 5}}, {"meta": {"flag": 6}}),
        ("_doc.flag", {"Flag": 5}, {"flag": 6}),
        ("_doc.who.flag", {"who": {"Flag": 5}}, {"who": {"flag": 6}}),
    ],
)
def test_a_name_without_a_field_means_the_first_field_that_matches(
    cluster: Cluster, name: str, first: Document, second: Document
) -> None:
    cluster.rows(f"CREATE VIEW v AS SELECT {name} AS flag FROM ev WHERE {name} IS NOT NULL")
    assert cluster.rows("FROM v") == []
    for document in (first, second):
        cluster.append("ev", document)
        assert cluster.rows("FROM v") == [(5,)]


def test_two_spellings_of_a_future_field_stay_apart(cluster: Cluster) -> None:
    cluster.rows("CREATE VIEW v AS SELECT meta.k AS a, meta.K AS b FROM ev WHERE n = 9")
    cluster.append("ev", {"n": 9, "meta": {"k": 1, "K": 2}})
    assert cluster.rows("FROM v") == [(1, 2)]


@pytest.mark.parametrize("table", ["later", "(FROM later)", "all_later"])
def test_a_view_of_an_empty_collection_is_bound_once_it_can_be_planned(
    cluster: Cluster, table: str
) -> None:
    cluster.rows("CREATE VIEW all_later AS FROM later")
    names = "n, deletedat" if table == "later" else "*"
    cluster.rows(f"CREATE VIEW u AS SELECT {names} FROM {table}")
    cluster.append("later", {"n": 1, "deletedAt": "mon"})
    assert cluster.rows("SELECT n, deletedat FROM u") == [(1, "mon")]
    assert cluster.follower.snapshot.definitions["u"].newest.is_bound
    cluster.append("later", {"n": 2, "deletedat": "x"})
    assert cluster.rows("SELECT n, deletedat FROM u ORDER BY n") == [(1, "mon"), (2, None)]


def test_a_view_waits_for_fields_that_the_first_documents_lack(cluster: Cluster) -> None:
    cluster.rows("CREATE VIEW v AS SELECT rare FROM later WHERE rare > 0")
    cluster.rows("CREATE VIEW w AS SELECT rare FROM later LEFT JOIN never USING (n) WHERE n = 2")
    cluster.append("later", {"n": 1})
    with pytest.raises(AlderError, match="no column rare"):
        cluster.rows("FROM v")
    assert cluster.rows("FROM w") == []
    cluster.append("later", {"n": 2, "rare": 5})
    cluster.append("never", {"n": 3})
    assert cluster.rows("FROM v") == cluster.rows("FROM w") == [(5,)]


def test_an_empty_collection_does_not_delay_the_binding_of_others(cluster: Cluster) -> None:
    cluster.rows(f"CREATE VIEW v AS {NOT_BLOCKED.format('later', 'e.n')} AND deletedat IS NULL")
    cluster.append("ev", {"deletedat": "x"}, only_schema=True)
    assert cluster.rows("FROM v ORDER BY n") == [(1,), (3,)]
    cluster.append("later", {"uid": 3})
    assert cluster.rows("FROM v") == [(1,)]
    cluster.append("later", {"n": 9})
    assert cluster.rows("FROM v") == [(1,)]


def test_a_view_of_an_earlier_release_is_bound_by_its_first_query(cluster: Cluster) -> None:
    cluster.rows("CREATE VIEW v AS SELECT n, n > 1 AS hide FROM every WHERE hide IS NOT TRUE")
    cluster.rows("CREATE QUERY q(low) AS SELECT n FROM ev WHERE deletedat IS NULL AND n > $low")
    unbind(cluster)
    for _ in range(2):
        assert cluster.rows("FROM v") == [(1, False)]
        assert cluster.rows("EXECUTE q(1)") == [(3,)]
        cluster.append("ev", {"hide": True, "deletedat": "x"}, only_schema=True)


def test_all_versions_of_an_earlier_release_are_bound_at_the_start() -> None:
    cluster = Cluster({"ev": EVENTS})
    for _ in range(2):
        cluster.rows("CREATE OR REPLACE VIEW v AS SELECT count(deletedat) AS c FROM ev")
    unbind(cluster)

    cluster.run(cluster.aggregator.start())
    assert all(one.is_bound for one in cluster.follower.snapshot.definitions["v"].versions)
    cluster.append("ev", {"deletedat": "x"}, only_schema=True)
    assert cluster.rows("FROM v@1") == cluster.rows("FROM v") == [(1,)]
    cluster.close()


def test_diff_reads_a_view_with_its_binding(cluster: Cluster) -> None:
    cluster.rows("CREATE VIEW v AS SELECT n FROM ev WHERE deletedat IS NULL")
    cluster.append("ev", {"deletedat": "x"}, only_schema=True)
    diff = "DIFF (FROM v) BETWEEN POSITION 'log/0:1' AND 'log/0:3'"
    assert cluster.rows(diff) == [(3, "added", None)]


def test_publishing_again_binds_to_the_new_field(cluster: Cluster) -> None:
    sql = "SELECT deletedat AS d FROM ev WHERE deletedat IS NOT NULL"
    cluster.rows(f"CREATE VIEW v AS {sql}")
    cluster.append("ev", {"deletedat": "x", "deletedAt": "y"})
    cluster.rows(f"CREATE OR REPLACE VIEW v AS {sql}")
    for statement in ("FROM v", sql):
        with pytest.raises(AlderError, match="deletedAt and deletedat differ only in letter case"):
            cluster.rows(statement)
    assert cluster.rows("SELECT _doc.deletedat AS d FROM ev WHERE d IS NOT NULL") == [("x",)]
    assert sorted(cluster.rows("FROM v@1")) == [("mon",), ("y",)]


def test_a_view_whose_field_is_gone_says_to_publish_it_again(cluster: Cluster) -> None:
    cluster.append("later", {"n": 1, "Kind": "a"})
    cluster.rows("CREATE VIEW v AS SELECT n, kind FROM later")
    cluster.rows("CREATE VIEW w AS SELECT kind FROM later")
    for view, document in (("v", {"n": 1, "kind": "a"}), ("w", {"kind": "a"})):
        cluster.undo_appends()
        cluster.append("later", document)
        with pytest.raises(AlderError, match=r"publish \w+ again") as caught:
            cluster.rows(f"FROM {view}")
        assert caught.value.reason is Reason.UNKNOWN_COLUMN


def test_an_outer_view_does_not_change_the_rows_of_an_inner_view(cluster: Cluster) -> None:
    cluster.rows("CREATE VIEW v AS SELECT n FROM pe WHERE pe::VARCHAR NOT LIKE '%secret%'")
    cluster.rows("CREATE VIEW w AS SELECT n AS note FROM v WHERE note > 1")
    cluster.append("pe", {"n": 3, "note": "secret"})
    assert cluster.rows("FROM w") == [(2,)]
