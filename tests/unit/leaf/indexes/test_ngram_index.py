"""The n-gram index keeps every row that DuckDB matches, and spares the pages of most others."""

import random
from contextlib import closing
from dataclasses import replace

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
import pytest
import volume
from index_model import found_rows, opened
from leaf_model import bound
from shard_model import add, fragment_tools, merge_now, seal_now, shard_at

from aggregator.predicates.model import Columns, in_order
from aggregator.predicates.where import analyze
from aggregator.statement.names import Field
from alder.catalog.index_settings import IndexSetting, check_index_settings
from alder.catalog.model import CollectionSettings
from alder.errors import AlderError, Reason
from alder.sql import duckdb_engine
from alder.v1 import leaf_pb2
from alder_common.fragments.physical_plan import FragmentMode
from alder_common.syntax.parsing import parse_expression
from leaf.engine.duckdb_pool import Cancellation
from leaf.format import dictionary
from leaf.format.frame import framed, unframed
from leaf.format.segment_meta import Index
from leaf.indexes import ngrams
from leaf.indexes.base import Column
from leaf.indexes.ngrams import OPERATOR, PATH, Ngrams
from leaf.query.executor import run_fragment
from leaf.query.index_filter import IndexScope, filter_by_indexes
from leaf.scan.conditions import Condition
from leaf.segment import merge_job
from leaf.verify.index_check import CheckContext, check_shard

# With the Kelvin sign and a dotted I, whose lower cases are ASCII, and letters with late capitals.
LETTERS = "abcdeikKsSAB \u212aİıſßẞσςΣжЖéÉǅƛ\ua7dcაᲐ東京😀%_\\!'\"\n"
FORMS = [
    "t LIKE '{wild}'",
    "t ILIKE '{wild}'",
    "t ILIKE '%{cased}%'",
    "lower(t) LIKE '%{lower}%'",
    "t LIKE '%{escaped}%' ESCAPE '!'",
    "t ILIKE '%{escaped}%' ESCAPE '!'",
    "t LIKE '%{plain}%' ESCAPE '\\'",
    "t LIKE '{plain}%'",
    "t NOT LIKE '%{plain}%'",
    "contains(t, '{plain}')",
    "ends_with(t, '{plain}')",
    "starts_with(lower(t), '{lower}')",
]
FIELDS = {"t": Field("t", "VARCHAR", ("string",))}


@pytest.fixture(scope="module")
def tools():
    made = fragment_tools()
    yield made
    made.engine.close()


def terms_of(condition):
    return in_order(analyze(parse_expression(condition), Columns(FIELDS.get)).implied())


def index_of(texts):
    built = Ngrams().build(Column(0, "string", pa.array(texts, pa.string())), {})
    return opened(built, "string", len(texts))


def condition_on(chance, text):
    begin = chance.choice([0, chance.randrange(len(text))])
    part = text[begin : chance.choice([len(text), begin + chance.randrange(12)])]
    forms = {
        "plain": part,
        "lower": part.lower(),
        "cased": "".join(chance.choice([one, one.lower()[0], one.upper()[0]]) for one in part),
        "wild": "%" + "".join(chance.choice([one] * 9 + ["_", "%"]) for one in part) + "%",
        "escaped": "".join(
            "!" + one if one in "%_!" or chance.random() < 0.1 else one for one in part
        ),
    }
    return chance.choice(FORMS).format(**{k: v.replace("'", "''") for k, v in forms.items()})


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(volume.cases(16)))
def test_the_candidates_include_all_matches_of_a_scan(seed, monkeypatch):
    monkeypatch.setattr(ngrams, "BLOCK_BYTES_MAX", 100)
    monkeypatch.setattr(ngrams, "_ROWS_MAX", 16)
    chance = random.Random(seed)
    # Ranges of short and of long strings have blocks of different sizes, which are then resized.
    texts = [
        None
        if chance.random() < 0.1
        else "".join(chance.choices(LETTERS, k=chance.randrange(size)))
        for size in [1, *chance.choices([1, 6, 20, 90], k=5), 40]
        for _ in range(16)
    ][: -chance.randrange(1, 9)]
    values = pa.array(texts, pa.string())
    distinct = pc.unique(values.drop_null()).sort()
    coded = dictionary.Encoded(distinct, pc.index_in(values, value_set=distinct))
    parts = [Ngrams().part(values.slice(begin, 32), begin) for begin in range(0, len(texts), 32)]
    builds = [Ngrams().build(Column(0, "string", kept), {}) for kept in (values, coded)]
    indexes = [opened(one, "string", len(texts)) for one in (*builds, Ngrams().joined(0, parts))]
    assert [index.check(values).fault for index in indexes] == [""] * 3
    narrowed = 0
    with duckdb_engine.connect() as engine:
        engine.from_arrow(pa.table({"n": range(len(texts)), "t": values})).create("texts")
        for text in chance.choices([text for text in texts if text], k=50):
            condition = condition_on(chance, text)
            matches = engine.execute(f"SELECT n FROM texts WHERE {condition}").fetchall()
            for term in terms_of(condition):
                for index in indexes:
                    wanted = list(map(orjson.loads, term.values_json))
                    found = found_rows(index, term.operator, wanted)
                    assert found is None or found >= {n for (n,) in matches}, condition
                    narrowed += bool(matches and found and len(found) < len(texts) / 2)
    assert narrowed > 15


