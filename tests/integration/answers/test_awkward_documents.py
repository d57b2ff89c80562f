"""Queries, views, subscriptions, rollups and writes are exact over awkward documents.

Each test compares with the reference model, before and after rows of other types arrive.
``--seed`` generates other documents and statements.
"""

import random
import re
from dataclasses import replace
from itertools import count

import awkward
import pytest
import strict_writes
import values
import volume
from awkward_statements import AwkwardStatements, ExactStatement
from every_way import Asked
from listening_server import listening
from subscribers import Subscriber
from waiting import eventually

from alder.client import Error
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

DOCUMENTS, LATE = 48, 3
NUMBERS = count()


class Docs:
    """A collection with segments and a live tail, and the documents that it should have."""

    def __init__(self, admin, rng, options="shards = 2", make=awkward.documents):
        self.admin, self.rng, self.name = admin, rng, f"docs{next(NUMBERS)}"
        self.documents, self.earlier = [], []
        admin.execute(f"CREATE TABLE {self.name} {awkward.DECLARED} WITH ({options})")
        self.append(make(rng, DOCUMENTS))

    def append(self, documents):
        self.documents += documents
        self.earlier += documents
        self.token = self.admin.append(self.name, map(awkward.sent, documents))
        self.admin.execute(f"SELECT count(*) FROM {self.name}", min_positions=self.token)

    def append_late(self):
        self.append(awkward.documents(self.rng, LATE, len(self.earlier), late=True))

    def statements(self, seed=None):
        rng = self.rng if seed is None else random.Random(seed)
        return AwkwardStatements(rng, self.documents, self.earlier)

    def named(self, sql, name=None):
        return re.sub(r"\bdocs\b", name or self.name, sql)

    def difference(self, statement, name=None):
        sql = self.named(statement.sql, name)
        try:
            rows = self.admin.execute(sql).fetchall()
        except Error as error:
            return [f"{sql}\n  {error}"]
        wrong = [row for row in rows if row not in statement.expected]
        missing = [row for row in statement.expected if row not in rows]
        told = f"{sql}\n  wrong: {wrong!s:.200}\n  missing: {missing!s:.200}"
        return [] if statement.is_answered_by(rows) else [told]


def assert_none(differences):
    if differences:
        pytest.fail("\n".join([f"{len(differences)} differ", *differences[:25]]), pytrace=False)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    leaf = LeafSettings(seal_rows=16, merge_factor=0, accelerate_every_s=0.2)
    root, settings = tmp_path_factory.mktemp("awkward"), StandaloneSettings(leaf=leaf)
    with listening(root, auth=True, postgres=False, http=False, leaves=2, settings=settings) as one:
        yield one


@pytest.fixture
def admin(server):
    with server.connect() as connection:
        yield connection


@pytest.fixture
def rng(request):
    return random.Random(f"{request.config.getoption('--seed')} {request.node.name}")


@pytest.mark.parametrize("shards", [pytest.param(1, marks=pytest.mark.quick), 2])
def test_queries(admin, rng, shards):
    docs, differences = Docs(admin, rng, f"shards = {shards}"), []
    for _ in range(2):
        for _ in range(volume.size(40 * shards, 1250)):
            differences += docs.difference(docs.statements().any())
        docs.append_late()
    assert_none(differences)


def test_queries_by_every_access_path(admin, rng):
    docs, asked = Docs(admin, rng), Asked(admin)
    for _ in range(2):
        for _ in range(volume.size(15, 200)):
            statement = docs.statements().any()
            asked.in_every_way(replace(statement, sql=docs.named(statement.sql)))
        docs.append_late()
    assert_none(asked.differing)


def test_views_that_were_published_before_the_late_rows(admin, rng):
    docs, seeds = Docs(admin, rng), [rng.random() for _ in range(volume.size(25, 400))]
    names = ", ".join(
        ['id, part, owner, o, items, a, "a.b"', *awkward.SCALARS, *awkward.DECIMALS, *awkward.LISTS]
    )
    admin.execute(f"CREATE VIEW {docs.name}_all AS SELECT {names} FROM {docs.name} WHERE id >= 0")
    docs.append_late()
    statements = (docs.statements(seed).any() for seed in seeds)
    usable = [one for one in statements if '"Name"' not in one.sql]
    assert_none([told for one in usable for told in docs.difference(one, f"{docs.name}_all")])


