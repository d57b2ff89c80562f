"""The leaf's use of DuckDB: a connection pool, and the tables that a fragment reads."""
