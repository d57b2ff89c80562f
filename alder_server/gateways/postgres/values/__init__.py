"""Values in the text and binary formats of PostgreSQL: columns written, single values read."""
