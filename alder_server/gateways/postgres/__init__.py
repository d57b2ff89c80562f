"""The PostgreSQL wire protocol, for psql, drivers and the tools that are built on them."""
