"""Debezium's change events, from their records to the rows of real shards."""

import datetime as dt
import json
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack, closing
from decimal import Decimal
from functools import partial
from itertools import count
from random import Random

import numpy as np
import pyarrow as pa
import pytest
import volume
from keyed_model import push_all
from leaf_model import content
from shard_model import seal_now, shard_at

from alder.catalog.model import DEBEZIUM, Collection, CollectionSettings, Shard
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source
from leaf.rows.push_acceptance import PushHeader
from leaf.shard.quarantine import Page
from tailer.decode import DecodeLimits
from tailer.partition.encoded_range import prepare
from tailer.rows.factory import builder_of
from tailer.rows.patched_documents import merged_documents
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch

pytestmark = pytest.mark.slow
UNSENT = "__debezium_unavailable_value"
DECIMAL = {"name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}
OID = "596e275826f08b2730779e1f"


class Feed:
    """A collection whose shards get records through the tailer's code."""

    def __init__(self, stack, paths, key="id", version="", partitions=1, shards=1):
        kept = CollectionSettings(envelope=DEBEZIUM, version_path=version)
        log = Source("log", "log", first_partitions=partitions)
        collection = Collection("c", 1, key, sources=(log,), settings=kept)
        documents = partial(merged_documents(DecodeLimits()), collection)
        self._open = lambda path: stack.enter_context(
            closing(shard_at(path, True, kept, documents))
        )
        self._builders = [
            builder_of(collection, "log", one, TailerSettings(), ()) for one in range(partitions)
        ]
        size = 4096 // shards
        self._map = [Shard(n, n * size, (n + 1) * size, "leaf") for n in range(shards)]
        self._paths = paths
        self.shards = [self._open(next(paths)) for _ in range(shards)]

    def prepared(self, records, partition, begin):
        """Each record is an event, or an event and its key; None is a tombstone."""
        pairs = [one if isinstance(one, tuple) else (one, None) for one in records]
        values, keys = (
            pa.array([b"" if one is None else json.dumps(one).encode() for one in column])
            for column in zip(*pairs, strict=True)
        )
        offsets = begin + np.arange(len(records))
        raw = RawBatch(begin, begin + len(records), values, offsets, offsets, keys)
        (rows,) = self._builders[partition].build(raw)
        header = PushHeader(1, 1, "log", partition, "t", raw.begin, raw.end)
        return header, prepare(rows, self._map)

    def push(self, *records, partition=0):
        begin = self.shards[0].view.positions["log", partition]
        header, prepared = self.prepared(records, partition, begin)
        for number, shard in enumerate(self.shards):
            push_all(shard, header.key, prepared, number)
        return self

    def reopen(self):
        paths = [next(self._paths) for _ in self.shards]
        for shard, path in zip(self.shards, paths, strict=True):
            seal_now(shard)
            shard.checkpoint(path / "1-c" / "0")
        self.shards = list(map(self._open, paths))

    def documents(self, *cut):
        at = PositionVector({("log", n): end for n, end in enumerate(cut)}) if cut else None
        rows = sorted(row for shard in self.shards for row in content(shard.view, at))
        return [json.loads(text) for *_, text in rows]

    def column(self, name):
        tables = [chunk.table for chunk in self.shards[0].view.tail]
        return pa.concat_tables(tables, promote_options="default")[name].to_pylist()

    def reasons(self):
        return [one.reason for shard in self.shards for one in shard.quarantine.page(Page(99, 99))]


@pytest.fixture
def feed(tmp_path) -> Iterator:
    with ExitStack() as stack:
        yield partial(Feed, stack, (tmp_path / str(number) for number in count()))


def event(op, after=None, lsn=None, **others):
    return {"op": op, "before": None, "after": after, "source": {"lsn": lsn}, **others}


def typed(change, **fields):
    members = [{"field": name, **schema} for name, schema in fields.items()]
    row = {"type": "struct", "field": "after", "fields": members}
    return {"schema": {"type": "struct", "fields": [row]}, "payload": change}


def unscaled(number):
    return b64encode(number.to_bytes(number.bit_length() // 8 + 1, signed=True)).decode()


def test_infinite_times_become_the_last_and_the_first_time(feed):
    big, small = 9_223_372_036_825_200_000, -9_223_372_036_832_400_000
    numbers = {
        "Date": (-2_147_472_692, -2_147_472_691),
        "Timestamp": (big, small),
        "MicroTimestamp": (big, small),
        "NanoTimestamp": ((1 << 63) - 1, -(1 << 63)),
        "ZonedTimestamp": ("infinity", "-infinity"),
    }
    fields = {name: {"name": f"io.debezium.time.{name}"} for name in numbers}
    rows = [{"id": n} | {name: pair[n] for name, pair in numbers.items()} for n in range(2)]
    events = [typed(event("c", row), **fields) for row in rows]
    last, first = ([*row.values()][1:] for row in feed().push(*events).documents())
    assert last == [
        "9999-12-31",
        *["9999-12-31 23:59:59.999999"] * 3,
        "9999-12-31T23:59:59.999999Z",
    ]
    assert first == ["0001-01-01", *["0001-01-01 00:00:00"] * 3, "0001-01-01T00:00:00Z"]


def test_decimals_are_exact_also_in_completed_documents(feed):
    fields = {
        "d": DECIMAL,
        "any": {"name": "io.debezium.data.VariableScaleDecimal"},
        "l": {"type": "array", "items": DECIMAL},
        "days": {"type": "array", "items": {"name": "io.debezium.time.Date"}},
    }
    long = unscaled(1234567890123456789)
    row = {"id": 1, "d": long, "any": {"scale": 3, "value": long}, "l": [long], "days": [1]}
    unsent = {"l": [unscaled(byte * 100) for byte in UNSENT.encode()], "days": [*UNSENT.encode()]}
    events = [typed(event("c", row), **fields), typed(event("u", row | unsent), **fields)]
    fed, expected = feed().push(*events), Decimal("12345678901234567.89")
    assert fed.column("decimal(38,2):d") == [expected] * 2
    assert fed.column("decimal(38,9):any") == [expected / 10] * 2
    assert fed.column("list<decimal(38,2)>:l") == [[expected]] * 2
    assert fed.column("list<date>:days") == [[dt.date(1970, 1, 2)]] * 2


def test_values_get_the_types_that_their_schema_names(feed):
    moment = dt.datetime(1970, 1, 1, 0, 0, 1)
    cases = {
        "time.Date": (1, "date", dt.date(1970, 1, 2)),
        "time.MicroTime": (1_000_000, "time", moment.time()),
        "time.Timestamp": (1_000, "timestamp", moment),
        "time.NanoTimestamp": (10**9, "timestamp_ns", moment),
        "time.ZonedTimestamp": ("1970-01-01T02:00:01+02:00", "timestamp", moment),
        "data.Json": ("[1, 2]", "list<int>", [1, 2]),
    }
    fields = {name[5:]: {"name": f"io.debezium.{name}"} for name in cases}
    row = {"id": 1} | {name[5:]: sent for name, (sent, _, _) in cases.items()}
    events = [typed(event("u", one), **fields) for one in (row, row | {"Json": UNSENT})]
    fed = feed().push(*events)
    for name, (_, tag, value) in cases.items():
        assert fed.column(f"{tag}:{name[5:]}") == [value] * 2
    fed = feed().push(typed(event("c", {"id": 1, "Json": "{broken"}), **fields))
    assert fed.column("string:Json") == ["{broken"]


def test_the_row_before_gives_the_unsent_values_that_are_unknown(feed):
    before = {"id": 1, "a": "default", "b": ["x"], "c": None, "d": "", "e": UNSENT}
    after = {"id": 1, "a": UNSENT, "b": [UNSENT], "c": UNSENT, "d": UNSENT, "e": UNSENT}
    events = event("c", {"id": 1, "a": "long"}), event("u", after, before=before)
    known = event("u", {name: after[name] for name in ("id", "a", "b")}, before=before)
    assert feed().push(events[0], known).documents() == [{"id": 1, "a": "long", "b": ["x"]}]
    assert ["of 'c'" in reason for reason in feed().push(*events).reasons()] == [True]


def test_a_snapshot_row_without_a_position_takes_the_version_of_its_key(feed):
    fed = feed(version="source.lsn")
    fed.push(event("r", {"id": 1}), event("c", {"id": 2}, 5), event("r", {"id": 2, "new": 1}))
    fed.push(event("u", {"id": 2, "late": 1}, 4), event("u", {"id": 1, "new": 1}, -9))
    assert fed.documents() == [{"id": 2, "new": 1}, {"id": 1, "new": 1}]
    assert not fed.reasons()
    fed.push(event("u", {"id": 3}), event("r", {"id": 3}, "soon"))
    assert [reason[:10] for reason in fed.reasons()] == ["no version"] * 2


@pytest.mark.parametrize("is_one_push", [True, False])
def test_streamed_changes_win_over_an_earlier_snapshot(feed, is_one_push):
    histories = {
        "r50 u42": "u42",
        "r50 d42": None,
        "r50 u42 u43 u42": "u43",
        "r50 u60 r50": "u60",
        "r50 d60 r50": None,
        "r50 u42 r50": "u42",
        "r50 u42 r50 u42": "u42",
        "r50 d42 r50 d42": None,
        "r50 r70 r50": "r70",
        "r50 u42 r70 u42": "r70",
        "r50 r70": "r70",
        "r50 r70 u42": "u42",
        "u10 r50 u10": "r50",
        "u10 r50 u42": "u42",
        "d10 r50 d10": "r50",
        "u50 r50": "r50",
    }
    events = [
        event(step[0], {"id": key, "by": step}, int(step[1:]), before={"id": key})
        for key in histories
        for step in key.split()
    ]
    fed = feed(version="source.lsn")
    for batch in [events] if is_one_push else zip(events):
        fed.push(*batch)
    found = {one["id"]: one["by"] for one in fed.documents()}
    assert ({key: found.get(key) for key in histories}, fed.reasons()) == (histories, [])


@pytest.mark.parametrize(
    ("version", "winner"),
    [
        ("source.lsn", 42),
        ("after.n", 50),
        ("source.commit_lsn", 50),
    ],
)
def test_only_positions_before_a_commit_override_a_snapshot(feed, version, winner):
    fed = feed(version=version)
    for op, n, text in ("r", 50, "long"), ("u", 42, UNSENT):
        fed.push(event(op, {"id": 1, "n": n, "text": text}, source={"lsn": n, "commit_lsn": n}))
        fed.reopen()
    assert fed.documents() == [{"id": 1, "n": winner, "text": "long"}]


def test_a_snapshot_with_a_position_follows_a_truncation_in_its_push(feed):
    fed = feed(version="source.lsn")
    fed.push(event("c", {"id": 1}, 1), event("t", lsn=5), event("r", {"id": 1, "new": 1}, 9))
    assert fed.documents() == [{"id": 1, "new": 1}]
    assert fed.push(event("t", lsn=5)).documents() == [{"id": 1, "new": 1}]
    assert fed.push(event("t", lsn=12), event("r", {"id": 1}, 9)).documents() == []


def test_a_snapshot_outlasts_an_older_truncation_in_another_partition(feed):
    fed = feed(version="source.lsn", partitions=2)
    fed.push(event("c", {"id": 1}, 1), event("c", {"id": 2}, 7))
    fed.push(event("t", lsn=5), partition=1)
    fed.push(event("r", {"id": 1}, 9), event("r", {"id": 2}, 9))
    assert fed.documents() == [{"id": 1}, {"id": 2}]


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_a_later_truncation_in_another_partition_deletes_a_snapshot(feed, order):
    later = [event("c", {"id": 2}, 1), event("c", {"id": 2}, 2), event("t", lsn=5)]
    fed, log = feed(version="source.lsn", partitions=2), [[event("r", {"id": 1})], later]
    for partition in order:
        fed.push(*log[partition], partition=partition)
    assert fed.documents() == []


def test_a_truncation_deletes_the_earlier_rows_of_every_shard(feed):
    rows = [{"id": n} for n in range(8)]
    fed = feed(shards=4).push(*(event("c", row) for row in rows[:6]))
    fed.push(event("c", rows[6]), event("t"), event("c", rows[0]), event("c", rows[7]))
    fed.push(event("t"))
    assert (fed.documents(7), fed.documents(8)) == (rows[:7], [])
    assert (fed.documents(10), fed.documents(), fed.reasons()) == ([rows[0], rows[7]], [], [])


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"partitions": 2}, "create the collection again with --version"),
        ({"version": "source.lsn"}, "no version at path"),
    ],
)
def test_a_truncation_without_an_exact_meaning_is_quarantined(feed, options, reason):
    fed = feed(**options).push(event("c", {"id": 1}, 1), event("t"))
    assert fed.documents() == [{"id": 1}]
    assert [reason in one for one in fed.reasons()] == [True]


