"""The quick path of INSERT stores the records of the general path, and fails in the same way."""

import datetime as dt
import random
import uuid
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from decimal import Decimal
from unittest.mock import patch

import pytest
import volume
from event_loops import on_a_loop
from small_server import SETTINGS, Server, running

from aggregator.commands.writes import appending, insert
from aggregator.commands.writes.quick_insert import QuickInserts
from alder.common_errors import invalid
from alder.conversion import log_records
from alder.conversion.arrow_ipc import from_bytes
from alder.conversion.parameters import to_proto, to_sets
from alder.errors import AlderError
from alder.v1.log_pb2 import AppendResponse
from alder.v1.query_pb2 import ExecuteRequest
from alder_common.rpc.uploads import as_stream
from tailer.decode.model import DecodeLimits

NOW_US = 1_772_366_400_120_000
MOMENT = dt.datetime(2026, 10, 25, 0, 30)
TEXTS = [
    "",
    "a",
    "it's",
    'q"\\/',
    "é日本😀",
    "a\nb\tc\r",
    "\x01\x1f\x7f",
    "a\0",
    "\u00a0\u2028",
    "$1 ?",
]
TEXTS += [
    "--x",
    "/* c",
    "a,b)",
    "5",
    " 5",
    "007",
    "1.50",
    "null",
    "t",
    "TRUE",
    "no",
    "#> pg_catalog.",
]
INTEGERS = [
    0,
    1,
    -1,
    7,
    127,
    128,
    -128,
    40_000,
    2**31,
    -(2**31),
    2**53 + 1,
    2**63 - 1,
    -(2**63),
    2**63,
]
FLOATS = [
    0.0,
    -0.0,
    0.1,
    1.5,
    -2.25,
    1e-4,
    1e-7,
    1e15,
    1e16,
    1e300,
    1 / 3,
    float("nan"),
    float("inf"),
]
DECIMALS = [
    "1.5",
    "1.50",
    "-0.05",
    "0.00",
    "1.005",
    "9999999.99",
    "10000000",
    "12",
    "0.1234567890123456789",
]
MOMENTS = [
    MOMENT,
    MOMENT.replace(microsecond=120),
    MOMENT.replace(hour=1),
    dt.datetime(1969, 1, 1, 1),
]
MOMENTS += [dt.datetime(1, 1, 1), dt.datetime(1750, 1, 10), dt.datetime(9999, 12, 31)]
MOMENTS += ["2026-03-29 02:30:00", "2026-03-01T12:00:00.250Z", "2026-03-01 12:00:10+05:30"]
MOMENTS += ["2026-03-01 00:00:00-08", "2026-02-30 00:00:00", "2026-03-01 12:00:00.1234567", "soon"]
DATES = [
    MOMENT.date(),
    dt.date(1, 1, 1),
    dt.date(1900, 2, 28),
    "2026-03-01",
    "2026-13-01",
    "20260301",
]
UUIDS = [str(uuid.UUID(int=2**127 + 0xABC)), str(uuid.UUID(int=0xDEF)).upper(), "{1}"]
JSONS = [
    '{"a": 1,\n"b": [1.50, {"c": null}]}',
    "[]",
    "{}",
    "[1, 2]",
    '{"a":1,"a":2}',
    "{",
    "null",
    "1.5",
]
JSONS += ['{"a": 123456789012345678901234567890}', '{"a": "\\ud800"}', '{"\\u0000": "é"} ', '"s"']
JSONS += ["[" * 60 + "]" * 60, "[" * 120 + "]" * 120, '{"a": 1e999}', '{"a": NaN}']
LISTS = [[], ["a", "it's"], [1, 2], [1.5, 2], [1, "a"], [None, 1], [[1]], [2**40], ["\x02"], [True]]
NUMBERS = [*INTEGERS, *FLOATS, *map(Decimal, DECIMALS), *DECIMALS]
BY_TYPE = {
    "varchar": TEXTS,
    "bigint": INTEGERS,
    "smallint": INTEGERS,
    "integer": INTEGERS,
    "double": NUMBERS,
    "real": NUMBERS,
    "numeric(9, 2)": NUMBERS,
    "numeric(2, 2)": NUMBERS,
    "numeric(20, 0)": NUMBERS,
    "boolean": [True, False, "t", "FALSE", "yes", 1],
    "timestamp": MOMENTS,
    "timestamptz": MOMENTS,
    "date": DATES,
    "uuid": UUIDS,
    "json": JSONS,
    "text[]": LISTS,
    "integer[]": LISTS,
    "blob": [b"\0a", "a"],
}
CASTS = [
    "varchar",
    "text",
    "int",
    "smallint",
    "bigint",
    "numeric",
    "boolean",
    "date",
    "uuid",
    "json",
]
CASTS += ["timestamp", "timestamptz", "TIMESTAMP WITHOUT TIME ZONE", "TIMESTAMP WITH TIME ZONE"]
OTHER_NAMES = ["x", "X", "y", "z", "_id", "_key", '"a.b"', '"é ""q"', '"Mixed"', "_doc"]
OPTIONS = ["", "", "key = 'c0'", "key = 'x'", "key = 'x', version = 'y'", "key = 'x', merge = true"]
OPTIONS += ["time = 'c1'", "time = 'y', shard_by = 'x'", "key = 'x', deleted = 'z'", "key = '_id'"]
OPTIONS += ["transform = 'SELECT _doc FROM _input'"]


