"""Every generated form of a selective query returns DuckDB's rows, on both protocols.

The forms are those of the benchmark `query-forms`. The events are in several segments and a live
tail. ``--seed`` generates other events and forms.
"""

import json
import random
from contextlib import closing
from itertools import product

import duckdb
import psycopg
import pyarrow as pa
import pytest
import volume
from asked_shard import calls_of
from listening_server import listening
from waiting import eventually

from alder.client import Error
from alder_common.engine import prepared_connection
from alder_common.fragments import physical_plan
from alder_server.serve.standalone import StandaloneSettings
from bench.generators import visits
from bench.harness import form_clients
from bench.harness.form_clients import PROTOCOLS, Calls, Clients, Reference
from bench.queries import forms
from leaf.query.scan import Scan
from leaf.query.search_groups import SearchGroups
from leaf.segment import descriptions, member_choice
from leaf.segment.list_pages import ListPages
from leaf.segment.members import Members
from leaf.segment.page_reader import PageReader
from leaf.settings import LeafSettings

SEGMENT_ROWS, SEGMENTS, TAIL_ROWS = 1_500, 4, 600
SIZE = visits.Size(SEGMENT_ROWS * SEGMENTS + TAIL_ROWS, tenants=3)
STRINGS = (
    "",
    'a "b" \\ /',
    "line\nbreak\t\x01",
    "größe",
    "日本語 7",
    "😀",
    "\u2028",
    "50%_",
    "null",
)
FLOATS = (0.1, 1 / 3, 1e-7, 1.5e21, 12.0, 12, 0, 123456789.125)
REQUIRED = ("id", "ts")
"""These fields stay as they are: ``id`` breaks ties, and DuckDB casts ``ts``."""


def awkward(rng, value, key=""):
    """The value, with a few of its parts missing, null, empty, reordered or hard to print."""
    chance = rng.random()
    if key and chance < 0.04:
        return None
    if isinstance(value, dict):
        members = [(name, awkward(rng, one, name)) for name, one in value.items()]
        members = [member for member in members if rng.random() > 0.04]
        if key and rng.random() < 0.1:
            members.append((rng.choice(['odd "key"', "schlüssel"]), rng.choice([{}, [], 1, "x"])))
        if rng.random() < 0.3:
            rng.shuffle(members)
        return {} if key and chance < 0.08 else dict(members)
    if isinstance(value, list):
        return [] if chance < 0.12 else [awkward(rng, one, f"{key}[]") for one in value]
    if isinstance(value, float) and chance < 0.3:
        return rng.choice(FLOATS)
    if isinstance(value, str) and chance < 0.15:
        return rng.choice(STRINGS)
    return value


def event_line(rng, number, is_awkward):
    event = visits.event(rng, number, SIZE)
    if not is_awkward:
        return json.dumps(event, separators=(",", ":")).encode()
    event = awkward(rng, event) | {name: event[name] for name in REQUIRED}
    separators = rng.choice([(",", ":"), (", ", ": ")])
    return json.dumps(event, ensure_ascii=rng.random() < 0.5, separators=separators).encode()


