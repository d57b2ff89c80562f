"""Emulates `pg_catalog`, `information_schema` and PostgreSQL's system functions for SQL tools.

A query of these tables is translated to DuckDB's dialect and runs in a private DuckDB instance.
That instance contains only the collections, views and columns that the caller may see. The gateway
uses this package through `service.py`.
"""
