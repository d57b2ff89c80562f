"""The pure parts of the PostgreSQL source, on generated streams and values."""

import json
import random
import struct
from collections import deque
from dataclasses import replace

import pytest

from tailer.sources.model import ReadLimits
from tailer.sources.postgres.commits import Commits
from tailer.sources.postgres.pgoutput import UNSENT, ChangeReader, Changes
from tailer.sources.postgres.records import columns_of_csv, columns_of_rows, records
from tailer.sources.postgres.state import Column, NeedsSnapshot, State, Table

KEY, TEXT = Column(1, "id", 23, -1, "int4", is_key=True), Column(2, "v", 25, -1, "text")
TABLE = Table(7, "t", 1, "p", (KEY, TEXT))


def message(*parts: bytes) -> bytes:
    return b"w" + bytes(24) + b"".join(parts)


def sent(row) -> bytes:
    special = {None: b"n", UNSENT: b"u"}
    return b"\0\2" + b"".join(special.get(v) or b"t" + len(v).to_bytes(4) + v for v in row)


def text(rng) -> str:
    return "".join(rng.choices([*'"\\{},= \n\r\x01é', "NULL", "\ufeff"], k=rng.randrange(5)))


def transaction(rng, lsn):
    """The messages of a transaction, and the changes that they mean."""
    idle, keepalive = (struct.pack(">cQq?", b"k", lsn - back, 0, False) for back in (2, 1))
    messages, changes = [idle, message(b"B", struct.pack(">QqI", lsn - 1, 0, 9))], []
    for _ in range(rng.randrange(6)):
        oid, old = rng.choice([7, 7, 8]).to_bytes(4), [b"0", None]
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
        changes += meant * (oid[-1] == TABLE.oid)
    return [*messages, message(b"C", struct.pack(">BQQq", 0, lsn - 1, lsn, 0))], changes


def test_restarts_at_any_message_give_each_change_once():
    rng = random.Random(1)
    stream = {lsn: transaction(rng, lsn) for lsn in range(10, 2_010, 10)}
    state, found = State(TABLE), Changes()
    while state.lsn < 2_000:
        resent = [one for lsn, (some, _) in stream.items() if lsn > state.lsn for one in some]
        reader, messages = ChangeReader(state, False), deque(resent[: rng.randrange(12)])
        while messages:
            if reader.read(messages, TABLE, found):
                assert (found.operations[-1], found.rows[-1][1]) == ("c", UNSENT)
        state = State.decode(replace(state, lsn=reader.lsn, partial=reader.partial).encode())
    assert state.table == TABLE
    expected = [one for _, changes in stream.values() for one in changes]
    assert list(zip(found.operations, found.rows, strict=True)) == expected
    for lsn, count in found.commits:
        assert count == sum(len(changes) for end, (_, changes) in stream.items() if end <= lsn)


@pytest.mark.parametrize("column", [b"\0id\0\0\0\0\x17", b"\1no\0\0\0\0\x17", b"\1id\0\0\0\0\x19"])
def test_changes_of_another_definition_are_refused(column):
    relation = message(b"R", b"\0\0\0\7public\0t\0d\0\1", column, b"\xff" * 4)
    with pytest.raises(NeedsSnapshot):
        ChangeReader(State(), False).read(deque([relation]), TABLE, Changes())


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
    columns = TEXT, replace(TEXT, name="a", is_array=True)
    made = records(columns, texts, ["r"] * 500, 0, ReadLimits(1, 1, 1_000, 1))
    assert [json.loads(one)["after"] for one in made["value"].to_pylist()] == documents
    assert columns_of_csv(b'\n""\n\n', 1)[0].to_pylist() == [None, "", None]


def test_no_point_is_offered_while_rows_have_later_values():
    commits = Commits()
    commits.add([(10, 1), (20, 1), (30, 4)], exact_from=0)
    assert commits.find(25, 0, earliest=True) == (25, 1)
    assert commits.find(25, 2, earliest=True) == commits.find(25, 0, earliest=False) == (30, 4)
    assert commits.find(31, 0, earliest=False) is commits.find(0, 5, earliest=False) is None
    commits.add([(40, 6)], exact_from=45)
    assert commits.find(40, 0, earliest=False) is None
    commits.add([(50, 7)], exact_from=45)
    assert commits.find(40, 0, earliest=True) == (50, 7)


def test_a_state_in_the_first_format_is_read():
    stored = b"""[1, {"table": {"oid": 7, "name": "t", "file": 1, "published": "p", "columns": [
        {"number": 1, "name": "id", "type_id": 23, "modifier": -1, "value_type": "int4",
         "value_modifier": -1, "is_array": false, "is_key": true, "is_filled": false,
         "written_by": ""}]},
        "server": "5/1", "lsn": 10, "partial": 2, "exact_from": 3, "records": 4}]"""
    assert State.decode(stored) == State(replace(TABLE, columns=(KEY,)), "5/1", 10, 2, 3, 4)
