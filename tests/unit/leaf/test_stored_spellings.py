"""Leaves know the spellings of their strings, and refuse a fragment that assumes narrower ones."""

import json
from dataclasses import replace

import pyarrow as pa
import pytest
from leaf_model import bound, push, rows_bytes, with_leaf
from shard_model import add, merge_now, opened, seal_now

from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from alder_common.sql.inner_strings import JSON_SCALARS, inner_key, spellings_inside
from alder_common.sql.text_times import ANY, merged, spellings_of, spellings_of_text
from leaf.segment import builder, merge_job, reader
from leaf.snapshot import spellings as stored_spellings
from leaf.snapshot.partial_cache import fingerprint
from leaf.snapshot.spellings import StoredSpellings

UTC, LOCAL = "2024-05-20T10:11:12Z", "2024-05-20T10:11:12+02:00"
ONE_LAYOUT = spellings_of_text(UTC)
TWO_LAYOUTS = merged(ONE_LAYOUT, spellings_of_text(LOCAL))


def rows(begin, end, zone="Z"):
    """``few`` gets a dictionary in a segment, and ``many`` does not."""
    times = {n: f"{2000 + n}-05-20T10:11:12{zone}" for n in range(begin, end)}
    return {n: {"few": UTC[:-1] + zone, "many": time, "word": "x"} for n, time in times.items()}


def assuming(spellings):
    binding = bound("c0", "many", "VARCHAR", "string")
    binding.spellings.CopyFrom(leaf_pb2.Spellings(flags=sorted(spellings)))
    return binding


def count_examined(monkeypatch, module):
    counts = []
    monkeypatch.setattr(
        module, "spellings_of", lambda strings: counts.append(len(strings)) or spellings_of(strings)
    )
    return counts


@pytest.mark.parametrize("whole_bytes_max", [1 << 20, 0])
def test_sealing_and_merging_note_the_spellings(tmp_path, monkeypatch, whole_bytes_max):
    monkeypatch.setattr(merge_job, "WHOLE_BYTES_MAX", whole_bytes_max)
    monkeypatch.setattr(builder, "SPELLED_STRINGS_MIN", 0)
    examined, stored = count_examined(monkeypatch, reader), StoredSpellings()
    with opened(tmp_path) as shard:
        end = add(shard, rows(0, 40), 0)
        seal_now(shard)
        assert stored.of([shard.view], "few") == stored.of([shard.view], "many") == ONE_LAYOUT
        while not merge_now(shard):
            end = add(shard, rows(end, end + 40, "+02:00"), end)
            seal_now(shard)
        assert len(shard.view.segments) == 1
        assert stored.of([shard.view], "few") == stored.of([shard.view], "many") == TWO_LAYOUTS
        assert stored.of([shard.view], "word") == stored.of([shard.view], "absent") == frozenset()
    assert not examined


def test_a_column_without_a_note_is_examined_once(tmp_path, monkeypatch):
    examined = count_examined(monkeypatch, reader)
    with opened(tmp_path) as shard:
        add(shard, rows(0, 40), 0)
        seal_now(shard)
        for path in ("few", "many", "few", "many"):
            assert StoredSpellings().of([shard.view], path) == ONE_LAYOUT
    assert examined == [1, 40]


def test_each_row_of_the_live_tail_is_examined_once(tmp_path, monkeypatch):
    examined, stored = count_examined(monkeypatch, stored_spellings), StoredSpellings()
    with opened(tmp_path) as shard:
        views = []
        for begin in range(0, 60, 3):
            add(shard, rows(begin, begin + 3, "+02:00" if begin == 30 else "Z"), begin)
            views.append(shard.view)
            assert stored.of([shard.view], "many") == (ONE_LAYOUT if begin < 30 else TWO_LAYOUTS)
        assert sum(examined) == 60
        for view in views[10:]:
            stored.of([shard.view], "many")
            assert stored.of([view], "many") == TWO_LAYOUTS, "an older snapshot after a newer one"


