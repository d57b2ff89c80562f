"""Real Debezium on Kafka Connect ends equal to its PostgreSQL table."""

import json
import time
from contextlib import ExitStack
from decimal import Decimal
from functools import partial
from itertools import product
from random import Random

import pytest
from debezium import start_connect
from deployment import standalone
from source_database import source_database
from waiting import eventually

from alder.catalog.model import DEBEZIUM, CollectionSettings

pytestmark = pytest.mark.long
LARGE = {
    "body": ("text", "repeat(md5('{n}') || 'é\"', 100)"),
    "doc": ("jsonb", "jsonb_build_object('n', {n}, 'text', repeat('x', 3000))"),
    "data": ("bytea", "decode(repeat(md5('{n}'), 200), 'hex')"),
    "numbers": ("int[]", "array_fill({n}, ARRAY[700])"),
    "days": ("date[]", "array_fill(date '2026-01-01' + {n}, ARRAY[700])"),
    "prices": ("numeric(9,2)[]", "array_fill({n}.25, ARRAY[300])"),
    "words": ("text[]", "array_fill(md5('{n}'), ARRAY[100])"),
    "floats": ("float8[]", "array_fill({n}.5, ARRAY[400])"),
    "ids": ("uuid[]", "array_fill(md5('{n}')::uuid, ARRAY[200])"),
    "moments": ("timestamp[]", "array_fill(timestamp '2026-01-01' + '{n} s', ARRAY[400])"),
}
SMALL = {
    "n": ("bigint", "9007199254740993 + {n}"),
    "nullable": ("int DEFAULT 7", "nullif({n} % 2, 0)"),
    "price": ("numeric(30,4)", "-12345678901234567890.1234 + {n}"),
    "amount": ("numeric", "{n}.000000001"),
    "ratio": ("float8", "{n}::float8 / 3"),
    "day": ("date", "date '0001-01-01' + {n} * 1000"),
    "moment": ("timestamp", "timestamp '1969-12-31 23:59:59.999999' + '{n} s'"),
    "instant": ("timestamptz", "timestamptz '2026-03-01 10:00:00.123456+02' + '{n} s'"),
    "clock": ("time", "time '10:00:00.000001' + '{n} s'"),
    "flag": ("boolean", "{n} % 2 = 0"),
    "name": ("varchar(20)", "E'\\\\\"\\n😀{n}'"),
}
COLUMNS = LARGE | SMALL
LOST = {"prices", "floats", "moments"}
"""Debezium sends null for these if they are out of line, unless the replica identity is full."""
KEYS = {
    "whole": {"id": ("int", "{n}")},
    "by_int": {"id": ("int", "{n}")},
    "by_decimal": {"id": ("numeric(10,2)", "{n}.5 - 20")},
    "by_numeric": {"id": ("numeric", "{n}.50")},
    "by_date": {"id": ("date", "date '2026-01-01' + {n}")},
    "by_both": {
        "id": ("timestamp", "timestamp '2026-01-01 00:00:00.5' + '{n} s'"),
        "part": ("text", "'é\"\\{n}'"),
    },
}
"""The key columns of each table."""
UNWRAP = {
    "transforms": "unwrap",
    "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
    "transforms.unwrap.replace.null.with.default": "false",
}
FEEDS = {
    "envelope": ({}, CollectionSettings(envelope=DEBEZIUM, version_path="source.lsn"), ""),
    "flat": (UNWRAP, CollectionSettings(), "format=connect"),
    "rewritten": (
        UNWRAP | {"transforms.unwrap.delete.tombstone.handling.mode": "rewrite"},
        CollectionSettings(),
        "format=connect",
    ),
}
"""The settings of each connector and of its collections, and the options of their sources."""


def create_tables(database):
    for table, key in KEYS.items():
        columns = ", ".join(f"{name} {kind}" for name, (kind, _) in (key | COLUMNS).items())
        database.sql(f"CREATE TABLE {table} ({columns}, PRIMARY KEY ({', '.join(key)}))")
        for name in LARGE:
            storage = "MAIN" if name in LOST and table != "whole" else "EXTERNAL"
            database.sql(f"ALTER TABLE {table} ALTER {name} SET STORAGE {storage}")
    database.sql("ALTER TABLE whole REPLICA IDENTITY FULL")


def assignments(columns, number):
    return [f"{name} = ({value.format(n=number)})" for name, (_, value) in columns.items()]


