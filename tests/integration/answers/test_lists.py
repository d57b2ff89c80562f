"""Lists of objects give the results of DuckDB's typed structs, however they are stored.

``--seed`` generates other documents, and ``--statement NUMBER`` runs only that statement.
"""

import json
import random
from collections import Counter
from contextlib import contextmanager, nullcontext, suppress
from decimal import Decimal
from unittest.mock import patch

import pytest
import volume
from generated_lists import VIEW, WIDE, Lists, documents, typed
from listening_server import listening
from scanned_tables import lowered_limits
from waiting import eventually

import alder
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

CARTS = 90
SHAPES = len(Lists(0).shapes())
ODD_SHARES = {"typed": 0.0, "mixed": 0.05}
LAYOUTS = ("live", "old", "new", "merged", "spread")
"""The last one is on two leaves, and has old segments, new segments and live tails."""
NEED_ONE_TYPE = ("i.*", "s.*", "recursive", "sku[1:3]")
"""These are refused for mixed values."""
WAYS = (
    "",
    "SET memoise_partials = false; ",
    "SET memoise_partials = false; SET index_kinds = 'none'; ",
    "SET plan_class = gather; ",
    "SET code_kernels = false; SET direct_lookup = false; ",
)


@contextmanager
def serving(root, **leaf):
    leaf = {"merge_factor": 0, "seal_age_s": 3600.0} | leaf
    settings = StandaloneSettings(LeafSettings(**leaf))
    with (
        listening(root, postgres=False, http=False, leaves=2, settings=settings) as server,
        server.connect() as connection,
    ):
        yield connection


def members_stored(stored):
    """Without stored members, segments are like those of earlier releases, and stay so."""
    return patch("leaf.segment.member_choice.TEXT_BYTES_MIN", 0 if stored else 1 << 60)


def text_of(cart):
    return json.dumps(cart, separators=(",", ":" if cart["id"] % 5 else ": "))


def append(connection, name, carts):
    connection.execute(
        f"SELECT count(*) FROM {name}",
        min_positions=connection.append(name, list(map(text_of, carts))),
    ).fetchall()


def await_sealed(connection, name, segments_max=CARTS):
    def is_sealed():
        shards = connection.status().shards(name)
        return all(not one.tail_rows and one.segments <= segments_max for one in shards)

    eventually(is_sealed, f"sealing {name}")


@pytest.fixture(scope="module")
def written(pytestconfig):
    """The documents in the order of the log. The last ones replace every third cart."""
    seed = pytestconfig.getoption("--seed") or 1
    return {
        kind: documents(seed, CARTS, share) + documents(seed + 1, CARTS, share)[::3]
        for kind, share in ODD_SHARES.items()
    }


@pytest.fixture(scope="module")
def server(tmp_path_factory, written):
    """Has a collection for each kind of documents and layout, such as ``mixed_old``."""
    root = tmp_path_factory.mktemp("lists")

    def load(layout, begin, end, segments_max=CARTS):
        names = {f"{kind}_{layout}": carts[begin:end] for kind, carts in written.items()}
        for name, carts in names.items():
            if not begin:
                shards = 2 if layout == "spread" else 1
                connection.create_collection(name, key_path="id", shards=shards, log_partitions=1)
            append(connection, name, carts)
            if end is None:
                connection.execute(VIEW.replace("carts", name))
        for name in names if segments_max else ():
            await_sealed(connection, name, segments_max)

    third = CARTS // 3
    with serving(root, seal_rows=1, merge_factor=2, merge_rest_s=0.0) as connection:
        with members_stored(False):
            load("merged", 0, third)
        with members_stored(True):
            load("merged", third, None, segments_max=1)
    with members_stored(False):
        with serving(root, seal_rows=1) as connection:
            with members_stored(True):
                load("new", 0, third)
                load("new", third, None)
                load("spread", 0, 2 * third)
            load("old", 0, None)
            load("spread", 2 * third, CARTS)
        with serving(root) as connection:
            load("live", 0, None, segments_max=0)
            load("spread", CARTS, None, segments_max=0)
            yield connection


def plain(value):
    """A value without what differs between JSON and structs: number types and null members."""
    if isinstance(value, str) and value.startswith(("[", "{")):
        value = parsed(value)
    if isinstance(value, dict):
        return {key: plain(one) for key, one in sorted(value.items()) if one is not None}
    if isinstance(value, list):
        return [plain(parsed(one)) for one in value]
    if isinstance(value, tuple):
        return [plain(one) for one in value]
    if isinstance(value, float | Decimal):
        return int(value) if abs(value) < 1 << 63 and value == int(value) else f"~{value:.9g}"
    return value


def parsed(element):
    """The client returns objects, lists and the JSON inside a list as text."""
    with suppress(ValueError):
        while isinstance(element, str):
            element = json.loads(element)
    return element


def result(engine, sql):
    """The rows in a form that can be compared, or Alder's error, which equals no other result."""
    try:
        return Counter(map(repr, plain(engine.execute(sql).fetchall())))
    except alder.Error as error:
        return Counter([error])