def test_duckdb_and_arrow_agree_on_the_case_of_all_letters_that_are_looked_up():
    with duckdb_engine.connect() as engine:
        letters, lower, twice = engine.sql(
            "SELECT c, lower(c), lower(lower(c)) FROM (SELECT chr(n::INTEGER) AS c "
            "FROM range(1, 131072) t(n) WHERE n NOT BETWEEN 55296 AND 57343)"
        ).to_arrow_table()
    assert lower.equals(twice)
    ours = pc.utf8_lower(letters)
    differing = pc.not_equal(ours, lower)
    unsure = [one for column in (letters, lower, ours) for one in column.filter(differing)]
    assert not [one for one in unsure if ngrams.has_stable_case(one.as_py())]
    assert not any(map(ngrams.has_stable_case, "ƛ\ua7dcაᲐ"))


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("Disk FULL", "k fu"),
        ("ОШИБКА", "иб"),
        ("我住在東京都", "東京"),
        ("2 \u212aelvİn", "kelvin"),
    ],
)
def test_substrings_of_any_script_are_looked_up_in_any_case(text, wanted):
    assert found_rows(index_of([text]), OPERATOR, [wanted]) == {0}
    assert found_rows(index_of([text[::-1]]), OPERATOR, [wanted]) == set()


def test_only_substrings_with_a_gram_are_looked_up():
    index = index_of(["abc", "def"])
    assert index.find(OPERATOR, ["abc", "é", ""]) is None
    assert index.find(OPERATOR, ["ƛƛƛƛ"]) is None
    assert index.find("=", ["abcd"]) is None
    assert found_rows(index, OPERATOR, ["ab", "bcde"]) == set()


def test_the_stored_bits_never_change():
    built = Ngrams().build(Column(0, "string", pa.array(["AbcdE", None, "éÉ"])), {})
    (block,) = built.blocks
    bits = np.unpackbits(np.frombuffer(unframed(block.value, "it"), np.uint8), bitorder="little")
    grams = [int.from_bytes(gram.encode(), "little") for gram in ("abcd", "bcde", "éé")]
    assert set(np.flatnonzero(bits)) == {gram * 0x9E3779B1 % 2**32 >> 17 for gram in grams}
    assert (block.suffix[4], built.meta.details) == (10, {"block_rows": 8192, "pages": 1})


def test_a_check_finds_missing_grams_and_pages_of_the_wrong_size():
    assert "lacks a gram" in index_of(["abcd"]).check(pa.array(["abce"])).fault
    built = Ngrams().build(Column(0, "string", pa.array(["abcd"])), {})
    cut = replace(built, blocks=(replace(built.blocks[0], value=framed(b"short")),))
    with pytest.raises(AlderError) as raised:
        opened(cut, "string", 1).find(OPERATOR, ["abcd"])
    assert raised.value.reason is Reason.CORRUPT


def test_a_path_may_have_several_additional_indexes_but_no_other_second_setting():
    def check(*kinds):
        check_index_settings([IndexSetting("t", kind) for kind in kinds], 10, 10)

    check("text", "ngram")
    for kinds in [("ngram", "ngram"), ("none", "ngram"), ("ngram", "terms")]:
        with pytest.raises(AlderError, match="t has two index settings"):
            check(*kinds)