def change_tables(database, random, rows, steps):
    """Makes the same changes in every table. ``rows`` has the numbers of the existing keys."""
    for step in steps:
        number, other, chance = random.randrange(40), random.randrange(40), random.random()
        changed = {name: COLUMNS[name] for name in random.sample(sorted(COLUMNS), 2)}
        is_new, moves = number not in rows, other not in rows and chance > 0.7
        statements = []
        for table, key in KEYS.items():
            where, sets = " AND ".join(assignments(key, number)), assignments(changed, step)
            if is_new:
                values = [value.format(n=number) for _, value in key.values()]
                values += [value.format(n=step) for _, value in COLUMNS.values()]
                statements.append(f"INSERT INTO {table} VALUES ({', '.join(values)})")
            elif chance < 0.2:
                statements.append(f"DELETE FROM {table} WHERE {where}")
            else:
                sets += assignments(key, other) if moves else []
                statements.append(f"UPDATE {table} SET {', '.join(sets)} WHERE {where}")
        database.sql("; ".join(statements))
        rows ^= {number} if is_new or chance < 0.2 else {number, other} if moves else set()


def postgres_rows(database, table):
    as_alder = {"instant": "instant AT TIME ZONE 'UTC'", "ids": "ids::text[]", "doc": "doc::text"}
    as_alder["data"] = "replace(encode(data, 'base64'), E'\\n', '')"
    return parsed(database.sql(select(table, table, as_alder)), table)


def alder_rows(connection, feed, table):
    sql = select(f"{feed}_{table}", table, {"doc": "(_doc -> 'doc')::VARCHAR"})
    return parsed(connection.execute(sql).fetchall(), table)


def select(source, table, expressions):
    columns = (expressions.get(name, f'"{name}"') for name in KEYS[table] | COLUMNS)
    return f"SELECT {', '.join(columns)} FROM {source} ORDER BY 1"


def parsed(rows, table):
    named = [dict(zip(KEYS[table] | COLUMNS, row, strict=True)) for row in rows]
    return [row | {"doc": json.loads(row["doc"], parse_float=Decimal)} for row in named]


def test_the_collections_end_equal_to_the_tables(kafka, tmp_path):
    with source_database(is_usual=True) as database, ExitStack() as stack:
        create_tables(database)
        random, rows, prefix = Random(1), set(), f"t{time.time_ns()}"
        change_tables(database, random, rows, range(30))
        deployment = standalone(tmp_path, {})
        deployment.start()
        stack.callback(deployment.stop)
        connection = stack.enter_context(deployment.connect())
        for feed, (_, settings, options) in FEEDS.items():
            for table, key in KEYS.items():
                kafka.create(topic := f"{prefix}{feed}.public.{table}")
                connection.create_collection(
                    f"{feed}_{table}",
                    key_path="id" if len(key) == 1 else "_key",
                    shards=2,
                    settings=settings,
                    source_urls=[kafka.url(topic, options)],
                )
        login = {"hostname": "127.0.0.1", "port": database.port, "password": database.password}
        login |= {"user": "app", "dbname": "postgres"}
        common = {f"database.{name}": str(value) for name, value in login.items()}
        common["value.converter"] = "org.apache.kafka.connect.json.JsonConverter"
        common["value.converter.replace.null.with.default"] = "false"
        groups = {"killed": ["envelope"], "stopped": ["flat", "rewritten"]}
        streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
        for steps in (range(30, 150), range(150, 300)):
            workers = {}
            for group, feeds in groups.items():
                (tmp_path / group).mkdir(exist_ok=True)
                connectors = {prefix + feed: common | FEEDS[feed][0] for feed in feeds}
                workers[group] = start_connect(tmp_path / group, kafka.bootstrap, connectors)
                stack.callback(workers[group].wait)
                stack.callback(workers[group].kill)
            eventually(lambda: database.sql(streaming) == [(len(FEEDS),)], "the connectors")
            change_tables(database, random, rows, steps)
            if steps.stop < 300:
                # A crash repeats changes, which only the positions in envelopes can tell.
                workers["killed"].kill()
                workers["stopped"].terminate()
                workers["stopped"].wait()
                eventually(lambda: database.sql(streaming) == [(0,)], "their end")
        database.sql("; ".join(f"UPDATE {table} SET n = -1" for table in KEYS))
        differences = {}
        for feed, table in product(FEEDS, KEYS):
            name = f"{feed}_{table}"
            eventually(partial(has_last_update, connection, name, len(rows)), name)
            found, expected = alder_rows(connection, feed, table), postgres_rows(database, table)
            assert len(found) == len(expected), name
            for entry in connection.quarantine(name):
                differences[feed, entry.reason] = table
            for row, wanted in zip(found, expected, strict=True):
                for column in (one for one in row if row[one] != wanted[one]):
                    differences[feed, column] = f"{row[column]!r:.80}, not {wanted[column]!r:.80}"
        assert not differences, "\n".join(map(str, differences.items()))


def has_last_update(connection, name, count):
    sql = f"SELECT count(*) FROM {name} WHERE _doc ->> 'n' = '-1'"
    return connection.execute(sql).fetchall() == [(count,)] or list(connection.quarantine(name))