def test_subscriptions(admin, rng):
    docs = Docs(admin, rng)
    kinds = ["filtered", "filtered", "grouped", "joined"] * volume.size(3, 15)
    subscribers = [
        Subscriber(admin, docs.named(getattr(docs.statements(), kind)().sql)) for kind in kinds
    ]
    changes = [
        lambda: docs.append(awkward.documents(rng, 5, len(docs.earlier))),
        docs.append_late,
        lambda: admin.execute(f"DELETE FROM {docs.name} WHERE id % 3 = 0"),
        lambda: admin.execute(f"DELETE FROM {docs.name}"),
    ]
    for change in changes:
        change()
        for one in subscribers:
            one.wait_for(admin.log_end(docs.name))
            rows = admin.execute(one.sql).fetchall()
            assert ExactStatement(one.sql, rows, False).is_answered_by(one.states[-1][1]), one.sql
    for one in subscribers:
        one.close()


def test_leaves_compute_the_extremes_of_every_field(admin, rng):
    docs = Docs(admin, rng)
    docs.append_late()
    for field in awkward.FIELDS:
        calls = f"min({field.sql}), max({field.sql}), arg_max(id, {field.sql})"
        [(plan,), *_] = admin.execute(f"EXPLAIN SELECT part, {calls} FROM {docs.name} GROUP BY 1")
        assert plan.startswith("class partials"), field.sql


def test_aggregates_of_long_integers_combine_across_leaves(admin, rng):
    docs, first = Docs(admin, rng), 10**50
    numbers, n = range(first, first + DOCUMENTS), f"'{first}'::BIGNUM + id::BIGNUM"
    sql = f"SELECT min({n}), max({n}), sum({n}), arg_max({n}, id) FROM {docs.name}"
    expected = numbers[0], numbers[-1], sum(numbers), numbers[-1]
    assert admin.execute(sql).fetchall() == [tuple(map(str, expected))]
    groups = admin.execute(f"SELECT {n} FROM {docs.name} GROUP BY 1 ORDER BY 1")
    assert groups.fetchall() == [(str(one),) for one in numbers]


def test_rollups(admin, rng):
    docs, seeds = Docs(admin, rng), [rng.random() for _ in range(volume.size(8, 60))]
    views = {f"{docs.name}_{number}": seed for number, seed in enumerate(seeds)}
    for view, seed in list(views.items()):
        sql = docs.named(docs.statements(seed).grouped().sql)
        admin.execute(f"CREATE VIEW {view} AS {sql}")
        if "DISTINCT" not in sql:
            admin.execute(f"ALTER VIEW {view} SET (accelerate = true)")
    differences, engines = [], set()
    for _ in range(2):
        eventually(lambda: all(one[4] == one[5] for one in admin.execute("SHOW VIEWS")), "rollups")
        for view, seed in views.items():
            statement = replace(docs.statements(seed).grouped(), sql=f"FROM {view}")
            differences += docs.difference(statement)
            cursor = admin.execute(statement.sql)
            cursor.fetchall()
            engines.update(cursor.trailer.collections[0].engines)
        docs.append_late()
    assert_none(differences)
    assert "stored" in engines


@pytest.mark.parametrize("options", ["shards = 2", "key = 'id'"])
def test_writes_change_exactly_the_matching_rows(admin, rng, options):
    docs = Docs(admin, rng, options)
    for step in range(volume.size(8, 100)):
        condition, rest = docs.statements().condition(), rng.randrange(2)
        matches = [one for one in docs.documents if one["id"] % 2 == rest and condition.holds(one)]
        where = docs.named(f"WHERE d.id % 2 = {rest} AND {condition.sql}")
        [(deleted, _)] = admin.execute(f"DELETE FROM {docs.name} AS d {where}").fetchall()
        assert deleted == len(matches), where
        docs.documents[:] = [one for one in docs.documents if one not in matches]
        docs.append(awkward.documents(rng, deleted + 1, len(docs.earlier), late=step == 3))
        assert_none(docs.difference(docs.statements().selected()))