def test_a_truncation_outlasts_a_restart_but_spares_a_later_snapshot(feed):
    fed = feed(version="source.lsn").push(event("c", {"id": 1}, 1), event("t", lsn=5))
    fed.reopen()
    fed.push(event("c", {"id": 2}, 4), event("r", {"id": 1}), event("r", {"id": 3}))
    assert fed.documents() == [{"id": 1}, {"id": 3}]
    assert fed.push(event("t", lsn=6)).documents() == []


def test_a_row_before_a_truncation_is_not_redriven(feed):
    fed = feed().push({}, event("t"), {})
    for offset, expected in ((0, [0]), (2, [])):
        header, prepared = fed.prepared([event("c", {"id": offset})], 0, offset)
        part = prepared.parts[0]
        assert list(fed.shards[0].redrive(header, 1, part.rows, [offset], b"", False)) == expected
    assert fed.documents() == [{"id": 2}]


def expected_at(log, cut):
    """The documents at a cut by the definition: its events, applied in the order of versions."""
    table = {}
    events = [one for records, end in zip(log, cut, strict=True) for one in records[:end]]
    for one in sorted(events, key=lambda one: one["source"]["lsn"]):
        if one["op"] == "t":
            table.clear()
        elif one["op"] == "d":
            table.pop(one["before"]["id"], None)
        else:
            table[one["after"]["id"]] = one["after"]
    return sorted(table.values(), key=str)


