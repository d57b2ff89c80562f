"""The route does not matter: the same events give the same results however they arrive.

DuckDB computes the expected results from a typed table of the events.
"""

import base64
import datetime as dt
import json
import random
from collections.abc import Callable, Iterator
from decimal import Context, Decimal
from pathlib import Path

import duckdb
import fastavro
import orjson
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import volume
from listening_server import listening
from pyarrow import orc
from waiting import eventually

from alder import CollectionSettings
from alder.client import Connection
from alder.errors import AlderError
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

Event = dict
EXACT = Context(prec=80)
SCALES = (2, 4, 7)
EPOCH = dt.datetime(1970, 1, 1)
INTEGERS = [
    sign * ((1 << bits) + step)
    for bits in (0, 31, 32, 53)
    for step in (-1, 0, 1)
    for sign in (1, -1)
] + [(1 << 63) - 1, (1 << 63) - 2, -(1 << 63) + 1]
WIDE = [7, 1 << 63, -(1 << 63) - 1, (1 << 64) - 1, 1 << 64, (1 << 126) + 1, 10**38 - 1, 1 - 10**38]
"""Typed formats hold 38 digits, which is a little less than 128 bits."""
DAYS = ["1969-12-31", "2000-02-29", "2024-01-31", "2024-02-29", "2026-03-01", "2038-01-19"]
KEYS = ["variant", "plan", "a.b", "ü"]

QUERIES = [
    "SELECT id, (day + 30)::VARCHAR, (day - 1)::VARCHAR FROM {t}",
    "SELECT id, (day - DATE '2024-01-01')::BIGINT, year(day), strftime(day, '%d.%m.%Y') FROM {t}",
    "SELECT id FROM {t} WHERE day + 30 > DATE '2024-03-01'",
    "SELECT id FROM {t} WHERE day = DATE '2024-02-29' OR day < '2000-01-01'",
    "SELECT min(day)::VARCHAR, max(day)::VARCHAR, count(DISTINCT day) FROM {t}",
    "SELECT day::VARCHAR, n FROM (SELECT day, count(*) AS n FROM {t} GROUP BY day)",
    "SELECT id, row_number() OVER (ORDER BY day, id), rank() OVER (ORDER BY seen) FROM {t}",
    "SELECT id, epoch_us(seen), hour(seen), epoch_us(seen + INTERVAL 1 DAY) FROM {t}",
    "SELECT id FROM {t} WHERE seen >= '2024-02-29 12:00' AND seen > day",
    "SELECT epoch_us(min(seen)), epoch_us(max(seen)), count(DISTINCT seen) FROM {t}",
    "SELECT id, n, n::VARCHAR, n // 10, n % 7 FROM {t}",
    "SELECT min(n), max(n), sum(n), count(DISTINCT n) FROM {t}",
    "SELECT id FROM {t} WHERE n = 9007199254740993 OR n > 9223372036854775806",
    "SELECT id, wide, wide::VARCHAR, wide % 7, rank() OVER (ORDER BY wide) FROM {t}",
    "SELECT min(wide), max(wide), count(DISTINCT wide) FROM {t}",
    "SELECT id FROM {t} WHERE wide IN (18446744073709551615, 9223372036854775808, 7)",
    "SELECT id, price, rank() OVER (ORDER BY price) FROM {t}",
    "SELECT min(price), max(price), count(DISTINCT price), round(sum(price), 7) FROM {t}",
    "SELECT id FROM {t} WHERE price = 0.1 OR price > 19.9",
    "SELECT id, props.variant, props['a.b'], upper(props.\"ü\") FROM {t}",
    "SELECT props.plan, count(*) FROM {t} WHERE props.variant = 'a' GROUP BY 1",
    "SELECT id, counts['1'], counts['-2'] // 2 FROM {t} WHERE counts['1'] > 0",
    "SELECT max(fees.tax), round(sum(fees.tip), 7) FROM {t} WHERE fees.tax > 0.1",
]
DECIMAL_QUERIES = [
    "SELECT sum(price), sum(price * 3), sum(fees.tax) FROM {t}",
    "SELECT id, amount, amount + price, rank() OVER (ORDER BY amount) FROM {t}",
    "SELECT sum(amount), min(amount), count(DISTINCT amount) FROM {t}",
]
"""Plain JSON has no decimals: its fractions are floats. These are for all other routes."""


