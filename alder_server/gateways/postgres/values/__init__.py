"""PostgreSQL's text and binary value formats: encodes whole columns, and decodes single values."""