@pytest.mark.parametrize("seed", range(volume.cases(1)))
def test_truncations_by_version_do_not_depend_on_the_order_of_arrival(feed, seed):
    chance, log = Random(seed), [[], [], []]
    for lsn in sorted(range(90), key=lambda lsn: lsn + chance.randrange(25)):
        row, op = {"id": chance.randrange(9), "v": lsn}, chance.choice("uuuuuuuudt")
        chance.choice(log).append(event(op, row if op == "u" else None, lsn, before=row))
    found = []
    for _ in range(2):
        fed, left = feed(version="source.lsn", partitions=3), dict(enumerate(log))
        while left:
            partition, size = chance.choice(list(left)), chance.choice([1, 4, 15])
            fed.push(*left[partition][:size], partition=partition)
            left[partition] = left[partition][size:]
            left = {number: records for number, records in left.items() if records}
        for _ in range(40):
            cut = [chance.randint(0, len(records)) for records in log]
            assert sorted(fed.documents(*cut), key=str) == expected_at(log, cut)
        view = fed.shards[0].view
        ids = view.streams.format_ids
        pairs = (
            zip(ids(b.deleted), ids(b.deleted_by), strict=True) for b in view.tombstones.blocks()
        )
        found.append(sorted(pair for some in pairs for pair in some))
    assert found[0] == found[1]