def generate_event(number: int, scale: int, rng: random.Random) -> Event:
    def price() -> Decimal:
        units = rng.choice([10 ** (scale - 1), 199 * 10 ** (scale - 1), rng.randrange(10**scale)])
        return Decimal(rng.choice([1, 1, -1]) * units).scaleb(-scale)

    def members(keys: list, value: Callable[[], object]) -> dict | None:
        chosen = rng.sample(keys, rng.randint(0, len(keys)))
        found = {key: None if rng.random() < 0.1 else value() for key in chosen}
        return None if rng.random() < 0.1 else found

    day = dt.date.fromisoformat(rng.choice(DAYS))
    moment = dt.datetime.fromisoformat(rng.choice(DAYS))
    values = {
        "day": day,
        "seen": moment + dt.timedelta(microseconds=rng.choice([0, 1, 43_200_000_000, 10**6 - 1])),
        "n": rng.choice(INTEGERS),
        "wide": Decimal(rng.choice(WIDE)),
        "price": price(),
        "amount": EXACT.add(Decimal(rng.choice([0, 1 << 53, 1 << 64])), price()),
    }
    return {
        "id": number,
        **{name: None if rng.random() < 0.1 else value for name, value in values.items()},
        "props": members(KEYS, lambda: rng.choice(["a", "b", 'say "hi"', ""])),
        "counts": members([1, -2, 30], lambda: rng.choice(INTEGERS)),
        "fees": members(["tax", "tip"], price),
    }


def arrow_table(events: list[Event], scale: int) -> pa.Table:
    types = {
        "id": pa.int32(),
        "day": pa.date32(),
        "seen": pa.timestamp("us"),
        "n": pa.int64(),
        "wide": pa.decimal128(38, 0),
        "price": pa.decimal128(12, scale),
        "amount": pa.decimal128(30, scale),
        "props": pa.map_(pa.string(), pa.string()),
        "counts": pa.map_(pa.int32(), pa.int64()),
        "fees": pa.map_(pa.string(), pa.decimal128(12, scale)),
    }
    return pa.Table.from_pylist(events, pa.schema(types))


def with_text_keys(event: Event) -> Event:
    counts = event["counts"]
    return event | {"counts": counts and {str(key): value for key, value in counts.items()}}


def json_text(value: object) -> str:
    def digits(number: Decimal) -> orjson.Fragment:
        return orjson.Fragment(f"{number:f}")

    return orjson.dumps(value, default=digits, option=orjson.OPT_NON_STR_KEYS).decode()


def write_avro(events: list[Event], scale: int, path: Path) -> None:
    """A file with a union of several types is read in another way, so one scale gets one."""

    def decimal(precision: int, scale: int) -> dict:
        return {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale}

    types = {
        "id": "int",
        "day": {"type": "int", "logicalType": "date"},
        "seen": {"type": "long", "logicalType": "local-timestamp-micros"},
        "n": "long",
        "wide": decimal(38, 0),
        "price": decimal(12, scale),
        "amount": decimal(30, scale),
        "props": {"type": "map", "values": ["null", "string"]},
        "counts": {"type": "map", "values": ["null", "long"]},
        "fees": {"type": "map", "values": ["null", decimal(12, scale)]},
    }
    fields = [{"name": name, "type": ["null", kind]} for name, kind in types.items()]
    if scale == SCALES[0]:
        fields.append({"name": "either", "type": ["null", "long", "string"]})
    with path.open("wb") as file:
        schema = {"type": "record", "name": "Event", "fields": fields}
        fastavro.writer(file, schema, map(with_text_keys, events))


