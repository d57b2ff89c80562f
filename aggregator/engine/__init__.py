"""The embedded DuckDB, which runs the final step of each query."""
