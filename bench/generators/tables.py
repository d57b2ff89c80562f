"""Writes Parquet tables that are defined as DuckDB queries over row numbers.

The queries draw their values with the macros below. A draw depends only on the seed, a number and
a salt, so the files are the same for any number of threads, and a property of a user or a page is
the same in all of its rows.
"""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

import duckdb

_SYLLABLES: Final = [first + second for first in "bdfghklmnprstvwz" for second in "aeiou"]
_COUNT: Final = len(_SYLLABLES)
_MACROS: Final = (
    "bits(n, salt) AS hash(n::BIGINT * 256 + salt + ({seed}::BIGINT << 44))",
    "share(n, salt) AS (bits(n, salt) >> 11)::DOUBLE / 9007199254740992",
    "uniform(n, salt, size) AS (bits(n, salt) % size::UBIGINT)::BIGINT",
    # Below `size`. The higher the power, the more often the draw is a small number.
    "skewed(n, salt, size, power) AS floor(size * pow(share(n, salt), power))::BIGINT",
    "one_of(n, salt, choices) AS choices[1 + skewed(n, salt, len(choices), 2)]",
    f"syllable(k) AS {_SYLLABLES}[1 + k % {_COUNT}]",
    f"word(k) AS syllable(k) || syllable(k // {_COUNT} + 7 * k) "
    f"|| syllable(k // {_COUNT**2} + k // {_COUNT} + 13 * k)",
    "some_word(n, salt) AS word(skewed(n, salt, 20000, 3))",
)


def word(number: int) -> str:
    """The invented word that the macro ``word`` makes of a number. Small numbers are frequent."""
    second = number // _COUNT
    places = (number, second + 7 * number, second // _COUNT + second + 13 * number)
    return "".join(_SYLLABLES[place % _COUNT] for place in places)


def choices(values: Iterable[str]) -> str:
    """Formats strings as a SQL list, for the macro ``one_of``."""
    return "[" + ", ".join(f"'{value}'" for value in values) + "]"


def write(folder: Path, queries: Mapping[str, str], seed: int) -> dict[str, Path]:
    """Returns each table's file by table name, generating them unless the folder exists."""
    if not folder.exists():
        unfinished = folder.with_suffix(".unfinished")
        unfinished.mkdir(parents=True, exist_ok=True)
        with duckdb.connect(config={"temp_directory": str(unfinished / "spill")}) as engine:
            for macro in _MACROS:
                engine.execute(f"CREATE MACRO {macro.format(seed=seed)}")
            for table, sql in queries.items():
                path = unfinished / f"{table}.parquet"
                engine.execute(f"COPY ({sql}) TO '{path}' (COMPRESSION zstd)")
        unfinished.rename(folder)
    return {table: folder / f"{table}.parquet" for table in queries}
