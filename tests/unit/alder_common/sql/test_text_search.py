"""Words of texts: one definition for predicates, counts and indexes."""

import hashlib
import json

import duckdb
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st
from text_model import QUERY_WORDS, places, texts, words_of

from aggregator.functions.text_query import Words
from alder_common.sql import text_search
from alder_common.sql.text_folding import folded, variants

ENGINE = duckdb.connect(":memory:", config={"threads": 1})
ROWS = st.lists(st.sampled_from(QUERY_WORDS), min_size=1, max_size=3)


def evaluated(sql: str, values: list[str | None]) -> list:
    ENGINE.register("texts", pa.table({"t": pa.array(values, pa.string())}))
    return [row[0] for row in ENGINE.execute(f"SELECT {sql} FROM texts").fetchall()]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("L'École d'été, 2024!", ["l", "ecole", "d", "ete", "2024"]),
        ("e-mail_to: ann@example.org", ["e", "mail", "to", "ann", "example", "org"]),
        ("Ångström ÅNGSTRÖM A\u030angstro\u0308m", ["angstrom"] * 3),
        ("日本語 テキスト", ["日", "本", "語", "テ", "キ", "ス", "ト"]),
        ("กินข้าว2จาน", ["กิ", "น", "ข้", "า", "ว", "2", "จ", "า", "น"]),
        ("é\0b \u2764\ufe0f", ["e", "b"]),
        ("a\0b\nc", ["a", "b", "c"]),
        ("\x1b[1;31mERROR\x1b(B\x1b[m:é\x1b[0mb \x1b[", ["error", "e", "b"]),
        (" … ", []),
        ("", []),
    ],
)
def test_the_words_of_a_text(text: str, expected: list[str]) -> None:
    assert words_of(text) == expected
    assert list(map(folded, evaluated(text_search.words_sql("t"), [text])[0])) == expected


@pytest.mark.parametrize(
    ("query", "found", "others"),
    [
        ("οδος", ["ΟΔΟΣ", "οδός", "η οδοσ."], ["οδοι"]),
        ("Straße", ["STRASSE", "STRAẞE", "\u017ftraße", "ﬆrasse"], ["strase", "straßen"]),
        ("mas*", ["Maß", "Masse"], ["mal"]),
        ("lodz", ["Łódź", "LO\u0301DZ\u0301"], ["lodzi", "ałodz"]),
        ("Søren Æbelø", ["soren aebelo", "SØREN, ÆBELØ"], ["soren abelo"]),
        ("kirmizi", ["k\u0131rm\u0131z\u0131", "KİRMİZİ"], []),
        ("office2", ["oﬃce²", "o\uff26\uff46ice\uff12", "of\u00adﬁce2"], ["ofice2"]),
        ("мой", ["МОЙ", "мои\u0306"], ["мои"]),
        ("كتب", ["كَتَبَ", "كتـب", "\ufedb\ufe98\ufe90"], ["كاتب"]),
        ("काम", ["यह काम है"], ["कम", "कीमा", "कामी"]),
        ("한국", ["한국", "\u1112\u1161\u11ab국"], ["하국"]),
        ("パン", ["朝はパンを食べる", "ﾊﾟﾝ", "ハ\u309aン"], ["バン", "ハン"]),
        ("コハ", ["コハク", "ｺﾊ"], ["コパ", "ｺﾊﾟ"]),
        ("東京", ["我住在東京都", "in東京2020"], ["京東", "関東。京都"]),
        ("東京 タワー", ["東京タワー", "東京・タワー"], ["東京のタワー"]),
        ("iphone", ["新しいiPhoneを買う"], ["新しいiPhones"]),
        ("ข้าว", ["ฉันกินข้าวแล้ว"], ["ข่าว", "ขาว", "ข้าวิ"]),
    ],
)
def test_spellings_of_a_word(query: str, found: list[str], others: list[str]) -> None:
    sql = text_search.holds_sql("t", text_search.query_words(query), query.endswith("*"))
    expected = [True] * len(found) + [False] * len(others)
    assert evaluated(sql, [*found, *others, None]) == [*expected, None]


def test_every_variant_is_found_by_its_folded_form_and_is_a_word_of_the_same_kind() -> None:
    for letters, characters in variants().items():
        assert text_search.query_words(f"日{letters}") in ([f"日{letters}"], ["日", letters])
        for one in characters:
            assert words_of(f"x日{one}x") == words_of(f"x日{letters}x")
            assert len(letters) == 1 or (one, letters) in text_search.expansions(
                [letters[:2]], True
            )


@pytest.mark.slow
def test_the_words_of_every_character_are_those_of_the_stored_version() -> None:
    """If Unicode's tables change, stored indexes change meaning: increase VERSION."""
    values = [f"ก{chr(code)}Y" for code in range(1, 0x20000) if not 0xD800 <= code < 0xE000]
    found = [folded(" ".join(row)) for row in evaluated(text_search.words_sql("t"), values)]
    digest = hashlib.sha256("\n".join(found).encode()).hexdigest()
    assert (text_search.VERSION, digest[:16]) == (3, "99af4d86b3dadd14")


@given(st.lists(texts(), min_size=1, max_size=20), ROWS, st.booleans())
def test_a_phrase_is_found_and_counted(values: list[str], row: list[str], prefix: bool) -> None:
    values += [between.join(row * 2) for between in ("", " ", "\u0301 \u0301")]
    expected = [len(places(words_of(text), Words(tuple(row), prefix))) for text in values]
    counted = text_search.occurrences_sql("t", row, prefix)
    found = evaluated(f"({text_search.holds_sql('t', row, prefix)}, {counted})", values)
    assert found == [(bool(count), count) for count in expected]


@pytest.mark.parametrize("word", ["timeout", "cafe", "日本", "n", "ntimeout", "u00e9", "𠮷"])
def test_json_is_searched_without_its_escapes(word: str) -> None:
    strings = ["a\ntimeout", "a\\ntimeout", '"café"\\', "é\0timeout", "\\u00e9", "日本𠮷", "\\\n"]
    expected = [bool(places(words_of(text), Words((word,)))) for text in strings]
    sql = text_search.value_holds_sql("t::JSON", [word], False)
    for options in ({}, {"ensure_ascii": False}, {"indent": "\t"}):
        assert evaluated(sql, [json.dumps({"k": [s, 1]}, **options) for s in strings]) == expected


@given(ROWS, st.booleans())
def test_written_words_are_read_back(row: list[str], prefix: bool) -> None:
    assert text_search.of_written(text_search.written(row, prefix)) == (tuple(row), prefix)
