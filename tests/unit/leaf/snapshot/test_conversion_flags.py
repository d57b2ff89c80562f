"""The flags of strings that are declared as times equal those of the SQL for any spelling."""

import random

import pyarrow as pa
import pytest

from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder_common.sql.declared_types import CONVERTED, flags_sql
from alder_common.sql.spellings import ANY
from leaf.indexes.text import evaluated
from leaf.snapshot import conversion_flags as module
from leaf.snapshot.conversion_flags import conversion_flags

TEXTS = [
    None,
    "",
    "soon",
    "42",
    "a word of 20 letters",
    "2026-03-01",
    "2026-02-30",
    "2026-03-01T00:00:00Z",
    "2026-03-01T10:20:30Z",
    "9999-12-31T23:59:59Z",
    "0001-01-01T00:00:00Z",
    "2026-02-30T10:20:30Z",
    "2026-03-01T24:20:30Z",
    "2026-03-01 10:20:30.123456789",
    "2026-03-01T10:20:30+02:00",
    "Sun, 01 Mar 2026 10:20:30 GMT",
]


@pytest.mark.slow
@pytest.mark.parametrize("target", [*map(SqlType, ["TIMESTAMP", "TIMESTAMP_NS", "DATE"])])
def test_the_spellings_of_the_strings_do_not_change_their_flags(target):
    rng, sql = random.Random(str(target)), flags_sql(sql_types.VARCHAR, target, "t", ANY)
    alone = {text: evaluated(sql, pa.array([text], pa.string()))[0].as_py() for text in TEXTS}
    for texts in [*([one] for one in TEXTS), *(rng.sample(TEXTS, 2) * 5 for _ in range(40))]:
        values = pa.array(texts, pa.string())
        values = rng.choice([values, pa.chunked_array([values[:1], values[1:]])])
        expected = {flag for text in texts for flag in alone[text] if flag}
        assert conversion_flags("string", values, target) == expected, texts


def test_times_of_one_layout_need_no_sql(monkeypatch):
    monkeypatch.delattr(module, "evaluated")
    values = pa.array(["2026-03-01T10:20:30Z", None] * 9)
    for stored in (values, values.dictionary_encode()):
        assert conversion_flags("string", stored, SqlType("TIMESTAMP")) == {CONVERTED}
