"""The pure parts of the PostgreSQL source, on generated streams and values."""

import json
import random
import struct
from collections import deque
from dataclasses import replace

import pyarrow as pa
import pytest

from tailer.decode.model import DecodeLimits
from tailer.sources.model import ReadLimits
from tailer.sources.postgres import decimals
from tailer.sources.postgres.commits import Commits
from tailer.sources.postgres.cursor import UNSENT, Cursor, Doubt
from tailer.sources.postgres.migrations import Definition, continued
from tailer.sources.postgres.pgoutput import ChangeReader
from tailer.sources.postgres.records import batch_of, columns_of_csv, columns_of_rows
from tailer.sources.postgres.state import State
from tailer.sources.postgres.tables import Column, Part, Table, written_by
from tailer.sources.postgres.values import to_json

KEY, TEXT = Column(1, "id", 23, -1, "int4"), Column(2, "v", 25, -1, "text")
ID, V = b"\1id\0\0\0\0\x17", b"\0v\0\0\0\0\x19"
LIMITS = ReadLimits(1, 1, 1_000, 1)
ALWAYS = range(1 << 64)


def table_of(oid, columns=(KEY, TEXT)):
    part = Part(oid, "t", 1, ("id",), "p", written=written_by([""]))
    return Table(oid, "t", columns, (part,), tuple(one.name for one in columns))


def relation(oid, *columns):
    described = (one + b"\xff" * 4 for one in columns)
    return message(b"R", oid.to_bytes(4), b"public\0t\0d", len(columns).to_bytes(2), *described)


def read(cursors, lsn, messages):
    reader = ChangeReader(cursors, lsn, DecodeLimits())
    messages = deque([relation(7, ID, V), relation(8, ID, V), *messages])
    while messages:
        reader.read(messages)
        assert all(one.row[1] is UNSENT for one in reader.unfilled)


def committed(lsn, *messages, time_us=0):
    begin = message(b"B", struct.pack(">QqI", lsn - 1, time_us, 9))
    return [begin, *messages, message(b"C", struct.pack(">BQQq", 0, lsn - 1, lsn, 0))]


def inserted(oid=7):
    return message(b"I", oid.to_bytes(4), b"N", sent([b"1", b"a"]))


def message(*parts: bytes) -> bytes:
    return b"w" + bytes(24) + b"".join(parts)


def sent(row) -> bytes:
    special = {None: b"n", UNSENT: b"u"}
    return b"\0\2" + b"".join(special.get(v) or b"t" + len(v).to_bytes(4) + v for v in row)


def text(rng) -> str:
    return "".join(rng.choices([*'"\\{},= \n\r\x01é', "NULL", "\ufeff"], k=rng.randrange(5)))


def transaction(rng, lsn):
    """The messages of a transaction, and the changes that they mean for each table."""
    idle, keepalive = (struct.pack(">cQq?", b"k", lsn - back, 0, False) for back in (2, 1))
    messages, changes = [], {7: [], 8: [], 9: []}
    for _ in range(rng.randrange(6)):
        number, old = rng.choice([7, 7, 8, 9]), [b"0", None]
        oid, part = number.to_bytes(4), b"%d" % number
        row = [b"%d" % rng.randint(1, 99), rng.choice([None, UNSENT, text(rng).encode()])]
        data, meant = rng.choice(
            [
                (message(b"U", oid, b"N", sent(row)), [("u", row)]),
                (message(b"U", oid, b"K", sent(old), b"N", sent(row)), [("d", old), ("c", row)]),
                (message(b"D", oid, b"K", sent(old)), [("d", old)]),
                (message(b"T", b"\0\0\0\2\0", bytes(4), oid), [("t", [None, None])]),
                (keepalive, []),
            ]
        )
        messages.append(data)
        changes[number] += [(op, [*one, None if op == "t" else part]) for op, one in meant]
    return [idle, *committed(lsn, *messages)], changes


def test_tables_that_restart_at_any_message_get_each_change_once():
    rng = random.Random(1)
    stream = {lsn: transaction(rng, lsn) for lsn in range(10, 1_010, 10)}
    states = {oid: State(table_of(oid)) for oid in (7, 8)}
    found = {7: [], 8: []}
    while (lsn := min(one.lsn for one in states.values())) < 1_000:
        resent = [one for end, (some, _) in stream.items() if end > lsn for one in some]
        cursors = {oid: Cursor(s.table, s.lsn, s.partial, s.commit) for oid, s in states.items()}
        read(list(cursors.values()), lsn, resent[: rng.randrange(20)])
        for oid in rng.sample([7, 8], rng.randint(1, 2)):  # The other one's append fails.
            cursor = cursors[oid]
            for end, count in cursor.changes.commits:
                before = sum(len(own[oid]) for at, (_, own) in stream.items() if at <= end)
                assert len(found[oid]) + count == before
            found[oid] += zip(cursor.changes.operations, cursor.changes.rows, strict=True)
            state = State(
                cursor.table, lsn=cursor.lsn, partial=cursor.partial, commit=cursor.commit
            )
            states[oid] = State.decode(state.encode())
            assert (states[oid], cursor.stale) == (state, "")
    for oid, changes in found.items():
        assert changes == [one for _, own in stream.values() for one in own[oid]]


