"""The leaf's use of DuckDB: running a fragment, and the tables that it reads."""