@pytest.mark.parametrize("options", ["shards = 2", "key = 'id'"])
def test_a_write_is_refused_or_does_what_a_strict_model_does(admin, rng, options):
    docs = Docs(admin, rng, options, strict_writes.documents)
    steps, refused, changed = volume.size(60, 600), 0, 0
    for step in range(steps):
        write = strict_writes.generate(docs.statements(), docs.earlier)
        before = {one["id"]: one["mark"] for one in docs.documents}
        end, expected = admin.log_end(docs.name), write.marks
        try:
            admin.execute(docs.named(write.sql))
        except Error as error:
            if not re.match("nothing was changed", error.message):
                raise
            assert admin.log_end(docs.name) == end, write.sql
            expected, refused = before, refused + 1
        rows = admin.execute(f"SELECT id, mark FROM {docs.name}").fetchall()
        assert (dict(rows), len(rows)) == (expected, len(expected or ())), write.sql
        changed += expected != before
        kept = [one for one in docs.documents if one["id"] in expected]
        docs.documents[:] = [one | {"mark": expected[one["id"]]} for one in kept]
        if missing := DOCUMENTS - len(kept):
            docs.append(strict_writes.documents(rng, missing, len(docs.earlier), step > steps / 4))
    assert min(refused, changed) > steps / 10


CONDITIONS = (
    "d.{field} IN (SELECT m.tenant FROM {members} m WHERE m.name = current_user)",
    "d.{field} = (SELECT m.tenant FROM {members} m WHERE m.name = current_user)",
    "d.{field} = ANY (SELECT m.tenant FROM {members} m WHERE m.name = current_user)",
    "EXISTS (FROM {members} m WHERE m.name = current_user AND m.tenant = d.{field})",
    "list_contains((SELECT list(tenant) FROM {members} WHERE name = current_user), d.{field})",
    "d.{field} IN (SELECT tenant FROM {members} WHERE name = current_user)",
)


@pytest.mark.parametrize("own", [awkward.ID, str(awkward.ID), 2**64 + 1, float(awkward.ID)])
def test_tenant_views_show_only_the_rows_of_the_tenant(server, admin, rng, own):
    docs = Docs(admin, rng)
    members, views = f"{docs.name}_members", {}
    admin.execute(f"CREATE TABLE {members} (name text, tenant json)")
    for number, condition in enumerate(CONDITIONS * volume.size(1, 12)):
        field = docs.statements().field()
        where = condition.format(field=field.sql, members=members)
        views[f"tenant_{docs.name}_{number}"] = field
        admin.execute(f"CREATE VIEW {[*views][-1]} AS SELECT d.id FROM {docs.name} d WHERE {where}")
    admin.access.grant("tenants", "query", on="tenant_*")
    token = admin.access.create_token("ann", ["tenants"]).secret
    arrivals = [{"name": "eve"}, {"name": "ann", "tenant": own}]
    arrivals += [{"name": "bob", "tenant": one} for one in (awkward.ID + 1, 42.0, "demo")]
    with server.connect(token=token) as ann:
        for end, member in enumerate(arrivals, 1):
            admin.execute(f"FROM {members}", min_positions=admin.append(members, [member]))
            tenant = own if end > 1 else None
            known = values.kinds(one.get("tenant") for one in arrivals[:end]) or {"number"}
            for view, field in views.items():
                kinds = field.kinds(docs.documents) or {"number"}
                expected = [
                    (one["id"],)
                    for one in docs.documents
                    if values.compare_values("=", field.of(one), tenant, kinds, known)
                ]
                assert sorted(ann.execute(f"FROM {view}")) == expected, (view, field, member)
            if end == 2:
                docs.append_late()