def differences(server, config, kind, layouts, expected_of):
    """Runs each statement on a random layout, in a random way."""
    one, wrong = config.getoption("--statement"), []
    numbers = range(0, volume.size(1, 12) * SHAPES, 5 if kind == "mixed" else 1)
    for number in numbers if one is None else [one]:
        chance, sql = random.Random(number), Lists(number).statement()
        if kind == "mixed" and any(one in sql for one in NEED_ONE_TYPE):
            continue
        as_of = f" AS OF POSITION 'log/0:{CARTS}'" * (chance.random() < 0.2)
        expected = expected_of(sql, as_of)
        layout = chance.choice(layouts)
        text = chance.choice(WAYS) + sql.replace("carts", f"{kind}_{layout}") + as_of
        with chance.choice([lowered_limits, nullcontext])():
            rows = result(server, f"RESET ALL; {text}")
        if rows != expected:
            extra, missing = list(rows - expected), list(expected - rows)
            wrong.append(f"{number}: {text}\n  got {extra!s:.200}\n  not {missing!s:.200}")
    return wrong


REFUSED = "has no field"
ARRIVALS = [
    ([], (None, 0, 0, None)),
    ([{"qty": 2, "at": "2026-03-01T10:00:00Z"}], (2, 1, REFUSED, "2026-03-01T10:00:00Z")),
    ([{"qty": 2.5}], (4.5, 2, REFUSED, "2026-03-01T10:00:00Z")),
    ([{"qty": "3"}], (7.5, 3, REFUSED, "2026-03-01T10:00:00Z")),
    ([{"parts": [{"name": "lid"}]}], (7.5, 3, 1, "2026-03-01T10:00:00Z")),
    ([{"at": "2026-03-01T09:00:00-02:00"}], (7.5, 3, 1, "2026-03-01T09:00:00-02:00")),
    ([*({f"k{n}": n} for n in range(300)), {"qty": 4}], (11.5, 4, 1, "2026-03-01T09:00:00-02:00")),
]
"""The items of one more cart, and the results of ``REPEATED`` after it."""
REPEATED = (
    "SELECT sum(i.qty) FROM growing, unnest(items) t(i)",
    "SELECT count(*) FROM growing WHERE EXISTS (FROM unnest(items) t(i) WHERE i.qty > 1)",
    "SELECT count(*) FROM growing WHERE items[1].parts[1].name = 'lid'",
    "SELECT max(i.at) FROM growing, unnest(items) t(i)",
)


@pytest.mark.parametrize("sealed", [False, True])
def test_cached_plans_see_new_members_and_types(tmp_path, sealed):
    with members_stored(True), serving(tmp_path, seal_rows=1 if sealed else CARTS) as connection:
        connection.create_collection("growing", key_path="id", shards=2)
        for number, (items, expected) in enumerate(ARRIVALS):
            append(connection, "growing", [{"id": number, "items": items}])
            if sealed:
                await_sealed(connection, "growing")
            # The first statement finds the change, so each of them must be the first at times.
            for index in [(number + sealed + n) % len(REPEATED) for n in range(len(REPEATED))]:
                if expected[index] is REFUSED:
                    with pytest.raises(alder.client.Error, match=REFUSED):
                        connection.execute(REPEATED[index])
                    continue
                assert connection.execute(REPEATED[index]).fetchall() == [(expected[index],)], items


@pytest.mark.parametrize("layout", LAYOUTS)
def test_only_new_and_merged_segments_have_indexes_on_members(server, layout):
    sql = f"SELECT id FROM typed_{layout}, unnest(items) t(i) WHERE i.ns = {WIDE - 1}"
    cursor = server.execute(f"RESET ALL; {sql}")
    assert not cursor.fetchall()
    [read] = cursor.trailer.collections
    assert bool(read.access_paths) == (layout not in {"live", "old"})


@pytest.mark.parametrize("layout", LAYOUTS)
def test_documents_are_returned_byte_for_byte(server, written, layout):
    rows = server.execute(f"SELECT id, _doc::VARCHAR FROM mixed_{layout}").fetchall()
    assert dict(rows) == {one["id"]: text_of(one) for one in written["mixed"]}


def test_statements_equal_duckdb(server, written, pytestconfig):
    carts = written["typed"]
    with typed({one["id"]: one for one in carts}.values()) as now, typed(carts[:CARTS]) as past:
        for engine in (now, past):
            engine.execute(VIEW)
        wrong = differences(
            server,
            pytestconfig,
            "typed",
            LAYOUTS,
            lambda sql, as_of: result(past if as_of else now, sql),
        )
    if wrong:
        pytest.fail("\n".join(wrong), pytrace=False)


def test_segments_equal_the_live_tail_for_members_of_mixed_types(server, pytestconfig):
    def in_live_tail(sql, as_of):
        way = "RESET ALL; SET plan_class = gather; SET index_kinds = 'none'; "
        return result(server, way + sql.replace("carts", "mixed_live") + as_of)

    if wrong := differences(server, pytestconfig, "mixed", LAYOUTS[1:], in_live_tail):
        pytest.fail("\n".join(wrong), pytrace=False)