def load(admin, lines, shards):
    admin.execute(f"CREATE TABLE {forms.EVENTS} (id bigint) WITH (shards = {shards})")
    for first in range(0, len(lines), SEGMENT_ROWS):
        token = admin.append(forms.EVENTS, lines[first : first + SEGMENT_ROWS])
        admin.execute(f"SELECT count(*) FROM {forms.EVENTS}", min_positions=token).fetchall()
        eventually(lambda: max(tail_rows(admin)) < SEGMENT_ROWS // shards, "sealed segments")
    assert sum(tail_rows(admin)) > 0
    assert all(shard.segments > 1 for shard in admin.status().shards(forms.EVENTS))


def tail_rows(admin):
    return [shard.tail_rows for shard in admin.status().shards(forms.EVENTS)]


def differences(clients, reference, calls, form, tenant):
    """Runs a form repeatedly, because later runs take their plans from caches."""
    for protocol in PROTOCOLS:
        for other in (0, 1, 0)[: int(volume.size(2, 3))]:
            call = calls.draw(form, (tenant + other) % SIZE.tenants)
            try:
                difference = reference.difference(call, clients.run(protocol, call))
            except (Error, psycopg.Error) as error:
                difference = f"{call.sql()} failed: {error}"
            if difference:
                yield f"{form.name} ({form.describe()}), {protocol}: {difference}"
                return


@pytest.fixture(autouse=True)
def routes_of_large_collections(monkeypatch):
    """The events are too few to be searched as those of an application would be."""
    for name in ("SEARCHED_ROWS_MIN", "WHOLE_ROWS_MAX", "TOP_N_ROWS_MIN"):
        monkeypatch.setattr(physical_plan, name, 0)
    monkeypatch.setattr(physical_plan, "PICKED_SHARE", 8)


@pytest.mark.parametrize("round_number", range(int(volume.size(1, 12))))
def test_forms_return_the_rows_of_duckdb(tmp_path, request, round_number):
    seed = (request.config.getoption("--seed") or 0) + round_number
    rng, shards = random.Random(seed), 1 + seed % 2
    # The first segment has only regular events, since a leaf may store those in another way.
    lines = [event_line(rng, n, is_awkward=n >= SEGMENT_ROWS) for n in range(SIZE.events)]
    (path := tmp_path / "events.jsonl").write_bytes(b"\n".join(lines))
    generated = forms.generate(seed, int(volume.size(30, 150)))
    all_forms = [
        forms.base_form(),
        *forms.single_changes(seed)[:: int(volume.size(3, 1))],
        *generated,
    ]
    leaf = LeafSettings(seal_rows=SEGMENT_ROWS // shards, merge_factor=0, seal_age_s=1e6)
    with (
        listening(
            tmp_path, auth=True, http=False, settings=StandaloneSettings(leaf=leaf)
        ) as server,
        server.connect() as admin,
        closing(Clients(admin, server.connect, server.pg_port)) as clients,
        closing(Reference(path)) as reference,
    ):
        load(admin, lines, shards)
        form_clients.define(admin, all_forms)
        calls = Calls(SIZE, seed)
        wrong = [
            difference
            for number, form in enumerate(all_forms)
            for difference in differences(clients, reference, calls, form, number)
        ]
        # Equal results prove little if they are empty.
        assert len(reference.run(calls.draw(forms.base_form(), 0)).rows) > 5
    if wrong:
        pytest.fail("\n".join([f"--seed {seed}: {len(wrong)} differ", *wrong[:25]]), pytrace=False)


def test_no_form_needs_a_statement_in_duckdb(tmp_path, monkeypatch):
    rng, statements = random.Random(1), []
    lines = [event_line(rng, number, is_awkward=False) for number in range(SIZE.events)]
    all_forms = [forms.base_form(), *forms.single_changes(1), *forms.generate(1, 12)]
    all_forms.append(forms.Form("computed", {}, projection="*", wrapper="transforming view"))
    for name in ("_execute", "_prepare", "relation"):
        method = getattr(prepared_connection.PreparedConnection, name)

        def counted(*given, name=name, method=method, **named):
            statements.append(name)
            return method(*given, **named)

        monkeypatch.setattr(prepared_connection.PreparedConnection, name, counted)
    leaf = LeafSettings(seal_rows=SEGMENT_ROWS, merge_factor=0, seal_age_s=1e6)
    settings = StandaloneSettings(leaf=leaf)
    with (
        listening(tmp_path, auth=True, http=False, settings=settings) as server,
        server.connect() as admin,
        closing(Clients(admin, server.connect, server.pg_port)) as clients,
    ):
        load(admin, lines, 1)
        form_clients.define(admin, all_forms)
        calls, needed = Calls(SIZE, 1), {}
        for form in all_forms:
            for tenant in (0, 0, 1, 2):
                statements.clear()
                clients.run(PROTOCOLS[0], calls.draw(form, tenant))
            needed[form.describe()] = statements.copy()
    assert {name: own for name, own in needed.items() if own} == {}


SPELLINGS = (
    *("1", "-0", "-0.0", "1.50", "2.5", "1e3", "1e-7", "1E+21", "0.00001", "12345678901.5", "true"),
    *(
        "18446744073709551616",
        '"x"',
        '"3e5"',
        '"é"',
        r'"\u00e9"',
        r'"a\"b"',
        r'"\u001f\n"',
        r'"\/"',
    ),
    *("null", "{}", "[]", "[1, 2]", '["a", "b"]', "[1.5,2e30]", '[{"b": 1.0}, 2]', '"\ue000"'),
    *('{"b": 1, "b": 2}', '{"b": {"0": 7}}', '{ "b" : [true, null] }', '{"b": "null"}'),
)
"""JSON values that are written in several ways, or that a template may not reproduce."""
SELECTED = (
    "_doc",
    "*",
    "o, o.a, o.a.b, p",
    "tags, numbers, flags, halves, _id, _offset",
    "upper(o::VARCHAR), tags[1], len(numbers)",
)


def spelled_line(rng, number, shapes):
    """A document of one of some shapes, so that most documents have a template."""
    a, p, space = rng.choice(shapes)
    if rng.random() < 0.05:
        a = rng.choice(SPELLINGS)
    size = number // 100 if number < SEGMENT_ROWS else rng.randrange(4)
    lists = {
        "tags": rng.choices(["x", "", "é", f"t{number}"], k=size),
        "numbers": [rng.choice([number, -1 << 60, None]) for _ in range(size)],
        "flags": [rng.random() < 0.5 for _ in range(size)],
        "halves": [rng.randrange(99) + 0.5 for _ in range(size)],
    }
    lists = {name: one for name, one in lists.items() if rng.random() < 0.98}
    if number % 5:  # No template has a placeholder for these lists.
        lists = {name: lists[name] for name in ("tags", "flags") if name in lists}
    own = f'"id":{space}{number},{space}"k":{space}"k{rng.randrange(300)}"'
    objects = f'"o":{space}{{"a":{space}{a},{space}"n":{space}{number}}},"p":{p}'
    return f"{{{own},{objects},{json.dumps(lists, separators=(',' + space, ':'))[1:]}".encode()


@pytest.mark.parametrize("seed", range(int(volume.size(1, 12))))
def test_objects_lists_and_documents_are_spelled_as_by_a_scan(tmp_path, monkeypatch, seed):
    rng, lines = random.Random(seed), []
    for first in range(0, SIZE.events, SEGMENT_ROWS):
        objects = ['{"c": "x"}', '{"c": 2.5}', "null", f'{{"c": {rng.choice(SPELLINGS)}}}']
        shapes = [
            (one, rng.choice(objects), rng.choice(["", " "])) for one in rng.sample(SPELLINGS, 9)
        ]
        numbers = range(first, min(first + SEGMENT_ROWS, SIZE.events))
        lines += [spelled_line(rng, number, shapes) for number in numbers]
    fills = calls_of(monkeypatch, descriptions, "describe_template")
    leaf = LeafSettings(seal_rows=SEGMENT_ROWS, merge_factor=0, seal_age_s=1e6)
    settings = StandaloneSettings(leaf=leaf)
    with (
        listening(tmp_path, http=False, postgres=False, settings=settings) as server,
        server.connect() as picking,
        server.connect() as scanning,
    ):
        load(picking, lines, 1)
        scanning.execute("SET direct_lookup = false")
        for key in range(int(volume.size(60, 300))):
            where = f"k = 'k{key}' {rng.choice(['', 'AND id % 8 = 0', 'AND id < 1500'])}"
            sql = (
                f"SELECT {rng.choice(SELECTED)} FROM {forms.EVENTS} WHERE {where} ORDER BY id DESC"
            )
            found, expected = (one.execute(sql).fetch_arrow_table() for one in (picking, scanning))
            assert found.schema.equals(expected.schema, check_metadata=True), sql
            assert found.to_pylist() == expected.to_pylist(), sql
    assert len(fills) > SEGMENTS


MEMBER_TEXTS = ('"s"', '""', r'"a\"b\\"', r'"\u00e9\/"', '"é%s"', r'"\n\u0001"', "null")
MEMBER_NUMBERS = ("1.50", "2.5", "-0.0", "1e3", "1e-7", "0.00001", "12345678901.5", "17.0", "null")
STORED_AS_JSON = ("items", "_doc", "*")
READ_AS_STRUCTS = (
    "items[1].sku::VARCHAR, len(items)",
    "len(items), len(tags)",
    "items[2], items[1].size",
    "list_transform(items, lambda x: x.price), items[-1].gift, items[1].late",
    "list_transform(items, lambda x: list_transform(x.parts, lambda y: y.n))",
    "items[1].parts[1].name::VARCHAR, len(items[1].parts), items",
)


def item_text(rng, number, segment):
    """Segment 0 lacks the nested lists, and only the later segments have the member ``late``."""
    parts = [{"n": number + at, "name": f"n{rng.randrange(9)}"} for at in range(rng.randrange(3))]
    members = {
        "sku": rng.choice([f'"s{number}"'] * 20 + [*MEMBER_TEXTS]),
        "price": rng.choice([f"{number % 97}.25"] * 20 + [*MEMBER_NUMBERS]),
        "gift": rng.choice(["true", "false"]),
        "size": f'{{"w": {rng.randrange(-5, 5)}}}',
        **({"parts": json.dumps(parts)} if segment else {}),
        **({"late": str(-number << 40)} if segment > 1 else {}),
    }
    own = [f'"{key}":{text}' for key, text in members.items() if rng.random() < 0.9]
    return "null" if rng.random() < 0.02 else f"{{{','.join(own)}}}"


def listed_line(rng, number):
    """Segment 2 has too few lists to store members, and segment 3 keeps its values in the text."""
    segment = number // SEGMENT_ROWS
    items = [item_text(rng, number, segment) for _ in range(rng.choice([0, 1, 2, 2, 3]))]
    has_list = rng.random() < {2: 0.03, 3: 0.11}.get(segment, 0.9)
    own = f',"items":[{",".join(items)}]' if has_list else rng.choice(["", ',"items":null'])
    return f'{{"id":{number},"k":"k{rng.randrange(200)}","tags":["t"]{own}}}'.encode()


@pytest.mark.parametrize("seed", range(int(volume.size(1, 6))))
def test_lists_of_objects_are_read_for_the_candidates_alone(tmp_path, monkeypatch, seed):
    rng = random.Random(seed)
    monkeypatch.setattr(member_choice, "TEXT_BYTES_MIN", 16 << 10)
    leaf = LeafSettings(seal_rows=SEGMENT_ROWS, merge_factor=0, seal_age_s=1e6)
    settings = StandaloneSettings(leaf=leaf)
    with (
        listening(tmp_path, http=False, postgres=False, settings=settings) as server,
        server.connect() as picking,
        server.connect() as scanning,
    ):
        load(picking, [listed_line(rng, number) for number in range(SIZE.events)], 1)
        scanning.execute("SET direct_lookup = false")
        scans = calls_of(monkeypatch, Scan, "__init__")
        by_segment = calls_of(monkeypatch, ListPages, "_member_rows")
        offsets = calls_of(monkeypatch, Members, "offsets")
        for key in range(int(volume.size(90, 200))):
            selected = (*STORED_AS_JSON, *READ_AS_STRUCTS)[key % 9]
            more = rng.choice(["", "", "AND id < 3000", "AND id % 1500 < 99", "AND len(items) > 1"])
            sql = f"SELECT id, {selected} FROM {forms.EVENTS} WHERE k = 'k{key}' {more}"
            sql += " ORDER BY 1 DESC"
            expected = scanning.execute(sql).fetch_arrow_table()
            for calls in (scans, by_segment, offsets):
                calls.clear()
            found = picking.execute(sql).fetch_arrow_table()
            assert found.schema.equals(expected.schema, check_metadata=True), sql
            assert found.to_pylist() == expected.to_pylist(), sql
            assert not scans, sql
            assert not by_segment, sql
            assert not any(getattr(members, "stored", ()) for members, _ in offsets), sql


EQUALITIES = {
    "u = {a} OR u = {b}": True,
    "u = ANY([{a}, {b}])": True,
    "({a} IS NULL OR u = {a})": True,
    "({a}::BIGINT IS NULL OR u = {a}) AND (NULL IS NULL OR s = 'none')": True,
    "(u = {a} AND id % 2 = 0) OR (u IN ({b}, 7) AND s <> 's1')": True,
    "(u, s) IN (({a}, 's1'), ({b}, 's2'), (3, 's0'))": True,
    "(u, s) = ({a}, 's2')": True,
    "u = {a} OR id = {b} OR request = 'r77'": True,
    "u = {a} OR id > {b}": False,
    "u = {a} OR u IS NULL": False,
    "NOT (u = {a} OR u = {b})": False,
    "TRY_CAST('x' AS BIGINT) IS NULL OR u = {a}": False,
    "flag AND id % 200 > {a}": True,
    "NOT flag": True,
    "flag IS TRUE": True,
    "flag IS FALSE AND u IN ({a}, {b})": True,
    "flag AND (u = {a} OR id = {b})": True,
    "u IS NOT DISTINCT FROM {a}": True,
    "u NOT IN ({a}, {b}, 7)": True,
    "u = {a} AND s NOT IN ('s1', 'none')": True,
    "flag IS NOT TRUE": False,
    "NOT (flag IS FALSE)": False,
    "u IS TRUE": False,
    "u IS NOT DISTINCT FROM NULL": False,
    "u NOT IN ({a}, NULL)": False,
}
"""Conditions, and whether indexes are used for them."""


def test_equalities_use_indexes_however_they_are_written(tmp_path):
    rng, count = random.Random(1), 2 * SEGMENT_ROWS + TAIL_ROWS
    rows = [
        {"id": n, "u": rng.choice([n % 200] * 9 + [None]), "s": f"s{n % 3}", "request": f"r{n}"}
        | {"flag": rng.choice([True, False, False, None])}
        for n in range(count)
    ]
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=SEGMENT_ROWS, merge_factor=0))
    with (
        listening(tmp_path, http=False, postgres=False, settings=settings) as server,
        server.connect() as admin,
        duckdb.connect() as reference,
    ):
        load(admin, [json.dumps(row).encode() for row in rows], 1)
        reference.register(forms.EVENTS, pa.Table.from_pylist(rows))
        for (where, is_narrowed), columns in product(
            EQUALITIES.items(), ["id", "count(*)", "count(*), sum(id)"]
        ):
            sql = f"SELECT {columns} FROM {forms.EVENTS} WHERE {where} ORDER BY 1"
            for _ in range(3):
                values = {name: rng.randrange(200) for name in "ab" if f"{{{name}}}" in sql}
                expected = reference.execute(sql.format(**values)).fetchall()
                assert admin.execute(sql.format(**values)).fetchall() == expected, sql
                assert admin.execute(sql.format(a="$a", b="$b"), values).fetchall() == expected, sql
            report = admin.execute(f"EXPLAIN {sql.format(a='$a', b='$b')}", values).fetchall()
            assert ("for indexes: no condition" not in str(report)) == is_narrowed, sql