@pytest.mark.parametrize("columns", [(b"\0" + ID[1:], V), (V, ID), (ID, V, b"\0w" + V[2:])])
def test_changes_of_another_definition_are_refused_unless_the_log_has_them(columns):
    behind, ahead = Cursor(table_of(7)), Cursor(table_of(7), lsn=10)
    read([behind, ahead], 0, committed(10, relation(7, *columns), inserted()))
    assert (bool(behind.stale), ahead.stale) == (True, "")


@pytest.mark.parametrize(
    ("history", "is_same"),
    [
        ([*committed(20, inserted(), time_us=5), *committed(30, inserted(8))], True),
        ([*committed(20, inserted(), time_us=6)], False),
        ([*committed(20, inserted(), time_us=5), *committed(30, inserted())], False),
        ([*committed(30, inserted(8))], False),
    ],
)
def test_a_replay_notices_another_history(history, is_same):
    cursor = Cursor(table_of(7), lsn=40, commit=(19, 5))
    cursor.replay(10)
    read([cursor], 10, [*history, *committed(50, inserted(8))])
    assert (not cursor.stale, cursor.is_replaying) == (is_same, False)


@pytest.mark.parametrize(("value", "exact_from"), [(UNSENT, 0), (b"new", 35)])
def test_values_that_were_read_late_are_exact_unless_they_changed(value, exact_from):
    cursor = Cursor(table_of(7), lsn=10, doubts={(b"7", b"1"): Doubt(9, 35, [1])})
    assert cursor.exact == range(9)
    update = message(b"U", (7).to_bytes(4), b"N", sent([b"1", value]))
    read([cursor], 10, [*committed(20, update), *committed(40, inserted(8))])
    assert cursor.exact == range(exact_from, 1 << 64)


@pytest.mark.parametrize(("until", "is_recalled"), [(0, True), (25, True), (35, False)])
def test_a_moved_row_is_read_again_only_if_it_may_have_been_another(until, is_recalled):
    def moved(old, new):
        rows = b"K", sent([old, None]), b"N", sent([new, UNSENT])
        return message(b"U", (7).to_bytes(4), *rows)

    cursor = Cursor(table_of(7), lsn=10)
    reader = ChangeReader([cursor], 10, DecodeLimits())
    history = [*committed(20, moved(b"1", b"2")), *committed(30, moved(b"2", b"3"))]
    reader.read(messages := deque([relation(7, ID, V), *history]))
    reader.unfilled[0].row[1] = b"large"
    reader.note_filled(reader.unfilled[0], until, True)
    reader.read(messages)
    assert cursor.changes.rows[-1][:2] == [b"3", b"large" if is_recalled else UNSENT]
    assert (cursor.exact_from, cursor.exact_before) == (
        (0, range(0)) if is_recalled else (35, range(19))
    )


def test_texts_and_arrays_keep_every_character():
    def literal(value):
        if isinstance(value, list):
            return "{" + ",".join(map(literal, value)) + "}"
        return "NULL" if value is None else '"' + value.translate({92: "\\\\", 34: '\\"'}) + '"'

    def some():
        return rng.choice([None, text(rng), text(rng)])

    rng = random.Random(2)
    lists = [rng.choice([None, [], [some(), some()], [[some()], [some()]]]) for _ in range(500)]
    documents = [{"v": some(), "a": one} for one in lists]
    rows = [[one["v"], None if one["a"] is None else literal(one["a"])] for one in documents]
    cells = (["" if v is None else '"' + v.replace('"', '""') + '"' for v in row] for row in rows)
    texts = columns_of_csv("".join(",".join(row) + "\n" for row in cells).encode(), 2)
    assert texts == columns_of_rows(rows)
    table = replace(table_of(7, (TEXT, replace(TEXT, name="a", is_array=True))), only_inserts=True)
    made, _ = batch_of(State(table), [*texts, pa.repeat("7", 500)], ["r"] * 500, LIMITS)
    assert [json.loads(one)["after"] for one in made["value"].to_pylist()] == documents
    assert columns_of_csv(b'\n""\n\n', 1)[0].to_pylist() == [None, "", None]


