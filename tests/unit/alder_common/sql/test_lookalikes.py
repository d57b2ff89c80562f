"""Which strings only look like a number or a date, in Python, in Arrow and in DuckDB."""

import random

import duckdb
import pyarrow as pa
import pytest

from alder_common.sql import lookalikes, text_times

NUMBERS = [
    "1,200.50", "1.200,50", "1 200", "1'200", "1_000", "12,5", "$30", "-$30", "30 €", "(1,200)",
    "30 USD", "EUR 30", "15%", "12ms", "1.5k", "4 GiB", "1e999", "\u221212",
]  # fmt: skip
DATES = [
    "03/02/2026", "3/2/26", "31.1.2025", "2026-02-30", "2026-03-01T25:00", "March 3, 2026",
    "3 Mar 2026", "Tue, 3rd March 2026", "03/02/2026 1:30 PM", "2026.3.1",
]  # fmt: skip
OTHERS = [
    "", "timeout", "n/a", "12", "-1.50", " 7 ", "1e3", "10.0.0.1", "1.2.3", "12A", "5xx", "A-1001",
    "0x1F", "404 Not Found", "2026-03-01", "2026-03-01T10:00:00+02:00", "2026-03-01_backup.tar",
    "2026-03-01 10:00:00 INFO started the server", "6f1c2e3a-0b4d-4c5e-8f60-718293a4b5c6",
]  # fmt: skip


def is_flagged(key, text):
    return lookalikes.UNREADABLE in lookalikes.find_flags(key, pa.array(["x", None, text]))


@pytest.mark.parametrize("text", [*NUMBERS, *DATES, *OTHERS])
def test_a_literal_and_a_stored_string_are_judged_alike(text):
    assert lookalikes.is_unreadable_number(text) == (text in NUMBERS)
    assert is_flagged(lookalikes.numbers_key("x"), text) == (text in NUMBERS)
    assert lookalikes.is_unreadable_date(text) == (text in DATES)
    assert is_flagged(lookalikes.times_key("x"), text) == (text in DATES)


@pytest.mark.parametrize("seed", range(3))
def test_leaves_flag_every_string_that_would_fail_a_query(seed):
    rng, texts = random.Random(seed), []
    for _ in range(300):
        characters = [*rng.choice([*NUMBERS, *DATES, *OTHERS[1:], "20260301"])]
        characters[rng.randrange(len(characters))] = rng.choice([*"0139,./-: eT_", ""])
        texts.append("".join(characters))
    time = text_times.timestamp_sql("t", text_times.ANY)
    rows = duckdb.execute(
        "SELECT t, regexp_full_match(t, $1) AND (contains(t, '_') OR "
        "isfinite(try_cast(t AS DOUBLE)) IS NOT TRUE), "
        f"regexp_full_match(t, $2) AND ({time}) IS NULL FROM unnest($3) u(t)",
        [lookalikes.NUMBER_LIKE, lookalikes.TIME_LIKE, texts],
    ).fetchall()
    for text, fails_as_number, fails_as_time in rows:
        assert is_flagged(lookalikes.numbers_key("x"), text) >= fails_as_number, text
        assert is_flagged(lookalikes.times_key("x"), text) >= fails_as_time, text
    assert sum(row[1] for row in rows) > 5 < sum(row[2] for row in rows)
