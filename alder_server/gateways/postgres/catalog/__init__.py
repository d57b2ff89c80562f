"""Emulates `pg_catalog`, `information_schema` and PostgreSQL's system functions for SQL tools.

A catalog query is translated to DuckDB's dialect and runs in a private DuckDB, which contains only
the names and columns that the caller may see. The gateway calls `service.py`.
"""
