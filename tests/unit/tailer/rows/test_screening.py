"""A screen vouches for usual records, and never for one that a row builder refuses."""

import json
from random import Random

import json_fuzzing
import pyarrow as pa
import pytest
import volume

from alder.catalog.model import Collection, CollectionSettings
from alder.conversion import log_records
from tailer.decode import DecodeLimits
from tailer.rows import screening
from tailer.rows.screening import Screen
from tailer.rows.trial import Trials
from tailer.settings import TailerSettings

LIMITS = DecodeLimits(document_size_bytes_max=600, depth_max=4, document_fields_max=12)
VERSIONED = Collection("t", 1, "a", settings=CollectionSettings(version_path="b"))
COLLECTIONS = [
    Collection("t", 1),
    Collection("t", 1, "a"),
    Collection("t", 1, "a.b"),
    Collection("t", 1, "a", shard_by_path="c"),
    VERSIONED,
]
USUAL_VERSIONS = [0, 17, 1_800_000_000_000_000_000, "17", "2026-01-31T23:59:59Z"]
USUAL_VERSIONS += ["2026-02-28 10:00:00", "1999-08-31T00:00:00.123456789-05:30"]
ODD_VERSIONS = [None, True, 1.5, "", "x", "1 ", [1], {}, 2**63, -(2**63), str(2**63), "9" * 19]


@pytest.fixture(params=["compiled", pytest.param("bounds checks", marks=pytest.mark.slow)])
def screen_of(request, monkeypatch):
    if request.param == "bounds checks":
        monkeypatch.setattr(screening, "run", json_fuzzing.run_with_bounds_checks)
    return lambda collection, limits=LIMITS: Screen(collection, limits)


def refused(collection: Collection, documents: list[bytes]) -> set[int]:
    trials, table = Trials(TailerSettings(decode=LIMITS)), log_records.table_of(documents)
    return set(trials.rejected(collection, table, range(len(documents))))


def versioned(version: object) -> bytes:
    return json.dumps({"a": 1, "b": version}).encode()


@pytest.mark.parametrize("collection", COLLECTIONS)
def test_generated_documents_that_are_refused_are_doubtful(screen_of, collection) -> None:
    chance, keys = Random(5), ["a", "b", "c", "d", "e", "f", r"\u0061", "é"]
    documents = [json_fuzzing.document(chance, keys) for _ in range(volume.cases(3_000))]
    members = b'{"a":{"b":1},"b":2,"c":3,'
    documents += [members + text[1:] for text in documents] + [members + b'"d":4}']
    screen, bad = screen_of(collection), refused(collection, documents)
    doubtful = screen.doubtful(documents)
    assert bad <= set(doubtful)
    assert 0 < len(bad) <= len(doubtful) < len(documents)
    assert screen.doubtful(log_records.table_of([b"", *documents]).slice(1)) == doubtful


def test_usual_versions_need_no_trial_and_all_others_get_one(screen_of) -> None:
    screen, chance = screen_of(VERSIONED, DecodeLimits()), Random(1)
    assert screen.doubtful(list(map(versioned, USUAL_VERSIONS))) == []
    times = [f"2026-{month:02}-{day:02}T10:00:00" for month in range(14) for day in (0, 29, 30, 31)]
    for _ in range(600):
        text = chance.choice(USUAL_VERSIONS[-3:])
        at = chance.randrange(len(text))
        times.append(text[:at] + chance.choice(["", *"0369-:.+ZTx"]) + text[at + 1 :])
    documents = list(map(versioned, [*ODD_VERSIONS, *times]))
    bad = refused(VERSIONED, documents)
    assert set(range(len(ODD_VERSIONS))) <= bad <= set(screen.doubtful(documents))


def test_the_last_value_of_a_repeated_key_counts(screen_of) -> None:
    collection = Collection("t", 1, "a.b")
    documents = [b'{"a":{"b":1},"a":{}}', b'{"a":{"b":1,"\\u0062":null}}', b'{"a":[{"b":1}]}']
    assert refused(collection, documents) == {0, 1, 2}
    assert screen_of(collection).doubtful([*documents, b'{"b":null,"a":{"b":{"x":1}}}']) == [
        0,
        1,
        2,
    ]


def test_deletions_and_truncated_records(screen_of) -> None:
    columns = [b"", b"", b"", b'{"a":1}'], [b"k", b"\xff", None, None], [None, 0, None, 99]
    records = pa.table(list(columns), schema=log_records.SCHEMA)
    assert screen_of(Collection("t", 1)).doubtful(records) == [0, 1, 2, 3]
    assert screen_of(Collection("t", 1, "a")).doubtful(records) == [1, 2, 3]
    reasons = Trials(TailerSettings()).rejected(Collection("t", 1, "a"), records, [1, 2, 3])
    assert [reasons[1], reasons[2]] == ["the key of a delete is not valid UTF-8", "empty record"]
    assert "99 bytes" in reasons[3]


def test_all_records_are_doubtful_if_a_path_is_too_long_for_the_loop() -> None:
    collection = Collection("t", 1, ".".join("a" * 70))
    assert Screen(collection, LIMITS).doubtful([b'{"a":1}', b"{}"]) == [0, 1]


def test_a_transformation_may_supply_the_key() -> None:
    settings = CollectionSettings(transform_sql="SELECT n AS a FROM _input")
    collection = Collection("t", 1, "a", settings=settings)
    documents = [b'{"n":1}', b'{"n":NaN}', b"[]"]
    assert Screen(collection, LIMITS).doubtful(documents) == [1, 2]
    assert refused(collection, documents) == {2}
