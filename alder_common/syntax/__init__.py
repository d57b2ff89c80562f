"""SQL as a typed tree. This is the only package that reads DuckDB's parse trees or prints SQL."""
