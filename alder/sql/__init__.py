"""The SQL that a client needs: tokens, words for completion, and a safe DuckDB connection."""

from alder.moved_modules import keep_released_names

keep_released_names(__name__)