def settings(*kinds):
    return CollectionSettings(indexes=tuple(IndexSetting("t", kind) for kind in kinds))


def lines(begin, end):
    return {
        n: {"t": f"request {n * 7919 % 100_003} for /api/items was served by worker {n % 7} " * 3}
        for n in range(begin, end)
    }


def search(tools, shard, condition, **mode):
    """Returns the offsets of the matching rows, and the statistics of the scan."""
    fragment = leaf_pb2.Fragment(
        sql=f"SELECT n FROM rows WHERE {condition}",
        columns=[bound("t", "t", "VARCHAR", "string"), bound("n", "_offset", "BIGINT")],
        terms=terms_of(condition),
    )
    arguments = (None, False, tools, Cancellation(), FragmentMode(memoise=False, **mode))
    found = run_fragment({0: shard.view}, fragment, *arguments)
    return sorted(found.table.column("n").to_pylist()), found.scans[0]


def test_a_rare_substring_is_found_in_a_few_pages(tools, tmp_path):
    with closing(shard_at(tmp_path, False, settings("ngram"))) as shard:
        add(shard, lines(0, 6_000) | {4_321: {"t": "fatal: Disk full"}}, 0)
        assert seal_now(shard)
        rows, scan = search(tools, shard, "t ILIKE '%disk full%'")
        assert (rows, list(scan.access_paths)) == ([4_321], [f"{PATH}(t)"])
        assert scan.pages_read <= 6 + 3, "a page for each gram, the text, and the row ids"
        rows, scan = search(tools, shard, "t LIKE '%out of memory on this machine%'")
        assert rows == []
        assert scan.pages_read <= 4, "the search ends when no block is left"
        excluded = frozenset({"ngram"})
        rows, scan = search(tools, shard, "t LIKE '%full%'", excluded_indexes=excluded)
        assert rows == [4_321]
        assert scan.pages_read > 40


@pytest.mark.slow
@pytest.mark.parametrize("whole_bytes_max", [merge_job.WHOLE_BYTES_MAX, 0])
def test_a_merge_of_segments_with_and_without_the_index_has_all_indexes(
    tools, tmp_path, monkeypatch, whole_bytes_max
):
    monkeypatch.setattr(merge_job, "WHOLE_BYTES_MAX", whole_bytes_max)
    rare = {"t": "Disk full"}
    with closing(shard_at(tmp_path)) as shard:
        add(shard, lines(0, 300) | {7: rare}, 0)
        assert seal_now(shard)
    with closing(shard_at(tmp_path, False, settings("text", "ngram"), merge_factor=2)) as shard:
        add(shard, lines(300, 600) | {555: rare, 556: {"t": None}}, 300)
        assert seal_now(shard)
        add(shard, {600: rare}, 600)
        assert search(tools, shard, "t LIKE '%k full'")[0] == [7, 555, 600]
        assert merge_now(shard)
        assert search(tools, shard, "t LIKE '%k full'")[0] == [7, 555, 600]
        (merged,) = shard.view.segments
        kinds = {kind for kind in Index if merged.has_index("string:t", kind)}
        assert kinds == {Index.HASHES, Index.TEXT, Index.NGRAM}
        context = CheckContext(tools, Cancellation(), lambda: False, 2, 1)
        checks = {one.path: one.verdict for one in check_shard(0, shard.view, False, context)}
        assert PATH in checks
        assert set(checks.values()) == {leaf_pb2.INDEX_VERDICT_EQUAL}


def test_the_index_is_not_used_for_a_path_that_also_has_numbers(tmp_path):
    with closing(shard_at(tmp_path, False, settings("ngram"))) as shard:
        add(shard, {0: {"t": "zip 80010"}, 1: {"t": 80010}, 2: {"t": "other"}}, 0)
        assert seal_now(shard)
        scope = IndexScope(shard.view.schema.fields, False, shard.view.streams)
        wanted = [Condition("t", OPERATOR, ("8001",))]
        found = filter_by_indexes(shard.view.segments[0], wanted, scope)
        assert (found.paths, found.rows, found.exact) == ((), None, False)
