"""The SQL that a client needs: tokens, words for completion, and a safe DuckDB connection."""