@pytest.mark.parametrize(
    ("text", "scale", "number"),
    [("-$1,234.50", 2, "-1234.50"), ("0,05 €", 2, "0.05"), ("(¥1,200)", 0, "-1200")],
)
def test_money_is_read_in_any_locale(text, scale, number):
    column = Column(1, "m", 790, -1, "money", scale=scale)
    assert to_json(column, pa.array([text, None])).to_pylist() == [number, None]


def test_a_scale_holds_all_numbers_that_one_scale_can():
    column = decimals.first_scale(Column(2, "v", 1700, -1, "numeric"))
    for whole in range(1, 39):
        for fraction in range(39 - whole):
            number = pa.array([f"{'9' * whole}.{'9' * fraction}"])
            assert decimals.fits(decimals.with_digits(column, (whole, fraction)), number).true_count


def test_only_a_number_that_another_scale_holds_needs_a_new_copy():
    column = decimals.first_scale(Column(2, "v", 1700, -1, "numeric"))
    state = State(table_of(7, (KEY, column)), is_current=True)

    def after(*changes):
        texts = columns_of_rows([[key, value, b"7"] for _, key, value in changes])
        return batch_of(state, texts, [one[0] for one in changes], LIMITS).state

    state = after(("c", b"1", b"NaN"), ("c", b"2", b"1" * 40), ("u", b"2", b"1"))
    assert state.is_current
    rescaled = after(("c", b"3", b"0." + b"3" * 20))
    assert (rescaled.is_current, rescaled.table.columns[1].scale) == (False, 20)


def test_a_state_that_did_not_watch_its_times_suspects_all_of_them():
    table = table_of(7, (KEY, Column(2, "day", 1082, -1, "date")))
    version, fields = json.loads(State(table).encode())
    assert State.decode(json.dumps([version, fields]).encode()) == State(table)
    del fields["near_infinity"]
    earlier = json.dumps([version, fields | {"misfits": {"(1)": ["v"]}, "fits_from": 3}])
    assert State.decode(earlier.encode()) == State(table, near_infinity=("day",))


def test_a_state_without_shifted_arrays_is_read_and_then_remembers_them():
    table = table_of(7, (KEY, Column(2, "a", 1007, -1, "int4", is_array=True)))
    version, fields = json.loads(State(table).encode())
    del fields["shifted_arrays"]
    state = State.decode(json.dumps([version, fields]).encode())
    assert state == State(table)
    for array, shifted in [(b"{5,6}", ()), (None, ()), (b"[0:0]={5}", ("a",)), (b"{}", ("a",))]:
        state = batch_of(state, columns_of_rows([[b"1", array, b"7"]]), ["c"], LIMITS).state
        assert State.decode(state.encode()).shifted_arrays == shifted


def test_no_point_is_offered_while_rows_have_later_values():
    commits = Commits()
    commits.add([(10, 1), (20, 1), (30, 4)])
    assert commits.find(25, 0, True, ALWAYS) == (25, 1)
    assert commits.find(25, 2, True, ALWAYS) == commits.find(25, 0, False, ALWAYS) == (30, 4)
    assert commits.find(31, 0, False, ALWAYS) is commits.find(0, 5, False, ALWAYS) is None
    commits.add([(40, 6)])
    assert commits.find(40, 0, False, range(45, 99)) is None
    assert commits.find(20, 0, False, range(39)) == (38, 4)
    commits.add([(50, 7)])
    assert commits.find(40, 0, True, range(45, 99)) == (45, 6)


def test_a_state_in_the_first_format_is_read():
    stored = b"""[1, {"table": {"oid": 7, "name": "t", "file": 1, "published": "p", "columns": [
        {"number": 1, "name": "id", "type_id": 23, "modifier": -1, "value_type": "int4",
         "value_modifier": -1, "is_array": false, "is_key": true, "is_filled": false,
         "written_by": ""}]},
        "server": "5/1", "lsn": 10, "partial": 2, "exact_from": 3, "records": 4}]"""
    table = table_of(7, (KEY,))
    old = replace(table, is_typed=False)
    state = State(old, True, "5/1", lsn=10, partial=2, exact_from=3, records=4)
    assert State.decode(stored) == state
    now = replace(table, parts=(replace(table.parts[0], history="known"),))
    assert continued(Definition(now, {7: {}}, {}), old, 4) == replace(now, is_typed=False)