@pytest.mark.parametrize("condition", ["n % 2 = 0", "flag", "n NOT IN (1, 2)"])
def test_top_n_builds_only_the_objects_that_it_returns(tmp_path, monkeypatch, condition):
    count = 2 * SEGMENT_ROWS + TAIL_ROWS
    rows = [
        {"id": n, "u": n % 50, "n": n // 50, "flag": n % 100 < 50, "page": {"ms": n}}
        for n in range(count)
    ]
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=SEGMENT_ROWS, merge_factor=0))
    with (
        listening(tmp_path, http=False, postgres=False, settings=settings) as server,
        server.connect() as admin,
    ):
        load(admin, [json.dumps(row).encode() for row in rows], 1)
        fetches = calls_of(monkeypatch, PageReader, "fetch")
        sql = f"SELECT page FROM {forms.EVENTS} WHERE u = 7 AND {condition} ORDER BY n, id LIMIT 3"
        found = [json.loads(page)["ms"] for (page,) in admin.execute(sql).fetchall()]
        assert found == ([7, 157, 207] if "NOT IN" in condition else [7, 107, 207])
        assert [len(rows) for _, outputs, rows, _ in fetches if "$page" in outputs.names] == [3]


@pytest.mark.parametrize("shards", [1, 2])
def test_a_repeated_aggregate_takes_one_pass_and_sees_changes(tmp_path, monkeypatch, shards):
    rows = {n: {"id": n, "u": n % 100, "n": n % 7, "odd": n % 2} for n in range(4 * SEGMENT_ROWS)}
    statements = {
        "SELECT n % 2, sum(id) FROM events WHERE u = 7 GROUP BY 1 ORDER BY 1",
        "SELECT count(*), max(id) FROM events WHERE u = 7 AND n > 2",
        "SELECT count(*), max(id) FROM events WHERE u = 7 AND odd = 0",
    }
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=SEGMENT_ROWS, merge_factor=0))
    with (
        listening(tmp_path, http=False, postgres=False, settings=settings) as server,
        server.connect() as admin,
        duckdb.connect() as reference,
    ):
        admin.execute(f"CREATE TABLE events (id bigint) WITH (key = 'id', shards = {shards})")
        passes = calls_of(monkeypatch, SearchGroups, "table")

        def append_and_compare(changed):
            rows.update({row["id"]: row for row in changed})
            token = admin.append("events", changed)
            admin.execute("SELECT count(*) FROM events", min_positions=token).fetchall()
            eventually(lambda: max(tail_rows(admin)) < SEGMENT_ROWS, "sealed segments")
            reference.register("events", pa.Table.from_pylist([*rows.values()]))
            passes.clear()
            for sql in [*statements] * 3:
                assert admin.execute(sql).fetchall() == reference.execute(sql).fetchall(), sql
            assert len(passes) == 3 * (len(statements) - 1)  # `n % 2` needs DuckDB.

        append_and_compare([*rows.values()])
        append_and_compare([{"id": 10_000 + n, "u": 7, "n": n} for n in range(5)])
        append_and_compare([{"id": 107, "u": 8, "n": 5}, {"id": 8, "u": 7, "n": 6, "odd": 0}])