def test_mongodb_documents_become_plain_json(feed):
    uuid = "FA7YEzXgQXSX9OxmzllH2w=="
    values = [
        ({"$numberLong": "9007199254740993"}, 9007199254740993),
        ({"$numberDouble": "-1.5E3"}, -1500.0),
        ({"$numberDouble": "-Infinity"}, "-Infinity"),
        (float("nan"), "NaN"),
        ({"$numberDecimal": "12345678901234567.89"}, "12345678901234567.89"),
        ({"$date": 1716199868000}, "2024-05-20T10:11:08.000Z"),
        ({"$date": "2024-05-20T10:11:08Z"}, "2024-05-20T10:11:08.000Z"),
        ({"$date": {"$numberLong": "-1"}}, "1969-12-31T23:59:59.999Z"),
        ({"$date": (1 << 63) - 1}, (1 << 63) - 1),
        ({"$binary": "AQI=", "$type": "00"}, "AQI="),
        ({"$binary": uuid, "$type": "04"}, "140ed813-35e0-4174-97f4-ec66ce5947db"),
        ({"$binary": {"base64": uuid, "subType": "04"}}, "140ed813-35e0-4174-97f4-ec66ce5947db"),
        ('NaN {"$oid": "a"} \\', 'NaN {"$oid": "a"} \\'),
    ]
    sent, expected = map(list, zip(*values, strict=True))
    after = json.dumps({"_id": {"$oid": OID}, "v": sent})
    expected[4] = float(expected[4])
    fed = feed(key="_id").push(event("c", "{broken"), event("c", after), event("c", "[]"))
    assert fed.documents() == [{"_id": OID, "v": expected}]
    assert len(fed.reasons()) == 2