def change_event(event: Event, scale: int) -> str:
    def decimal(scale: int) -> dict:
        name = "org.apache.kafka.connect.data.Decimal"
        return {"type": "bytes", "name": name, "parameters": {"scale": str(scale)}}

    def encode(value: object) -> object:
        if isinstance(value, Decimal):
            units = int(f"{value:f}".replace(".", ""))
            size = units.bit_length() // 8 + 1
            return base64.b64encode(units.to_bytes(size, signed=True)).decode()
        if isinstance(value, dt.datetime):
            return (value - EPOCH) // dt.timedelta(microseconds=1)
        return (value - EPOCH.date()).days

    as_json = {"type": "string", "name": "io.debezium.data.Json"}
    fees = [{"field": name, **decimal(scale)} for name in ("tax", "tip")]
    types = {
        "day": {"type": "int32", "name": "io.debezium.time.Date"},
        "seen": {"type": "int64", "name": "io.debezium.time.MicroTimestamp"},
        "wide": decimal(0),
        "price": decimal(scale),
        "amount": decimal(scale),
        "props": as_json,
        "counts": as_json,
        "fees": {"type": "struct", "fields": fees},
    }
    fields = [{"field": name, **kind} for name, kind in types.items()]
    schema = {"type": "struct", "fields": [{"field": "after", "type": "struct", "fields": fields}]}
    texts = {name: json_text(event[name]) for name in ("props", "counts")}
    payload = {"op": "c", "after": event | texts}
    return json.dumps({"schema": schema, "payload": payload}, default=encode)


def literal(value: object, scale: int) -> str:
    match value:
        case None:
            return "NULL"
        case dict():
            pairs = (f"{literal(key, scale)}: {literal(one, scale)}" for key, one in value.items())
            return f"MAP {{{', '.join(pairs)}}}"
        case Decimal():
            return f"'{value:f}'::DECIMAL(38, {scale if value.as_tuple().exponent else 0})"
        case dt.datetime():
            return f"TIMESTAMP '{value}'"
        case dt.date():
            return f"DATE '{value}'"
        case str():
            return f"'{value}'"
    return str(value)


FILES = ("parquet", "orc", "avro")
TYPED = (*FILES, "arrow", "insert")
COLLECTIONS = {
    **{route: [route] for route in ("json", *TYPED, "debezium", "patches")},
    "typed_mixture": TYPED,
    "mixture": ("json", *TYPED),
}
"""The routes by which each collection gets its events."""
OPTIONS = {
    "debezium": {"key_path": "id", "settings": CollectionSettings(envelope="debezium")},
    "patches": {"key_path": "id", "settings": CollectionSettings(merge=True)},
}


def write_file(route: str, events: list[Event], scale: int, path: Path) -> None:
    if route == "avro":
        write_avro(events, scale, path)
    else:
        write = pq.write_table if route == "parquet" else orc.write_table
        write(arrow_table(events, scale), path)


def append(connection: Connection, name: str, route: str, events: list[Event], scale: int) -> None:
    if route == "json":
        connection.append(name, list(map(json_text, events)))
    elif route == "arrow":
        connection.append(name, arrow_table(events, scale))
    elif route == "debezium":
        connection.append(name, [change_event(one, scale) for one in events])
    elif route == "patches":
        table = arrow_table(events, scale)
        for columns in (
            ["day", "price", "fees"],
            ["seen", "n", "wide", "amount", "props", "counts"],
        ):
            connection.append(name, table.select(["id", *columns]))
        token = connection.append(name, [{"id": one["id"], "note": "last"} for one in events])
        connection.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
    else:
        rows = (", ".join(literal(one, scale) for one in event.values()) for event in events)
        values = ", ".join(f"({row})" for row in rows)
        connection.execute(f"INSERT INTO {name} ({', '.join(events[0])}) VALUES {values}")


