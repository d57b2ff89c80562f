"""`pg_catalog`, `information_schema` and PostgreSQL's own functions, as tools ask for them.

Such a query is translated to DuckDB's dialect and runs in a private DuckDB, which has nothing but
the names and columns that the caller may see. `service.py` is what the gateway calls.
"""