def test_mongodb_deletions_find_their_documents_by_the_record_key(feed):
    ids = [
        ({"$oid": OID}, {"$oid": OID}),
        ({"$numberLong": "1004"}, 1004),
        ({"$numberDecimal": "1.50"}, {"$numberDecimal": "1.50"}),
        ("text", "text"),
        ({"a": {"$date": 0}, "b": 1.0}, {"a": {"$date": "1970-01-01T00:00:00Z"}, "b": 1.0}),
    ]
    created = [event("c", json.dumps({"_id": strict})) for strict, _ in ids]
    keys = [{"id": json.dumps(relaxed)} for _, relaxed in ids]
    fed = feed(key="_id")
    for deletions in (
        [(event("d"), key) for key in keys],
        [(None, {"schema": {}, "payload": key}) for key in keys],
        [event("d", before=one["after"]) for one in created],
    ):
        assert len(fed.push(*created).documents()) == len(ids)
        assert (fed.push(*deletions).documents(), fed.reasons()) == ([], [])


def update(key, updated=None, removed=None, truncated=None):
    fields = None if updated is None else json.dumps(updated)
    description = {"updatedFields": fields, "removedFields": removed, "truncatedArrays": truncated}
    return event("u", updateDescription=description), {"id": json.dumps(key)}


def test_mongodb_updates_are_applied_to_the_earlier_document(feed):
    first = {"_id": 1, "o": {"a": 1, "b": 2, "0": 3}, "l": [{"x": 1}, 2, 3], "n": 1, "p.q": 1}
    fed = feed(key="_id").push(event("c", json.dumps(first)), update(1, {"o.0": None, "l.0.x": 5}))
    fed.push(
        update(1, {"l.2": {"$numberLong": "7"}, "m.k": 1}, ["o.a"], [{"field": "l", "size": 1}]),
        update(1, removed=["n"]),
    )
    last = {"_id": 1, "o": {"b": 2, "0": None}, "l": [{"x": 5}, None, 7], "p.q": 1, "m": {"k": 1}}
    assert (fed.documents(), fed.column("int:m.k")[-1], fed.reasons()) == ([last], 1, [])
    fed.push(update(2, {"a": 1}))
    fed.push(update(1, {"z": 1, "l.x": 1}), update(1, {"p.q": 2}), update(1, removed=[1]))
    assert fed.documents() == [last]
    assert ["change_streams_update_full" in reason for reason in fed.reasons()] == [True] * 4


def test_mongodb_decimals_stay_exact_through_updates(feed):
    long, fine = "12345678901234567.89", "0.123456789012345678"
    first = {"_id": 1, "o": {"a": {"$numberDecimal": long}}, "l": [{"$numberDecimal": "1E+3"}]}
    first |= {"fine": {"$numberDecimal": fine}, "nan": {"$numberDecimal": "NaN"}}
    after = {"field": "after", "type": "string", "name": "io.debezium.data.Json"}
    created = {"schema": {"fields": [after]}, "payload": event("c", json.dumps(first))}
    fed = feed(key="_id").push(created, update(1, {"o.b": {"$numberDecimal": "0.10"}}))
    fed.push(update(1, {"o.a": "7", "l.1": {"$numberDecimal": "2.5"}}))
    assert fed.column("decimal(38,9):o.a") == [Decimal(long), Decimal(long), None]
    assert fed.column("string:o.a") == [None, None, "7"]
    assert fed.column("decimal(38,9):o.b") == [None, Decimal("0.1"), Decimal("0.1")]
    assert fed.column("list<decimal(38,9)>:l") == [[1000], [1000], [1000, Decimal("2.5")]]
    assert fed.column("decimal(38,18):fine") == [Decimal(fine)] * 3
    assert fed.column("string:nan") == ["NaN"] * 3