def load(
    connection: Connection, name: str, kind: str, parts: dict, folder: Path, rng: random.Random
) -> None:
    """Sends each event by one of the collection's routes. ``parts`` has the events by scale."""
    routes, urls, appends = COLLECTIONS[kind], [], []
    for scale, events in parts.items():
        shuffled = rng.sample(events, len(events))
        for at, route in enumerate(routes):
            own = shuffled[at :: len(routes)]
            if route in FILES:
                write_file(route, own, scale, path := folder / f"{name}_{scale}.{route}")
                urls.append(f"file://{path}")
            else:
                appends.append((route, own, scale))
    connection.create_collection(name, source_urls=urls, **OPTIONS.get(kind, {}))
    for route, own, scale in appends:
        append(connection, name, route, own, scale)


def comparable(rows: list[tuple]) -> list[tuple]:
    """Numbers are compared by their exact value, whatever their type."""

    def value(one: object) -> object:
        return Decimal(repr(one)) if isinstance(one, float) else one

    found = [tuple(map(value, row)) for row in rows]
    return sorted(found, key=lambda row: [(one is None, 0 if one is None else one) for one in row])


def expected_results(parts: dict) -> dict[str, list[tuple]]:
    events = [with_text_keys(one) for own in parts.values() for one in own]
    table = arrow_table([one | {"counts": None} for one in events], max(SCALES))
    counts = pa.array([one["counts"] for one in events], pa.map_(pa.string(), pa.int64()))
    with duckdb.connect() as reference:
        reference.register("events", table.drop_columns("counts").append_column("counts", counts))
        source = "(SELECT * REPLACE (wide::HUGEINT AS wide) FROM events)"
        return {
            sql: comparable(reference.sql(sql.format(t=source)).fetchall())
            for sql in (*QUERIES, *DECIMAL_QUERIES)
        }


@pytest.fixture(scope="module", params=[False, True], ids=["live", "sealed"])
def is_sealed(request: pytest.FixtureRequest) -> bool:
    return request.param


@pytest.fixture(scope="module")
def connection(is_sealed: bool, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Connection]:
    at_once = LeafSettings(seal_age_s=0, seal_rows_min=1, sync_interval_s=0.1)
    settings = StandaloneSettings(leaf=at_once) if is_sealed else None
    root = tmp_path_factory.mktemp("routes")
    with (
        listening(root, http=False, postgres=False, settings=settings) as server,
        server.connect() as connection,
    ):
        yield connection


@pytest.mark.parametrize("seed", range(int(volume.size(1, 8))))
def test_events_give_the_same_results_on_every_route(connection, is_sealed, seed, tmp_path):
    rng, count = random.Random(2 * seed + is_sealed), int(volume.size(24, 300))
    parts = {
        scale: [generate_event(at * count + row, scale, rng) for row in range(count)]
        for at, scale in enumerate(SCALES)
    }
    names = {kind: f"by_{kind}_{seed}" for kind in COLLECTIONS}
    for kind, name in names.items():
        load(connection, name, kind, parts, tmp_path, rng)

    def is_loaded() -> bool:
        counted = (f"SELECT count(*) FROM {name}" for name in names.values())
        counts = connection.execute(" UNION ".join(counted)).fetchall()
        shards = [shard for leaf in connection.status().leaves for shard in leaf.shards]
        has_tails = any(shard.tail_rows for shard in shards)
        return counts == [(count * len(SCALES),)] and not (is_sealed and has_tails)

    eventually(is_loaded, "all events")
    differences = []
    for number, (sql, expected) in enumerate(expected_results(parts).items()):
        # The quick form runs each query on each collection once: either live or sealed.
        chosen = slice(None) if volume.IS_LONG else slice((number + is_sealed) % 2, None, 2)
        for kind, name in list(names.items())[chosen]:
            if sql in DECIMAL_QUERIES and "json" in COLLECTIONS[kind]:
                continue
            try:
                found = comparable(connection.execute(sql.format(t=name)).fetchall())
            except AlderError as error:
                found = [str(error)]
            if found != expected:
                pairs = zip([*found, None], [*expected, None], strict=False)
                first, right = next(pair for pair in pairs if pair[0] != pair[1])
                differences.append(f"{sql.format(t=name)}: {first} instead of {right}")
    assert not differences, "\n".join(differences)