@dataclass
class Observed:
    """Runs statements, and notes their records. ``work`` counts the steps of the general path."""

    server: Server
    records: list = field(default_factory=list)
    work: Counter = field(default_factory=Counter)
    stores: bool = True

    async def run(self, sql, values=(), zone="", more=()):
        request = ExecuteRequest(sql=sql, parameters=to_proto(values), time_zone=zone)
        request.more_parameters.CopyFrom(to_sets(more))
        self.records = []
        try:
            [response] = [one async for one in self.server.aggregator.execute(request)]
        except AlderError as error:
            return error.reason, error.message
        counts = from_bytes(response.arrow).to_pydict().get("rows")
        return counts, self.records, list(response.trailer.warnings)

    async def in_general(self, *statement):
        """The outcome of the general path. It stores nothing, so that the schema stays the same."""
        with (
            patch.object(self, "stores", False),
            patch.object(QuickInserts, "recognize", lambda *_: None),
        ):
            return await self.run(*statement)

    async def is_quick(self, *statement):
        async def refuse(*_):
            raise invalid("the general path")

        with patch.object(self, "stores", False), patch.object(insert.Insert, "run", refuse):
            await self.run(*statement)
        return bool(self.records)


@asynccontextmanager
async def observed(data, settings=SETTINGS):
    # An INSERT follows each CREATE at once, before a busy machine has opened the shard.
    settings = replace(settings, leaf=replace(settings.leaf, follow_wait_s=30))
    async with running(data, settings=settings) as server:
        seen, append = Observed(server), server.parts.log.append
        queries = server.aggregator._queries
        server.aggregator._statements.quick_inserts._wall_clock_us = lambda: NOW_US
        queries._plans._wall_clock_us = lambda: NOW_US

        async def noting(requests, timeout_s=None):
            [request] = [one async for one in requests]
            if data := log_records.as_arrow(request).records:
                rows = log_records.decode(data).to_pylist()
                seen.records += [(one["value"], one.get("types")) for one in rows]
                if not seen.stores:
                    return AppendResponse()
            return await append(as_stream(request), timeout_s=timeout_s)

        async def all_current(_run, _server, _name, _at, rows, sets):
            return [rows // sets] * sets, []  # A path that stores nothing has no rows to look for.

        def counted(owner, name):
            call = getattr(owner, name)
            return patch.object(
                owner, name, lambda *all, **named: seen.work.update([name]) or call(*all, **named)
            )

        with (
            patch.object(server.parts.log, "append", noting),
            patch.object(appending, "current_rows", all_current),
            counted(insert, "source_rows"),
            counted(queries._planning, "run"),
            counted(server.aggregator._statements.gate, "place"),
            counted(server.parts.tailer, "check_records"),
        ):
            yield seen


def literal(value):
    match value:
        case None | bool() | int() | Decimal():
            return str(value).replace("None", "NULL")
        case float() if value - value == 0:
            return repr(value)
        case dt.datetime() | dt.date():
            return f"{'TIMESTAMP' if isinstance(value, dt.datetime) else 'DATE'} '{value}'"
        case str():
            return "'" + value.replace("'", "''") + "'"
    return None


def new_table(chance):
    types = {f"c{at}": chance.choice(list(BY_TYPE)) for at in range(chance.choice([0, 2, 4, 4]))}
    options = chance.choice(OPTIONS)
    if types and "'c0'" in options:
        types["c0"] = chance.choice(["varchar", "bigint", "uuid", "date"])
    columns = [
        f"{name} {kind}{' NOT NULL' * (chance.random() < 0.1)}" for name, kind in types.items()
    ]
    sql = f"CREATE TABLE t ({', '.join(columns)})".removesuffix(" ()")
    return f"{sql} WITH ({options})" if options else sql, types, options


def new_insert(chance, types, options):
    names = chance.sample([*types, *types, *OTHER_NAMES], chance.choice([1, 1, 2, 3]))
    names += [
        one for one in ("c0", "x", "y", "_id") if f"'{one}'" in options and chance.random() < 0.9
    ]
    names, is_listed = list(dict.fromkeys(names)), chance.random() < 0.9
    names = names if is_listed else [*types, "x"][: chance.randint(1, 3)]
    usual = {"x": "bigint", "y": "bigint", "_id": "varchar"} if options else {}
    kinds = [types.get(one) or usual.get(one) or chance.choice(list(BY_TYPE)) for one in names]
    prefix = chance.choice(["", "POSTGRES "])
    mark, values = chance.choice(["${}"] if prefix else ["${}", "?", "$p{}"]), []

    def cell(kind, cast):
        if chance.random() < 0.1:
            kind = chance.choice(list(BY_TYPE))
        if kind.startswith("timestamp") and chance.random() < 0.15:
            return chance.choice(["now()", "CURRENT_TIMESTAMP"])
        value = None if chance.random() < 0.08 else chance.choice(BY_TYPE[kind])
        if chance.random() < 0.6 or (text := literal(value)) is None:
            values.append(value)
            text = mark.format(len(values))
        return f"{text}::{cast} " if cast and chance.random() < 0.9 else text

    def cast_for(kind):
        own = [one for one in CASTS if one[:4].lower() == kind[:4]] or CASTS
        return chance.choice([""] * 12 + [chance.choice(own)] * 6 + [chance.choice(CASTS)])

    casts = list(map(cast_for, kinds))
    rows = [
        f"({', '.join(map(cell, kinds, casts, strict=True))})"
        for _ in range(chance.choice([1, 1, 1, 2, 3]))
    ]
    listed = f"({', '.join(names)})" * is_listed
    sql = f"{prefix}INSERT INTO {chance.choice('tttT')} {listed} VALUES {', '.join(rows)}"
    values += [1] * (chance.random() < 0.01)
    if mark == "$p{}":
        values = {f"p{at}": one for at, one in enumerate(values, 1)}
    return sql, values, chance.choice(["", "", "", "Europe/Berlin", "UTC"])


@pytest.mark.parametrize("seed", range(volume.size(1, 20)))
@on_a_loop
async def test_both_paths_agree(tmp_path, seed):
    chance, paths = random.Random(seed), Counter()
    async with observed(tmp_path) as seen:
        for _ in range(12):
            await seen.run("DROP TABLE IF EXISTS t")
            create, types, options = new_table(chance)
            await seen.run(create)
            for _ in range(150):
                if chance.random() < 0.005:
                    await seen.run(f"ALTER TABLE t ADD z {chance.choice(list(BY_TYPE))}")
                statement = new_insert(chance, types, options)
                is_quick = await seen.is_quick(*statement)
                if not is_quick and chance.random() < 0.97:
                    continue  # The general path would mostly be compared with itself.
                expected = await seen.in_general(*statement)
                assert await seen.run(*statement) == expected, (create, statement)
                paths[is_quick] += 1
    assert paths[True] > 50
    assert paths[False] > 20


@pytest.mark.parametrize("options", ["", "WITH (key = 'id', time = 'ts')"])
@on_a_loop
async def test_usual_statements_need_no_slot_planner_or_tailer(tmp_path, options):
    async with observed(tmp_path) as seen:
        await seen.run(
            f"CREATE TABLE t (id bigint, ts timestamp, p numeric(9, 2), j json) {options}"
        )
        await seen.run("INSERT INTO t (id) VALUES (0)")
        seen.work.clear()
        for n in range(1, 4):
            for statement in [
                ("INSERT INTO t VALUES (?, ?, ?, ?)", [n, MOMENT, Decimal("1.5"), '{"a": [1]}']),
                ("POSTGRES INSERT INTO t (id, ts, p) VALUES ($1, $2::TIMESTAMPTZ , $3::NUMERIC )",
                 [n, MOMENT, Decimal("1.5")], "Europe/Berlin"),
                (f"insert into t (id, ts, kind, ok) values ({n}, now(), 'k{n}', true);",),
                (f"INSERT INTO t (id, ts) VALUES ({n}, '2026-03-0{n} 12:00:00'), (9, NULL)",),
            ]:  # fmt: skip
                assert (await seen.run(*statement))[0] in ([1], [2])
        assert not seen.work


@on_a_loop
async def test_a_pending_insert_decides_the_name_and_type_of_a_field(tmp_path):
    async with observed(tmp_path) as seen:
        await seen.run("CREATE TABLE t")
        for n in range(10):
            await seen.run(f"INSERT INTO t (Name{n}) VALUES (1)")
            assert (await seen.run(f"INSERT INTO t (name{n}) VALUES (2)"))[1] == [
                (b'{"Name%d":2}' % n, None)
            ]
            await seen.run(f"INSERT INTO t (p{n}) VALUES (?)", [Decimal("1.25")])
            assert "decimal" in (await seen.run(f"INSERT INTO t (p{n}) VALUES (2)"))[1][0][1]


@on_a_loop
async def test_lower_limits_of_a_tailer_still_refuse_a_row(tmp_path):
    tailer = replace(SETTINGS.tailer, decode=DecodeLimits(document_fields_max=2))
    async with observed(tmp_path, replace(SETTINGS, tailer=tailer)) as seen:
        await seen.run("CREATE TABLE t")
        assert (await seen.run("INSERT INTO t (a) VALUES (1)"))[0] == [1]
        assert "quarantine" in (await seen.run("INSERT INTO t (a, b, c) VALUES (1, 2, 3)"))[1]


@on_a_loop
async def test_further_sets_are_used_up_to_the_first_that_is_not_plain(tmp_path):
    async with observed(tmp_path) as seen:
        await seen.run("CREATE TABLE t (n int, d date)")
        sql, day = "INSERT INTO t VALUES (?, ?)", MOMENT.date()
        counts, records, _ = await seen.run(sql, [1, None], more=[[2, day], ["x", day], [4, day]])
        assert counts == [1, 1]
        assert records == [
            (b'{"n":1,"d":null}', None),
            (b'{"n":2,"d":"2026-10-25"}', '{"d":"date"}'),
        ]
        assert (await seen.run(sql, [1.0, day], more=[[2, day]]))[0] == [1]