def test_strings_inside_lists_and_json_have_spellings_of_their_own(tmp_path):
    documents = [{"a": "x", "b": [{"at": [UTC]}]}, {"a": [UTC, None], "b": ["x"]}, {"n": 1}]
    narrow = bound("c0", "a", "VARCHAR[]", "list<string>")
    narrow.spellings.SetInParent()
    with opened(tmp_path) as shard:
        add(shard, {n: documents[n % 3] for n in range(60)}, 0)
        for _ in ("in the live tail", "in a segment"):
            stored = StoredSpellings()
            assert stored.of([shard.view], "a") == frozenset()
            assert stored.of([shard.view], inner_key("a")) == ONE_LAYOUT
            assert stored.of([shard.view], inner_key("b")) == ONE_LAYOUT | JSON_SCALARS
            with pytest.raises(AlderError, match="in 'a'"):
                stored.check([shard.view], [narrow])
            seal_now(shard)


@pytest.mark.parametrize(
    "string",
    [
        r'"2024\/05\/20"',
        r'"2024-05-20T10:11:12\u002B02:00"',
        r'"\u0032024-05-20\n"',
        r'"2024-05-20T10:11:12Z[\"]"',
        r'"say \"2024-05-20\""',
        r'"2024-05-20\\n"',
        r'"\ud83d\ude00"',
    ],
)
def test_escapes_in_json_are_decoded(string):
    texts = pa.array([None, rf'[{{"dir": "c:\\", "at": {string}}}]'])
    wanted = merged(JSON_SCALARS, spellings_of_text(json.loads(string)))
    assert spellings_inside("json:a", texts) == wanted


def test_nothing_is_known_beyond_the_field_limit(tmp_path):
    with opened(tmp_path) as shard:
        view = replace(shard.view, schema=replace(shard.view.schema, overflow=True))
        assert StoredSpellings().of([view], "many") == ANY


def test_partials_do_not_depend_on_assumed_spellings():
    plain = leaf_pb2.Fragment(columns=[bound("c0", "many", "VARCHAR", "string")])
    assumed = leaf_pb2.Fragment(columns=[assuming(ONE_LAYOUT)])
    assert fingerprint(assumed, False) == fingerprint(plain, False)
    assert assumed.columns[0].HasField("spellings")


def test_a_leaf_reports_spellings_and_refuses_narrower_ones(tmp_path):
    async def run(leaf, spellings, joined):
        request = leaf_pb2.FragmentRequest(
            collection="c", collection_id=1, epoch=1, shards=[0], latest=True
        )
        request.fragment.sql = "SELECT count(*) FROM rows"
        if joined:
            request.joined.CopyFrom(
                leaf_pb2.JoinedRows(
                    name="other", collection="c", collection_id=1, shards=[0], latest=True
                )
            )
        (request.joined if joined else request.fragment).columns.append(assuming(spellings))
        return (await leaf.answer(request, lambda size_bytes: None)).trailer

    async def body(leaf, catalog):
        await leaf.apply(push({0: rows_bytes(rows(0, 2))}, 0, 2))
        assert (await run(leaf, ONE_LAYOUT, False)).shards
        await leaf.apply(push({0: rows_bytes(rows(2, 3, "+02:00"))}, 2, 3))
        for joined in (False, True):
            await run(leaf, TWO_LAYOUTS, joined)
            for narrower in (ONE_LAYOUT, frozenset()):
                with pytest.raises(AlderError) as raised:
                    await run(leaf, narrower, joined)
                assert raised.value.reason is Reason.SCHEMA_CHANGED
                assert raised.value.metadata == {"spellings": "iso"}
        response = await leaf.positions(
            leaf_pb2.PositionsRequest(
                collection="c", collection_id=1, spellings_of=["word", "many"]
            )
        )
        assert [set(one.flags) for one in response.spellings] == [set(), TWO_LAYOUTS]

    with_leaf(tmp_path, body)
